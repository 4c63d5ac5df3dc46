"""`AsyncTableView` on a simulated cluster. The blocking view has the same follower."""

import asyncio
import gc
import weakref
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from random import Random
from typing import Any

import pytest
from klamm.client import (
    AsyncAdmin,
    AsyncProducer,
    AsyncTableView,
    BadRecordError,
    ConfigResource,
    IllegalStateError,
    KafkaConfigurationError,
    KafkaTimeoutError,
    NewPartitions,
    NewTopic,
    RetriableError,
    SchemaRegistryError,
    TopicPartition,
    UnknownTopicOrPartitionError,
)
from klamm.client.admin.records import removal_marks
from simulator.lone_client import simulate_client
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld
from simulator.worlds.tiered_topic import Tiered, with_topic

pytestmark = pytest.mark.job("sdk")

FIRST = TopicPartition("prices", 0)
COMPACTED = {
    "cleanup.policy": "compact",
    "segment.ms": "1000",
    "min.cleanable.dirty.ratio": "0",
    "delete.retention.ms": "1000",
}


class Prices:
    def __init__(self, settings: dict[str, Any], world: ClusterWorld, producer: AsyncProducer) -> None:
        self.settings = settings
        self.world = world
        self.producer = producer

    def view(self, **arguments: Any) -> AsyncTableView:
        return AsyncTableView("prices", **{"key_type": str, "value_type": int, **self.settings, **arguments})

    async def create(self) -> None:
        topic = NewTopic("prices", 2, len(self.world.brokers), topic_configs=COMPACTED)
        await create_topics(self.world.bootstrap_servers, [topic])

    async def set(self, partition: int = 0, **prices: int | str | None) -> None:
        for key, price in prices.items():
            value = None if price is None else str(price).encode()
            await self.producer.send_and_wait("prices", value, key.encode(), partition=partition)

    async def configure(self, settings: dict[str, str]) -> None:
        async with AsyncAdmin(**self.settings) as admin:
            await admin.alter_configs([ConfigResource("topic", "prices", settings)])
        await asyncio.sleep(1)

    async def trim(self, offset: int) -> None:
        async with AsyncAdmin(**self.settings) as admin:
            await admin.delete_records({FIRST: offset})

    async def until_tombstones_are_gone(self) -> None:
        async with AsyncAdmin(**self.settings) as admin:
            while not (await removal_marks(admin, [FIRST]))[FIRST]:
                await self.set(filler=0)
                await asyncio.sleep(5)


def play(story: Callable[[Prices], Awaitable[None]], brokers: int = 1) -> None:
    async def client(settings: dict[str, Any], world: ClusterWorld) -> None:
        async with AsyncProducer(**settings) as producer:
            prices = Prices(settings, world, producer)
            await prices.create()
            await story(prices)

    simulate_client(client, brokers, timeout_s=1200)


async def until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110  # the time is simulated
        await asyncio.sleep(0.1)


def test_it_loads_and_follows_and_tells_its_callback() -> None:
    async def story(prices: Prices) -> None:
        changes = []

        async def note(key: str, price: int | None) -> None:
            changes.append((key, price))
            raise LookupError("a bug in the callback")

        await prices.set(tea=1, milk=2, salt=3)
        await prices.set(tea=4, salt=None)
        view = prices.view(on_change=note)
        with pytest.raises(IllegalStateError, match="not started"):
            len(view)
        async with view:
            assert view == {"tea": 4, "milk": 2}
            for key in view:
                await prices.set(**{key: None})
                await view.refresh()
            await prices.set(1, rice=5)
            await until(lambda: "rice" in view)
            assert dict(view) == {"rice": 5}
        assert changes == [("tea", None), ("milk", None), ("rice", 5)]
        with pytest.raises(IllegalStateError, match="closed"):
            view.get("rice")

    play(story)


