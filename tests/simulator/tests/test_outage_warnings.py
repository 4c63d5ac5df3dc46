"""During an outage, each kind of client soon says why it waits, and does not repeat itself."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

import pytest
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, KafkaError, NewTopic
from klamm.transport.cancellation import end_tasks
from simulator.lone_client import simulate_client
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld

type Settings = dict[str, Any]
type Program = Callable[[Settings], Coroutine[Any, Any, None]]
pytestmark = pytest.mark.job("sdk")


async def produce(settings: Settings) -> None:
    async with AsyncProducer(**settings) as producer:
        while True:
            await producer.send_and_wait("orders", b"tea")
            await asyncio.sleep(1)


async def transact(settings: Settings) -> None:
    async with AsyncProducer(**settings, transactional_id="shop") as producer:
        while True:
            async with producer.transaction():
                await producer.send("orders", b"tea")
            await asyncio.sleep(1)


async def consume(settings: Settings) -> None:
    async with AsyncConsumer("orders", "notes", **settings) as consumer:
        await consumer.getone()


async def serve(settings: Settings) -> None:
    async def handle(_: object) -> None:
        pass

    async with AsyncConsumer("orders", "notes", group_id="billing", **settings) as consumer:
        await consumer.run(handle)


async def administer(settings: Settings) -> None:
    async with AsyncAdmin(**settings) as admin:
        while True:
            with suppress(KafkaError):
                await admin.describe_producers([("notes", number) for number in range(3)])
            await asyncio.sleep(1)


@pytest.mark.parametrize("killed", [2, 3])
@pytest.mark.parametrize("program", [produce, transact, consume, serve, administer])
def test_each_outage_gets_a_few_warnings(program: Program, killed: int, caplog: pytest.LogCaptureFixture) -> None:
    def warnings() -> list[str]:
        records = [record for record in caplog.records if record.levelno >= logging.WARNING]
        return [record.getMessage() for record in records if record.name.startswith("klamm.client")]

    async def story(settings: Settings, world: ClusterWorld) -> None:
        logging.disable(logging.INFO)  # the simulator has turned off all levels, and restores them
        orders = NewTopic("orders", 3, 3, topic_configs={"min.insync.replicas": "2"})
        await create_topics(world.bootstrap_servers, [orders, NewTopic("notes", 3, 1)])
        victims = list(world.brokers.values())[:killed]
        running = asyncio.create_task(program(settings))
        for _ in ("from the program's start", "while it works"):
            caplog.clear()
            for broker in victims:
                broker.kill()
            await asyncio.sleep(10)
            assert warnings()
            await asyncio.sleep(15)
            assert len(warnings()) <= 4
            for broker in victims:
                broker.start()
            await asyncio.sleep(15)
            assert not running.done()
        await end_tasks(running)

    simulate_client(story, brokers=3)
