"""In a whole cluster: a disk costs only its own replicas, and no empty log takes the place of a last copy."""

import asyncio
import errno
from dataclasses import replace
from functools import partial
from unittest.mock import patch

import pytest
from klamm.broker.log.disks import opening
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.replication.problems import ProblemKind
from klamm.broker.server import BrokerServer
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.cluster.partition import PartitionImage
from klamm.proto.identifiers import TopicPartition
from klamm.proto.problems import is_fault
from simulator.faults import image_of
from simulator.oracles import Breach, Oracles
from simulator.run import run_plan
from simulator.schedule import draw, with_two_disks
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.reported_problems import as_client, problems_of, seen_at_broker_1, start

FIRST, SECOND = "/simulated/a", "/simulated/b"


async def start_with_two_disks(world: ClusterWorld) -> None:
    """Partition 0 of `orders` and of `alone` is on the first disks. Only broker 2 has `alone`."""
    world.broker_properties["log.dirs"] = f"{FIRST},{SECOND}"
    await start(world)
    await create(world, "alone", {0: [2], 1: [2]})
    for number in (0, 1):
        await send(world, "alone", number)
    assert logs(world) == {"a/orders-0": 20, "b/orders-1": 20, "a/alone-0": 1, "b/alone-1": 1}


async def create(world: ClusterWorld, topic: str, replicas: dict[int, list[int]]) -> None:
    await as_client(world, create_topics(world.bootstrap_servers, [NewTopic(topic, replica_assignments=replicas)]))


async def send(world: ClusterWorld, topic: str, partition: int) -> int:
    async def produce() -> int:
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            return (await producer.send_and_wait(topic, b"record", partition=partition)).offset

    return await as_client(world, produce())


def logs(world: ClusterWorld) -> dict[str, int]:
    """The end offsets of broker 2."""
    server = world.brokers[2].server
    assert server is not None
    return {log.directory.removeprefix("/simulated/"): log.log_end_offset for log in server._log_dirs.logs.values()}


def state(world: ClusterWorld, topic: str, partition: int) -> PartitionImage:
    server = world.brokers[2].server
    assert server is not None
    return server.components.metadata.image.topics[topic].partitions[partition]


async def stop(world: ClusterWorld, broker_id: int) -> None:
    world.brokers[broker_id].request_stop()
    await world.until(lambda: not world.brokers[broker_id].running, "the broker stops")


async def start_again(world: ClusterWorld, *, log_dir_lost: bool = False) -> None:
    with patch("simulator.worlds.cluster.BrokerServer", partial(BrokerServer, log_dir_lost=log_dir_lost)):
        world.brokers[2].start()
        await world.until(lambda: world.brokers[2].serving, "the broker starts")


async def elect_unclean(world: ClusterWorld, topic: str) -> None:
    async def ask() -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.elect_leaders([TopicPartition(topic, 0)], unclean=True)

    await as_client(world, ask())


@pytest.mark.rules("46")
def test_a_failed_disk_costs_its_own_replicas_until_it_is_back() -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_two_disks(world)
        await create(world, "led", {0: [2, 3], 1: [2, 3]})
        disk = world.brokers[2].disk
        disk.dead_folders.add(FIRST)
        await world.until(lambda: state(world, "led", 0).isr == (3,), "it gives up the leadership")
        await world.until(lambda: 2 not in state(world, "orders", 0).isr, "it leaves the ISR")
        await world.until(lambda: state(world, "alone", 0).leader is None, "the only replica does not lead")
        assert (state(world, "led", 1).leader, state(world, "orders", 1).isr) == (2, (1, 2, 3))
        cluster = await seen_at_broker_1(world, lambda cluster: bool(cluster.problems.faults))
        assert any(each.kind == "log_dir_failed" and FIRST in each.message for each in cluster.problems.faults)
        server = world.brokers[2].server
        assert server is not None
        assert "kafka_log_logmanager_logdirectoryoffline" in [family.name for family in server.metrics()]

        await stop(world, 2)
        await create(world, "meanwhile", {0: [1, 2]})
        await start_again(world)
        await create(world, "new", {0: [2]})
        assert [await send(world, *each) for each in (("alone", 1), ("new", 0), ("orders", 0))] == [1, 0, 20]
        await world.until(lambda: 2 in state(world, "meanwhile", 0).isr, "a replica that was never there is created")
        assert sorted(logs(world)) == ["b/alone-1", "b/led-1", "b/meanwhile-0", "b/new-0", "b/orders-1"]
        assert problems_of(world, 2).has(ProblemKind.LOG_FAILED, "alone", 0)

        await stop(world, 2)
        disk.dead_folders.clear()
        await start_again(world)
        assert await send(world, "alone", 0) == 1
        await world.until(lambda: 2 in state(world, "orders", 0).isr, "it is in sync again")
        await seen_at_broker_1(world, lambda cluster: not cluster.problems.faults)

    simulate(1, main, controllers=1)


