"""A broker that is isolated sends its clients away. One whose controllers are down does not."""

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer, TopicPartition
from klamm.broker.detection import isolation
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from simulator.worlds.cluster import ClusterWorld, Node, simulate


def read_across_a_break(*, of_controllers: bool) -> bool:
    """Isolates the leader, or all controllers. Returns whether the leader then calls itself isolated."""

    async def client(world: ClusterWorld, apart: list[Node]) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.create_topics([NewTopic("t", replica_assignments={0: [1, 2, 3]})])
        async with (
            AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer,
            AIOKafkaConsumer(bootstrap_servers=world.kafka_bootstrap_servers, auto_offset_reset="earliest") as consumer,
        ):
            consumer.assign([TopicPartition("t", 0)])
            await producer.send_and_wait("t", b"before")
            assert (await consumer.getone()).value == b"before"
            for one in apart:
                for other in (node for node in world.nodes if node is not one):
                    world.network.break_link(one.host, other.host)
                    world.network.break_link(other.host, one.host)
            waiting = asyncio.ensure_future(consumer.getone())
            await asyncio.sleep(25)
            await producer.send_and_wait("t", b"after")
            assert (await waiting).value == b"after"

    async def main(world: ClusterWorld) -> bool:
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await asyncio.sleep(1)
        leader = world.brokers[1]
        apart: list[Node] = [*world.controllers.values()] if of_controllers else [leader]
        task = world.client("client", 1).run(lambda: world.loop.create_task(client(world, apart)))
        await world.until(task.done, "the client ends")
        task.result()
        assert leader.server is not None and not world.failures
        return leader.server.components.isolation.is_isolated()

    return simulate(1, main)


def test_a_kafka_consumer_leaves_a_leader_that_is_isolated() -> None:
    assert read_across_a_break(of_controllers=False)


def test_brokers_go_on_serving_without_controllers() -> None:
    assert not read_across_a_break(of_controllers=True)


@pytest.mark.parametrize("machines_answer", [True, False])
def test_the_last_broker_can_be_read(machines_answer: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the other machines are silent, it seems to be isolated, and first gives its clients time to leave."""
    monkeypatch.setattr(isolation, "ALONE_S", 40.0)

    async def client(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.create_topics([NewTopic("t", replica_assignments={0: [1, 2, 3]})])
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            await producer.send_and_wait("t", b"last")
        last = world.brokers[1]
        assert last.server is not None
        for other in (node for node in world.nodes if node is not last):
            if not machines_answer:
                world.network.break_link(last.host, other.host)
                world.network.break_link(other.host, last.host)
            other.kill()
        await asyncio.sleep(25)
        assert last.server.components.isolation.is_isolated() is not machines_answer
        if not machines_answer:
            await asyncio.sleep(isolation.ALONE_S)
            assert last.server.not_ready() is not None
        servers = world.kafka_bootstrap_servers.split(",")[0]
        async with AIOKafkaConsumer(bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
            consumer.assign([TopicPartition("t", 0)])
            assert (await consumer.getone()).value == b"last"
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            assert "t" in await admin.list_topics()

    async def main(world: ClusterWorld) -> None:
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await asyncio.sleep(1)
        task = world.client("client", 1).run(lambda: world.loop.create_task(client(world)))
        await world.until(task.done, "the client ends", 200)
        task.result()

    simulate(1, main)
