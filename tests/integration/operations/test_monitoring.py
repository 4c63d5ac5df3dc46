"""What Prometheus and container platforms learn from the nodes of a cluster."""

import urllib.error
import urllib.request
from collections import defaultdict
from collections.abc import Iterator

import pytest
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import Admin, Consumer, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from prometheus_client.parser import text_string_to_metric_families

Labels = frozenset[tuple[str, str]]


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=3, controllers=3, combined=True) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", 3, 3)])
        yield cluster


def read(url: str) -> str:
    with urllib.request.urlopen(url, timeout=WAIT_S) as response:
        text: str = response.read().decode()
    return text


class Scrape:
    """The metrics of all running nodes, added up as dashboards do."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._samples: dict[str, dict[Labels, list[float]]] = defaultdict(lambda: defaultdict(list))
        for number, url in enumerate(cluster.metrics_urls, start=1):
            if not cluster.is_running(number):
                continue
            for family in text_string_to_metric_families(read(url)):
                for sample in family.samples:
                    self._samples[sample.name][frozenset(sample.labels.items())].append(sample.value)

    def sum(self, name: str, **labels: object) -> float:
        """Over all nodes, and over all other labels."""
        wanted = {(key, str(value)) for key, value in labels.items()}
        return sum(sum(values) for found, values in self._samples[name].items() if wanted <= found)

    def twice(self, *prefixes: str) -> set[str]:
        """The metrics that two nodes have with the same labels."""
        return {
            name
            for name, samples in self._samples.items()
            if name.startswith(prefixes) and any(len(values) > 1 for values in samples.values())
        }


@pytest.mark.job("main-paths")
def test_the_brokers_report_the_memory_limit_of_this_run(cluster: LocalCluster, pytestconfig: pytest.Config) -> None:
    scrape = Scrape(cluster)
    limit_mib = pytestconfig.getoption("--memory-limit")
    if limit_mib is None:
        assert scrape.sum("klamm_memory_buffer_factor") > 0
    else:
        assert scrape.sum("klamm_memory_limit_bytes") == len(cluster.metrics_urls) * (limit_mib << 20)


def test_nodes_report_their_pauses(cluster: LocalCluster) -> None:
    cluster.wait_until(lambda: Scrape(cluster).sum("klamm_event_loop_lag_seconds_count") > 0)
    assert Scrape(cluster).sum("klamm_garbage_collection_seconds_count", kind="full") == 0
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        traffic = admin.describe_traffic()
    assert traffic
    assert all(None not in (broker.loop_lag_ms, broker.garbage_collection_ms) for broker in traffic.values())


@pytest.mark.job("main-paths")
def test_produced_and_consumed_records_are_counted(cluster: LocalCluster) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for number in range(300):
            producer.send("orders", b"%03d" % number, partition=number % 3)
    with Consumer(
        "orders",
        bootstrap_servers=cluster.bootstrap_servers,
        group_id='the "billing"',
        auto_offset_reset="earliest",
        consumer_timeout_ms=WAIT_MS,
    ) as consumer:
        for _, _ in zip(range(300), consumer, strict=False):
            pass
        consumer.commit()
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            producer.send("orders", b"late", partition=0)
        scrape = Scrape(cluster)
        assert scrape.sum("kafka_server_brokertopicmetrics_messagesin_total", topic="orders") == 301
        assert scrape.sum("kafka_server_brokertopicmetrics_bytesin_total", topic="orders") > 900
        assert scrape.sum("kafka_server_brokertopicmetrics_bytesout_total", topic="orders") > 900
        assert scrape.sum("kafka_consumergroup_current_offset", consumergroup='the "billing"', partition=1) == 100
        assert scrape.sum("kafka_consumergroup_members", consumergroup='the "billing"') == 1
        assert scrape.sum("kafka_topic_partition_current_offset", topic="orders") == 301


def test_metrics_that_dashboards_add_up_come_from_one_node(cluster: LocalCluster) -> None:
    scrape = Scrape(cluster)
    assert not scrape.twice("kafka_topic_", "kafka_consumergroup_", "kafka_cluster_", "kafka_broker")
    assert scrape.sum("kafka_controller_kafkacontroller_activecontrollercount") == 1
    assert scrape.sum("kafka_controller_kafkacontroller_offlinepartitionscount") == 0
    assert scrape.sum("kafka_topic_partitions", topic="orders") == 3
    assert scrape.sum("kafka_brokers") == 3
    assert scrape.sum("kafka_server_raftmetrics_current_state", current_state="leader") == 1


def test_a_killed_broker_shows(cluster: LocalCluster) -> None:
    cluster.kill(3)
    try:

        def is_missed() -> bool:
            scrape = Scrape(cluster)
            under_replicated = scrape.sum("kafka_topic_partition_under_replicated_partition", topic="orders")
            return under_replicated == 3 and scrape.sum("kafka_server_replicamanager_isrshrinks_total") >= 3

        cluster.wait_until(is_missed, what="the replicas of broker 3 leave the ISRs")
    finally:
        cluster.start_node(3)
    ready = cluster.metrics_urls[2].replace("/metrics", "/readyz")

    def is_ready() -> bool:
        try:
            return read(ready) == "ready\n"
        except urllib.error.HTTPError as error:
            error.close()
            assert error.code == 503
            return False

    cluster.wait_until(is_ready, what="the broker has caught up")
    assert Scrape(cluster).sum("kafka_topic_partition_under_replicated_partition") == 0


def test_lag_in_partitions_that_the_coordinator_has_no_replica_of(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        places = {number: [number + 1] for number in range(3)}  # one replica each, on brokers 1 to 3
        admin.create_topics([NewTopic("alone", replica_assignments=places)])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for number in range(30):
                producer.send("alone", b"record", partition=number % 3)
        admin.alter_consumer_group_offsets("slow", {("alone", number): 4 for number in range(3)})

    def is_complete() -> bool:
        scrape = Scrape(cluster)
        return [scrape.sum("kafka_consumergroup_lag", consumergroup="slow", partition=n) for n in range(3)] == [6, 6, 6]

    cluster.wait_until(is_complete, what="the coordinator has asked the leaders")
