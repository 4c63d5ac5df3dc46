"""A real Prometheus reads the metrics, and the panels and alerts for Kafka find what they ask for.

It is skipped if Prometheus is not installed (`apt install prometheus`).
"""

import json
import re
import shutil
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from harness.free_ports import free_range
from harness.samples import sample
from harness.waiting import WAIT_S, wait_for
from kafka import KafkaConsumer, KafkaProducer
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.polling import poll

PROMETHEUS = shutil.which("prometheus")
MONITORING = Path(__file__).parents[2] / "deploy" / "samples"
pytestmark = [
    pytest.mark.job("operations"),
    pytest.mark.skipif(PROMETHEUS is None, reason="Prometheus is not installed"),
]

STRIMZI = """
kafka_server_brokertopicmetrics_messagesin_total{topic!=""} kafka_server_brokertopicmetrics_bytesin_total{topic!=""}
kafka_server_brokertopicmetrics_bytesout_total{topic!=""}
kafka_server_brokertopicmetrics_totalproducerequests_total{topic!=""}
kafka_server_brokertopicmetrics_failedproducerequests_total{topic!=""}
kafka_server_brokertopicmetrics_totalfetchrequests_total{topic!=""}
kafka_server_brokertopicmetrics_failedfetchrequests_total{topic!=""} kafka_server_replicamanager_leadercount
kafka_server_replicamanager_partitioncount kafka_server_replicamanager_underreplicatedpartitions
kafka_server_replicamanager_underminisrpartitioncount kafka_cluster_partition_replicascount{topic!="",partition!=""}
kafka_cluster_partition_atminisr kafka_cluster_partition_underminisr kafka_log_log_size{topic!="",partition!=""}
kafka_log_logmanager_offlinelogdirectorycount kafka_server_kafkaserver_linux_disk_read_bytes
kafka_server_kafkaserver_linux_disk_write_bytes kafka_controller_kafkacontroller_activecontrollercount
kafka_controller_kafkacontroller_offlinepartitionscount kafka_controller_controllerstats_uncleanleaderelections_total
kafka_network_socketserver_networkprocessoravgidle_percent
kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent
kafka_server_socket_server_metrics_connection_count{listener!=""} process_open_fds
kafka_server_raftmetrics_current_state{current_state!=""} kafka_server_raftmetrics_current_leader
kafka_server_raftmetrics_current_epoch kafka_server_raftmetrics_current_vote kafka_server_raftmetrics_high_watermark
kafka_server_raftmetrics_log_end_offset kafka_server_raftmetrics_commit_latency_avg
kafka_server_raftmetrics_append_records_rate kafka_server_raftmetrics_fetch_records_rate
kafka_server_raftchannelmetrics_incoming_byte_total kafka_server_raftchannelmetrics_outgoing_byte_total
kafka_server_raftchannelmetrics_request_total kafka_server_raftchannelmetrics_response_total
"""
KAFKA_EXPORTER = """
kafka_brokers kafka_broker_info{id!="",address!=""} kafka_topic_partitions{topic!=""}
kafka_topic_partition_replicas{partition!=""} kafka_topic_partition_in_sync_replica kafka_topic_partition_leader
kafka_topic_partition_leader_is_preferred kafka_topic_partition_under_replicated_partition
kafka_topic_partition_current_offset{topic!="",partition!=""} kafka_topic_partition_oldest_offset
kafka_consumergroup_current_offset{consumergroup!="",topic!="",partition!=""}
kafka_consumergroup_lag{consumergroup!="",topic!="",partition!=""} kafka_consumergroup_members{consumergroup!=""}
"""
GRAFANA = """
kafka_cluster_partition_underreplicated kafka_server_replicamanager_isrshrinks_total
kafka_server_replicamanager_isrexpands_total kafka_log_log_logstartoffset{topic!="",partition!=""}
kafka_log_log_logendoffset{topic!="",partition!=""} kafka_controller_kafkacontroller_preferredreplicaimbalancecount
process_cpu_seconds_total process_start_time_seconds
"""


