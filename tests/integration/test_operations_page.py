"""The commands of docs/operations.md do what the page says, on a cluster that has lost a broker for good."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from harness.klamm_command import run_klamm
from harness.repository import ROOT
from integration.acked_records import AckedRecords, wait_for_isr
from klamm.client import Admin, ConfigResource, ConfigResourceType, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.proto.identifiers import TopicPartition

pytestmark = pytest.mark.integration

PAGE = (ROOT / "docs" / "operations.md").read_text(encoding="utf-8")
SERVERS = " --bootstrap-servers 10.0.0.1:9192,10.0.0.2:9192"


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=4, controllers=1) as started:
        yield started


def run(command: str, cluster: LocalCluster, *, code: int = 0, servers: str | None = None) -> str:
    """Runs a command that is on the page. Its output is followed by its errors."""
    assert f"klamm {command}" in PAGE, command
    address = {"KLAMM_BOOTSTRAP_SERVERS": servers or cluster.bootstrap_servers}
    done = run_klamm(*command.removesuffix(SERVERS).split(), environment=address)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_a_lost_broker_is_seen_and_another_takes_its_place(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("orders", replica_assignments={0: [3, 1, 2], 1: [1, 2, 3]})])
    records = AckedRecords(cluster, "orders")
    records.produce(30)
    assert "fenced" not in run("status --wait", cluster)
    cluster.kill(3)
    wait_for_isr(cluster, "orders", [1, 2])
    lost = run(f"status{SERVERS}", cluster, code=1)
    assert "not healthy:\n  broker-3 is unreachable\n" in lost
    assert "topics have under-replicated partitions" in lost
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        cluster.wait_until(lambda: any(broker.fenced for broker in admin.describe_cluster().brokers))
    replaced = run("broker replace 3 4 --throttle 50MB", cluster)
    assert "from broker-3 to broker-4." in replaced
    assert "Unregistered broker-3 from" in replaced
    assert "broker-3" not in run("status --wait", cluster)
    description = cluster.partition("orders")
    assert description is not None
    assert list(description.replicas) == [4, 1, 2]
    records.assert_all_there()


def test_a_broker_in_maintenance_leads_nothing_and_tells_whether_it_may_stop(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("worked-on", replica_assignments={0: [2, 1], 1: [2, 1]})])
        assert "leads no partition" in run("broker maintenance on 2", cluster)
        assert cluster.leader_of("worked-on", 0) == cluster.leader_of("worked-on", 1) == 1
        assert "broker-2 may stop." in run("broker may-stop 2", cluster)
        admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, "worked-on", {"min.insync.replicas": "2"})])
        refused = run("broker may-stop 2", cluster, code=1)
        assert "worked-on-1 would have 1 in-sync replicas, and needs 2" in refused
        assert "may lead again" in run("broker maintenance off 2", cluster)
        admin.delete_topics(["worked-on"])


def test_partitions_are_distributed_again(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        brokers = [broker.broker_id for broker in admin.describe_cluster().brokers if not broker.fenced]
        first, second, third = brokers[-3:]
        admin.create_topics([NewTopic("crowded", replica_assignments={n: [first, second] for n in range(4)})])
        records = AckedRecords(cluster, "crowded")
        records.produce(10)
        assert "add --execute" in run("partitions reassign --all-topics", cluster)
        assert not admin.list_partition_reassignments()
        sizes = [
            folder.log_sizes.get(TopicPartition("crowded", 0), 0) for (folder,) in admin.describe_log_dirs().values()
        ]
        assert sum(size > 0 for size in sizes) == 2
        assert "be copied." in run("rebalance", cluster)
        twice = run_klamm("rebalance", "--drain", "1", "--drain", "2", "--bootstrap-servers", cluster.bootstrap_servers)
        assert twice.returncode == 2
        assert "All replicas are in place." in run("rebalance --execute --throttle 50MB", cluster)
        assert "No partition is moving." in run("partitions reassignments", cluster)
        replicas = [partition.replicas for partition in admin.describe_topics(["crowded"])[0].partitions]
        assert third in {broker for each in replicas for broker in each}
        run("partitions elect-leaders --all-topic-partitions", cluster)
        leaders = [partition.leader for partition in admin.describe_topics(["crowded"])[0].partitions]
    assert leaders == [each[0] for each in replicas]
    records.assert_all_there()


def test_the_addresses_for_kafka_clients_work_too(cluster: LocalCluster) -> None:
    kafka = cluster.kafka_bootstrap_servers
    shown = run("status --wait", cluster, servers=kafka)
    assert f"{kafka} is for Kafka clients; using the gRPC port instead: " in shown
