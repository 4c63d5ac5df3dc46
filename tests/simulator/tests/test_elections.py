"""Whole clusters in which logs are compared: after power failures, with old copies, and around an isolated leader."""

import asyncio
from collections.abc import Sequence
from random import Random

import pytest
from klamm.broker.replication.partition import Partition
from klamm.cluster.image import PartitionImage
from klamm.proto.problems_pb2 import ProblemKind
from simulator.damage import blackout
from simulator.damage.copies import BROKER_FOLDER
from simulator.faults import image_of, reconnect
from simulator.oracles.sight import problems_of, replicas
from simulator.run import run_script
from simulator.worlds.cluster import ALL_TOPICS, BrokerNode, ClusterWorld

GRACE_S = 2.0
SETTINGS = {
    "broker.session.timeout.ms": "1000",
    "unclean.recovery.grace.ms": f"{GRACE_S * 1000:.0f}",
    "leader.imbalance.check.interval.seconds": "1",
}


def state_of(world: ClusterWorld) -> PartitionImage:
    return image_of(world).topics["t"].partitions[0]


def segments(world: ClusterWorld, node: BrokerNode) -> list[str]:
    return world.damage.files(node, "t-0/*.log")


def replica_on(node: BrokerNode) -> Partition:
    return next(replica for replica in replicas(node) if replica.topic == "t")


async def grown(world: ClusterWorld, count: int) -> None:
    """Waits until every replica has this many segments."""
    await world.until(lambda: all(len(segments(world, node)) >= count for node in world.brokers.values()), "logs grow")


async def kill_brokers(world: ClusterWorld) -> None:
    for node in world.brokers.values():
        node.kill()
    await world.until(lambda: all(broker.fenced for broker in image_of(world).brokers.values()), "all are fenced")


async def start(world: ClusterWorld, broker_ids: Sequence[int]) -> None:
    """One after the other."""
    for broker_id in broker_ids:
        node = world.brokers[broker_id]
        node.start()
        await world.until(lambda node=node: node.serving, "a broker serves")  # type: ignore[misc]
        await asyncio.sleep(0.3)


@pytest.mark.rules("37")
@pytest.mark.parametrize("order", [(1, 2, 3), (3, 2, 1)])
def test_after_a_power_failure_the_disk_that_kept_most_leads(order: Sequence[int]) -> None:
    async def script(world: ClusterWorld) -> None:
        await grown(world, 4)
        await kill_brokers(world)
        for lost, node in enumerate(world.brokers.values()):
            del node.disk.files[f"{BROKER_FOLDER}/.klamm_run"]
            for path in reversed(segments(world, node)[4 - lost :] if lost else ()):
                assert world.damage.lose(node, path)
        epoch = state_of(world).leader_epoch
        await start(world, order)
        assert (state_of(world).leader, state_of(world).leader_epoch) == (1, epoch + 1)

    assert "short_leader" not in run_script(script, controller_settings=SETTINGS).transcript


@pytest.mark.rules("37")
@pytest.mark.parametrize("is_alone", [False, True], ids=["within the grace", "elected before the others start"])
def test_a_folder_that_was_copied_while_it_ran_gives_way(is_alone: bool) -> None:
    async def script(world: ClusterWorld) -> None:
        await grown(world, 2)
        for node in world.brokers.values():
            world.damage.take_copy(node)
        await grown(world, 4)
        await kill_brokers(world)
        old, current = state_of(world).eligible_leader_replicas[:2]
        assert world.damage.restore(world.brokers[old], BROKER_FOLDER)
        await start(world, [old])
        if is_alone:
            await asyncio.sleep(GRACE_S)
        await start(world, [current, 6 - old - current])
        await world.until(lambda: len(state_of(world).isr) == 3, "all are in sync")
        assert state_of(world).unclean_leader_epoch == -1

    transcript = run_script(script, controller_settings=SETTINGS).transcript
    assert is_alone or "short_leader" not in transcript


@pytest.mark.rules("37")
def test_a_late_replica_shows_its_conflict_with_a_leader_that_was_rolled_back_also_after_a_restart() -> None:
    """No stored high watermark says that the late replica's records are committed."""

    async def script(world: ClusterWorld) -> None:
        leader, late, short = (world.brokers[each] for each in state_of(world).replicas)
        await grown(world, 1)
        short.kill()
        await asyncio.sleep(0.2)
        world.damage.take_copy(leader)
        await asyncio.sleep(0.5)
        late.kill()
        await world.until(lambda: len(state_of(world).isr) == 1, "the leader is alone")
        await kill_brokers(world)
        assert world.damage.restore(leader, BROKER_FOLDER)
        await start(world, [leader.broker_id, short.broker_id])
        await asyncio.sleep(GRACE_S + 2)
        for _ in range(2):
            await start(world, [late.broker_id])
            assert ("t", ProblemKind.CONFLICT) in [(each.topic, each.kind) for each in problems_of(late)]
            late.kill()

    run_script(script, controller_settings=SETTINGS)


def test_the_operator_resolves_a_conflict_that_an_election_finds_in_a_late_replica() -> None:
    """The late replica's last records were never committed, but after a power failure nobody can know that."""

    async def script(world: ClusterWorld) -> None:
        await grown(world, 2)
        late, *others = (world.brokers[broker_id] for broker_id in state_of(world).replicas)
        other_ids = [node.broker_id for node in others]
        for node in others:
            node.pause()
        log = replica_on(late).log
        shared_end = log.log_end_offset
        await world.until(lambda: log.log_end_offset > shared_end, "the leader has records of its own")
        for node in world.brokers.values():
            node.disk.write_back()
            node.fail_power()

        await start(world, other_ids)
        await world.until(lambda: state_of(world).evidence.is_unconfirmed, "the others go on without it")
        await world.until(lambda: replica_on(others[0]).high_watermark > shared_end, "they commit other records")

        await kill_brokers(world)
        await start(world, [late.broker_id, *other_ids])
        await world.until(lambda: late.broker_id in state_of(world).conflicting_replicas, "the conflict is found")

    outcome = run_script(script, unsynced=ALL_TOPICS, controller_settings=SETTINGS | blackout.CONTROLLER_SETTINGS)
    assert "unclean t-0" in outcome.transcript


@pytest.mark.mutant("unreachable_leader_stays")
@pytest.mark.rules("38")
def test_writes_go_on_without_a_leader_that_its_followers_cannot_reach() -> None:
    async def script(world: ClusterWorld) -> None:
        await grown(world, 2)
        leader = world.brokers[state_of(world).preferred_leader]
        for node in world.brokers.values():
            if node is not leader:
                world.network.break_link(node.host, leader.host)
        await world.until(lambda: state_of(world).leader not in (None, leader.broker_id), "it gives way", 30)
        elected = state_of(world)
        await asyncio.sleep(3)
        assert (state_of(world).leader_epoch, len(state_of(world).isr)) == (elected.leader_epoch, 2)
        reconnect(world, Random(0))
        await world.until(lambda: state_of(world).leader == leader.broker_id, "it leads again")

    run_script(script, controller_settings=SETTINGS, broker_settings={"replica.lag.time.max.ms": "20000"})
