"""The rounds of retention, on a cluster of three in virtual time."""

import asyncio

import pytest
from harness.three_replicas import manager, partition, produce, simulated, topic
from klamm.base.invariant import InvariantError, invariant
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.retention import loop
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, Offset
from simulator.worlds.replicas import ReplicaWorld


async def with_old_record(cluster: ReplicaWorld, name: str = "t", **configs: str) -> PartitionLog:
    """Creates a topic whose only record has expired, and returns the leader's log."""
    for broker in cluster.brokers.values():
        broker.clock.wall_ms = lambda: cluster.now_ms
    await topic(cluster, name, retention_ms="1000", **configs)
    assert (await produce(cluster, 1, name=name)).error is ErrorCode.NONE
    await asyncio.sleep(2)
    return partition(cluster, 1, name).log


class SilentQueues:
    """Coordinators that answer only when the test says so."""

    def __init__(self) -> None:
        self.answer = asyncio.get_running_loop().create_future()
        self.questions = 0

    async def finished_below(self, partitions):
        self.questions += 1
        return dict.fromkeys(partitions, await self.answer)


def test_the_first_round_comes_soon_and_the_files_follow_at_once() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        log = await with_old_record(cluster)
        disk = cluster.brokers[BrokerId(1)].disk
        assert manager(cluster, 1).partitions.config.retention_check_interval_ms == 300_000
        await cluster.until(lambda: log.log_start_offset == 1, timeout_s=30)
        await cluster.until(lambda: log.size_bytes == 0, timeout_s=1)
        assert [path for path in disk.files if path.endswith(".deleted")]
        await cluster.until(lambda: not [path for path in disk.files if path.endswith(".deleted")], timeout_s=70)

    simulated(test)


def test_a_full_disk_of_another_broker_does_not_wait_for_the_first_round() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        log = await with_old_record(cluster)
        manager(cluster, 1).partitions.full_brokers = lambda: frozenset({BrokerId(3)})
        await cluster.until(lambda: log.log_start_offset == 1, timeout_s=3)

    simulated(test)


def test_records_that_are_not_committed_stay() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        log = await with_old_record(cluster, min_insync_replicas="3")
        log.roll(cluster.now_ms)
        await cluster.brokers[BrokerId(3)].stop()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 2)
        assert (await produce(cluster, 1, acks=1)).error is ErrorCode.NONE
        await asyncio.sleep(2)
        await manager(cluster, 1).retention.apply()
        assert (log.log_start_offset, log.log_end_offset) == (1, 2)

    simulated(test)


def test_silent_coordinators_hold_only_the_topics_with_jobs() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        retention, queues = manager(cluster, 1).retention, SilentQueues()
        retention.start(queues)
        jobs = await with_old_record(cluster, "jobs", klamm_keeps_jobs="true")
        await retention.apply()
        plain = await with_old_record(cluster)
        await retention.apply()
        assert (jobs.log_start_offset, plain.log_start_offset, queues.questions) == (0, 1, 1)
        queues.answer.set_result(Offset(1))
        await cluster.until(lambda: jobs.log_start_offset == 1, timeout_s=1)

    simulated(test)


def test_a_bug_in_one_partition_does_not_keep_the_others_from_freeing_space(monkeypatch: pytest.MonkeyPatch) -> None:
    failed_tasks = set()
    monkeypatch.setattr(loop, "report_failure", lambda _, name, subject: failed_tasks.add((name, str(subject))))

    async def test(cluster: ReplicaWorld) -> None:
        bad, good = await with_old_record(cluster, "bad"), await with_old_record(cluster, "good")
        bad.delete_below = lambda *_, **__: 1 // 0
        await manager(cluster, 1).retention.apply()
        assert (bad.log_start_offset, good.log_start_offset, failed_tasks) == (0, 1, {("retention", "bad-0")})

        bad.delete_below = lambda *_, **__: invariant(False, "there is a log that is none")
        with pytest.raises(InvariantError):
            await manager(cluster, 1).retention.apply()

    simulated(test)
