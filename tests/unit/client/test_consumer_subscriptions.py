"""Where a consumer begins, and what happens to its positions when it starts, seeks and changes its subscription."""

import asyncio
import sys
from collections.abc import Iterator
from unittest.mock import patch

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_orders import cluster_with_orders, fill, offsets
from harness.sdk_consumers import FAST, P0, Listener, World, blocking, has, read, run, until
from klamm.client import AsyncConsumer, Consumer, IllegalStateError, NoOffsetForPartitionError, TopicPartition
from klamm.client.consume.group import member

pytestmark = pytest.mark.job("slow")
with_and_without_group = pytest.mark.parametrize("group_id", ["g", None])
REFUNDS = TopicPartition("refunds", 0)


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=2) as cluster:
        yield cluster


def test_start_returns_with_partitions_also_for_a_second_member_in_the_same_task() -> None:
    async def body(world: World) -> None:
        settings = {"bootstrap_servers": world.cluster.bootstrap_servers, "group_id": "g", **FAST}
        first = AsyncConsumer(**settings)
        first.subscribe(pattern="ord")
        async with first:
            assert len(first.assignment()) == 4
            assert first.partitions_for_topic("orders") == {0, 1, 2, 3}
            async with AsyncConsumer("orders", **settings) as second:
                assert len(second.assignment()) == 2

    run(body)


@with_and_without_group
def test_latest_is_the_end_at_the_time_of_the_subscription(cluster: FakeCluster, group_id: str | None) -> None:
    fill(cluster, 0, 5)
    with blocking(cluster, group_id=group_id, auto_offset_reset="latest") as consumer:
        fill(cluster, 0, 1)
        assert next(consumer).offset == 5


def test_a_rebalance_before_the_first_commit_skips_nothing() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders", auto_offset_reset="latest", enable_auto_commit=False)
        await until(has(consumer, 1))
        fill(world.cluster, 0, 3)
        world.cluster.create_topic("refunds")
        consumer.subscribe(["orders", "refunds"])
        await until(has(consumer, 2))
        assert offsets(await read(3, consumer)) == [10, 11, 12]

    run(body, partitions=1)


@with_and_without_group
@pytest.mark.parametrize("how", ["topic", "pattern", "assign"])
def test_latest_reads_all_of_a_topic_that_is_created_later(group_id: str | None, how: str) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer(group_id=group_id, auto_offset_reset="latest", metadata_max_age_ms=100)
        if how == "assign":
            consumer.assign([REFUNDS])
        else:
            consumer.subscribe(**({"topics": ["refunds"]} if how == "topic" else {"pattern": "ref"}))
        await consumer._core.connect()
        world.cluster.create_topic("refunds")
        fill(world.cluster, 0, 3, topic="refunds")
        assert offsets(await read(3, consumer)) == [0, 1, 2]

    run(body)


@with_and_without_group
def test_without_an_offset_reset_a_consumer_asks_for_a_seek(group_id: str | None) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders", group_id=group_id, auto_offset_reset="none")
        with pytest.raises(NoOffsetForPartitionError):
            await consumer.getone()
        consumer.seek(P0, 4)
        assert (await consumer.getone()).offset == 4

    run(body, partitions=1)


@with_and_without_group
def test_a_topic_that_stays_keeps_its_position_and_one_that_goes_ends_at_once(
    cluster: FakeCluster, group_id: str | None
) -> None:
    fill(cluster, 0, 10)
    cluster.create_topic("refunds")
    with blocking(cluster, group_id=group_id) as consumer:
        assert next(consumer).offset == 0
        consumer.subscribe(["orders", "refunds"])
        assert next(consumer).offset == 1
        consumer.subscribe(["refunds"])
        fill(cluster, 0, 1, topic="refunds")
        assert next(consumer).topic == "refunds"


@pytest.mark.parametrize("then", ["subscribe", "assign"])
def test_unsubscribe_need_not_be_awaited(then: str) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer()
        listener = Listener()
        consumer.subscribe(["orders"], listener=listener)
        await consumer.getone()
        consumer.unsubscribe()
        assert not consumer.assignment() and not consumer.subscription()
        if then == "assign":
            consumer.assign([P0])
        else:
            consumer.subscribe(["orders"])
        assert offsets(await read(9, consumer)) == list(range(1, 10))
        assert listener.calls[1:] == [("assigned", {P0}), ("revoked", {P0})]
        await consumer.commit()
        assert world.committed(P0) == 10

    run(body, partitions=1)


