"""Followers whose leader lacks records, in a cluster of three with the real controller decisions, in virtual time."""

import asyncio
import logging
from collections.abc import Callable
from uuid import UUID

import pytest
from harness.three_replicas import RESERVE, leave, led, manager, partition, produce, replica, simulated, topic
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.folder.set_aside import SetAside, SetAsideReason
from klamm.broker.log.upkeep.topic_id import adopt_topic_id
from klamm.broker.replication.problems import ProblemKind
from klamm.broker.replication.record_deletion import RecordDeletion
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, Offset, TopicPartition
from simulator.worlds.replicas import ReplicaWorld, SimulatedBroker

DAY_MS = 86_400_000
HALF_SEGMENT = b"v" * 500_000
SEGMENT_BYTES = "1048576"


def broker(cluster: ReplicaWorld, number: int) -> SimulatedBroker:
    return cluster.brokers[BrokerId(number)]


def logs(cluster: ReplicaWorld, number: int) -> LogManager:
    return manager(cluster, number).log_dirs.managers[0]


def span(cluster: ReplicaWorld, number: int) -> tuple[int, int] | None:
    found = replica(cluster, number)
    return None if found is None else (found.log.log_start_offset, found.log.log_end_offset)


def problems(cluster: ReplicaWorld, number: int) -> dict[int, str]:
    return {each.kind: each.message for each in manager(cluster, number).partitions.problems.current()}


async def set_aside(cluster: ReplicaWorld, number: int) -> list[SetAside]:
    return await logs(cluster, number).set_aside_folders.entries()


async def write(cluster: ReplicaWorld, leader: int, count: int, value: bytes = b"value") -> None:
    """Returns when every replica in sync knows that the records are committed."""
    for _ in range(count):
        assert (await produce(cluster, leader, value)).error is ErrorCode.NONE
    end = partition(cluster, leader).high_watermark
    await cluster.until(lambda: all(partition(cluster, n).high_watermark == end for n in cluster.partition("t", 0).isr))


async def stop(cluster: ReplicaWorld, *numbers: int) -> None:
    for number in numbers:
        await broker(cluster, number).stop()
        await cluster.until(lambda n=number: n not in cluster.partition("t", 0).isr)  # type: ignore[misc]


async def in_sync(cluster: ReplicaWorld, count: int = 3) -> None:
    await cluster.until(lambda: len(cluster.partition("t", 0).isr) == count)


async def move_leader(cluster: ReplicaWorld, old: int) -> int:
    """Restarts the leader, and returns the new one."""
    await stop(cluster, old)
    await broker(cluster, old).start()
    await cluster.until(lambda: old in cluster.partition("t", 0).isr and any(led(cluster, n) for n in (1, 2, 3)))
    return int(cluster.partition("t", 0).leader or 0)


def set_clock(cluster: ReplicaWorld, number: int, ahead_ms: int) -> None:
    broker(cluster, number).clock.wall_ms = lambda: cluster.now_ms + ahead_ms  # type: ignore[method-assign]


async def created(cluster: ReplicaWorld, replicas: tuple[int, ...] = (1, 2, 3), **configs: str) -> None:
    """A topic, on brokers whose clocks agree with the times that `produce` gives its records."""
    for number in (1, 2, 3):
        set_clock(cluster, number, 0)
    await topic(cluster, "t", replicas, **{"retention_ms": str(7 * DAY_MS), **configs})


