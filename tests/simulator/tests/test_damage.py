"""Runs with damaged files and wrong clocks. `run_script` shows how to write one for a certain situation."""

import asyncio
from dataclasses import replace
from random import Random

import pytest
from klamm.client import NewTopic
from klamm.proto.identifiers import BrokerId
from klamm.proto.problems_pb2 import ProblemKind
from simulator.damage.faults import DAMAGE_FAULTS, damage_deleted_records
from simulator.damage.lost_quorum import metadata_copies, recover_from_copies
from simulator.damage.scripts import BLACKOUT, KINDS, draw_script
from simulator.faults import delete_records, operate
from simulator.oracles.sight import replicas
from simulator.run import run_script
from simulator.schedule import SLOW_LINK_SETTINGS, draw, draw_mixed, with_bucket, with_slow_links, with_two_disks
from simulator.worlds.cluster import ClusterWorld


async def first_segment(world: ClusterWorld) -> str:
    """Waits until all replicas of t-0 have a second segment, and returns the path of the first."""
    await world.until(
        lambda: all(len(world.damage.files(node, "t-0/*.log")) > 1 for node in world.brokers.values()), "segments roll"
    )
    return world.damage.files(world.brokers[1], "t-0/*.log")[0]


@pytest.mark.rules("45")
def test_the_injector_spares_the_last_copy_and_the_oracle_sees_who_does_not() -> None:
    async def script(world: ClusterWorld) -> None:
        path = await first_segment(world)
        for node in world.nodes:
            node.pause()
        assert [world.damage.lose(node, path) for node in world.brokers.values()] == [True, True, False]
        last = world.brokers[3]
        assert last.process is not None
        last.process.run(last.disk.remove, path)

    with pytest.raises(AssertionError, match=r"rule 45: broker 3 has called remove .* the last intact copy"):
        run_script(script)


@pytest.mark.rules("44")
def test_an_alarm_without_damage_is_noticed() -> None:
    async def script(world: ClusterWorld) -> None:
        node = world.brokers[1]
        assert node.process is not None
        node.process.run(replicas(node)[0].host.problems.report, ProblemKind.DAMAGED, "It is damaged.", "t", 0)

    with pytest.raises(AssertionError, match="rule 44: broker-1 reports DAMAGED of t-0 without a cause"):
        run_script(script, has_damage=False)


@pytest.mark.rules("25")
def test_a_controller_with_a_damaged_journal_is_readmitted() -> None:
    async def script(world: ClusterWorld) -> None:
        one, other = world.controllers[1], world.controllers[2]
        one.kill()
        await asyncio.sleep(0.1)
        (path,) = world.damage.files(one, "*journal*")
        assert world.damage.flip_bit(one, path, 8 * 200)
        assert not world.damage.flip_bit(other, path, 8 * 200), "a majority stays intact"

    assert "readmit controller-1" in run_script(script).transcript


@pytest.mark.rules("40")
def test_a_broker_whose_name_and_its_copy_are_damaged_comes_back_with_its_logs() -> None:
    async def script(world: ClusterWorld) -> None:
        await first_segment(world)
        node = world.brokers[1]
        node.kill()
        for path in world.damage.files(node, "meta.properties*"):
            assert world.damage.shorten(node, path, 55)

    assert "delete_name broker-1" in run_script(script).transcript


@pytest.mark.rules("40")
def test_a_broker_without_a_name_that_has_the_last_copy_comes_back_with_log_dir_lost() -> None:
    async def script(world: ClusterWorld) -> None:
        await first_segment(world)
        for other in (2, 3):
            world.brokers[other].kill()
        await world.until(
            lambda: world.damage.image.topics["t"].partitions[0].last_holders == (1,), "broker 1 has the last copy"
        )
        node = world.brokers[1]
        node.kill()
        for path in world.damage.files(node, "meta.properties*"):
            assert world.damage.shorten(node, path, 55)

    assert "log_dir_lost broker-1" in run_script(script, topic_configs={"min.insync.replicas": "1"}).transcript


@pytest.mark.rules("8", "43")
def test_a_recovery_adopts_a_new_topic_without_the_broker_that_never_heard_of_it() -> None:
    async def script(world: ClusterWorld) -> None:
        await first_segment(world)
        copies = metadata_copies(world)
        world.brokers[3].kill()
        topic = NewTopic("fleeting", replica_assignments={0: [1, 2, 3]})
        operate(world, "create fleeting", lambda admin: admin.create_topics([topic]))
        holders = (world.brokers[1], world.brokers[2])
        await world.until(lambda: all(world.damage.files(node, "fleeting-0/*.log") for node in holders), "it has logs")
        for node in holders:
            node.kill()
        await asyncio.sleep(0.1)
        recover_from_copies(world, copies)
        assert world.damage.image.topics["fleeting"].partitions[0].replicas == (1, 2)

    run_script(script)


@pytest.mark.rules("8")
def test_a_recovery_that_leaves_out_a_replica_with_records_is_noticed() -> None:
    async def script(world: ClusterWorld) -> None:
        await first_segment(world)
        image = world.damage.image
        (partition,) = image.topics["t"].partitions
        without = replace(partition, replicas=(BrokerId(1), BrokerId(2)), isr=(), leader=None)
        world.damage.on_recovered(image.replay([without.to_record()], image.end_offset))

    with pytest.raises(AssertionError, match=r"rule 8: t-0 was taken from the brokers \[3\]"):
        run_script(script)


def test_damage_changes_no_run_without_it() -> None:
    plans = {seed: draw_mixed(seed) for seed in range(100)}
    for seed, plan in plans.items():
        slow = (with_slow_links(draw(seed), round_trip_ms) for round_trip_ms in SLOW_LINK_SETTINGS)
        plans_without = (draw(seed), with_two_disks(draw(seed)), *slow)
        assert plan.has_damage or plan in (*plans_without, *map(with_bucket, plans_without))


def test_the_scripts_use_every_fault_of_damage() -> None:
    kinds = (*KINDS, BLACKOUT)
    used = {step for kind in kinds for seed in range(50) for _, step, _ in draw_script(Random(seed), kind)}
    assert used - {"calm", "kill_all", "reconnect", "preferred", "delete_records"} == {
        fault.__name__ for fault in DAMAGE_FAULTS
    }


@pytest.mark.parametrize("is_stored", [False, True])
def test_deleted_records_are_damaged_only_below_a_log_start_that_survives_a_kill(is_stored: bool) -> None:
    async def script(world: ClusterWorld) -> None:
        await asyncio.sleep(1.8)
        delete_records(world, Random(1))
        await asyncio.sleep(0.1)
        for node in world.brokers.values():
            if is_stored:
                node.request_stop()
            else:
                node.kill()
        await world.until(lambda: not any(node.running for node in world.brokers.values()), "the brokers are down")
        random = Random(5)
        for _ in range(3):
            damage_deleted_records(world, random)

    assert (".log zero " in run_script(script, seed=5).transcript) is is_stored
