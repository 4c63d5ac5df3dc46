"""In an intact cluster: problems reach the status whichever node fails, and `klamm verify` compares real replicas."""

from pathlib import Path

import pytest
from klamm.broker.replication.problems import ProblemKind
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.client.structs import ClusterInfo
from klamm.operations.archive.backup import back_up
from klamm.operations.verify.cluster import Progress, verify
from klamm.operations.verify.findings import Finding
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import TopicPartition
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import NO_SYNCS, ClusterWorld, simulate
from simulator.worlds.reported_problems import as_client, flip_bit, problems_of, seen_at_broker_1, start


@pytest.mark.rules("44")
def test_a_problem_outlasts_the_active_controller_and_ends_with_its_topic() -> None:
    async def delete(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.delete_topics(["orders"])

    async def main(world: ClusterWorld) -> None:
        await start(world)
        problems_of(world, 2).report(ProblemKind.FILE_DAMAGED, "A file is damaged.", "orders", 1)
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


@pytest.mark.rules("44")
def test_a_failed_log_is_reported_even_if_it_is_the_only_replica() -> None:
    async def write(world: ClusterWorld) -> None:
        topic = NewTopic(
            "alone", replica_assignments={0: [2]}, topic_configs={"flush.messages": NO_SYNCS, "flush.ms": "100"}
        )
        await create_topics(world.bootstrap_servers, [topic])
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            await producer.send_and_wait("alone", b"record")
            world.brokers[2].disk.fail_next("sync", path_end=f"alone-0/{0:020}.log")

    async def main(world: ClusterWorld) -> None:
        await start(world)
        await as_client(world, write(world))
        (fault,) = (await seen_at_broker_1(world, lambda cluster: bool(cluster.problems.faults))).problems.faults
        assert (fault.kind, fault.topic, fault.broker_id) == ("log_failed", "alone", 2)

    simulate(3, main)


def test_verify_has_damage_repaired_on_leaders_and_followers() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        for broker_id, batch in ((1, 0), (2, 7), (3, 19)):
            flip_bit(world, broker_id, batch)
        found = await as_client(world, verify(bootstrap_servers=world.bootstrap_servers))
        assert found.ok and found.partitions[0].findings == [
            Finding("repaired", (1,), 0, 1),
            Finding("repaired", (2,), 7, 8),
            Finding("repaired", (3,), 19, 20),
        ]
        reported = (await seen_at_broker_1(world, lambda cluster: len(cluster.problems.events) == 3)).problems
        assert not reported.faults and {event.kind for event in reported.events} == {"repaired"}

    simulate(4, main)


@pytest.mark.rules("44")
def test_records_that_nobody_can_read_are_a_fault_and_the_brokers_stay_ready() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        for broker_id in world.brokers:
            flip_bit(world, broker_id, 7)
        found = await as_client(world, verify(bootstrap_servers=world.bootstrap_servers))
        assert not found.ok and found.partitions[0].findings == [
            Finding("damaged", (each,), 7, 8) for each in (1, 2, 3)
        ]
        reported = (await seen_at_broker_1(world, lambda cluster: len(cluster.problems.faults) == 3)).problems
        assert {(each.kind, each.first_offset, each.end_offset) for each in reported.faults} == {("unrepairable", 7, 8)}
        assert all(each.server and each.server.not_ready() is None for each in world.brokers.values())

    simulate(5, main)


def test_a_backup_names_the_records_that_nobody_can_read_and_copies_the_other_partitions(tmp_path: Path) -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        for broker_id in world.brokers:
            flip_bit(world, broker_id, 7)
        copied = await as_client(world, back_up(tmp_path, bootstrap_servers=world.bootstrap_servers))
        assert copied.records == 7 + 20
        assert copied.skipped == [
            "orders-0 at offset 7: no replica has an intact copy of the records; see `klamm status`"
        ]

    simulate(5, main)


@pytest.mark.rules("44")
def test_a_restarted_broker_is_not_ready_while_it_is_repaired(monkeypatch: pytest.MonkeyPatch) -> None:
    """A rolling restart would go on to the broker that has the intact copy."""

    async def main(world: ClusterWorld) -> None:
        await start(world)
        node = world.brokers[2]
        node.kill()
        node.start()
        await world.until(lambda: node.serving, "it serves")
        server = node.server
        assert server is not None
        await seen_at_broker_1(world, lambda cluster: not any(each.fenced for each in cluster.brokers))
        await world.until(
            lambda: all(2 in each.isr for _, each in server.components.metadata.image.partitions()), "it is in sync"
        )
        problems_of(world, 2).report(ProblemKind.DAMAGED, "It is being repaired.", "orders", 0)
        assert server.not_ready() == "1 damaged replicas are being repaired from other brokers"
        problems_of(world, 2).clear(ProblemKind.DAMAGED, "orders", 0)
        with monkeypatch.context() as patch:
            patch.setattr(type(server._workers), "behind", {1002})
            assert "the worker 1002 has yet to catch up or to repair damage" in (server.not_ready() or "")
        assert server.not_ready() is None

    simulate(6, main)


@pytest.mark.rules("39")
def test_no_move_leaves_only_damaged_replicas() -> None:
    async def move(world: ClusterWorld, replicas: list[int]) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.alter_partition_reassignments({TopicPartition("orders", 1): replicas})

    async def main(world: ClusterWorld) -> None:
        await start(world)
        problems_of(world, 2).report(ProblemKind.DAMAGED, "Offsets cannot be read.", "orders", 1)
        await seen_at_broker_1(world, lambda cluster: bool(cluster.problems.faults))
        with pytest.raises(KafkaError, match="Only damaged replicas of orders:1"):
            await as_client(world, move(world, [2]))
        await as_client(world, move(world, [2, 3]))

    simulate(4, main)
