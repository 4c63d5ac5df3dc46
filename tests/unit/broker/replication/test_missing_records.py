"""Rule 40: the status tells what a start has found, and a log that has lost committed records does not hide that."""

import asyncio

import pytest
from harness.record_batches import record_batch
from harness.three_replicas import delete, led, manager, partition, produce, replica, simulated, topic
from klamm.broker.replication.missing_records import LOSS_SHOWN_MS
from klamm.proto.identifiers import BrokerId, LeaderEpoch, ProducerEpoch, ProducerId
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.records.transaction_marker import TransactionMarker
from simulator.worlds.replicas import ReplicaWorld

pytestmark = pytest.mark.job("recovery")


async def restart_without_the_last_two_of_five(cluster: ReplicaWorld, number: int) -> None:
    for _ in range(5):
        assert not (await produce(cluster, 1)).error
    await cluster.until(lambda: partition(cluster, number).high_watermark == 5)
    path = partition(cluster, number).log.segments.active.path
    manager(cluster, number).log_dirs.managers[0].checkpointer.write()
    broker = cluster.brokers[BrokerId(number)]
    await broker.kill()
    data = broker.disk.contents()[path]
    broker.disk.overwrite(path, data[: len(data) // 5 * 3])
    broker.disk.flip_bit(path.rpartition("/")[0] + "/leader-epoch-checkpoint", 0)
    await broker.start()
    await cluster.until(lambda: replica(cluster, number) is not None)


def faults(cluster: ReplicaWorld, number: int) -> list[tuple[int, int, int]]:
    problems = manager(cluster, number).partitions.problems
    return [(each.kind, each.first_offset, each.end_offset) for each in problems.current()]


@pytest.mark.rules("40")
def test_the_only_replica_says_that_it_has_lost_records() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,))
        await restart_without_the_last_two_of_five(cluster, 1)
        await cluster.until(lambda: led(cluster, 1))
        for _ in range(3):
            assert not (await produce(cluster, 1)).error
        await asyncio.sleep(2)
        assert faults(cluster, 1) == [(ProblemKind.RECORDS_LOST, 3, 5)]
        counts = manager(cluster, 1).partitions.problems.event_counts
        assert (counts[ProblemKind.LOG_SHORTENED], counts[ProblemKind.FILE_REBUILT]) == (1, 1)
        (watched,) = manager(cluster, 1).assignment._missing_records._watched.values()
        watched.until_ms -= LOSS_SHOWN_MS
        await cluster.until(lambda: not faults(cluster, 1))

    simulated(test)


@pytest.mark.rules("40")
def test_a_follower_misses_records_until_it_has_copied_them() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await restart_without_the_last_two_of_five(cluster, 2)
        assert faults(cluster, 2) == [(ProblemKind.RECORDS_MISSING, 3, 5)]
        await cluster.until(lambda: not faults(cluster, 2))
        assert (partition(cluster, 2).log.log_end_offset, partition(cluster, 2).log.checkpointed.missing_up_to) == (
            5,
            0,
        )

    simulated(test)


