"""Where a group begins if it chooses nothing, what it does outside of the log, and when a loop's timeout counts."""

import asyncio

import pytest
from harness.fake_orders import fill, offsets
from harness.sdk_consumers import P0, P1, World, has, read, run, until
from klamm.client import AsyncConsumer, TopicPartition
from klamm.proto.errors import KafkaTimeoutError, OffsetOutOfRangeError
from klamm.proto.records.transaction_marker import TransactionMarker

pytestmark = pytest.mark.job("slow")


async def plain(world: World, *topics: str, **arguments) -> AsyncConsumer:
    return await world.consumer(*topics, auto_offset_reset=None, **arguments)


async def loop_over(consumer: AsyncConsumer) -> list[int]:
    return [record.offset async for record in consumer]


def commit(world: World, offset: int) -> None:
    world.groups.store({("g", *P0): (offset, -1, "")})


def test_a_group_begins_at_the_oldest_record_of_each_partition_without_an_offset() -> None:
    async def body(world: World) -> None:
        commit(world, 9)
        world.cluster.partition(*P1).log_start_offset = 7
        records = await read(4, await plain(world, "orders"))
        assert sorted((record.partition, record.offset) for record in records) == [(0, 9), (1, 7), (1, 8), (1, 9)]

    run(body, partitions=2)


def test_a_consumer_without_a_group_follows_the_end() -> None:
    async def body(world: World) -> None:
        consumer = await plain(world, "orders", group_id=None)
        await until(has(consumer, 1))
        assert await consumer.position(P0) == 10

    run(body, partitions=1)


def test_deleted_records_stop_a_group_until_it_seeks() -> None:
    async def body(world: World) -> None:
        commit(world, 3)
        world.cluster.partition(*P0).log_start_offset = 7
        consumer = await plain(world, "orders")
        message = "offsets 3 to 6 of orders-0 .* klamm groups reset-offsets g --all-topics --to-current --execute"
        for _ in range(2):
            with pytest.raises(OffsetOutOfRangeError, match=message):
                await consumer.getone()
        consumer.seek_to_beginning()
        assert offsets(await read(3, consumer)) == [7, 8, 9]

    run(body, partitions=1)


def test_a_chosen_reset_skips_deleted_records() -> None:
    async def body(world: World) -> None:
        commit(world, 3)
        world.cluster.partition(*P0).log_start_offset = 7
        assert offsets(await read(3, await world.consumer("orders", auto_offset_reset="earliest"))) == [7, 8, 9]

    run(body, partitions=1)


@pytest.mark.parametrize("done", ["nothing", "read", "commit"])
def test_only_a_consumer_that_has_neither_read_nor_committed_starts_again(done) -> None:
    async def body(world: World) -> None:
        consumer = await plain(world, enable_auto_commit=False, max_partition_fetch_bytes=1)
        consumer.assign([P0])
        consumer.pause(P0)
        assert await consumer.position(P0) == 0
        if done == "commit":
            await consumer.commit()
        if done == "read":
            consumer.resume(P0)
            await consumer.getone()
        world.cluster.partition(*P0).log_start_offset = 90
        consumer.resume(P0)
        if done == "nothing":
            assert (await consumer.getone()).offset == 90
        else:
            with pytest.raises(OffsetOutOfRangeError, match="to 89 of orders-0"):
                await read(100, consumer)

    run(body, partitions=1, records=100)


def test_a_position_past_the_end_does_not_replay_the_topic() -> None:
    async def body(world: World) -> None:
        commit(world, 50)
        consumer = await plain(world, "orders", consumer_timeout_ms=0)
        assert await loop_over(consumer) == []
        assert await consumer.position(P0) == 10

    run(body, partitions=1)


