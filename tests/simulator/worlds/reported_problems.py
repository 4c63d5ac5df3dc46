"""A simulated cluster with the topic `orders`, for scripted tests of the problems that its brokers report."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from klamm.broker.replication.problems import ReplicaProblems
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.client.structs import ClusterInfo
from klamm.proto.records.batch import HEADER_SIZE, batches
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld


async def as_client[T](world: ClusterWorld, work: Coroutine[Any, Any, T]) -> T:
    """Runs the work on a client's machine, and returns its result."""
    task: asyncio.Task[T] = world.client("operator", 1).run(lambda: world.loop.create_task(work))
    await world.until(task.done, "the client is done", timeout_s=120)
    return task.result()


async def start(world: ClusterWorld) -> None:
    """Starts the cluster with 20 records in each of the two partitions of `orders`. Broker 1 leads both."""

    async def fill() -> None:
        topic = NewTopic("orders", replica_assignments={0: [1, 2, 3], 1: [1, 2, 3]})
        await create_topics(world.bootstrap_servers, [topic])
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            for number in range(40):
                await producer.send_and_wait("orders", b"record", partition=number % 2)

    world.start()
    await world.until(
        lambda: all(each.server and not each.server.not_ready() for each in world.brokers.values()), "ready"
    )
    await as_client(world, fill())


def problems_of(world: ClusterWorld, broker_id: int) -> ReplicaProblems:
    server = world.brokers[broker_id].server
    assert server is not None
    return server.components.replica_manager.partitions.problems


async def seen_at_broker_1(world: ClusterWorld, condition: Callable[[ClusterInfo], bool]) -> ClusterInfo:
    """Asks broker 1 to describe the cluster until the condition holds, and returns that description."""

    async def ask() -> ClusterInfo:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            while True:
                if condition(cluster := await admin.describe_cluster(broker_id=1)):
                    return cluster
                await asyncio.sleep(0.1)

    return await as_client(world, ask())


def flip_bit(world: ClusterWorld, broker_id: int, batch: int) -> None:
    """Flips a bit in the records of this batch of orders-0."""
    disk, path = world.brokers[broker_id].disk, f"/simulated/broker/orders-0/{0:020}.log"
    position, _ = list(batches(bytes(disk.files[path].data)))[batch]
    disk.flip_bit(path, 8 * (position + HEADER_SIZE + 8))
