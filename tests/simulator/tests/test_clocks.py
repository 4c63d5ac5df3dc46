"""Whole clusters with wrong clocks: what is deleted, what is refused, and what the active controller reports."""

import asyncio
import time
from collections.abc import Awaitable, Callable

import pytest
from klamm.broker.log.partition_log import PartitionLog
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic, TopicPartition
from klamm.proto.errors import InvalidTimestampError
from klamm.proto.problems_pb2 import ProblemKind
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld, ControllerNode, Node, simulate

HOUR_MS = 3_600_000
WEEK_AND_A_DAY_MS = 8 * 24 * HOUR_MS


async def as_client[T](world: ClusterWorld, work: Callable[[], Awaitable[T]]) -> T:
    async def run() -> T:
        return await work()

    task: asyncio.Task[T] = world.client("client", 251).run(lambda: world.loop.create_task(run()))
    await world.until(task.done, "the client is done")
    return task.result()


async def start(world: ClusterWorld, **configs: str) -> None:
    """Broker 1 leads the only partition, which has one record."""
    world.broker_properties["log.retention.check.interval.ms"] = "500"
    world.start()
    await world.until(lambda: all(node.epoch >= 0 for node in world.brokers.values()), "the brokers register")
    await asyncio.sleep(2)
    settings = {key.replace("_", "."): value for key, value in configs.items()}
    topic = NewTopic("t", replica_assignments={0: list(world.brokers)}, topic_configs=settings)
    await as_client(world, lambda: create_topics(world.bootstrap_servers, [topic]))
    await write(world)


async def write(world: ClusterWorld) -> int:
    """Returns how far the record's time is ahead of the client's clock."""

    async def send() -> int:
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            written = await producer.send_and_wait("t", b"record")
            return written.timestamp - time.time_ns() // 1_000_000

    return await as_client(world, send)


def jump(by_ms: int, *nodes: Node) -> None:
    for node in nodes:
        assert node.process is not None
        node.process.wall_offset_ms += by_ms


def log_of(world: ClusterWorld, broker_id: int) -> PartitionLog:
    server = world.brokers[broker_id].server
    assert server is not None
    (log,) = server._log_dirs.logs.values()
    return log


def active(world: ClusterWorld) -> ControllerNode:
    (node,) = (each for each in world.controllers.values() if each.server and each.server._controller.is_active)
    return node


def warnings(world: ClusterWorld) -> dict[int, str]:
    """By the id of the broker that each is about."""
    server = active(world).server
    assert server is not None
    return {each.broker_id: each.message for each in server._problems.current() if each.kind == ProblemKind.CLOCK_OFF}


@pytest.mark.rules("42")
@pytest.mark.parametrize("broker_id", [1, 2], ids=["the leader", "a follower"])
def test_a_broker_whose_clock_is_ahead_deletes_nothing_and_is_reported(broker_id: int) -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        jump(WEEK_AND_A_DAY_MS, world.brokers[broker_id])
        await asyncio.sleep(12)
        assert [log_of(world, each).log_start_offset for each in world.brokers] == [0, 0, 0]
        assert list(warnings(world)) == [broker_id]
        assert "8 days ahead of" in warnings(world)[broker_id]
        jump(-WEEK_AND_A_DAY_MS, world.brokers[broker_id])
        await world.until(lambda: not warnings(world), "the warning ends", 2)

    simulate(1, main, controllers=1)


@pytest.mark.rules("42")
def test_the_majority_overrules_the_active_controller() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world, retention_ms="5000")
        wrong = active(world)
        jump(-2 * HOUR_MS, wrong)
        await world.until(lambda: log_of(world, 1).log_start_offset == 1, "retention goes on", 10)
        assert list(warnings(world)) == [-1]
        assert f"controller {wrong.node_id} is 2 hours behind those of most nodes" in warnings(world)[-1]

    simulate(1, main, brokers=1)


@pytest.mark.rules("42")
def test_two_nodes_that_disagree_delete_nothing_until_they_agree() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        jump(WEEK_AND_A_DAY_MS, world.brokers[1])
        await asyncio.sleep(12)
        assert log_of(world, 1).log_start_offset == 0
        assert "no majority shows which is right" in warnings(world)[-1]
        jump(WEEK_AND_A_DAY_MS, world.controllers[1])
        await world.until(lambda: log_of(world, 1).log_start_offset == 1, "retention goes by the new time", 3)
        assert not warnings(world)

    simulate(1, main, brokers=1, controllers=1)


def test_a_follower_that_returns_to_a_lone_node_with_a_wrong_clock_keeps_its_records_until_they_are_due() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        follower = world.brokers[2]
        follower.request_stop()
        await world.until(lambda: not follower.running, "it stops")
        jump(WEEK_AND_A_DAY_MS, world.brokers[1], world.controllers[1])
        await world.until(lambda: log_of(world, 1).log_start_offset == 1, "the lone node is believed", 90)
        follower.start()
        await asyncio.sleep(3)
        assert log_of(world, 2).log_start_offset == 0
        jump(WEEK_AND_A_DAY_MS, follower)
        await world.until(lambda: log_of(world, 2).log_start_offset == 1, "its own clock agrees", 20)

    simulate(1, main, brokers=2, controllers=1)


@pytest.mark.rules("42")
@pytest.mark.parametrize("kind", ["CreateTime", "LogAppendTime"])
def test_a_leader_whose_clock_is_behind_takes_records_and_does_not_make_them_old(kind: str) -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world, message_timestamp_type=kind)
        jump(-2 * HOUR_MS, world.brokers[1])
        assert abs(await write(world)) < 5_000
        await world.until(lambda: "2 hours behind" in warnings(world).get(1, ""), "the status warns", 2)

    simulate(1, main, controllers=1)


@pytest.mark.rules("42")
def test_offsets_and_transactional_ids_do_not_expire_by_a_wrong_clock() -> None:
    async def use() -> None:
        async with AsyncAdmin(bootstrap_servers=servers[0]) as admin:
            await admin.alter_consumer_group_offsets("g", {TopicPartition("t", 0): 1})
        async with AsyncProducer(bootstrap_servers=servers[0], transactional_id="shop") as producer:
            await producer.init_transactions()

    async def kept() -> tuple[int, int]:
        async with AsyncAdmin(bootstrap_servers=servers[0]) as admin:
            return len(await admin.list_consumer_group_offsets("g")), len(await admin.list_transactions())

    async def main(world: ClusterWorld) -> None:
        world.broker_properties["offsets.retention.minutes"] = "10080"
        world.broker_properties["offsets.retention.check.interval.ms"] = "500"
        await start(world)
        servers.append(world.bootstrap_servers)
        await as_client(world, use)
        broker = world.brokers[1]
        broker.request_stop()
        await world.until(lambda: not broker.running, "it stops")
        broker.start()
        jump(WEEK_AND_A_DAY_MS, broker)
        await asyncio.sleep(12)
        assert await as_client(world, kept) == (1, 1)

    servers: list[str] = []
    simulate(1, main, brokers=1)


def test_a_producer_that_is_refused_is_told_of_the_leaders_clock() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world, message_timestamp_before_max_ms="60000")
        jump(2 * HOUR_MS, world.brokers[1])
        with pytest.raises(InvalidTimestampError, match="The leader's clock is 2 hours ahead of"):
            await write(world)

    simulate(1, main, controllers=1)
