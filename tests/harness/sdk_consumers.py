"""The SDK's consumers as members of the group `g` in a fake cluster."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any
from unittest.mock import patch

from harness.fake_broker import FakeCluster
from harness.fake_orders import fill
from klamm.client import (
    AsyncConsumer,
    Consumer,
    ConsumerRebalanceListener,
    ConsumerRecord,
    KafkaError,
    TopicPartition,
    async_consumer,
)

P0, P1, P2, P3 = (TopicPartition("orders", number) for number in range(4))
FAST: dict[str, Any] = {"heartbeat_interval_ms": 30, "auto_offset_reset": "earliest"}


class Listener(ConsumerRebalanceListener):
    """Records the calls that it gets."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, set[TopicPartition]]] = []

    def on_partitions_revoked(self, revoked: set[TopicPartition]) -> None:
        self.calls.append(("revoked", revoked))

    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
        self.calls.append(("assigned", assigned))

    def on_partitions_lost(self, lost: set[TopicPartition]) -> None:
        self.calls.append(("lost", lost))


class World:
    """A fake cluster, and the consumers of one group in it."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self.groups = cluster.groups
        self.consumers: list[AsyncConsumer] = []

    async def consumer(self, *topics: str, **arguments: Any) -> AsyncConsumer:
        settings = {"bootstrap_servers": self.cluster.bootstrap_servers, "group_id": "g", **FAST, **arguments}
        consumer = AsyncConsumer(*topics, **settings)
        self.consumers.append(consumer)
        # The other members only rebalance when the test polls them, so `start` must not wait for that.
        with patch.object(async_consumer, "JOIN_WAIT_MS", 0):
            await consumer.start()
        return consumer

    def committed(self, partition: TopicPartition) -> int | None:
        found = self.groups.offsets.get(("g", *partition))
        return None if found is None else found[0]


def run(body: Callable[[World], Awaitable[None]], *, partitions: int = 4, records: int = 10) -> None:
    """Runs a test with this many records in each partition of `orders`, and then closes its consumers."""

    async def main() -> None:
        async with FakeCluster() as cluster:
            cluster.create_topic("orders", partitions)
            for partition in range(partitions):
                fill(cluster, partition, records)
            world = World(cluster)
            try:
                async with asyncio.timeout(30):
                    await body(world)
            finally:
                for consumer in world.consumers:
                    with contextlib.suppress(KafkaError):
                        await consumer.close(timeout_ms=200)

    asyncio.run(main())


async def until(condition: Callable[[], bool], *consumers: AsyncConsumer) -> list[ConsumerRecord]:
    """Polls the consumers in turn until the condition holds; returns the records."""
    found: list[ConsumerRecord] = []
    async with asyncio.timeout(15):
        while not condition():
            for consumer in consumers:
                for records in (await consumer.poll(10)).values():
                    found += records
            if not consumers:
                await asyncio.sleep(0.005)
    return found


async def read(count: int, *consumers: AsyncConsumer) -> list[ConsumerRecord]:
    """Polls the consumers in turn until they have returned at least `count` records."""
    found: list[ConsumerRecord] = []
    async with asyncio.timeout(15):
        while len(found) < count:
            for consumer in consumers:
                for records in (await consumer.poll(10)).values():
                    found += records
    return found


def has(consumer: AsyncConsumer, count: int) -> Callable[[], bool]:
    """Returns the condition that the consumer is assigned this many partitions."""
    return lambda: len(consumer.assignment()) == count


def blocking(cluster: FakeCluster, **arguments: Any) -> Consumer:
    """Returns a blocking consumer of `orders`."""
    settings = {**FAST, "group_id": "g", "consumer_timeout_ms": 20_000, **arguments}
    return Consumer("orders", bootstrap_servers=cluster.bootstrap_servers, **settings)