def test_a_bad_record_concerns_only_its_key_until_it_is_replaced() -> None:
    async def story(prices: Prices) -> None:
        await prices.set(tea=1, milk=2, salt="?")
        await prices.producer.send_and_wait("prices", b"1", b"\xff", partition=0)
        async with prices.view() as view:
            await prices.set(tea="?")
            await view.refresh()
            assert (view.copy(), set(view.bad_records())) == ({"milk": 2}, {"tea", "salt"})
            with pytest.raises(BadRecordError, match="offset 4"):
                view.get("tea")
            await prices.set(tea=3, salt=None)
            await view.refresh()
            assert (view.copy(), view.bad_records(), view.get("salt")) == ({"milk": 2, "tea": 3}, {}, None)

    play(story)


def test_refresh_waits_behind_an_open_transaction() -> None:
    async def story(prices: Prices) -> None:
        async with AsyncProducer(**prices.settings, transactional_id="slow") as slow:
            await slow.begin_transaction()
            await slow.send_and_wait("prices", b"1", b"salt", partition=0)
            await prices.set(tea=2)
            async with prices.view() as view:
                with pytest.raises(KafkaTimeoutError, match="open transaction"):
                    await view.refresh(timeout_ms=3000)
                refreshing = asyncio.create_task(view.refresh())
                await slow.abort_transaction()
                await refreshing
                assert view == {"tea": 2}

    play(story)


def test_behind_an_open_transaction_it_ages_even_if_it_starts_there() -> None:
    async def story(prices: Prices) -> None:
        async with prices.view() as running, AsyncProducer(**prices.settings, transactional_id="slow") as slow:
            await slow.begin_transaction()
            await slow.send_and_wait("prices", b"1", b"salt", partition=0)
            await prices.set(tea=2)
            await asyncio.sleep(15)
            assert 15 <= running.age_seconds() < 18
            async with prices.view() as new:
                assert 15 <= new.age_seconds() < 18
                await slow.commit_transaction()
                await until(lambda: max(running.age_seconds(), new.age_seconds()) < 3)
                assert running == new == {"salt": 1, "tea": 2}

    play(story)


def test_it_drops_trimmed_keys_without_a_new_record_or_a_new_load(caplog: pytest.LogCaptureFixture) -> None:
    async def story(prices: Prices) -> None:
        changes = []
        await prices.configure({"cleanup.policy": "delete"})
        await prices.set(tea=1, milk=2, salt="?", moved=3, rice=4)
        await prices.set(milk=5)
        await prices.set(1, oil=6)
        async with prices.view(on_change=lambda *change: changes.append(change)) as view:
            await prices.set(1, moved=7)
            await prices.trim(4)
            await view.refresh()
            assert (view.copy(), view.bad_records()) == ({"rice": 4, "milk": 5, "oil": 6, "moved": 7}, {})
            await prices.trim(6)
            await until(lambda: view == {"oil": 6, "moved": 7})
            assert changes == [("moved", 7), ("tea", None), ("salt", None), ("milk", None), ("rice", None)]

    play(story)
    assert "view_loads_again" not in caplog.text


def test_it_drops_keys_that_were_trimmed_while_their_records_waited_in_its_buffer() -> None:
    async def story(prices: Prices) -> None:
        may_go_on = asyncio.Event()
        await prices.configure({"cleanup.policy": "delete"})
        async with prices.view(on_change=lambda *_: may_go_on.wait(), max_poll_records=1) as view:
            await prices.set(tea=1)
            await until(lambda: "tea" in view)
            await prices.set(milk=2)
            await prices.trim(2)
            await asyncio.sleep(2)
            may_go_on.set()
            await view.refresh()
            assert view == {}

    play(story)


def test_it_gets_keys_back_whose_trim_a_new_leader_has_missed() -> None:
    async def scenario(topic: Tiered) -> None:
        await topic.write(3)
        async with AsyncTableView("t", bootstrap_servers=topic.world.bootstrap_servers) as view:
            leader = topic.leader_node
            [follower] = [node for node in topic.world.brokers.values() if node is not leader]
            follower.kill()
            await asyncio.sleep(10)
            with suppress(KafkaTimeoutError):
                await topic.admin.delete_records({("t", 0): 2}, timeout_ms=1000)
            await until(lambda: len(view) == 1)
            leader.kill()
            follower.start()
            await until(lambda: len(view) == 3)

    with_topic(scenario, {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}, brokers=2)


