"""Brokers whose files differ act on the safest values, and the controllers name them."""

import asyncio

import pytest
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, OffsetAndMetadata, TopicPartition
from klamm.client.structs import ClusterInfo
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.reported_problems import as_client, seen_at_broker_1, start

pytestmark = pytest.mark.job("recovery")

ORDERS = TopicPartition("orders", 0)
CHECKS = {
    "log.retention.check.interval.ms": "1000",
    "offsets.retention.check.interval.ms": "1000",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
}
SHORT = {
    "log.retention.ms": "1000",
    "offsets.retention.minutes": "1",
    "transactional.id.expiration.ms": "1000",
    "producer.id.expiration.ms": "1000",
}
ACLS = {"authorizer.class.name": STANDARD_AUTHORIZER, "super.users": "User:ANONYMOUS"}


async def restart(world: ClusterWorld, broker_id: int, lines: dict[str, str]) -> None:
    node = world.brokers[broker_id]
    node.request_stop()
    await world.until(lambda: not node.running, "the broker has stopped")
    world.broker_properties = {**CHECKS, **lines}
    node.start()
    await world.until(lambda: node.server is not None and not node.server.not_ready(), "the broker is ready")


async def wait_until_named(world: ClusterWorld, kind: str, brokers: list[int], *, is_fault: bool = False) -> None:
    def is_named(cluster: ClusterInfo) -> bool:
        problems = cluster.problems.faults if is_fault else cluster.problems.notices
        return brokers == [each.broker_id for each in problems if each.kind == kind and each.broker_id is not None]

    await seen_at_broker_1(world, is_named)


async def commit_and_transact(world: ClusterWorld) -> None:
    servers = world.bootstrap_servers
    async with AsyncConsumer(bootstrap_servers=servers, group_id="billing", enable_auto_commit=False) as consumer:
        consumer.assign([ORDERS])
        await consumer.commit({ORDERS: OffsetAndMetadata(5, "")})
    async with AsyncProducer(bootstrap_servers=servers, transactional_id="once") as producer:
        await producer.init_transactions()


async def what_is_left(world: ClusterWorld) -> tuple[int, int | None, int]:
    """Returns the first offset of orders-0, the group's offset in it, and the number of transactional ids."""
    servers = world.bootstrap_servers
    async with AsyncConsumer(bootstrap_servers=servers, group_id="billing", enable_auto_commit=False) as consumer:
        first_offset = (await consumer.beginning_offsets([ORDERS]))[ORDERS]
        committed = await consumer.committed(ORDERS)
    async with AsyncAdmin(bootstrap_servers=servers) as admin:
        return first_offset, committed, len(await admin.list_transactions())


def producer_expirations(world: ClusterWorld) -> set[int]:
    servers = [node.server for node in world.brokers.values() if node.server is not None]
    return {server._log_dirs.producer_id_expiration_ms for server in servers}


def test_shorter_retentions_take_effect_when_the_last_broker_has_them() -> None:
    async def main(world: ClusterWorld) -> None:
        world.broker_properties = dict(CHECKS)
        await start(world)
        await as_client(world, commit_and_transact(world))
        await restart(world, 1, SHORT)
        await restart(world, 2, SHORT)
        world.brokers[3].request_stop()  # now only brokers with the short values lead and coordinate
        await asyncio.sleep(90)
        assert await as_client(world, what_is_left(world)) == (0, 5, 1)
        assert producer_expirations(world) == {86_400_000}
        await wait_until_named(world, "retention_differs", [1, 2, 3])

        world.brokers[3].start()
        await wait_until_named(world, "retention_differs", [])
        await restart(world, 1, SHORT)  # a running coordinator may need a day to look at an idle id again
        await restart(world, 2, SHORT)
        await asyncio.sleep(70)
        assert await as_client(world, what_is_left(world)) == (20, None, 0)
        assert producer_expirations(world) == {1000}

    simulate(1, main)


def test_acls_can_be_turned_on_broker_by_broker_and_losing_them_is_a_fault() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        for broker_id, still_open in ((1, [2, 3]), (2, [3])):
            await restart(world, broker_id, ACLS)
            await wait_until_named(world, "security_differs", still_open)
            await wait_until_named(world, "security_weakened", [], is_fault=True)
        await restart(world, 3, ACLS)
        await restart(world, 2, {})
        await wait_until_named(world, "security_weakened", [2], is_fault=True)
        await restart(world, 2, ACLS)
        await wait_until_named(world, "security_weakened", [], is_fault=True)

    simulate(1, main)