async def unclean_election(cluster: ReplicaWorld, before_return: Callable[[], None] = lambda: None) -> None:
    """Broker 3 has two records, and is elected while brokers 1 and 2, with five, are down. Then broker 1 returns."""
    await created(cluster)
    await write(cluster, 1, 2)
    await stop(cluster, 3)
    await write(cluster, 1, 3)
    await stop(cluster, 2, 1)
    await broker(cluster, 3).start()
    cluster.configure("t", {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"})
    await cluster.until(lambda: led(cluster, 3))
    await write(cluster, 3, 1)
    await broker(cluster, 1).start()
    before_return()


async def apply_retention(cluster: ReplicaWorld, number: int) -> int:
    """Does a round of retention on a broker, and returns how many segments it has deleted."""
    segments = list(partition(cluster, number).log.segments)
    await manager(cluster, number).retention.apply()
    await logs(cluster, number).delete_segments()
    return sum(segment.removed for segment in segments)


def forget_start(cluster: ReplicaWorld, number: int, offset: int) -> None:
    """Makes a log start at the segment with this offset, as if all had been lost that could say why."""
    log = partition(cluster, number).log
    log.advance_log_start_to(Offset(offset))
    log.start.explained_to = 0
    log.inactive_segments.drop(sum(end <= offset for end in log.segments.ends(log.log_end_offset)))
    log.start.store()


# --- the log start -------------------------------------------------------------------------------------------


@pytest.mark.rules("36")
def test_a_follower_whose_clock_is_ahead_deletes_nothing() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster)
        await write(cluster, 1, 5)
        set_clock(cluster, 2, 8 * DAY_MS)
        assert await apply_retention(cluster, 2) == 0
        set_clock(cluster, 2, 0)
        assert await move_leader(cluster, 1) == 2
        assert span(cluster, 2) == (0, 5)

    simulated(test)


@pytest.mark.rules("36")
def test_followers_of_an_idle_leader_delete_what_it_has_deleted() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster, retention_ms="1000")
        await write(cluster, 1, 5)
        await asyncio.sleep(2)
        assert await apply_retention(cluster, 1) == 1
        await cluster.until(lambda: span(cluster, 2) == span(cluster, 3) == (5, 5), timeout_s=0.2)
        assert await apply_retention(cluster, 2) == 1
        assert partition(cluster, 2).log.size_bytes == 0

    simulated(test)


@pytest.mark.rules("36")
def test_retention_that_was_raised_again_convinces_a_late_follower_through_any_leaders() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster, retention_ms="1000", min_insync_replicas="1")
        await write(cluster, 1, 2)
        await stop(cluster, 3, 2)
        await write(cluster, 1, 3)
        await asyncio.sleep(2)
        assert await apply_retention(cluster, 1) == 1
        cluster.configure("t", {"retention.ms": "-1"})
        await broker(cluster, 2).start()  # it copies from the later start, and leads next
        await in_sync(cluster, 2)
        assert [await move_leader(cluster, 1), await move_leader(cluster, 2), await move_leader(cluster, 1)] == [
            2,
            1,
            2,
        ]
        await broker(cluster, 3).start()
        await in_sync(cluster)
        assert span(cluster, 3) == (5, 5)
        assert (problems(cluster, 3), await set_aside(cluster, 3)) == ({}, [])

    simulated(test)


@pytest.mark.rules("36")
def test_what_a_leader_deletes_too_early_is_kept_until_it_is_due() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster)
        await write(cluster, 1, 5)
        set_clock(cluster, 1, 8 * DAY_MS)
        assert await apply_retention(cluster, 1) == 1
        await write(cluster, 1, 1)
        await asyncio.sleep(5)
        assert (span(cluster, 2), len(cluster.partition("t", 0).isr)) == ((0, 6), 3)
        assert "Check the clocks" in problems(cluster, 2)[ProblemKind.RECORDS_KEPT]
        set_clock(cluster, 2, 8 * DAY_MS)
        await cluster.until(lambda: span(cluster, 2) == (5, 6))
        assert (problems(cluster, 2), span(cluster, 3)) == ({}, (0, 6))

    simulated(test)


@pytest.mark.job("slow")
def test_a_follower_whose_disk_is_full_still_learns_what_it_may_delete() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await asyncio.sleep(40)  # the leader's next regular look at retention is minutes away
        await created(cluster, segment_bytes=SEGMENT_BYTES)
        await write(cluster, 1, 3, HALF_SEGMENT)
        leave(cluster, RESERVE // 4, [3])
        await asyncio.sleep(2)
        await write(cluster, 1, 1)
        assert partition(cluster, 3).epoch_state.waits_for_space
        cluster.configure("t", {"retention.ms": "1000"})
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3, timeout_s=20)
        assert partition(cluster, 3).log.size_bytes < len(HALF_SEGMENT) * 2

    simulated(test)


@pytest.mark.rules("36")
@pytest.mark.job("slow")
def test_a_follower_behind_a_start_that_nothing_explains_waits_for_delete_records() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster, replicas=(1, 2), segment_bytes=SEGMENT_BYTES, min_insync_replicas="1")
        await write(cluster, 1, 1, HALF_SEGMENT)
        await stop(cluster, 2)
        await write(cluster, 1, 2, HALF_SEGMENT)
        forget_start(cluster, 1, 2)
        await broker(cluster, 2).start()
        await asyncio.sleep(30)
        assert (span(cluster, 2), led(cluster, 1)) == ((0, 1), True)
        assert "neither retention nor DeleteRecords" in problems(cluster, 2)[ProblemKind.CONFLICT]
        await manager(cluster, 1).delete_records([RecordDeletion(TopicPartition("t", 0), 2)], 0)
        await in_sync(cluster, 2)
        assert (span(cluster, 2), problems(cluster, 2)) == ((2, 3), {})

    simulated(test)