def test_it_follows_the_retention_without_a_new_load(caplog: pytest.LogCaptureFixture) -> None:
    async def story(prices: Prices) -> None:
        await prices.configure({"cleanup.policy": "delete", "retention.ms": "100000"})
        async with prices.view() as view:
            for number in range(8):
                await prices.set(**{f"item-{number}": number}, tea=number)
                await asyncio.sleep(50)
                await view.refresh()
                async with prices.view() as new:
                    assert view == new
            assert "item-0" not in view and "tea" in view

    play(story)
    assert "view_loads_again" not in caplog.text


def test_in_a_tiered_topic_it_keeps_the_keys_in_the_bucket_until_they_are_trimmed() -> None:
    async def scenario(tiered: Tiered) -> None:
        settings = {"bootstrap_servers": tiered.world.bootstrap_servers}
        async with AsyncTableView("t", **settings) as view, AsyncProducer(**settings) as producer:
            for number in range(60):
                await producer.send_and_wait("t", bytes(100), b"%d" % number)
            await until(lambda: tiered.leader.log.log_start_offset > 20)
            await view.refresh()
            assert len(view) == 60
            async with AsyncAdmin(**settings) as admin:
                await admin.delete_records({("t", 0): 10})
            await view.refresh()
            assert sorted(map(int, view)) == list(range(10, 60))

    with_topic(scenario, brokers=1)


def test_in_an_outage_it_keeps_its_values_and_says_their_age() -> None:
    async def story(prices: Prices) -> None:
        await prices.set(tea=1)
        [broker] = prices.world.brokers.values()
        async with prices.view() as view:
            await asyncio.sleep(30)
            assert view.age_seconds() < 3
            broker.kill()
            await asyncio.sleep(100)
            assert view["tea"] == 1 and 100 <= view.age_seconds() < 103
            with pytest.raises(KafkaTimeoutError):
                await view.refresh(timeout_ms=1000)
            broker.start()
            await until(lambda: view.age_seconds() < 3)

    play(story)


def test_it_loads_again_after_a_missed_tombstone() -> None:
    async def story(prices: Prices) -> None:
        changes = []
        may_go_on = asyncio.Event()

        async def note(key: str, price: int | None) -> None:
            changes.append((key, price))
            await may_go_on.wait()

        await prices.set(tea=1, milk=2)
        async with prices.view(on_change=note) as view:
            for number in range(5):  # the view stands still, and its buffer fills up
                await prices.set(filler=number)
                await asyncio.sleep(1)
            await prices.set(tea=None)
            await prices.until_tombstones_are_gone()
            assert view["tea"] == 1
            may_go_on.set()
            await view.refresh()
            assert view == {"milk": 2, "filler": 0}
            assert ("tea", None) in changes and ("milk", 2) not in changes

    play(story)


def test_it_keeps_its_values_until_a_deleted_topic_is_back() -> None:
    async def story(prices: Prices) -> None:
        await prices.set(tea=1, milk=2, salt=3)
        async with prices.view() as view, AsyncAdmin(**prices.settings) as admin:
            await admin.delete_topics(["prices"])
            await asyncio.sleep(20)
            assert len(view) == 3 and view.age_seconds() >= 20
            with pytest.raises(UnknownTopicOrPartitionError):
                await prices.view().start()
            await prices.create()
            await prices.set(rice=4)
            await view.refresh()
            assert view == {"rice": 4}

    play(story)


def test_a_passing_error_skips_nothing_and_a_lasting_one_is_raised_by_every_access() -> None:
    errors: list[Exception] = []

    def price_of(data: bytes) -> int:
        if errors:
            raise errors.pop()
        return int(data)

    async def story(prices: Prices) -> None:
        async with prices.view(value_type=None, value_deserializer=price_of) as view:
            errors.extend([RetriableError("the registry is down")] * 3)
            await prices.set(tea=1)
            await view.refresh()
            assert view == {"tea": 1}
            errors.append(SchemaRegistryError("the login is refused"))
            await prices.set(tea=2)
            with pytest.raises(SchemaRegistryError):
                await view.refresh()
            for access in (len, list, dict, lambda view: view["tea"], lambda view: "milk" in view):
                with pytest.raises(SchemaRegistryError, match="login"):
                    access(view)

    play(story)


