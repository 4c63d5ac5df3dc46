"""Steps for scripted tests of replication, on the three brokers of a `ReplicaWorld`.

`number` is a broker's id. Each topic has one partition, and is named `t` by default.
"""

from collections.abc import Callable, Coroutine, Iterable
from random import Random
from typing import Any

from harness.fetching import fetch_from
from harness.record_batches import record_batch
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import FetchOutcome, PartitionFetch, PartitionProduce, ProduceOutcome
from klamm.broker.replication.record_deletion import RecordDeletion, RecordDeletionOutcome
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition
from simulator.worlds.replicas import ReplicaWorld

DISK = 10_000_000  # the reserve is a twentieth
RESERVE = DISK // 20
ALL = (1, 2, 3)
NO_SYNCS = str(2**63 - 1)
"""The value of flush.messages for a test that needs unsynced records, or holds back all threads."""


def simulated(test: Callable[..., Coroutine[Any, Any, None]], *arguments: Any) -> None:
    """Runs a test on a cluster of three."""

    async def main(loop: VirtualLoop) -> None:
        cluster = ReplicaWorld(loop, Random(7))
        await cluster.start()
        try:
            await test(cluster, *arguments)
        except BaseException:
            print(cluster.describe())
            raise
        await cluster.stop()
        assert not cluster.errors

    run_virtual(main)


async def topic(cluster: ReplicaWorld, name: str = "t", replicas: tuple[int, ...] = (1, 2, 3), **configs: str) -> None:
    """Creates a topic, and waits until all its replicas exist and the first one leads."""
    cluster.create_topic(name, [list(replicas)], **configs)
    await cluster.until(lambda: all(replica(cluster, number, name) for number in replicas))
    await cluster.until(lambda: led(cluster, replicas[0], name))


def manager(cluster: ReplicaWorld, number: int) -> ReplicaManager:
    found = cluster.brokers[BrokerId(number)].manager
    assert found is not None
    return found


def replica(cluster: ReplicaWorld, number: int, name: str = "t") -> Partition | None:
    """Returns the broker's replica, or None if the broker is down or has none."""
    found = cluster.brokers[BrokerId(number)]
    return None if found.manager is None else found.manager.partitions.get(name, 0)


def partition(cluster: ReplicaWorld, number: int, name: str = "t") -> Partition:
    """Returns the broker's replica, which must exist."""
    found = replica(cluster, number, name)
    assert found is not None
    return found


def led(cluster: ReplicaWorld, number: int, name: str = "t") -> bool:
    """True if this broker leads the partition, and its replica has not failed."""
    found = replica(cluster, number, name)
    return found is not None and found.leader is not None and found.failure is None


async def produce(
    cluster: ReplicaWorld,
    number: int,
    *values: bytes,
    acks: int = -1,
    timeout_ms: int = 1_000,
    name: str = "t",
    epoch: int | None = None,
    topic_id: TopicId | None = None,
    is_own_state: bool = False,
    **batch: Any,
) -> ProduceOutcome:
    records = bytes(record_batch(values or (b"value",), timestamps=cluster.now_ms, **batch))
    request = PartitionProduce(name, topic_id, 0, None if epoch is None else LeaderEpoch(epoch), records, is_own_state)
    [outcome] = await manager(cluster, number).appender.produce([request], acks, timeout_ms)
    return outcome


async def fetch(
    cluster: ReplicaWorld,
    number: int,
    offset: int,
    *,
    wait_ms: int = 0,
    min_bytes: int = 1,
    last_epoch: int | None = None,
    epoch: int | None = None,
) -> FetchOutcome:
    request = PartitionFetch(
        "t",
        None,
        0,
        None if epoch is None else LeaderEpoch(epoch),
        Offset(offset),
        1 << 20,
        None if last_epoch is None else LeaderEpoch(last_epoch),
    )
    [outcome] = await fetch_from(manager(cluster, number).reader, [request], wait_ms, min_bytes, 1 << 20)
    return outcome


def isolate(cluster: ReplicaWorld, number: int, *others: int) -> None:
    """Breaks the links between this broker and the others, without ending their streams."""
    for other in others:
        cluster.break_link(number, other, break_streams=False)


async def delete(
    cluster: ReplicaWorld,
    offset: int,
    *,
    number: int = 1,
    timeout_ms: int = 5_000,
    name: str = "t",
    partition: int = 0,
) -> RecordDeletionOutcome:
    """Deletes the records before this offset."""
    wanted = RecordDeletion(TopicPartition(name, partition), offset)
    [outcome] = await manager(cluster, number).delete_records([wanted], timeout_ms)
    return outcome


def leave(cluster: ReplicaWorld, free_bytes: int, brokers: Iterable[int] = ALL) -> None:
    """Fills the disks with other files, or removes some of those, until this much is free."""
    for number in brokers:
        disk = cluster.brokers[BrokerId(number)].disk
        disk.capacity = DISK
        descriptor = disk.open("/others", create=True)
        disk.truncate(descriptor, 0)
        disk.pwrite(descriptor, bytes(max(DISK - disk.used - free_bytes, 0)), 0)  # a hole would take no space
        disk.close(descriptor)