@pytest.mark.rules("40")
@pytest.mark.parametrize("restarts", [0, 1])
@pytest.mark.parametrize("tail", [3, 1, 0], ids=["by a tail that was never committed", "in part", "by new records"])
def test_lost_records_are_reported_although_their_offsets_are_taken(tail: int, restarts: int) -> None:
    """Broker 1 was away while the others committed offsets 1 and 2, and then both lose these."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        assert not (await produce(cluster, 1)).error
        path = partition(cluster, 1).log.segments.active.path
        size = len(cluster.brokers[BrokerId(1)].disk.contents()[path])
        for number in (2, 3):
            cluster.break_link(1, number, break_streams=True)
        for _ in range(tail):
            assert not (await produce(cluster, 1, acks=1)).error
        await cluster.brokers[BrokerId(1)].kill()
        cluster.reconnect_all()
        await cluster.until(lambda: led(cluster, 2))
        for _ in range(2):
            assert not (await produce(cluster, 2)).error
        await asyncio.sleep(6)  # the folder's checkpoint is written every five seconds
        for number in (2, 3):
            await cluster.brokers[BrokerId(number)].kill()
        for number in (2, 3):
            broker = cluster.brokers[BrokerId(number)]
            broker.disk.overwrite(broker.segment("t", 0), broker.disk.contents()[broker.segment("t", 0)][:size])
            cluster.break_link(1, number, break_streams=True)
        for broker in [cluster.brokers[BrokerId(number)] for number in (2, 3)] * restarts:
            await broker.start()
            await asyncio.sleep(6)
            await broker.kill()
        for broker in cluster.brokers.values():
            await broker.start()
        await cluster.until(lambda: any(led(cluster, number) for number in (1, 2, 3)))
        leader = cluster.partition("t", 0).leader or 0
        for _ in range(0 if tail else 3):
            assert not (await produce(cluster, leader, acks=1)).error
        cluster.reconnect_all()
        await cluster.until(lambda: {partition(cluster, n).log.log_end_offset for n in (1, 2, 3)} == {1 + (tail or 3)})
        await asyncio.sleep(5)
        assert faults(cluster, 2) == faults(cluster, 3) == [(ProblemKind.RECORDS_LOST, 1, 3)]

    simulated(test)


async def leave_only_segments(cluster: ReplicaWorld, hit: tuple[int, ...], *, are_zeroed: bool = False) -> None:
    for number in hit:
        broker = cluster.brokers[BrokerId(number)]
        await broker.kill()
        for path, content in broker.disk.contents().items():
            if path.endswith(("checkpoint", "partition.metadata", "klamm-state", ".summary")):
                broker.disk.overwrite(path, None)
            elif are_zeroed and path.endswith(".log"):
                broker.disk.overwrite(path, bytes(len(content)))
    for broker in cluster.brokers.values():
        if not broker.running:
            await broker.start()
    await cluster.until(lambda: all((each := replica(cluster, n)) is not None and each.in_isr for n in hit))
    await asyncio.sleep(2)


def reports_a_loss(cluster: ReplicaWorld) -> bool:
    return any(kind == ProblemKind.RECORDS_LOST for number in (1, 2, 3) for kind, _, _ in faults(cluster, number))


@pytest.mark.rules("40")
@pytest.mark.parametrize("hit", [(1, 2, 3), (1, 2)])
def test_segments_alone_keep_their_records(hit: tuple[int, ...]) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        assert not (await produce(cluster, 1)).error
        await leave_only_segments(cluster, hit)
        for number in (1, 2, 3):
            assert (partition(cluster, number).log.log_end_offset, faults(cluster, number)) == (1, [])

    simulated(test)


@pytest.mark.rules("40")
@pytest.mark.parametrize(("hit", "is_lost"), [((1, 2, 3), True), ((1, 2), False)])
def test_logs_that_are_all_set_aside_do_not_pass_for_empty(hit: tuple[int, ...], is_lost: bool) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        assert not (await produce(cluster, 1)).error
        await leave_only_segments(cluster, hit, are_zeroed=True)
        assert reports_a_loss(cluster) == is_lost

    simulated(test)


@pytest.mark.rules("40")
@pytest.mark.parametrize("are_zeroed", [False, True])
def test_the_last_replica_in_sync_keeps_its_segments_or_reports_a_loss(are_zeroed: bool) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1, 2), **{"min.insync.replicas": "1"})
        assert not (await produce(cluster, 1)).error
        await cluster.brokers[BrokerId(2)].kill()
        assert not (await produce(cluster, 1)).error
        await leave_only_segments(cluster, (1,), are_zeroed=are_zeroed)
        assert reports_a_loss(cluster) == are_zeroed
        assert partition(cluster, 1).log.log_end_offset == (1 if are_zeroed else 2)

    simulated(test)


@pytest.mark.rules("40")
@pytest.mark.parametrize(("hit", "is_lost"), [((1, 2, 3), True), ((1, 2), False)])
def test_segments_alone_that_are_all_truncated_report_a_loss(hit: tuple[int, ...], is_lost: bool) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        for _ in range(2):
            assert not (await produce(cluster, 1)).error
        for number in hit:
            path, disk = partition(cluster, number).log.segments.active.path, cluster.brokers[BrokerId(number)].disk
            data = disk.contents()[path]
            disk.overwrite(path, data[:-4] + b"junk")
        await leave_only_segments(cluster, hit)
        assert reports_a_loss(cluster) == is_lost

    simulated(test)


@pytest.mark.rules("40")
@pytest.mark.parametrize("order", [(1, 2), (2, 1)])
def test_segments_alone_are_compared_in_any_order_of_starts(order: tuple[int, ...]) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1, 2))
        for _ in range(2):
            assert not (await produce(cluster, 1)).error
        truncated = partition(cluster, 2).log.segments.active.path
        for number in (1, 2):
            broker = cluster.brokers[BrokerId(number)]
            await broker.stop()
            for path, content in broker.disk.contents().items():
                if path.endswith(("checkpoint", "partition.metadata", "klamm-state", ".summary")):
                    broker.disk.overwrite(path, None)
                elif path == truncated:
                    broker.disk.overwrite(path, content[: len(content) // 2])
        for number in order:
            await cluster.brokers[BrokerId(number)].start()
            await asyncio.sleep(10)
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 2)
        assert [(partition(cluster, n).log.log_end_offset, faults(cluster, n)) for n in (1, 2)] == [(2, [])] * 2

    simulated(test)


async def both_are_in_sync(cluster: ReplicaWorld) -> None:
    await cluster.until(lambda: all((each := replica(cluster, n)) is not None and each.in_isr for n in (1, 2)))


def keep_only_segments(cluster: ReplicaWorld, number: int, within: str = "/") -> None:
    disk = cluster.brokers[BrokerId(number)].disk
    for path in disk.contents():
        if within in path and path.endswith(("checkpoint", "partition.metadata", "klamm-state", ".summary")):
            disk.overwrite(path, None)


@pytest.mark.rules("40")
@pytest.mark.parametrize("within", ["/", "/t-0/"])  # the checkpoints of the data folder are lost too, or not
@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize("starts", [(1,), (1, 2), (2, 1), (1, 1, 2)])
def test_segments_of_another_partition_give_way_to_an_intact_replica(
    starts: tuple[int, ...], count: int, within: str
) -> None:
    """Only their folder's name says whose they are, and here it is wrong. They are shorter, as long, or longer."""

    async def test(cluster: ReplicaWorld) -> None:
        for name, batches in (("t", 2), ("other", count)):
            await topic(cluster, name, replicas=(1, 2), **{"min.insync.replicas": "2"})
            for _ in range(batches):
                assert not (await produce(cluster, 1, name.encode(), name=name)).error
        own, other = (partition(cluster, 1, name).log.segments.active.path for name in ("t", "other"))
        disk = cluster.brokers[BrokerId(1)].disk
        records = disk.contents()[own]
        for number in sorted(set(starts)):
            await cluster.brokers[BrokerId(number)].stop()
        disk.overwrite(own, disk.contents()[other])
        keep_only_segments(cluster, 1, within)
        for number in starts:
            if (broker := cluster.brokers[BrokerId(number)]).running:
                await broker.stop()
            await broker.start()
        await both_are_in_sync(cluster)
        await cluster.until(lambda: partition(cluster, 1).high_watermark == 2)
        assert [(partition(cluster, n).log.log_end_offset, faults(cluster, n)) for n in (1, 2)] == [(2, [])] * 2
        assert disk.contents()[own] == records
        assert not partition(cluster, 1).log.state.is_in_doubt
        aside = [data for path, data in disk.contents().items() if "/t-0" in path and path != own]
        assert sum(data.count(b"other") for data in aside) == count

    simulated(test)