class Prometheus:
    """Reads the metrics of a cluster every second."""

    def __init__(self, folder: Path, cluster: LocalCluster, port: int) -> None:
        targets = [url.split("/")[2] for url in cluster.metrics_urls]
        (folder / "prometheus.yml").write_text(
            json.dumps(
                {
                    "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
                    "rule_files": [str(MONITORING / "alerts.yml")],
                    "scrape_configs": [
                        {
                            "job_name": "kafka",
                            "static_configs": [{"targets": targets, "labels": {"kafka_cluster": "orders"}}],
                        }
                    ],
                }
            )
        )
        assert PROMETHEUS is not None
        files = [f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"]
        self._address = f"127.0.0.1:{port}"
        self.process = subprocess.Popen(
            [PROMETHEUS, *files, f"--web.listen-address={self._address}", "--log.level=error"]
        )

    def ask(self, path: str, **arguments: str) -> Any:
        query = urllib.parse.urlencode(arguments)
        with urllib.request.urlopen(f"http://{self._address}/api/v1/{path}?{query}", timeout=10) as response:
            return json.load(response)["data"]

    def finds(self, expression: str) -> bool:
        return bool(self.ask("query", query=expression)["result"])

    def lacks(self, expressions: Iterable[str]) -> list[str]:
        """Those that find nothing, also after some time: a series begins with the first request of its kind, and a rate
        needs two readings of it.
        """
        left = list(expressions)

        def found_all() -> bool:
            left[:] = [expression for expression in left if not self.finds(expression)]
            return not left

        poll(found_all, deadline=time.monotonic() + WAIT_S)
        return left


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    """With a producer and a consumer at work, because rates need changes."""
    ended = threading.Event()
    with LocalCluster(combined=True, bucket=True) as cluster:

        def work() -> None:
            servers = cluster.kafka_bootstrap_servers
            producer = KafkaProducer(bootstrap_servers=servers)
            consumer = KafkaConsumer("orders", bootstrap_servers=servers, group_id="billing")
            consumer.partitions_for_topic("orders")  # kafka-python 3.0.13 can hang otherwise
            while not ended.wait(0.05):
                producer.send("orders", b"record").get()
                consumer.poll(20)
                consumer.commit()
            producer.close()
            consumer.close()

        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", 1, 3)])
            admin.ensure_queue("mailers", topics=["orders"])
        thread = threading.Thread(target=work)
        thread.start()
        prometheus = Prometheus(tmp_path_factory.mktemp("prometheus"), cluster, free_range(1))
        try:

            def has_rates() -> bool:
                try:
                    return prometheus.finds("rate(kafka_consumergroup_current_offset[30s]) > 0")
                except OSError:
                    return False

            cluster.wait_until(has_rates, what="Prometheus has read the metrics twice", timeout_s=WAIT_S)
            yield prometheus
        finally:
            ended.set()
            thread.join()
            prometheus.process.terminate()
            prometheus.process.wait()


@pytest.mark.parametrize("names", [STRIMZI, KAFKA_EXPORTER, GRAFANA], ids=["strimzi", "kafka_exporter", "grafana"])
def test_dashboards_of_others_find_their_metrics(prometheus: Prometheus, names: str) -> None:
    assert prometheus.lacks(names.split()) == []


def test_every_panel_of_our_dashboard_has_data(prometheus: Prometheus) -> None:
    dashboard = json.loads((MONITORING / "dashboard.json").read_text())
    expressions = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", ())]
    assert len(expressions) > 20
    queries = [each.replace("$cluster", ".*").replace("$__rate_interval", "30s") for each in expressions]
    assert prometheus.lacks(queries) == []


def test_the_query_for_an_autoscaler_finds_the_jobs_of_a_queue_without_workers(prometheus: Prometheus) -> None:
    [trigger] = yaml.safe_load(sample("queues-keda"))["triggers"]
    assert prometheus.lacks([f"{trigger['metadata']['query']} > 0"]) == []


def test_alerts_are_silent_while_all_is_well(prometheus: Prometheus) -> None:
    def are_silent() -> bool:
        """An alert may be pending for a moment: the nodes are not asked at the same time."""
        (group,) = prometheus.ask("rules")["groups"]
        assert group["rules"]
        assert not any(rule["state"] == "firing" or rule.get("lastError") for rule in group["rules"])
        return all(rule["state"] == "inactive" for rule in group["rules"])

    wait_for(are_silent)


def test_each_alert_asks_for_metrics_that_exist(prometheus: Prometheus) -> None:
    """An alert on a name that nobody has would be silent for ever."""
    (group,) = prometheus.ask("rules")["groups"]
    names = {name for rule in group["rules"] for name in re.findall(r"\b(?:kafka|klamm)_\w+", rule["query"])}
    names -= {"kafka_cluster", "klamm_certificate_expiry_seconds"}  # a label; only nodes with certificates have it
    names -= {"klamm_certificate_lifetime_seconds"}
    names -= {"klamm_group_stall_seconds", "klamm_group_stall_limit_seconds"}  # only while a group stands still
    assert len(names) >= 8
    assert prometheus.lacks(sorted(names)) == []
