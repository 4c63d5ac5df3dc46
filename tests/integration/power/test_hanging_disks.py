"""Real brokers on imitated disks that hang or are slow. `pytest -s` shows how long the clients have waited."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from harness.imitated_disk import (
    LARGE_READ_BYTES,
    LARGE_READS_HANG,
    SYNCS_ARE_SLOW,
    SYNCS_HANG,
    disk_fault,
    on_imitated_disk,
)
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster

ORDERS = TopicPartition("orders", 0)
BROKERS = [1, 2, 3]
COMMON_HANG_S = 20


@contextmanager
def cluster_with_orders(partitions: int = 1, *, combined: bool = False) -> Iterator[tuple[LocalCluster, Producer]]:
    """Broker 1 leads all partitions, and each has the record "before"."""
    with LocalCluster(3, 3 if combined else 1, combined=combined, spare=False, command=on_imitated_disk) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", replica_assignments=dict.fromkeys(range(partitions), BROKERS))])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            write_to_all(producer, b"before", partitions)
            assert cluster.leader_of("orders") == 1
            yield cluster, producer


def write_to_all(producer: Producer, value: bytes, partitions: int) -> None:
    for sent in [producer.send("orders", value, partition=number) for number in range(partitions)]:
        sent.get(WAIT_S)


@contextmanager
def timed(what: str) -> Iterator[None]:
    began_s = time.monotonic()
    yield
    print(f"{what} after {time.monotonic() - began_s:.1f} s")


def read_orders(cluster: LocalCluster) -> list[bytes]:
    values = []
    with Consumer(bootstrap_servers=cluster.bootstrap_servers) as consumer:
        consumer.assign([ORDERS])
        consumer.seek_to_beginning(ORDERS)
        end = consumer.end_offsets([ORDERS])[ORDERS]

        def has_all() -> bool:
            values.extend(record.value for record in consumer.poll(100).get(ORDERS, ()))
            return len(values) >= end

        wait_for(has_all)
    return values


def in_sync(cluster: LocalCluster) -> list[int]:
    partition = cluster.partition("orders")
    return [] if partition is None else sorted(partition.isr)


def test_a_leader_whose_sync_hangs_is_replaced() -> None:
    with cluster_with_orders() as (cluster, producer):
        with disk_fault(cluster, SYNCS_HANG, 1):
            with timed("a leader's sync hung, and the write was acknowledged"):
                producer.send("orders", b"during").get(WAIT_S)
            wait_for(lambda: cluster.leader_of("orders") in (2, 3))
            assert cluster.describe().problems

        wait_for(lambda: in_sync(cluster) == BROKERS)
        assert read_orders(cluster) == [b"before", b"during"]


def test_a_broker_whose_large_reads_hang_is_replaced() -> None:
    large = bytes(2 * LARGE_READ_BYTES)
    with cluster_with_orders() as (cluster, producer):
        producer.send("orders", large).get(WAIT_S)

        with disk_fault(cluster, LARGE_READS_HANG, 1):
            with timed("a leader's reads hung, and the records were read"):
                assert read_orders(cluster) == [b"before", large]
            wait_for(lambda: cluster.leader_of("orders") in (2, 3))

        wait_for(lambda: in_sync(cluster) == BROKERS)


def test_writes_go_on_without_a_follower_whose_sync_hangs() -> None:
    with cluster_with_orders() as (cluster, producer):
        with disk_fault(cluster, SYNCS_HANG, 3):
            with timed("a follower's sync hung, and the write was acknowledged"):
                producer.send("orders", b"during").get(WAIT_S)
            wait_for(lambda: in_sync(cluster) == [1, 2])

        wait_for(lambda: in_sync(cluster) == BROKERS)
        assert read_orders(cluster) == [b"before", b"during"]


@pytest.mark.parametrize("combined", [False, True], ids=["brokers", "brokers and controllers"])
def test_nodes_recover_by_themselves_after_their_common_disk_has_hung(combined: bool) -> None:
    with cluster_with_orders(combined=combined) as (cluster, producer):
        process_ids = [cluster.pid_of(broker_id) for broker_id in BROKERS]
        with disk_fault(cluster, SYNCS_HANG, *BROKERS):
            sent = producer.send("orders", b"during")
            time.sleep(COMMON_HANG_S)  # the length of the fault
            assert not sent.is_done

        with timed("the common disk came back, and the write was acknowledged"):
            sent.get(WAIT_S)
        wait_for(lambda: in_sync(cluster) == BROKERS)
        producer.send("orders", b"after").get(WAIT_S)
        assert read_orders(cluster) == [b"before", b"during", b"after"]
        assert [cluster.pid_of(broker_id) for broker_id in BROKERS] == process_ids


def test_a_slow_disk_with_a_long_queue_of_syncs_fences_nobody() -> None:
    """The last sync in the queue ends after 20 s, which is twice as long as a disk may hang."""
    partitions = 50

    def epochs() -> list[int]:
        return [each.partition_epoch for each in cluster.observer.topic("orders").partitions]

    with cluster_with_orders(partitions) as (cluster, producer):
        before = epochs()
        with (
            disk_fault(cluster, SYNCS_ARE_SLOW, 1),
            timed("a leader's disk was slow, and the writes were acknowledged"),
        ):
            write_to_all(producer, b"during", partitions)

        assert epochs() == before
        assert in_sync(cluster) == BROKERS
