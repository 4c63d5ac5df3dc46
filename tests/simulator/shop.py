"""A service that bills orders on a simulated cluster, for the tests of `run`."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AsyncExitStack
from typing import Any

import pytest
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, ConsumerRecord, NewTopic, TopicPartition
from klamm.proto import dead_letter_headers
from simulator.lone_client import simulate_client
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld

RECORD_BYTES_MAX = 2000
READER: dict[str, Any] = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
in_both_modes = pytest.mark.parametrize("transactional_id", ["billing-1", None])


class Shop:
    """A cluster whose orders are numbers. The invoice for an order is the same number."""

    def __init__(self, settings: dict[str, Any], world: ClusterWorld, clients: AsyncExitStack) -> None:
        self.settings = settings
        self.world = world
        self.clients = clients
        self.calls: list[int] = []

    async def order(self, orders: Iterable[int | bytes], partition: int = 0, keys: int = 0) -> None:
        """Places orders. They take turns among this many `keys`, or else all have the same one."""
        async with AsyncProducer(**self.settings) as producer:
            for number, order in enumerate(orders):
                key = b"%d" % (number % keys) if keys else b"key"
                value = order if isinstance(order, bytes) else b"%d" % order
                await producer.send("orders", value, key, [("trace", b"7")], partition)

    async def service(
        self, transactional_id: str | None, for_producer: dict[str, Any] | None = None, **for_consumer: Any
    ) -> Service:
        arguments = {**self.settings, **READER, "value_deserializer": int, "heartbeat_interval_ms": 200, **for_consumer}
        consumer = AsyncConsumer("orders", group_id="billing", **arguments)
        producer = AsyncProducer(**self.settings, transactional_id=transactional_id, **(for_producer or {}))
        await self.clients.enter_async_context(consumer)
        await self.clients.enter_async_context(producer)
        return Service(self, consumer, producer)

    async def committed(self) -> int:
        async with AsyncAdmin(**self.settings) as admin:
            return sum(entry.offset for entry in (await admin.list_consumer_group_offsets("billing")).values())

    async def read(self, topic: str) -> list[ConsumerRecord]:
        async with AsyncConsumer(topic, **self.settings, **READER) as consumer:
            await asyncio.sleep(0.5)
            return (await consumer.poll()).get(TopicPartition(topic, 0), [])

    async def invoices(self) -> list[int]:
        return [int(invoice.value) for invoice in await self.read("invoices")]

    async def dead_offsets(self) -> list[int]:
        return [
            int(dict(dead_letter.headers)[dead_letter_headers.OFFSET] or b"") for dead_letter in await self.read("dead")
        ]


class Service:
    """One copy of the service."""

    def __init__(self, shop: Shop, consumer: AsyncConsumer, producer: AsyncProducer) -> None:
        self.shop = shop
        self.consumer = consumer
        self.producer = producer

    def start(
        self, after_send: Callable[[int], Awaitable[object]] = lambda _: asyncio.sleep(0), **options: Any
    ) -> asyncio.Task[None]:
        async def bill(record: ConsumerRecord) -> None:
            self.shop.calls.append(record.value)
            record.headers.clear()
            await self.producer.send("invoices", b"%d" % record.value)
            await after_send(record.value)

        return self.run(bill, **options)

    def run(self, handler: Callable[[ConsumerRecord], object], **options: Any) -> asyncio.Task[None]:
        options.setdefault("dead_letter_topic", "dead")
        options.setdefault("attempts", 3)
        self.task = asyncio.create_task(self.consumer.run(handler, self.producer, **options))
        return self.task

    async def stop_at(self, committed: int) -> None:
        while not self.task.done() and await self.shop.committed() < committed:
            await asyncio.wait([self.task], timeout=0.3)
        self.consumer.wakeup()
        await self.task


def play(story: Callable[[Shop], Awaitable[None]], timeout_s: float = 300) -> None:
    async def client(settings: dict[str, Any], world: ClusterWorld) -> None:
        small = {"max.message.bytes": str(RECORD_BYTES_MAX)}
        outputs = [NewTopic(name, 1, 1, topic_configs=small) for name in ("invoices", "dead")]
        await create_topics(world.bootstrap_servers, [NewTopic("orders", 2, 1), *outputs])
        async with AsyncExitStack() as clients:
            await story(Shop(settings, world, clients))

    simulate_client(client, timeout_s=timeout_s)


def fails_for(*orders: int) -> Callable[[int], Awaitable[None]]:
    async def after_send(order: int) -> None:
        if order in orders:
            raise LookupError("no price")

    return after_send