@pytest.mark.rules("40")
@pytest.mark.parametrize("source", ["t", "other"])
def test_a_transaction_marker_does_not_show_whose_segments_they_are(source: str) -> None:
    """A transaction writes the same marker to all of its partitions."""

    async def test(cluster: ReplicaWorld) -> None:
        for name in ("t", "other"):
            await topic(cluster, name, replicas=(1, 2))
        clock = cluster.brokers[BrokerId(1)].clock
        marker = TransactionMarker(ProducerId(7), ProducerEpoch(1), LeaderEpoch(0), True, 0)
        for name in ("t", "other"):
            leader = partition(cluster, 1, name).leader
            assert leader is not None
            batch = record_batch([name.encode()], producer_id=7, producer_epoch=0, transactional=True)
            log = partition(cluster, 1, name).log
            log.append_as_leader(batch, leader_epoch=leader.leader_epoch, now_ms=cluster.now_ms, is_own_state=True)
            leader.append_marker(marker, 2, clock.monotonic_ms(), cluster.now_ms)
        await cluster.until(lambda: all(partition(cluster, 2, name).high_watermark == 2 for name in ("t", "other")))
        own, put = (partition(cluster, 1, name).log.segments.active.path for name in ("t", source))
        broker = cluster.brokers[BrokerId(1)]
        records = broker.disk.contents()[own]
        await broker.stop()
        broker.disk.overwrite(own, broker.disk.contents()[put])
        keep_only_segments(cluster, 1)
        await broker.start()
        await both_are_in_sync(cluster)
        assert broker.disk.contents()[own] == records
        assert any("-stray" in path for path in broker.disk.contents()) == (source == "other")

    simulated(test)


@pytest.mark.rules("40")
def test_segments_alone_do_not_bring_deleted_records_back() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1, 2))
        for _ in range(3):
            assert not (await produce(cluster, 1)).error
        assert not (await delete(cluster, 2)).error
        manager(cluster, 2).log_dirs.managers[0].checkpointer.write()
        for number in (1, 2):
            await cluster.brokers[BrokerId(number)].kill()
        keep_only_segments(cluster, 1)
        for number in (1, 2):
            await cluster.brokers[BrokerId(number)].start()
        await both_are_in_sync(cluster)
        assert led(cluster, 2)
        await cluster.until(lambda: [partition(cluster, number).log.log_start_offset for number in (1, 2)] == [2, 2])

    simulated(test)


@pytest.mark.rules("40")
def test_segments_alone_repair_the_replica_that_they_give_way_to() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1, 2))
        for value in (b"first", b"second", b"third"):
            assert not (await produce(cluster, 1, value)).error
        paths = {number: partition(cluster, number).log.segments.active.path for number in (1, 2)}
        disks = {number: cluster.brokers[BrokerId(number)].disk for number in (1, 2)}
        records = disks[2].contents()[paths[2]]
        for number in (1, 2):
            await cluster.brokers[BrokerId(number)].stop()
        keep_only_segments(cluster, 1)
        disks[2].overwrite(paths[2], records.replace(b"second", b"sec0nd"))
        for number in (1, 2):
            await cluster.brokers[BrokerId(number)].start()
        await both_are_in_sync(cluster)
        await cluster.until(lambda: disks[2].contents()[paths[2]] == records)  # the leader has read its log
        assert disks[1].contents()[paths[1]] == records
        assert not [path for path in disks[1].contents() if "-stray" in path]

    simulated(test)