@pytest.mark.rules("46")
@pytest.mark.parametrize("is_back", [True, False])
def test_the_last_replica_in_sync_does_not_lead_from_a_failed_disk(is_back: bool) -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_two_disks(world)
        topic = NewTopic("pair", replica_assignments={0: [2, 3]}, topic_configs={"min.insync.replicas": "1"})
        await as_client(world, create_topics(world.bootstrap_servers, [topic]))
        await send(world, "pair", 0)
        await stop(world, 3)
        await send(world, "pair", 0)
        server, disk = world.brokers[2].server, world.brokers[2].disk
        assert server is not None
        server.components.replica_manager.partitions.by_name["pair", 0].log.storage.fail("the first sign")
        await asyncio.sleep(1)  # with nobody else, it leads on
        disk.dead_folders.add(FIRST)
        await world.until(lambda: state(world, "pair", 0).leader is None, "it gives up the leadership")
        leader_epoch = state(world, "pair", 0).leader_epoch
        world.brokers[3].start()
        await asyncio.sleep(12)  # past the grace of an election
        assert state(world, "pair", 0).leader_epoch == leader_epoch
        await seen_at_broker_1(world, lambda each: "election_waits" in [f.kind for f in each.problems.faults])
        if is_back:
            await stop(world, 2)
            disk.dead_folders.clear()
            await start_again(world)
        else:
            await elect_unclean(world, "pair")
        assert await send(world, "pair", 0) == 1 + is_back

    simulate(5, main, controllers=1)


@pytest.mark.rules("46")
def test_an_empty_disk_gets_its_replicas_again_but_no_last_copy_unasked() -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_two_disks(world)
        await stop(world, 2)
        world.brokers[2].disk.lose_folder(FIRST)
        for _ in range(2):  # by the second start, the disk is no longer new
            await start_again(world)
            await world.until(lambda: 2 in state(world, "orders", 0).isr, "it copies the log")
            assert logs(world) == {"a/orders-0": 20, "b/orders-1": 20, "b/alone-1": 1}
            (problem,) = (each for each in problems_of(world, 2).current() if is_fault(each.kind))
            assert (problem.topic, problem.partition) == ("alone", 0) and "--log-dir-lost" in problem.message
            await world.until(lambda: state(world, "alone", 0).leader is None, "it does not lead without its log")
            await stop(world, 2)
        await start_again(world, log_dir_lost=True)
        await stop(world, 2)
        await start_again(world)
        await seen_at_broker_1(world, lambda each: [f.kind for f in each.problems.faults] == ["election_waits"])
        await elect_unclean(world, "alone")
        assert [await send(world, "alone", number) for number in (0, 1)] == [0, 1]

    simulate(2, main, controllers=1)


@pytest.mark.rules("46")
@pytest.mark.parametrize("is_mounted_again", [True, False])
def test_a_partition_waits_for_the_unmounted_disk_with_its_last_records(is_mounted_again: bool) -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_two_disks(world)
        topic = NewTopic("pair", replica_assignments={0: [2, 3]}, topic_configs={"min.insync.replicas": "1"})
        await as_client(world, create_topics(world.bootstrap_servers, [topic]))
        await send(world, "pair", 0)
        await stop(world, 3)
        await send(world, "pair", 0)
        await stop(world, 2)
        disk = world.brokers[2].disk
        disk.move_folder(FIRST, "/unmounted")
        world.brokers[3].start()
        await start_again(world)
        await asyncio.sleep(12)  # past the grace of an election
        assert state(world, "pair", 0).leader is None and not any("pair" in each for each in logs(world))
        if is_mounted_again:
            await stop(world, 2)
            disk.lose_folder(FIRST)
            disk.move_folder("/unmounted", FIRST)
            await start_again(world)
        else:
            await elect_unclean(world, "pair")
        await world.until(lambda: len(state(world, "pair", 0).isr) == 2, "both are in sync")
        assert await send(world, "pair", 0) == 1 + is_mounted_again

    simulate(3, main, controllers=1)