def test_a_view_whose_task_was_cancelled_raises_until_it_is_started_again() -> None:
    async def story(prices: Prices) -> None:
        async with prices.view() as view:
            [task] = (task for task in asyncio.all_tasks() if task.get_name() == "klamm-view")
            task.cancel()  # as at the end of `asyncio.run`
            await prices.set(tea=1)
            with pytest.raises(IllegalStateError, match="no longer follows"):
                view.get("tea")
            await view.start()
            assert view == {"tea": 1}

    play(story)


def test_two_starts_at_once_leave_one_follower() -> None:
    async def story(prices: Prices) -> None:
        changes = []
        view = prices.view(on_change=lambda key, _: changes.append(key))
        await asyncio.gather(view.start(), view.start())
        await prices.set(tea=1)
        await asyncio.sleep(2)
        await view.close()
        await prices.set(milk=2)
        await asyncio.sleep(2)
        assert changes == ["tea"]

    play(story)


def test_a_bad_record_does_not_keep_the_replaced_values_of_other_keys() -> None:
    class Price:
        def __init__(self, data: bytes) -> None:
            self.cents = int(data)
            alive.add(self)

    alive = weakref.WeakSet[Price]()

    async def story(prices: Prices) -> None:
        await prices.set(tea=1, salt="?")
        await prices.set(tea=2)
        async with prices.view(value_type=None, value_deserializer=Price) as view:
            await prices.set(tea=3)
            await view.refresh()
            gc.collect()
            assert [price.cents for price in alive] == [3]

    play(story)


def test_keys_must_be_hashable() -> None:
    async def story(prices: Prices) -> None:
        await prices.producer.send_and_wait("prices", b"1", b"[1]", partition=0)
        with pytest.raises(KafkaConfigurationError, match="frozen class"):
            await prices.view(key_type=list[int]).start()

    play(story)


@pytest.mark.parametrize("seed", range(2))
def test_it_equals_a_dict_through_kills_compaction_aborts_and_new_partitions(seed: int) -> None:
    async def story(prices: Prices) -> None:
        random = Random(seed)
        expected: dict[str, int] = {}
        mirror: dict[str, int] = {}
        partitions = 2

        async def note(key: str, price: int | None) -> None:
            mirror[key] = price or 0
            if price is None:
                del mirror[key]
            if random.random() < 0.02:
                await asyncio.sleep(60)  # long enough for compaction to overtake the view

        def any_change() -> tuple[int, str, int | None]:
            partition = random.randrange(partitions)
            price = None if random.random() < 0.3 else random.randrange(1, 1000)
            return partition, f"item-{partition}-{random.randrange(4)}", price

        async with (
            prices.view(on_change=note) as view,
            AsyncExitStack() as clients,
            AsyncAdmin(**prices.settings) as admin,
        ):
            for step in range(1, 121):
                partition, key, price = any_change()
                await prices.set(partition, **{key: price})
                expected[key] = price or 0
                if price is None:
                    del expected[key]
                if random.random() < 0.1:
                    partition, key, _ = any_change()
                    async with AsyncProducer(**prices.settings, transactional_id="aborting") as writer:
                        await writer.begin_transaction()
                        await writer.send_and_wait("prices", b"-1", key.encode(), partition=partition)
                        await writer.abort_transaction()
                if step % 25 == 0:
                    broker = random.choice(list(prices.world.brokers.values()))
                    broker.kill()
                    await asyncio.sleep(random.uniform(0, 10))
                    broker.start()
                if step % 40 == 0:
                    partitions += 1
                    await admin.create_partitions({"prices": NewPartitions(partitions)}, force=True)
                    await asyncio.sleep(20)  # until every broker knows
                    prices.producer = await clients.enter_async_context(AsyncProducer(**prices.settings))
                await asyncio.sleep(random.uniform(0, 2))
                if step % 30 == 0:
                    await view.refresh(timeout_ms=600_000)
                    assert view == expected == mirror
            await prices.until_tombstones_are_gone()
            async with prices.view() as late_view:
                await view.refresh(timeout_ms=600_000)
                assert late_view == view

    play(story, brokers=3)
