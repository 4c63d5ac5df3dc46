"""A run fails if a node's task does, although the node itself survives that."""

import asyncio

import pytest
from klamm.base.background import start_awaited
from klamm.broker.detection.isolation import IsolationWatch
from klamm.broker.log.upkeep.log_tasks import start_log_task
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.node.process.time_slice import next_turn
from klamm.proto.problems_pb2 import ProblemKind
from simulator.worlds.cluster import ClusterWorld, simulate


async def bug() -> None:
    raise ZeroDivisionError


async def start(world: ClusterWorld) -> None:
    world.start()
    await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
    await asyncio.sleep(1)


def test_a_run_fails_if_a_task_had_to_start_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(IsolationWatch, "run", lambda *_: bug())
    with pytest.raises(AssertionError, match="task cut-off-watch has failed with ZeroDivisionError"):
        simulate(1, start)


def test_a_run_fails_if_nobody_takes_the_error_of_a_task() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        process = world.brokers[1].process
        assert process is not None
        process.run(lambda: start_awaited(bug(), name="forgotten"))
        await asyncio.sleep(1)

    with pytest.raises(AssertionError, match="broker-1 task forgotten has failed with ZeroDivisionError"):
        simulate(1, main)


def test_the_task_of_a_log_fails_only_that_log() -> None:
    async def client(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.create_topics([NewTopic("t", replica_assignments={0: [1, 2, 3], 1: [1, 2, 3]})])
        broker = world.brokers[1]
        assert broker.server is not None and broker.process is not None
        partitions = broker.server.components.replica_manager.partitions
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            await producer.send_and_wait("t", b"before", partition=0)
            broker.process.run(lambda: start_log_task(partitions.by_name["t", 0].log, bug(), name="repair"))
            await asyncio.sleep(5)
            for number in (0, 1):
                await producer.send_and_wait("t", b"after", partition=number)
        assert [partition.leader for partition in partitions.image.topics["t"].partitions] == [2, 1]
        assert [partitions.problems.has(ProblemKind.LOG_FAILED, "t", number) for number in (0, 1)] == [True, False]

    async def main(world: ClusterWorld) -> None:
        await start(world)
        task = world.client("client", 1).run(lambda: world.loop.create_task(client(world)))
        await world.until(task.done, "the client ends")
        task.result()
        assert world.failed_tasks.pop()[0] == "broker-1 task repair"
        assert not world.failures

    simulate(1, main)


def test_a_process_that_is_killed_during_its_turn_holds_up_no_other() -> None:
    async def main(world: ClusterWorld) -> None:
        killed, survivor = world.client("killed", 1), world.client("survivor", 2)
        killed.run(next_turn)
        killed.alive = False
        await asyncio.wait_for(survivor.run(next_turn), 1)

    simulate(1, main)
