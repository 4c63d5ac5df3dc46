"""In a whole cluster: problems reach the status whichever node fails, and `klamm verify` compares real replicas."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from klamm.broker.replication.problems import ProblemKind, ReplicaProblems
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.client.operations.verify.cluster import Progress, verify
from klamm.client.structs import ClusterInfo
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld, simulate

T = TypeVar("T")


async def as_client(world: ClusterWorld, work: Coroutine[Any, Any, T]) -> T:
    task: asyncio.Task[T] = world.client("operator", 1).run(lambda: world.loop.create_task(work))
    await world.until(task.done, "the client is done", timeout_s=120)
    return task.result()


async def start(world: ClusterWorld) -> None:
    """With 20 records in each of the two partitions of `orders`. Broker 1 leads both."""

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
    return server._replica_manager.partitions.problems


async def seen_at_broker_1(world: ClusterWorld, condition: Callable[[ClusterInfo], bool]) -> ClusterInfo:
    async def ask() -> ClusterInfo:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            while True:
                if condition(cluster := await admin.describe_cluster(broker_id=1)):
                    return cluster
                await asyncio.sleep(0.1)

    return await as_client(world, ask())


def test_rule_44_a_problem_outlasts_the_active_controller_and_ends_with_its_topic() -> None:
    async def delete(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.delete_topics(["orders"])

    async def main(world: ClusterWorld) -> None:
        await start(world)
        problems_of(world, 2).report("orders", 1, ProblemKind.FILE_DAMAGED, "A file is damaged.")
        before = await seen_at_broker_1(world, lambda cluster: bool(cluster.problems.faults))
        assert [(each.topic, each.partition, each.broker_id) for each in before.problems.faults] == [("orders", 1, 2)]
        server = world.brokers[2].server
        assert server is not None and server.not_ready() is None

        def is_known_to_the_next(cluster: ClusterInfo) -> bool:
            found = cluster.problems
            assert found.faults or 2 in found.unheard_brokers or cluster.quorum is None, "it looked healthy in between"
            return cluster.controller_id != before.controller_id and bool(found.faults)

        assert before.controller_id is not None
        world.controllers[before.controller_id].kill()
        assert (await seen_at_broker_1(world, is_known_to_the_next)).problems.faults == before.problems.faults
        await as_client(world, delete(world))
        await seen_at_broker_1(world, lambda cluster: not cluster.problems.faults)

    simulate(1, main)


def test_verify_compares_all_replicas_and_names_a_broker_that_is_down() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        progress: list[Progress] = []
        found = await as_client(world, verify((), progress.append, bootstrap_servers=world.bootstrap_servers))
        assert found.ok and [each.end_offset for each in found.partitions] == [20, 20]
        assert progress == sorted(progress) and progress[-1] == (1.0, 2, 2)
        world.brokers[3].kill()
        found = await as_client(world, verify(["orders"], bootstrap_servers=world.bootstrap_servers))
        (line,) = found.lines
        assert not found.ok and line.startswith("2 partitions, broker-3: not compared: ")

    simulate(2, main)
