"""Rolls and followers that catch up leave the disk to threads, and other partitions do not wait for those."""

import asyncio
from typing import Any

import pytest
from harness.held_threads import HeldThreads
from harness.record_batches import record_batch
from harness.three_replicas import ALL, NO_SYNCS, manager, partition, produce, simulated, topic
from klamm.broker.log.reading.deferred_reads import LOOP_BYTES_MAX
from klamm.broker.replication.partition_request import PartitionProduce
from klamm.proto.identifiers import BrokerId
from simulator.worlds.replicas import ReplicaWorld

pytestmark = pytest.mark.job("slow")

SHORT_SEGMENTS = {"segment.ms": "1000"}


def blocking_calls(cluster: ReplicaWorld, threads: HeldThreads) -> list[str]:
    """Returns a list that collects the syncs and the large reads on the event loop, of all brokers."""
    calls: list[str] = []

    def watch(disk: Any, name: str) -> None:
        call = getattr(disk, name)

        def watched(*arguments: Any) -> Any:
            if not threads.is_in_thread and (name != "pread" or arguments[1] > LOOP_BYTES_MAX):
                calls.append(f"{name}{arguments}")
            return call(*arguments)

        setattr(disk, name, watched)

    for number in ALL:
        for name in ("sync", "sync_folder", "pread"):
            watch(cluster.brokers[BrokerId(number)].disk, name)
    return calls


@pytest.mark.rules("17")
@pytest.mark.parametrize("waiting", ["leader", "followers"])
def test_a_roll_waits_for_its_sync_alone_and_keeps_the_order_of_batches(waiting: str) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, flush_messages=NO_SYNCS, **SHORT_SEGMENTS)  # type: ignore[arg-type]
        await topic(cluster, "other", flush_messages=NO_SYNCS)
        await produce(cluster, 1, producer_id=7, producer_epoch=0, base_sequence=0)
        await asyncio.sleep(2)
        if waiting == "followers":
            await partition(cluster, 1).log.flush()
        threads = HeldThreads()
        calls = blocking_calls(cluster, threads)
        threads.is_holding = True
        rolling = [
            asyncio.ensure_future(produce(cluster, 1, producer_id=7, producer_epoch=0, base_sequence=sequence))
            for sequence in (1, 2)
        ]
        await asyncio.sleep(0.1)
        assert (await produce(cluster, 1, name="other")).error == 0
        assert not any(append.done() for append in rolling)
        assert [partition(cluster, number).log.segment_count for number in ALL] == [1 + (waiting != "leader"), 1, 1]
        threads.release()
        assert [(outcome.error, outcome.base_offset) for outcome in await asyncio.gather(*rolling)] == [(0, 1), (0, 2)]
        assert [partition(cluster, number).log.segment_count for number in ALL] == [2, 2, 2]
        assert not calls

    simulated(test)


@pytest.mark.parametrize("size_bytes", [100, 100_000])
def test_a_log_whose_flush_waits_does_not_hold_up_the_others_of_its_stream(size_bytes: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await topic(cluster, "other")
        log = partition(cluster, 2).log
        await log._syncer.pause(log.unsynced)
        waiting = asyncio.ensure_future(produce(cluster, 1, bytes(size_bytes)))
        await cluster.until(lambda: partition(cluster, 2).log.log_end_offset == 1)
        for _ in range(3):
            assert (await produce(cluster, 1, bytes(size_bytes), name="other")).error == 0
        assert not waiting.done()
        log._syncer.resume(log.unsynced)
        assert (await waiting).error == 0

    simulated(test)


def test_the_event_loop_runs_between_the_rolls_of_one_request() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        cluster.create_topic("t", [[1]] * 20, **SHORT_SEGMENTS)
        replicas = manager(cluster, 1)
        await cluster.until(
            lambda: all(isinstance(replicas.partitions.leading("t", None, n, None), tuple) for n in range(20))
        )
        logs = [replicas.partitions.by_name["t", number].log for number in range(20)]

        def write_to_all() -> Any:
            records = bytes(record_batch([b"x"], timestamps=cluster.now_ms))
            requests = [PartitionProduce("t", None, number, None, records) for number in range(20)]
            return replicas.appender.produce(requests, 1, 1_000)

        await write_to_all()
        await asyncio.sleep(2)
        writing = write_to_all()
        rolled = 0
        while not writing.done():
            before = rolled
            rolled = sum(log.segment_count - 1 for log in logs)
            assert rolled - before <= 4
            await asyncio.sleep(0)
        assert [outcome.base_offset for outcome in writing.result()] == [1] * 20
        assert [log.segment_count for log in logs] == [2] * 20

    simulated(test)


def test_a_follower_that_catches_up_does_not_hold_up_its_other_partitions() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await cluster.brokers[BrokerId(3)].kill()
        await cluster.until(lambda: cluster.partition("t", 0).isr == (1, 2))
        for _ in range(30):
            await produce(cluster, 1, bytes(50_000))
        cluster.brokers[BrokerId(1)].disk.has_cache = False
        threads = HeldThreads()
        calls = blocking_calls(cluster, threads)
        cluster.break_link(3, 1, break_streams=True)
        await cluster.brokers[BrokerId(3)].start()
        await topic(cluster, "other", flush_messages=NO_SYNCS)
        calls.clear()  # the start has synced files
        threads.is_holding = True
        cluster.reconnect_all()
        await cluster.until(lambda: len(cluster.partition("other", 0).isr) == 3)
        assert (await produce(cluster, 1, name="other", timeout_ms=5_000)).error == 0
        assert partition(cluster, 3, "other").log.log_end_offset == 1
        assert partition(cluster, 3).log.log_end_offset < 30
        threads.release()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert partition(cluster, 3).log.log_end_offset == 30
        assert not [call for call in calls if call.startswith("pread")]

    simulated(test)
