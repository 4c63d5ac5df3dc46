"""Programs that loop over a consumer: slowly, in several tasks, and until something stops them half-way."""

import asyncio
import contextlib
import gc
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_orders import cluster_with_orders, fill
from harness.samples import run_python, sample
from harness.sdk_consumers import FAST, P0, P1, Listener, World, blocking, has, run, until
from harness.waiting import wait_for
from klamm.client import AsyncConsumer, ConsumerRecord, TopicPartition, WakeupError
from klamm.client.errors import ConsumerStoppedError

pytestmark = pytest.mark.job("slow")


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=2) as cluster:
        yield cluster


async def handle_all(consumer: AsyncConsumer, handled: list[int], *, stuck_at: int | None = None) -> None:
    async for record in consumer:
        if record.offset == stuck_at:
            await asyncio.Event().wait()
        await asyncio.sleep(0.002)
        handled.append(record.offset)


def test_the_loop_of_the_guide_prints_and_commits_all_records(cluster: FakeCluster, tmp_path: Path) -> None:
    fill(cluster, 0, 2)
    program = sample("consumer-loop", {"10_000": "3000"})
    assert run_python(program, tmp_path, {"KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}) == "b'0'\nb'1'\n"
    assert cluster.groups.offsets["shipping", *P0][0] == 2


def test_a_slow_loop_stays_in_its_group_and_commits_on_its_way(cluster: FakeCluster) -> None:
    fill(cluster, 0, 60)
    handled = []
    with blocking(cluster, max_poll_interval_ms=1000, auto_commit_interval_ms=50, max_poll_records=50) as consumer:
        for record in consumer:
            time.sleep(0.025)  # the work
            assert (World(cluster).committed(P0) or 0) <= record.offset
            handled.append(record.offset)
            if len(handled) == 60:
                break
    assert handled == list(range(60))
    assert any(0 < commit[3] < 50 for commit in cluster.groups.commits)


def test_a_loop_that_never_awaits_its_work_still_commits() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders", auto_commit_interval_ms=10)
        async for record in consumer:
            time.sleep(0.005)  # noqa: ASYNC251  # as a blocking database driver does
            assert record.offset < 399
            if world.committed(P0):
                break

    run(body, partitions=1, records=400)


def test_a_wakeup_ends_a_loop_at_its_next_step(cluster: FakeCluster) -> None:
    fill(cluster, 0, 10)
    with blocking(cluster) as consumer:
        with pytest.raises(WakeupError):
            for record in consumer:
                assert record.offset == 0
                consumer.wakeup()
        assert next(consumer).offset == 1


@pytest.mark.parametrize("closing", [lambda consumer: consumer, contextlib.closing], ids=["with", "close"])
def test_a_loop_that_fails_commits_the_records_before_the_failure(cluster: FakeCluster, closing: Any) -> None:
    fill(cluster, 0, 10)
    with pytest.raises(KeyboardInterrupt), closing(blocking(cluster)) as consumer:
        for record in consumer:
            if record.offset == 6:
                raise KeyboardInterrupt
    assert World(cluster).committed(P0) == 6


@pytest.mark.parametrize("in_own_task", [False, True])
def test_a_stop_in_finally_does_not_commit_the_record_that_has_failed(in_own_task: bool) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders")
        with pytest.raises(ZeroDivisionError):
            try:
                while True:
                    record = await (asyncio.create_task(consumer.getone()) if in_own_task else consumer.getone())
                    _ = 1 / (6 - record.offset)
            finally:
                await consumer.stop()
        assert world.committed(P0) == 6

    run(body, partitions=1)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_no_task_commits_the_record_that_another_has_not_finished(is_cancelled: bool) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders", auto_commit_interval_ms=5)
        handled: list[int] = []
        workers = [asyncio.create_task(handle_all(consumer, handled, stuck_at=7)) for _ in range(3)]
        await until(lambda: len(handled) == 29)
        if is_cancelled:
            for worker in workers:
                worker.cancel()
            await asyncio.wait(workers)
        await consumer.stop()
        assert sorted([*handled, 7]) == list(range(30))
        assert max(commit[3] for commit in world.groups.commits) == 7

    run(body, partitions=1, records=30)


def test_a_seek_does_not_finish_the_record_of_another_task() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders")
        handled: list[int] = []
        worker = asyncio.create_task(handle_all(consumer, handled, stuck_at=2))
        await until(lambda: len(handled) == 2 and consumer._core.positions[P0].position == 3)
        consumer.seek(P0, 4)  # as after a BadRecordError
        await consumer.stop()
        worker.cancel()
        assert world.committed(P0) == 2

    run(body, partitions=1)


def test_a_read_that_begins_during_a_stop_is_refused() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders")
        await consumer.getone()
        stopping = asyncio.create_task(consumer.stop())
        await asyncio.sleep(0)
        with pytest.raises(ConsumerStoppedError):
            await consumer.getmany()
        await stopping

    run(body)


def test_a_task_that_stops_reading_is_reported_and_no_longer_holds_back_commits(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders", auto_commit_interval_ms=5, max_poll_interval_ms=500)
        await consumer.getone()
        worker = asyncio.create_task(handle_all(consumer, []))
        await until(lambda: world.committed(P0) == 10)
        await consumer.stop()
        await worker

    run(body, partitions=1)
    assert "record_not_finished partition=orders-0 offset=0" in caplog.text


def test_tasks_that_share_a_consumer_rebalance_once() -> None:
    class SlowListener(Listener):
        async def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
            await asyncio.sleep(0.01)
            super().on_partitions_assigned(assigned)

    async def body(world: World) -> None:
        consumer = await world.consumer()
        listener = SlowListener()
        consumer.subscribe(["orders"], listener=listener)
        workers = asyncio.gather(*(handle_all(consumer, []) for _ in range(3)))
        await until(has(consumer, 4))
        await world.consumer("orders")
        await until(has(consumer, 2))
        await consumer.stop()
        await workers
        assert [len(partitions) for _, partitions in listener.calls] == [0, 4, 4, 2, 2]

    run(body)


def test_a_member_that_leaves_because_it_does_not_read_says_so(caplog: pytest.LogCaptureFixture) -> None:
    async def body(world: World) -> None:
        await world.consumer("orders", max_poll_interval_ms=500)
        await until(lambda: "max_poll_interval_exceeded" in caplog.text)
        await until(lambda: world.groups.group("g").state.value == "Empty")

    run(body)


def test_a_read_can_name_its_partitions_even_if_others_fill_the_buffer() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders", fetch_max_bytes=1)
        assert (await consumer.getone(P0)).offset == 0
        for offset in range(13):
            fill(world.cluster, 1, int(offset >= 10))
            record = await consumer.getone(P1)
            assert (record.partition, record.offset) == (1, offset)
        assert await consumer.getmany(P1) == {}
        assert (await anext(consumer)).offset == 1

    run(body, partitions=2)


def test_stop_ends_the_reads_that_wait() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders")
        loop = asyncio.create_task(handle_all(consumer, []))
        many = asyncio.create_task(consumer.getmany(timeout_ms=60_000))
        one = asyncio.create_task(consumer.getone())
        await until(has(consumer, 4))
        await asyncio.sleep(0)
        await consumer.stop()
        await loop
        assert await many == {}
        with pytest.raises(ConsumerStoppedError):
            await one

    run(body, records=0)


def test_another_thread_can_close_a_consumer_whose_loop_waits(cluster: FakeCluster) -> None:
    fill(cluster, 0, 3)
    consumer = blocking(cluster, consumer_timeout_ms=float("inf"), auto_commit_interval_ms=10)

    def work() -> list[ConsumerRecord]:
        with consumer:
            return list(consumer)

    with ThreadPoolExecutor() as threads:
        records = threads.submit(work)
        try:
            wait_for(lambda: World(cluster).committed(P0) == 3)
        finally:
            consumer.close()
        assert len(records.result(20)) == 3


def test_a_stopped_consumer_starts_again_on_another_event_loop(cluster: FakeCluster) -> None:
    fill(cluster, 0, 3)
    consumer = AsyncConsumer("orders", bootstrap_servers=cluster.bootstrap_servers, group_id="g", **FAST)

    async def read_one() -> int:
        async with consumer:
            return (await consumer.getone()).offset

    assert [asyncio.run(read_one()) for _ in range(3)] == [0, 1, 2]


@pytest.mark.parametrize("reads", [0, 4])
def test_a_consumer_that_nobody_holds_leaves_its_group(reads: int) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders")
        await until(has(consumer, 1))
        for _ in range(reads):
            await consumer.getone()
        core = consumer._core
        world.consumers.clear()
        del consumer
        gc.collect()
        await until(lambda: core.closed)
        assert world.groups.group("g").state.value == "Empty"
        assert (world.committed(P0) or 0) == max(0, reads - 1)

    run(body, partitions=1)


@pytest.mark.parametrize("committer", ["handler", "listener"])
def test_a_programs_own_commit_skips_no_record_that_a_service_has_polled(committer: str) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer()

        class Committing(Listener):
            def on_partitions_revoked(self, revoked: set[TopicPartition]) -> Any:
                return consumer.commit() if revoked else None

        async def handle(_record: ConsumerRecord) -> None:
            if committer == "handler":
                await consumer.commit()
            await asyncio.create_task(consumer.stop())

        consumer.subscribe(["orders"], listener=Committing() if committer == "listener" else None)
        await consumer.run(handle)
        assert (world.committed(P0) or 0) <= 1

    run(body, partitions=1)
