"""Rule 40: the status tells what a start has found, and a log that has lost committed records does not hide that."""

from __future__ import annotations

import asyncio

from klamm.broker.replication.missing_records import LOSS_SHOWN_MS
from klamm.proto.identifiers import BrokerId
from klamm.proto.problems_pb2 import ProblemKind
from simulator.worlds.replicas import ReplicaWorld
from unit.broker.replication.test_replica_manager import led, manager, partition, produce, replica, simulated, topic


async def restart_without_the_last_two_of_five(cluster: ReplicaWorld, number: int) -> None:
    for _ in range(5):
        assert not (await produce(cluster, 1)).error
    await cluster.until(lambda: partition(cluster, number).high_watermark == 5)
    path = partition(cluster, number).log.segments.active.path
    manager(cluster, number).log_manager.checkpointer.write()
    broker = cluster.brokers[BrokerId(number)]
    await broker.kill()
    data = broker.disk.contents()[path]
    broker.disk.overwrite(path, data[: len(data) // 5 * 3])
    broker.disk.flip_bit(path.rpartition("/")[0] + "/leader-epoch-checkpoint", 0)
    await broker.start()
    await cluster.until(lambda: replica(cluster, number) is not None)


def faults(cluster: ReplicaWorld, number: int) -> list[tuple[int, int, int]]:
    problems = manager(cluster, number).partitions.problems
    return [(each.kind, each.first_offset, each.end_offset) for each in problems.current()]


def test_rule_40_the_only_replica_says_that_it_has_lost_records() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,))
        await restart_without_the_last_two_of_five(cluster, 1)
        await cluster.until(lambda: led(cluster, 1))
        for _ in range(3):
            assert not (await produce(cluster, 1)).error
        await asyncio.sleep(2)
        assert faults(cluster, 1) == [(ProblemKind.RECORDS_LOST, 3, 5)]
        counts = manager(cluster, 1).partitions.problems.event_counts
        assert (counts[ProblemKind.LOG_SHORTENED], counts[ProblemKind.FILE_REBUILT]) == (1, 1)
        (watched,) = manager(cluster, 1).partitions._missing_records._watched.values()
        watched.until_ms -= LOSS_SHOWN_MS
        await cluster.until(lambda: not faults(cluster, 1))

    simulated(test)


def test_rule_40_a_follower_misses_records_until_it_has_copied_them() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await restart_without_the_last_two_of_five(cluster, 2)
        assert faults(cluster, 2) == [(ProblemKind.RECORDS_MISSING, 3, 5)]
        await cluster.until(lambda: not faults(cluster, 2))
        assert (partition(cluster, 2).log.log_end_offset, partition(cluster, 2).log.missing_up_to) == (5, 0)

    simulated(test)
