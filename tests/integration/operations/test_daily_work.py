"""The commands of the pages for operators do what they say, on a cluster that loses a broker for good."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.klamm_command import run_klamm
from harness.samples import KAFKA_SERVERS, run_python, sample
from integration.acked_records import AckedRecords, wait_for_isr
from integration.operations.servers import command_lines, run_client
from klamm.client import Admin, ConfigResource, ConfigResourceType, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.proto.identifiers import TopicPartition


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=4, controllers=1) as started:
        yield started


def run(command: str, cluster: LocalCluster, *, code: int = 0, servers: str | None = None) -> str:
    """Runs commands, and returns what they have printed."""
    address = {"KLAMM_BOOTSTRAP_SERVERS": servers or cluster.bootstrap_servers}
    return run_client(command, Path(__file__).parent, address, exit_code=code)


def test_a_lost_broker_is_seen_and_another_takes_its_place(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("orders", replica_assignments={0: [3, 1, 2], 1: [1, 2, 3]})])
    records = AckedRecords(cluster, "orders")
    records.produce(30)
    assert "fenced" not in run("klamm status --wait", cluster)
    cluster.kill(3)
    wait_for_isr(cluster, "orders", [1, 2])
    lost = run(sample("find-problems"), cluster, code=1)
    assert "not healthy:\n  [warning] broker-3 is unreachable\n" in lost
    assert "topics have under-replicated partitions" in lost
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        cluster.wait_until(lambda: any(broker.fenced for broker in admin.describe_cluster().brokers))
    replaced = run(sample("replace-broker"), cluster)
    assert "from broker-3 to broker-4." in replaced
    assert "Unregistered broker-3 from" in replaced
    assert "broker-3" not in run("klamm status --wait", cluster)
    description = cluster.partition("orders")
    assert description is not None
    assert list(description.replicas) == [4, 1, 2]
    records.assert_all_there()


def test_a_broker_in_maintenance_leads_nothing_and_tells_whether_it_may_stop(cluster: LocalCluster) -> None:
    on, may_stop, off = command_lines(sample("broker-maintenance"))
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("worked-on", replica_assignments={0: [2, 1], 1: [2, 1]})])
        assert "leads no partition" in run(on, cluster)
        assert cluster.leader_of("worked-on", 0) == cluster.leader_of("worked-on", 1) == 1
        assert "broker-2 may stop." in run(may_stop, cluster)
        admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, "worked-on", {"min.insync.replicas": "2"})])
        refused = run(may_stop, cluster, code=1)
        assert "worked-on-1 would have 1 in-sync replicas, and needs 2" in refused
        assert "may lead again" in run(off, cluster)
        admin.delete_topics(["worked-on"])


def test_partitions_are_distributed_again(cluster: LocalCluster) -> None:
    plan, execute, moving = command_lines(sample("rebalance"))
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        brokers = [broker.broker_id for broker in admin.describe_cluster().brokers if not broker.fenced]
        first, second, third = brokers[-3:]
        admin.create_topics([NewTopic("crowded", replica_assignments={n: [first, second] for n in range(4)})])
        records = AckedRecords(cluster, "crowded")
        records.produce(10)
        assert "add --execute" in run("klamm partitions reassign --all-topics", cluster)
        assert not admin.list_partition_reassignments()
        sizes = [
            folder.log_sizes.get(TopicPartition("crowded", 0), 0) for (folder,) in admin.describe_log_dirs().values()
        ]
        assert sum(size > 0 for size in sizes) == 2
        assert "be copied." in run(plan, cluster)
        twice = run_klamm("rebalance", "--drain", "1", "--drain", "2", "--bootstrap-servers", cluster.bootstrap_servers)
        assert twice.returncode == 2
        assert "All replicas are in place." in run(execute, cluster)
        assert "No partition is moving." in run(moving, cluster)
        replicas = [partition.replicas for partition in admin.describe_topics(["crowded"])[0].partitions]
        assert third in {broker for each in replicas for broker in each}
        run("klamm partitions elect-leaders --all-topic-partitions", cluster)
        leaders = [partition.leader for partition in admin.describe_topics(["crowded"])[0].partitions]
    assert leaders == [each[0] for each in replicas]
    records.assert_all_there()


def test_the_addresses_for_kafka_clients_work_too(cluster: LocalCluster) -> None:
    kafka = cluster.kafka_bootstrap_servers
    shown = run("klamm status --wait", cluster, servers=kafka)
    assert "The cluster is healthy" in shown


def test_a_producer_with_short_timeouts_writes(cluster: LocalCluster, tmp_path: Path) -> None:
    pytest.importorskip("confluent_kafka")
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("impatient", 1, 1)])
        replaced = {KAFKA_SERVERS: cluster.kafka_bootstrap_servers, "orders": "impatient"}
        run_python(sample("client-timeouts", replaced), tmp_path)
        assert "lamp" in run("klamm consume impatient --from-beginning --max-messages 1", cluster)
        admin.delete_topics(["impatient"])  # the other tests expect no partition with a single replica


def test_settings_change_while_the_cluster_runs(cluster: LocalCluster) -> None:
    def value(kind: str, name: str, setting: str) -> str | None:
        resource = ConfigResource(kind, name)
        return next(each.value for each in admin.describe_configs([resource])[resource] if each.name == setting)

    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("uploads", 1, 1)])
        run(sample("configs-brokers") + sample("configs-group") + sample("large-records"), cluster)
        run(sample("shorten-retention", {"orders": "uploads"}), cluster)
        assert re.search(r"klamm\.broker\.groups\W+DEBUG", run(sample("configs-loggers"), cluster))
        expected = {
            ("BROKER", "2", "max.connections.per.ip"): "200",
            ("BROKER", "1", "log.cleaner.io.max.bytes.per.second"): "10485760",
            ("GROUP", "billing", "consumer.session.timeout.ms"): "60000",
            ("TOPIC", "uploads", "max.message.bytes"): "52428800",
            ("TOPIC", "uploads", "retention.ms"): "3600000",
        }
        cluster.wait_until(lambda: {key: value(*key) for key in expected} == expected)
        admin.delete_topics(["uploads"])


def test_a_traced_record_is_read(plain_cluster: LocalCluster, tmp_path: Path) -> None:
    """In another cluster, because the topic of a group would change the plans of `klamm rebalance` above."""
    with Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("traced", 1, 1)])
        program = sample("tracing", {"orders": "traced"})
        assert (
            run_python(program, tmp_path, {"KLAMM_BOOTSTRAP_SERVERS": plain_cluster.bootstrap_servers}) == "b'lamp'\n"
        )
        admin.delete_topics(["traced"])
