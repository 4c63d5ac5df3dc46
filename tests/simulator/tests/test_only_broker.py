"""The SDK stays at the address where a cluster's only broker has answered, whatever that broker advertises."""

import asyncio

import pytest
from klamm.client import AsyncConsumer, AsyncProducer, KafkaTimeoutError, NewTopic
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.reported_problems import as_client

ADVERTISED = "10.0.0.1:1"  # nothing listens there


async def start(world: ClusterWorld) -> None:
    world.broker_properties["advertised.listeners"] = f"GRPC://{ADVERTISED}"
    world.start()
    await world.until(lambda: world.brokers[1].serving, "the broker serves")
    del world.broker_properties["advertised.listeners"]
    await asyncio.sleep(1)
    await as_client(world, create_topics(world.bootstrap_servers, [NewTopic("orders", 1, 1)]))


def test_transactions_and_groups_work_without_the_advertised_address() -> None:
    async def write_and_read(servers: str) -> None:
        async with (
            AsyncProducer(bootstrap_servers=servers, transactional_id="shop") as producer,
            producer.transaction(),
        ):
            await producer.send("orders", b"first")
        async with AsyncConsumer(
            "orders", bootstrap_servers=servers, group_id="billing", auto_offset_reset="earliest"
        ) as consumer:
            assert (await anext(aiter(consumer))).value == b"first"
            await consumer.commit()

    async def main(world: ClusterWorld) -> None:
        await start(world)
        await as_client(world, write_and_read(world.bootstrap_servers))

    simulate(1, main, controllers=1, brokers=1)


def test_with_a_second_broker_the_advertised_address_is_used_and_named_in_a_timeout() -> None:
    async def write(servers: str) -> None:
        async with AsyncProducer(
            bootstrap_servers=servers, request_timeout_ms=1000, delivery_timeout_ms=2000
        ) as producer:
            with pytest.raises(KafkaTimeoutError, match=f"broker 1 at {ADVERTISED}"):
                await producer.send_and_wait("orders", b"first")

    async def main(world: ClusterWorld) -> None:
        await start(world)
        second = world.add_broker()
        second.start()
        await world.until(lambda: second.serving, "the second broker serves")
        await as_client(world, write(world.bootstrap_servers))

    simulate(1, main, controllers=1, brokers=1)