@pytest.mark.rules("36")
@pytest.mark.job("slow")
def test_a_follower_takes_over_from_a_leader_that_has_lost_its_first_records_and_gives_them_back() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster, segment_bytes=SEGMENT_BYTES)
        await write(cluster, 1, 3, HALF_SEGMENT)
        forget_start(cluster, 1, 2)
        await produce(cluster, 1)
        await cluster.until(lambda: led(cluster, 2) or led(cluster, 3))
        await cluster.until(lambda: span(cluster, 1) == (0, 4) and not partition(cluster, 1).log.damage)
        await in_sync(cluster)
        cluster.elect_preferred()
        await asyncio.sleep(10)
        assert led(cluster, 1)
        assert [(span(cluster, number), problems(cluster, number)) for number in (1, 2, 3)] == [((0, 4), {})] * 3
        first, second = (
            partition(cluster, number).log.read(Offset(0), max_bytes=1 << 20, end_offset=Offset(2)) for number in (1, 2)
        )
        assert first == second

    simulated(test)


# --- the log end ---------------------------------------------------------------------------------------------


@pytest.mark.rules("36")
def test_after_an_unclean_election_the_records_are_set_aside(caplog: pytest.LogCaptureFixture) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await unclean_election(cluster)
        await in_sync(cluster, 2)
        [entry] = await set_aside(cluster, 1)
        assert (entry.first_offset, entry.end_offset, entry.reason) == (2, 5, SetAsideReason.UNCLEAN_ELECTION)
        assert span(cluster, 1) == (0, 3)
        await move_leader(cluster, 1)
        assert list(problems(cluster, 1)) == [ProblemKind.SET_ASIDE]
        await logs(cluster, 1).set_aside_folders.drop(entry.topic_partition, entry.id)
        await cluster.until(lambda: not problems(cluster, 1))

    with caplog.at_level(logging.WARNING):
        simulated(test)
    assert "committed_records_set_aside partition=t-0 from=2 to=5" in caplog.messages


@pytest.mark.rules("36")
@pytest.mark.job("slow")
def test_a_replica_without_room_for_the_copy_keeps_its_log_and_says_so() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await unclean_election(cluster, lambda: leave(cluster, RESERVE + 100, [1]))
        await asyncio.sleep(10)
        assert (span(cluster, 1), await set_aside(cluster, 1)) == ((0, 5), [])
        assert "the disk has no space" in problems(cluster, 1)[ProblemKind.CONFLICT]
        leave(cluster, 3 * RESERVE, [1])
        await in_sync(cluster, 2)
        assert list(problems(cluster, 1)) == [ProblemKind.SET_ASIDE]

    simulated(test)


@pytest.mark.rules("36")
def test_a_replica_that_is_moved_away_with_the_last_copy_sets_its_log_aside() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await unclean_election(cluster, lambda: cluster.break_link(1, 3, break_streams=True))
        await cluster.until(lambda: replica(cluster, 1))
        cluster.reassign("t", 0, [3])
        await cluster.until(lambda: replica(cluster, 1) is None and problems(cluster, 1))
        [entry] = await set_aside(cluster, 1)
        assert (entry.first_offset, entry.end_offset, entry.reason) == (0, 5, SetAsideReason.CONFLICT)

    simulated(test)


@pytest.mark.rules("36")
@pytest.mark.job("slow")
def test_followers_of_a_leader_with_a_short_log_keep_theirs_and_one_of_them_leads() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster)
        await write(cluster, 1, 5)
        short = partition(cluster, 2)  # nothing tells it that it has lost records
        cluster.break_link(1, 2, break_streams=True)
        short.state.truncate_to(Offset(1))
        await stop(cluster, 1)
        await cluster.until(lambda: led(cluster, 3))
        cluster.reconnect_all()
        await broker(cluster, 1).start()
        await in_sync(cluster)
        assert [(span(cluster, number), problems(cluster, number)) for number in (1, 2, 3)] == [((0, 5), {})] * 3

    simulated(test)