@pytest.mark.rules("46")
@pytest.mark.parametrize("is_last_copy", [True, False])
def test_a_log_that_was_given_up_does_not_pass_for_its_missing_successor(is_last_copy: bool) -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_two_disks(world)
        topic = NewTopic("pair", replica_assignments={0: [2, 3]}, topic_configs={"min.insync.replicas": "1"})
        await as_client(world, create_topics(world.bootstrap_servers, [topic]))
        await send(world, "pair", 0)
        await stop(world, 2)
        disk = world.brokers[2].disk
        disk.move_folder(FIRST, "/unmounted")
        await start_again(world)
        await world.until(lambda: 2 in state(world, "pair", 0).isr, "it copies the log to the bare mount point")
        assert "a/pair-0" in logs(world)
        if is_last_copy:
            await stop(world, 3)
        await send(world, "pair", 0)
        await stop(world, 2)
        disk.move_folder(FIRST, "/hidden")
        disk.move_folder("/unmounted", FIRST)
        if is_last_copy:
            world.brokers[3].start()
            for _ in range(2):  # by the second start, the disk has not been away
                await start_again(world)
                await asyncio.sleep(12)  # past the grace of an election
                assert (state(world, "pair", 0).leader, state(world, "alone", 0).leader) == (None, 2)
                assert problems_of(world, 2).has(ProblemKind.LOG_FAILED, "pair", 0)
                await stop(world, 2)
            world.broker_properties["log.dirs"] += ",/hidden"
        await start_again(world)
        await world.until(lambda: len(state(world, "pair", 0).isr) == 2, "both are in sync")
        assert await send(world, "pair", 0) == 2
        await seen_at_broker_1(world, lambda cluster: not cluster.problems.faults)

    simulate(6, main, controllers=1)


@pytest.mark.rules("46")
def test_a_replica_that_may_be_elected_is_struck_out_before_it_begins_empty() -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_two_disks(world)
        await stop(world, 3)
        await stop(world, 2)
        assert image_of(world).topics["orders"].partitions[0].eligible_leader_replicas == (2,)
        world.brokers[2].disk.lose_folder(FIRST)
        await start_again(world)
        await world.until(lambda: "a/orders-0" in logs(world), "it gets a log")
        assert not state(world, "orders", 0).is_holder(2)
        assert await send(world, "orders", 0) == 20

    simulate(4, main, controllers=1)


def test_all_rules_hold_while_replicas_move_between_disks() -> None:
    outcome = run_plan(with_two_disks(replace(draw(1), brokers=3, faults=draw(1).faults[:3])))
    assert outcome.error is None, outcome.transcript


async def restart_with_a_log_on_both_disks(world: ClusterWorld, *, records: int, is_copied: bool) -> None:
    """Restarts broker 2 under the oracles. Its first disk has a copy of a log, or what a failed creation has left."""
    oracles = Oracles(world)
    await start_with_two_disks(world)
    disk = world.brokers[2].disk
    disk.fail_next("pwrite", errno.ENOSPC, path_end=f"{FIRST}/twice-0/klamm-state")
    await create(world, "twice", {0: [2]})
    await world.until(lambda: "b/twice-0" in logs(world), "the second disk takes the log")
    for _ in range(records):
        await send(world, "twice", 0)
    await stop(world, 2)
    if is_copied:
        disk.copy_folder(f"{SECOND}/twice-0", f"{FIRST}/twice-0")
    assert disk.is_folder(f"{FIRST}/twice-0")
    oracles.step()

    await start_again(world)
    oracles.step()
    assert not disk.is_folder(f"{FIRST}/twice-0")
    assert logs(world)["b/twice-0"] == records


@pytest.mark.rules("24")
@pytest.mark.parametrize(("records", "is_copied"), [(0, False), (3, False), (3, True)])
def test_a_start_may_remove_the_spare_one_of_two_logs(records: int, is_copied: bool) -> None:
    simulate(1, partial(restart_with_a_log_on_both_disks, records=records, is_copied=is_copied), controllers=1)


@pytest.mark.rules("24")
def test_a_start_that_keeps_the_empty_one_of_two_logs_is_noticed() -> None:
    shortest_wins = patch.object(opening, "_rank", lambda rival, *_: -rival.log.log_end_offset)
    with shortest_wins, pytest.raises(Breach, match=r"rule 24: .* twice-0 aside"):
        simulate(1, partial(restart_with_a_log_on_both_disks, records=3, is_copied=False), controllers=1)


@pytest.mark.rules("24")
def test_a_start_that_deletes_a_copy_with_records_is_noticed() -> None:
    always_deletes = patch.object(LogManager, "set_aside", lambda manager, key: manager.delete(key))
    with always_deletes, pytest.raises(Breach, match=r"rule 24: .* deleted the log of twice-0"):
        simulate(1, partial(restart_with_a_log_on_both_disks, records=3, is_copied=True), controllers=1)