@pytest.mark.parametrize("max_poll_records", [10, 500])
@pytest.mark.parametrize("later_records", [0, 10])
@pytest.mark.parametrize("is_loop", [False, True])
def test_the_last_commit_passes_the_markers_behind_the_last_record(max_poll_records, later_records, is_loop) -> None:
    async def body(world: World) -> None:
        for producer_id in (1, 2):
            marker = TransactionMarker(producer_id=producer_id, producer_epoch=0, commits=True, coordinator_epoch=0)
            world.cluster.partition(*P0).append_marker(marker)
        fill(world.cluster, 0, later_records)
        consumer = await plain(world, "orders", max_poll_records=max_poll_records)
        if is_loop:
            for _ in range(10):
                await consumer.getone()
        else:
            assert len((await consumer.poll(10_000, max_records=10))[P0]) == 10
        await consumer.close()
        assert world.committed(P0) == 12

    run(body, partitions=1)


@pytest.mark.parametrize("group_id", [None, "g"])
def test_a_loop_outlasts_a_partition_without_a_leader(group_id) -> None:
    async def body(world: World) -> None:
        world.cluster.move_leader(*P1, None)
        consumer = await world.consumer("orders", group_id=group_id, consumer_timeout_ms=10)
        await read(10, consumer)
        loop = asyncio.create_task(loop_over(consumer))
        request_count = len(world.cluster.requests)
        await until(lambda: loop.done() or len(world.cluster.requests) > request_count + 8)
        world.cluster.move_leader(*P1, 0)
        assert await loop == list(range(10))

    run(body, partitions=2)


@pytest.mark.parametrize("topic", ["orders", "missing"])
@pytest.mark.parametrize("group_id", [None, "g"])
def test_a_loop_ends_at_the_end_and_raises_if_the_brokers_are_gone(topic, group_id) -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer(topic, group_id=group_id, consumer_timeout_ms=10, default_api_timeout_ms=1000)
        assert await loop_over(consumer) == (list(range(10)) if topic == "orders" else [])
        for broker in world.cluster.brokers:
            await broker.kill()
        with pytest.raises(KafkaTimeoutError, match="have not responded"):
            await loop_over(consumer)

    run(body, partitions=1)


def test_metadata_that_was_asked_for_before_a_loop_began_does_not_end_it() -> None:
    async def body(world: World) -> None:
        consumer = await world.consumer("missing", group_id=None, consumer_timeout_ms=10, default_api_timeout_ms=1000)
        assert await loop_over(consumer) == []
        cluster = consumer._core.cluster
        ask = cluster._first_metadata
        is_on_its_way = asyncio.Event()
        has_loop_begun = asyncio.Event()

        async def ask_with_a_late_response(request):
            response = await ask(request)
            is_on_its_way.set()
            await has_loop_begun.wait()
            return response

        cluster._first_metadata = ask_with_a_late_response
        consumer._core.fetcher.want_metadata()
        await is_on_its_way.wait()
        for broker in world.cluster.brokers:
            await broker.kill()
        asyncio.get_running_loop().call_later(0.005, has_loop_begun.set)
        with pytest.raises(KafkaTimeoutError, match="have not responded"):
            await loop_over(consumer)

    run(body, partitions=1)


def test_paused_and_missing_partitions_do_not_keep_a_loop_waiting() -> None:
    async def body(world: World) -> None:
        consumer = await plain(world, consumer_timeout_ms=10)
        consumer.assign([P0, P1, TopicPartition("missing", 0)])
        consumer.pause(P1)
        assert await loop_over(consumer) == list(range(10))
        consumer.pause(P0)
        assert await loop_over(consumer) == []

    run(body, partitions=2)


def test_a_rebalance_neither_ends_a_loop_nor_counts_as_an_outage() -> None:
    async def body(world: World) -> None:
        slow = await plain(world, "orders", enable_auto_commit=False)
        await slow.getone()
        consumer = await plain(world, "orders", consumer_timeout_ms=10, default_api_timeout_ms=700)
        loop = asyncio.create_task(loop_over(consumer))
        await asyncio.wait([loop], timeout=1.5)  # longer than both timeouts
        await slow.close()
        assert await loop == list(range(10))

    run(body, partitions=1)


def test_a_member_without_partitions_is_at_the_end() -> None:
    async def body(world: World) -> None:
        members = [await plain(world, "orders", consumer_timeout_ms=10) for _ in range(2)]
        await until(lambda: not any(member._core.is_joining for member in members), *members)
        idle = next(member for member in members if not member.assignment())
        assert await loop_over(idle) == []

    run(body, partitions=1, records=0)
