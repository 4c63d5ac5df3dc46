"""In a whole cluster: no move takes away the last intact copy of a record."""

import asyncio

import pytest
from klamm.broker.replication.problems import ProblemKind
from klamm.client import AsyncAdmin
from klamm.operations.verify.cluster import verify
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import TopicPartition
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.reported_problems import as_client, flip_bit, problems_of, seen_at_broker_1, start


async def move(world: ClusterWorld, replicas: list[int] | None) -> None:
    """Moves orders-0. None cancels its move."""

    async def ask() -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.alter_partition_reassignments({TopicPartition("orders", 0): replicas})

    await as_client(world, ask())


def holders(world: ClusterWorld) -> list[int]:
    return [
        broker_id
        for broker_id, node in world.brokers.items()
        if node.server is not None and node.server.components.replica_manager.partitions.get("orders", 0) is not None
    ]


async def is_intact(world: ClusterWorld) -> bool:
    return (await as_client(world, verify(bootstrap_servers=world.bootstrap_servers))).ok


@pytest.mark.rules("39")
@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_move_ends_only_when_a_replica_that_stays_is_intact(is_stopped: bool) -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        if is_stopped:
            world.brokers[2].kill()
            await seen_at_broker_1(world, lambda cluster: any(each.fenced for each in cluster.brokers))
        flip_bit(world, 2, 7)
        await move(world, [2])
        if is_stopped:
            world.brokers[2].start()
        await world.until(lambda: holders(world) == [2], "the move ends")
        assert await is_intact(world)

    simulate(4, main)


@pytest.mark.rules("39")
def test_a_move_waits_for_the_broker_with_the_intact_copy_and_the_status_says_so() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        world.brokers[3].kill()
        for broker_id in (1, 2):
            flip_bit(world, broker_id, 7)
        await move(world, [2])
        await seen_at_broker_1(
            world,
            lambda cluster: any("move of the partition waits" in each.message for each in cluster.problems.faults),
        )
        assert holders(world) == [1, 2]
        world.brokers[3].start()
        await world.until(lambda: holders(world) == [2], "the move ends")
        assert await is_intact(world)

    simulate(4, main)


@pytest.mark.rules("39")
def test_a_cancellation_heeds_known_damage_and_keeps_what_was_copied() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        await move(world, [2])
        await world.until(lambda: holders(world) == [2], "the move ends")
        world.brokers[3].kill()
        await move(world, [1, 3])
        await asyncio.sleep(2)
        problems_of(world, 2).report(ProblemKind.DAMAGED, "Offsets cannot be read.", "orders", 0)
        await seen_at_broker_1(world, lambda cluster: bool(cluster.problems.faults))
        with pytest.raises(KafkaError, match="Only damaged replicas of orders:0"):
            await move(world, None)
        problems_of(world, 2).clear(ProblemKind.DAMAGED, "orders", 0)
        await seen_at_broker_1(world, lambda cluster: not cluster.problems.faults)
        await move(world, None)
        await world.until(lambda: holders(world) == [2], "the move is taken back")
        server = world.brokers[1].server
        assert server is not None
        (kept,) = await server.components.replica_manager.log_dirs.set_aside_folders.entries()
        assert (kept.reason, kept.first_offset, kept.end_offset) == ("precaution", 0, 20)

    simulate(4, main)


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_renamed", [False, True])
def test_a_move_does_not_make_a_foreign_segment_the_only_copy(is_renamed: bool) -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        await move(world, [1, 2])
        await world.until(lambda: holders(world) == [1, 2], "the first move ends")
        disk = world.brokers[1].disk
        own, foreign = (f"/simulated/broker/orders-{partition}/{0:020}.log" for partition in (0, 1))
        before, target = disk.contents(), 1 if is_renamed else 3
        if is_renamed:
            disk.overwrite(own, None)
        disk.overwrite(own, before[foreign])
        await move(world, [target])
        await world.until(lambda: holders(world) == [target], "the move ends")
        assert world.brokers[target].disk.contents()[own] == before[own] != before[foreign]

    simulate(4, main)