@pytest.mark.rules("36")
def test_a_replica_that_missed_the_comparison_asks_before_it_truncates_and_keeps_a_copy() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster, min_insync_replicas="3")
        await write(cluster, 1, 2)
        for other in (2, 3):
            cluster.break_link(1, other, break_streams=True)
        await produce(cluster, 1, acks=1)
        await asyncio.gather(*(broker(cluster, number).kill() for number in (1, 2, 3)))
        cluster.reconnect_all()
        await in_sync(cluster, 0)
        for number in (2, 3):
            await broker(cluster, number).start()
        await in_sync(cluster, 2)
        cluster.configure("t", {"min.insync.replicas": "2"})
        await asyncio.sleep(1)
        await write(cluster, 2, 2)
        assert cluster.partition("t", 0).must_keep_log(BrokerId(1))
        await broker(cluster, 1).start()
        await in_sync(cluster)
        [entry] = await set_aside(cluster, 1)
        assert (entry.first_offset, entry.end_offset, entry.reason) == (2, 3, SetAsideReason.PRECAUTION)
        assert (span(cluster, 1), problems(cluster, 1)) == ((0, 4), {})

    simulated(test)


def test_an_ordinary_failover_tells_nobody_and_sets_nothing_aside() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster)
        await write(cluster, 1, 2)
        for other in (0, 2, 3):
            cluster.break_link(1, other, break_streams=True)
        await produce(cluster, 1, acks=1)
        await cluster.until(lambda: led(cluster, 2))
        epoch = cluster.partition("t", 0).leader_epoch
        cluster.reconnect_all()
        await in_sync(cluster)
        assert (span(cluster, 1), await set_aside(cluster, 1)) == ((0, 2), [])
        assert cluster.partition("t", 0).leader_epoch == epoch
        assert not manager(cluster, 1).partitions.problems.event_counts

    simulated(test)


# --- the topic id --------------------------------------------------------------------------------------------


async def restart_with_another_topic_id(cluster: ReplicaWorld, number: int) -> None:
    """The log of this broker says that it is of another topic, and so does all that the broker could check it by."""
    log = partition(cluster, number).log
    adopt_topic_id(log, UUID(int=1))
    await stop(cluster, number)
    await broker(cluster, number).start()


@pytest.mark.rules("36")
def test_a_log_whose_topic_id_does_not_fit_is_set_aside_once_another_replica_leads() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster)
        await write(cluster, 1, 5)
        await stop(cluster, 3, 2)
        await restart_with_another_topic_id(cluster, 1)
        await asyncio.sleep(1)
        assert replica(cluster, 1) is None
        assert "topic id" in problems(cluster, 1)[ProblemKind.CONFLICT]
        await broker(cluster, 2).start()
        await broker(cluster, 3).start()
        await in_sync(cluster)
        assert [span(cluster, number) for number in (1, 2, 3)] == [(0, 5)] * 3
        assert [entry.end_offset for entry in await set_aside(cluster, 1)] == [5]
        assert list(problems(cluster, 1)) == [ProblemKind.SET_ASIDE]

    simulated(test)


@pytest.mark.rules("40")
@pytest.mark.job("slow")
@pytest.mark.parametrize("replicas", [(1,), (1, 2, 3)])
def test_a_replica_whose_folder_was_renamed_waits_until_another_one_leads(replicas: tuple[int, ...]) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster, replicas=replicas)
        await write(cluster, 1, 5)
        disk, folder = broker(cluster, 1).disk, partition(cluster, 1).log.directory
        await stop(cluster, *reversed(replicas))
        disk.replace(folder, folder.removesuffix("-0") + ".old-0")
        await broker(cluster, 1).start()
        await asyncio.sleep(60)  # simulated time, in which nothing may happen
        assert replica(cluster, 1) is None and await set_aside(cluster, 1) == []
        assert "rename the folder" in problems(cluster, 1)[ProblemKind.CONFLICT]
        for number in replicas[1:]:
            await broker(cluster, number).start()
        if replicas[1:]:
            await in_sync(cluster)
            assert span(cluster, 1) == (0, 5) and disk.is_folder(folder)
            assert [entry.end_offset for entry in await set_aside(cluster, 1)] == [5]

    simulated(test)


@pytest.mark.rules("36")
@pytest.mark.job("slow")
def test_the_only_replica_waits_if_its_topic_id_does_not_fit() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await created(cluster, replicas=(1,))
        await write(cluster, 1, 5)
        await restart_with_another_topic_id(cluster, 1)
        await asyncio.sleep(60)
        assert (await produce(cluster, 1)).error is not ErrorCode.NONE
        assert "move the folder away" in problems(cluster, 1)[ProblemKind.CONFLICT]
        assert await set_aside(cluster, 1) == []

    simulated(test)