@with_and_without_group
def test_a_seek_before_the_first_poll_applies(cluster: FakeCluster, group_id: str | None) -> None:
    fill(cluster, 0, 5)
    with blocking(cluster, group_id=group_id, auto_offset_reset="latest") as consumer:
        consumer.seek_to_beginning()
        assert next(consumer).offset == 0
    with blocking(cluster, group_id=group_id) as consumer:
        consumer.seek_to_end()
        assert consumer.position(P0) == 5


@with_and_without_group
def test_a_seek_that_cannot_apply_raises(group_id: str | None) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer(group_id=group_id)
        with pytest.raises(IllegalStateError):
            consumer.seek_to_beginning()
        consumer.subscribe(["orders"])
        with pytest.raises(IllegalStateError):
            consumer.seek_to_end()

    run(body)


@pytest.mark.parametrize("strategy", ["range", "cooperative-sticky"])
def test_a_listener_that_comes_after_the_start_learns_of_the_partitions(strategy: str) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders", partition_assignment_strategy=strategy)
        await until(has(consumer, 1))
        listener = Listener()
        consumer.subscribe(["orders"], listener=listener)
        await until(lambda: ("assigned", {P0}) in listener.calls, consumer)

    run(body, partitions=1)


def test_seeks_can_be_awaited() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders")
        await consumer.getone()
        await consumer.commit({P0: 4})
        await consumer.seek_to_end()
        fill(world.cluster, 0, 1)
        assert (await consumer.getone()).offset == 10
        assert consumer.last_stable_offset(P0) == 11
        assert await consumer.seek_to_committed() == {P0: 4}
        assert (await consumer.getone()).offset == 4

    run(body, partitions=1)


def test_a_cancelled_read_without_records_takes_nothing_back() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("orders", fetch_max_wait_ms=10_000)
        await consumer.getmany(timeout_ms=10_000, max_records=10)
        position = consumer._core.positions[P0]
        generation = position.generation
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(consumer.getone(), 0.02)
        assert (position.position, position.generation) == (10, generation)

    run(body, partitions=1)


def test_a_join_that_waits_for_an_idle_member_says_so(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def body(world: World) -> None:
        idle = await world.consumer("orders")
        await idle.getone()
        monkeypatch.setattr(member, "_SLOW_JOIN_S", 0.05)
        await world.consumer("orders")
        await until(lambda: "group_join_slow" in caplog.text)

    run(body)


def interrupt_at_the_end(consumer: Consumer, records: int) -> None:
    for _ in range(records):
        next(consumer)
    with patch.object(consumer._waiter, "wait", side_effect=KeyboardInterrupt), pytest.raises(KeyboardInterrupt):
        next(consumer)


def test_a_new_consumer_replaces_an_interrupted_one(cluster: FakeCluster) -> None:
    fill(cluster, 0, 3)
    with blocking(cluster) as interrupted:
        interrupt_at_the_end(interrupted, records=3)
        fill(cluster, 0, 2)
        with blocking(cluster) as successor:
            assert next(successor).offset == 3
        assert next(interrupted).offset == 4


def test_an_interrupted_consumer_without_a_successor_can_commit(cluster: FakeCluster) -> None:
    fill(cluster, 0, 3)
    with blocking(cluster, enable_auto_commit=False) as interrupted:
        interrupt_at_the_end(interrupted, records=3)
        with blocking(cluster, group_id="other") as unrelated:
            next(unrelated)
        interrupted.commit()
        assert interrupted.committed(P0) == 3


@pytest.mark.parametrize("is_interactive", [True, False])
def test_a_cancelled_read_is_an_interrupt_only_in_a_notebook(
    is_interactive: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def body(world: World) -> None:
        cancelled = await world.consumer("orders")
        await read(10, cancelled)
        member_id = cancelled.group_metadata().member_id
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(cancelled.getone(), 0.01)
        successor = await world.consumer("orders")
        if is_interactive:
            fill(world.cluster, 0, 1)
            assert (await successor.getone()).offset == 10
        else:
            await until(lambda: successor.group_metadata().generation_id is not None, successor, cancelled)
            assert cancelled.group_metadata().member_id == member_id

    monkeypatch.setattr(sys, "ps1", ">>> ", raising=False)
    if not is_interactive:
        monkeypatch.delattr(sys, "ps1")
    run(body, partitions=1)
