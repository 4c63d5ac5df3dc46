"""All disks of a cluster are full at once: each broker has a small file system of its own."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.raw_client import node_log, raw_broker
from harness.record_batches import YESTERDAY_MS, record_batch
from harness.small_disks import on_small_disk, skip_without_small_disks
from harness.waiting import WAIT_S
from integration.acked_records import AckedRecords, wait_for_isr
from kafka import KafkaProducer
from klamm.cli.app import app
from klamm.client import Admin, Consumer, NewTopic, TopicPartition
from klamm.client.structs import OffsetAndMetadata
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import ErrorCode
from typer.testing import CliRunner

BROKERS = (1, 2, 3)
BATCH = 100_000


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    skip_without_small_disks()
    # The records are older than retention allows, so that nothing goes unless a test asks for it.
    config = {"log.min.free.bytes": "2000000", "log.retention.ms": "-1"}
    with LocalCluster(brokers=3, controllers=1, command=on_small_disk, broker_config=config) as started:
        yield started
        for broker in BROKERS:
            assert "Traceback" not in node_log(started, broker)


def _fill(cluster: LocalCluster, topic: str) -> None:
    """Creates a topic with a leader on each broker, and writes to it until all of them refuse."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(topic, replica_assignments={0: [1, 2, 3], 1: [2, 3, 1], 2: [3, 1, 2]})])

    def is_full() -> bool:  # deleted files may give space back in the meantime
        for partition in range(3):
            _fill_partition(cluster, topic, partition)
        return _states(cluster) == ["full"] * 3

    cluster.wait_until(is_full, what="all disks to be full")


def _fill_partition(cluster: LocalCluster, topic: str, partition: int) -> None:
    leader = cluster.wait_until(lambda: cluster.leader_of(topic, partition), what="a leader")
    batch = bytes(record_batch([os.urandom(BATCH)], timestamps=YESTERDAY_MS))
    with raw_broker(cluster, leader) as broker:
        while not (response := broker.produce(topic, batch, partition=partition)).error_code:
            pass
    assert response.error_code == ErrorCode.KAFKA_STORAGE_ERROR, response
    assert "disk is full" in response.error_message


def _states(cluster: LocalCluster) -> list[str | None]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        return [broker.disk_state for broker in admin.describe_cluster().brokers]


def _klamm(cluster: LocalCluster, *arguments: str) -> str:
    done = CliRunner().invoke(app, [*arguments, "--bootstrap-servers", cluster.bootstrap_servers])
    assert done.exit_code == 0, done.output
    return done.stdout


@pytest.mark.rules("27")
def test_everything_rests_while_all_disks_are_full_and_goes_on_with_space(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("orders", 1, 3)])
    orders = AckedRecords(cluster, "orders")
    orders.produce(10)
    _fill(cluster, "big")

    # Everybody is told.
    listed = _klamm(cluster, "topics", "list")
    assert "3 on a full disk" in listed and "1 on a full disk" in listed and "healthy" not in listed
    described = _klamm(cluster, "topics", "describe", "orders")
    assert "1 on a full disk" in described and "are refused" in described
    assert _klamm(cluster, "brokers").count("disk full") == 3
    cluster.wait_until(lambda: [fault.kind for fault in cluster.describe().reported.faults] == ["disk_is_full"] * 3)
    assert cluster.describe().severity == "critical"

    # Leadership rests, consumers read and commit, and a producer waits.
    partition = cluster.partition("orders")
    assert partition is not None
    producer = KafkaProducer(bootstrap_servers=cluster.kafka_bootstrap_servers.split(","), acks="all")
    waiting = producer.send("orders", b"late", partition=0)
    orders.assert_all_there()
    topic_partition = TopicPartition("orders", 0)
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, group_id="group") as consumer:
        consumer.assign([topic_partition])
        consumer.commit({topic_partition: OffsetAndMetadata(10)})
        assert consumer.committed(topic_partition) == 10
    assert not waiting.is_done
    later = cluster.partition("orders")
    assert later is not None
    assert (later.leader_epoch, later.partition_epoch) == (partition.leader_epoch, partition.partition_epoch)

    # A topic is deleted: the waiting record is written, and nothing is lost.
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.delete_topics(["big"])
    assert waiting.get(timeout=WAIT_S).offset == 10
    producer.close()
    orders.assert_all_there()
    wait_for_isr(cluster, "orders", BROKERS)


def test_a_trim_within_a_segment_frees_real_disks(cluster: LocalCluster) -> None:
    _fill(cluster, "big")
    assert _klamm(cluster, "broker", "disks").count(" full") == 3
    partitions = [TopicPartition("big", number) for number in range(3)]
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        ends = {
            partition: found.offset for partition, found in admin.list_offsets(dict.fromkeys(partitions, -1)).items()
        }
        admin.delete_records({partition: end // 2 for partition, end in ends.items()})
    cluster.wait_until(lambda: _states(cluster) == ["ok"] * 3, what="space on all disks")

    with Consumer(bootstrap_servers=cluster.bootstrap_servers, auto_offset_reset="earliest") as consumer:
        consumer.assign(partitions)
        kept = [next(consumer) for _ in range(sum(end - end // 2 for end in ends.values()))]
    assert {len(record.value) for record in kept} == {BATCH}

    folder = f"/proc/{cluster.pid_of(1)}/root{cluster.layout.node(1).data_folder}"
    largest = max(Path(folder).glob("big-*/*.log"), key=lambda path: path.stat().st_size)
    dumped = CliRunner().invoke(app, ["dump-log", str(largest)])
    assert (dumped.exit_code, "a hole in place of deleted records" in dumped.output) == (0, True)
