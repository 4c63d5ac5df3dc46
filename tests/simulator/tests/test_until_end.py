"""A consumer with `until_end` finishes the records of its start, and no others."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any

import pytest
from klamm.client import (
    AsyncAdmin,
    AsyncConsumer,
    AsyncProducer,
    KafkaConfigurationError,
    KafkaTimeoutError,
    NewTopic,
    UnknownTopicOrPartitionError,
)
from klamm.client.consume import noted_ends
from klamm.client.consume.offset_lookup import look_up_offsets
from simulator.lone_client import simulate_client
from simulator.shop import Service, Shop, in_both_modes, play
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld

pytestmark = pytest.mark.job("sdk")


def job(shop: Shop, topic: str = "orders", **arguments: Any) -> AsyncConsumer:
    arguments = {"value_deserializer": int, "heartbeat_interval_ms": 200, **shop.settings, **arguments}
    return AsyncConsumer(topic, group_id="billing", until_end=True, **arguments)


async def run_job(shop: Shop, **arguments: Any) -> list[int]:
    async with job(shop, **arguments) as orders:
        return sorted([record.value async for record in orders])


async def run_two_jobs(shop: Shop, **arguments: Any) -> list[list[int]]:
    """Starts two members at once, and lets them read when each has one partition."""

    async def work(orders: AsyncConsumer) -> list[int]:
        return [record.value async for record in orders]

    one, two = job(shop, client_id="one", **arguments), job(shop, client_id="two", **arguments)
    await asyncio.gather(one.start(), two.start())
    async with one, two:
        while len(one.assignment()) != 1 or len(two.assignment()) != 1:
            await asyncio.gather(one.getmany(("none", 0), timeout_ms=100), two.getmany(("none", 0), timeout_ms=100))
        return sorted(await asyncio.gather(work(one), work(two)))


async def keep_ordering(shop: Shop, partition: int = 0) -> None:
    async with AsyncProducer(**shop.settings) as producer:
        while True:
            await producer.send_and_wait("orders", b"999", partition=partition)
            await asyncio.sleep(0.02)


def start(service: Service, way: str) -> asyncio.Task[None]:
    if way != "batches":
        return service.start(lambda _: asyncio.sleep(0.05), concurrency=4 if way == "concurrent" else 1)

    async def bill(records: Any) -> None:
        for record in records:
            await service.producer.send("invoices", b"%d" % record.value)
        await asyncio.sleep(0.2)

    return asyncio.create_task(service.consumer.run_batches(bill, service.producer, max_records=7))


def test_each_run_goes_on_where_the_last_has_stopped() -> None:
    async def story(shop: Shop) -> None:
        assert await run_job(shop) == []
        await shop.order(range(5))
        async with job(shop) as orders:
            await shop.order([5])
            await shop.order([6], partition=1)
            assert [record.value async for record in orders] == [0, 1, 2, 3, 4]
            assert orders.has_reached_end() and await orders.poll(1000) == {}
        assert await run_job(shop) == [5, 6]
        assert await run_job(shop, consumer_timeout_ms=100) == []

    play(story)


def test_it_ends_before_an_open_transaction_and_behind_an_aborted_one() -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0])
        async with AsyncProducer(**shop.settings, transactional_id="shop") as producer:
            await producer.begin_transaction()
            await producer.send_and_wait("orders", b"1", partition=0)
            await producer.abort_transaction()
            await producer.begin_transaction()
            await producer.send_and_wait("orders", b"2", partition=0)
            await shop.order([3])
            assert await run_job(shop) == [0]
            await producer.commit_transaction()
        await asyncio.sleep(1)
        assert await run_job(shop) == [2, 3]

    play(story)


@in_both_modes
@pytest.mark.parametrize("way", ["serial", "concurrent", "batches"])
def test_a_service_ends_however_busy_its_topic_is(transactional_id: str | None, way: str) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(30), keys=5)
        await shop.order(range(30, 40), partition=1)
        service = await shop.service(transactional_id, until_end=True)
        busy = asyncio.create_task(keep_ordering(shop))
        await start(service, way)
        busy.cancel()
        await asyncio.wait([busy])
        assert sorted(await shop.invoices()) == list(range(40))
        assert await shop.committed() == 40

    play(story)


@pytest.mark.parametrize("other", ["finishes", "leaves"])
def test_a_member_waits_for_the_partitions_of_the_others(other: str) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(5))
        await shop.order(range(5, 10), partition=1)
        done: list[int] = []

        async def work(orders: AsyncConsumer, pause_s: float) -> None:
            async for record in orders:
                await asyncio.sleep(pause_s)
                done.append(record.value)
                if pause_s and other == "leaves":
                    break
            await orders.close()

        quick, slow = job(shop), job(shop)
        await asyncio.gather(quick.start(), slow.start())
        async with quick, slow:
            while len(quick.assignment()) != 1 or len(slow.assignment()) != 1:
                paused = [quick.getmany(("none", 0), timeout_ms=100), slow.getmany(("none", 0), timeout_ms=100)]
                await asyncio.gather(*paused)
            slow_work = asyncio.create_task(work(slow, 3))
            await work(quick, 0)
            assert sorted(done) == list(range(10))
            await slow_work

    play(story)


def test_members_that_commit_after_their_loops_do_not_wait_for_each_other() -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(5))
        await shop.order(range(5, 10), partition=1)
        assert await run_two_jobs(shop, enable_auto_commit=False) == [[0, 1, 2, 3, 4], [5, 6, 7, 8, 9]]

    play(story)


@pytest.mark.parametrize("way", ["serial", "concurrent"])
def test_a_missing_topic_is_an_error(way: str) -> None:
    async def story(shop: Shop) -> None:
        with pytest.raises(UnknownTopicOrPartitionError, match="'ordres'"):
            await job(shop, "ordres").start()
        await shop.order(range(2000))
        running = start(await shop.service(None, until_end=True), way)
        async with AsyncAdmin(**shop.settings) as admin:
            await admin.delete_topics(["orders"])
        with pytest.raises(UnknownTopicOrPartitionError, match="'orders'"):
            await running

    play(story)


@pytest.mark.parametrize("way", ["serial", "concurrent", "batches"])
def test_a_service_that_starts_at_the_latest_offsets_goes_on_there(way: str) -> None:
    async def story(shop: Shop) -> None:
        for order in range(3):
            await shop.order([order])
            service = await shop.service("billing-1", until_end=True, auto_offset_reset="latest")
            await start(service, way)
            await service.consumer.close()
        assert await shop.invoices() == [1, 2]

    play(story)


def test_members_that_start_at_the_latest_offsets_do_not_wait_for_each_other() -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0])
        await shop.order([1], partition=1)
        assert await run_two_jobs(shop, enable_auto_commit=False, auto_offset_reset="latest") == [[], []]

    play(story, timeout_s=60)


@pytest.mark.parametrize("first", [0, 1])
def test_members_whose_ends_cross_do_not_wait_for_each_other(first: int, monkeypatch: pytest.MonkeyPatch) -> None:
    clients: dict[object, int] = {}

    async def look_up_in_turn(cluster: Any, timestamps: Any, **arguments: Any) -> None:
        """Lets the leaders answer the two members in opposite orders."""
        number = clients.setdefault(cluster, len(clients))
        for partition in sorted(timestamps, reverse=number == first):
            await look_up_offsets(cluster, {partition: timestamps[partition]}, **arguments)
            await asyncio.sleep(0.1)

    monkeypatch.setattr(noted_ends, "look_up_offsets", look_up_in_turn)

    async def story(shop: Shop) -> None:
        busy = [asyncio.create_task(keep_ordering(shop, partition)) for partition in range(2)]
        await asyncio.sleep(1)
        assert all(await run_two_jobs(shop))
        for task in busy:
            task.cancel()
        await asyncio.wait(busy)

    play(story, timeout_s=30)


def test_a_timeout_does_not_end_a_loop_whose_ends_are_unknown() -> None:
    async def client(settings: dict[str, Any], world: ClusterWorld) -> None:
        shop = Shop(settings, world, AsyncExitStack())
        await create_topics(world.bootstrap_servers, [NewTopic("orders", 3, 1)])
        assert await run_job(shop) == []
        await shop.order([0])
        next(iter(world.brokers.values())).kill()
        await asyncio.sleep(20)
        with pytest.raises(KafkaTimeoutError):
            await run_job(shop, consumer_timeout_ms=1000, default_api_timeout_ms=10_000)

    simulate_client(client, brokers=3)


def test_it_needs_a_group() -> None:
    with pytest.raises(KafkaConfigurationError, match="use `read`"):
        AsyncConsumer("orders", until_end=True)


def test_a_loop_that_times_out_names_its_missing_topic(caplog: pytest.LogCaptureFixture) -> None:
    async def story(shop: Shop) -> None:
        async with AsyncConsumer("ordres", **shop.settings, consumer_timeout_ms=100) as orders:
            assert [record async for record in orders] == []

    play(story)
    assert "subscribed_topic_missing topic=ordres" in caplog.text
