"""Full disks in a cluster of three: who refuses, who leads, and that everything goes on when there is space again."""

import asyncio
import logging
from collections.abc import Iterable

import pytest
from harness.record_batches import record_batch
from harness.three_replicas import (
    ALL,
    DISK,
    NO_SYNCS,
    RESERVE,
    delete,
    fetch,
    leave,
    led,
    manager,
    partition,
    produce,
    simulated,
    topic,
)
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from klamm.proto.records.batch import batches
from klamm.proto.records.transaction_marker import TransactionMarker
from simulator.worlds.replicas import ReplicaWorld

pytestmark = pytest.mark.job("slow")


async def measured(cluster: ReplicaWorld, is_full: bool, brokers: Iterable[int] = ALL) -> None:
    """Waits until these brokers have noticed."""
    managers = [cluster.brokers[BrokerId(number)].log_manager for number in brokers]
    await cluster.until(lambda: all(each is not None and each.disk.gauge.is_full == is_full for each in managers))


@pytest.mark.rules("27")
def test_leadership_rests_while_all_disks_are_full_and_goes_on_when_there_is_space(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.WARNING)

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        leave(cluster, RESERVE - 1)
        await measured(cluster, True)
        before, lines = cluster.image.end_offset, len(caplog.records)
        for _ in range(300):  # half a minute of a client that tries again and again
            outcome = await produce(cluster, 1, b"b")
            assert (outcome.error, outcome.error.retriable) == (ErrorCode.KAFKA_STORAGE_ERROR, True)
            assert "disk is full" in outcome.message
            await asyncio.sleep(0.1)
        assert cluster.image.end_offset == before, "nothing was asked of the controllers"
        assert len(caplog.records) == lines
        assert (await fetch(cluster, 1, 0)).error is ErrorCode.NONE
        leave(cluster, 3 * RESERVE)
        await measured(cluster, False)
        assert (await produce(cluster, 1, b"b")).base_offset == 1

    simulated(test)


@pytest.mark.rules("27")
def test_a_broker_with_space_takes_over_once() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        leave(cluster, 10 * RESERVE, (3,))
        leave(cluster, RESERVE - 1, (1, 2))
        await measured(cluster, True, (1, 2))
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.KAFKA_STORAGE_ERROR
        await cluster.until(lambda: led(cluster, 3))
        # The others copy what it accepts, until half of their reserve is used.
        assert (await produce(cluster, 3, b"a")).error is ErrorCode.NONE
        assert (cluster.partition("t", 0).leader_epoch, len(cluster.partition("t", 0).isr)) == (1, 3)

    simulated(test)


def test_a_follower_without_space_leaves_the_isr_once_and_comes_back_by_itself() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, min_insync_replicas="1", retention_ms="-1")
        leave(cluster, RESERVE // 2 - 1, (2, 3))
        await measured(cluster, True, (2, 3))
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        assert cluster.partition("t", 0).isr == (1,)
        before = cluster.image.end_offset
        for _ in range(100):
            assert (await produce(cluster, 1, b"b")).error is ErrorCode.NONE
            await asyncio.sleep(0.1)
        assert cluster.image.end_offset == before, "the ISR did not change"
        leave(cluster, 3 * RESERVE, (2, 3))
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert partition(cluster, 2).log.log_end_offset == 101

    simulated(test)


def test_a_follower_without_space_does_not_come_back_into_an_isr_that_is_too_small() -> None:
    """The high watermark stands still then, so a position from before would be enough to join."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, min_insync_replicas="3", retention_ms="-1")
        leave(cluster, RESERVE // 2 - 1, (3,))
        await measured(cluster, True, (3,))
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        before = cluster.image.end_offset
        for _ in range(100):
            assert (await produce(cluster, 1, b"a")).error is ErrorCode.NOT_ENOUGH_REPLICAS
            await asyncio.sleep(0.1)
        assert cluster.image.end_offset == before
        leave(cluster, 3 * RESERVE, (3,))
        leader = partition(cluster, 1).leader
        await cluster.until(lambda: leader is not None and not leader.state.under_min_isr)
        assert (await produce(cluster, 1, b"b")).base_offset == 1

    simulated(test)


def test_coordinators_write_into_the_reserve_until_there_is_nothing_left() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        name = "__consumer_offsets"
        await topic(cluster, name, retention_ms="-1")
        leave(cluster, 10_000)
        await measured(cluster, True)
        assert (await produce(cluster, 1, b"a client", name=name)).error is ErrorCode.KAFKA_STORAGE_ERROR
        assert (await produce(cluster, 1, b"a", name=name, is_own_state=True)).error is ErrorCode.NONE
        leave(cluster, 10)
        assert (await produce(cluster, 1, b"b", name=name, is_own_state=True)).error is ErrorCode.KAFKA_STORAGE_ERROR
        before = cluster.image.end_offset
        for _ in range(100):
            assert (
                await produce(cluster, 1, b"b", name=name, is_own_state=True)
            ).error is ErrorCode.KAFKA_STORAGE_ERROR
            await asyncio.sleep(0.1)
        assert cluster.image.end_offset == before, "the leadership rests"
        leave(cluster, RESERVE // 2)
        await asyncio.sleep(1)
        assert (await produce(cluster, 1, b"b", name=name, is_own_state=True)).base_offset == 1

    simulated(test)


@pytest.mark.rules("13")
def test_a_leadership_that_a_full_disk_holds_up_begins_when_there_is_space() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        await cluster.until(lambda: partition(cluster, 2).high_watermark == 1)
        leave(cluster, 0)
        await measured(cluster, True)
        await cluster.brokers[BrokerId(1)].kill()
        await cluster.until(lambda: cluster.partition("t", 0).leader == 2)
        await asyncio.sleep(30)
        image = cluster.partition("t", 0)
        assert (image.leader, image.leader_epoch) == (2, 1), "it did not go round"
        assert not led(cluster, 2)
        leave(cluster, 3 * RESERVE)
        await measured(cluster, False, (2, 3))
        await cluster.until(lambda: led(cluster, 2))
        assert (await produce(cluster, 2, b"b")).base_offset == 1
        assert partition(cluster, 2).log.derived.epoch_cache.latest_epoch == 1

    simulated(test)


def test_a_leadership_that_a_full_disk_holds_up_moves_once_another_disk_has_space() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        leave(cluster, 0)
        await measured(cluster, True)
        await cluster.brokers[BrokerId(1)].kill()
        await cluster.until(lambda: cluster.partition("t", 0).leader == 2)
        await asyncio.sleep(30)
        leave(cluster, 10 * RESERVE, (3,))
        await cluster.until(lambda: led(cluster, 3))
        assert (await produce(cluster, 3, b"b", acks=1)).error is ErrorCode.NONE

    simulated(test)


def test_a_follower_that_is_full_again_soon_after_its_return_leaves_the_isr_again() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        for _ in range(3):
            leave(cluster, RESERVE // 2 - 1, (3,))
            await measured(cluster, True, (3,))
            began_ms = cluster.now_ms
            assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
            assert cluster.now_ms - began_ms < 1_000, "nobody waited until the follower counts as too slow"
            assert cluster.partition("t", 0).isr == (1, 2)
            leave(cluster, 3 * RESERVE, (3,))
            await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)

    simulated(test)


def test_the_batches_after_a_refused_one_name_the_full_disk_too() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        leave(cluster, RESERVE - 1)
        await measured(cluster, True)
        for sequence in range(3):
            assert "disk is full" in (await produce(cluster, 1, b"a", producer_id=7, base_sequence=sequence)).message

    simulated(test)


def test_a_retry_of_a_batch_that_was_written_is_acknowledged_though_the_disk_is_full() -> None:
    """Its producer must not believe that it was not written (rule 17)."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        first = await produce(cluster, 1, b"a", producer_id=7, producer_epoch=0, base_sequence=0)
        leave(cluster, RESERVE - 1)
        await measured(cluster, True)
        again = await produce(cluster, 1, b"a", producer_id=7, producer_epoch=0, base_sequence=0)
        assert (again.error, again.base_offset) == (ErrorCode.NONE, first.base_offset)

    simulated(test)


def test_a_full_disk_makes_retention_delete_within_seconds() -> None:
    """It normally checks every five minutes, and removes the files a minute later."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, segment_bytes="600", retention_ms="-1", retention_bytes="1000")
        for _ in range(10):
            assert (await produce(cluster, 1, bytes(300))).error is ErrorCode.NONE
        disk = cluster.brokers[BrokerId(1)].disk
        segments = [path for path in disk.files if path.endswith(".log")]
        await asyncio.sleep(20)
        assert set(segments) <= set(disk.files)
        leave(cluster, RESERVE - 1)
        await asyncio.sleep(10)
        left = [path for path in disk.files if ".log" in path]
        assert len(left) <= 3 < len(segments)

    simulated(test)


def test_a_topic_that_is_created_while_there_is_no_space_at_all_gets_its_folders_later(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.WARNING)

    async def test(cluster: ReplicaWorld) -> None:
        leave(cluster, 0)
        await measured(cluster, True)
        cluster.create_topic("t", [[1, 2, 3]])
        await asyncio.sleep(5)
        before, lines = cluster.image.end_offset, len(caplog.records)
        await asyncio.sleep(30)
        assert cluster.image.end_offset == before
        assert len(caplog.records) == lines
        leave(cluster, 3 * RESERVE)
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        leader = cluster.partition("t", 0).leader
        assert leader is not None
        assert (await produce(cluster, leader, b"a")).error is ErrorCode.NONE

    simulated(test)


def test_a_follower_goes_on_though_its_disk_was_full_only_between_two_measurements() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        leave(cluster, RESERVE // 2 + 50, (3,))
        await measured(cluster, True, (3,))
        gauge = manager(cluster, 3).log_dirs.gauges[0]
        sending = asyncio.ensure_future(produce(cluster, 1, bytes(1_000)))
        await cluster.until(lambda: gauge.refuses_copies)
        leave(cluster, 3 * RESERVE, (3,))
        assert (await sending).error is ErrorCode.NONE
        await cluster.until(lambda: partition(cluster, 3).log.log_end_offset == 1)

    simulated(test)


# --- ways out -----------------------------------------------------------------------------------------------------


async def fill_unequal_disks(cluster: ReplicaWorld, room: tuple[int, int, int], first=None, **configs: str) -> None:
    """Writes to one segment, with one key, until writes are refused. `room` is in reserves."""
    await topic(cluster, **{"retention_ms": "-1", **configs})
    if first is not None:
        await first(cluster)
    await topic(cluster, "other", retention_ms="-1")
    for number, reserves in zip(ALL, room, strict=True):
        leave(cluster, reserves * RESERVE, (number,))
    await asyncio.sleep(1)
    refusals = 0
    while refusals < 3:
        outcome = await produce(cluster, leader_of(cluster), bytes(RESERVE // 10), key=b"key")
        refusals = refusals + 1 if outcome.error else 0
        await asyncio.sleep(0.3 if refusals else 0)


def leader_of(cluster: ReplicaWorld, name: str = "t") -> int:
    leader = cluster.partition(name, 0).leader
    assert leader is not None
    return leader


async def restart_all(cluster: ReplicaWorld) -> None:
    for broker in cluster.brokers.values():
        await broker.kill()
    for broker in cluster.brokers.values():
        await broker.start()
    await cluster.until(lambda: any(led(cluster, number) for number in ALL))


async def assert_writes_come_back(cluster: ReplicaWorld) -> None:
    await asyncio.sleep(60)
    assert not any(manager(cluster, number).log_dirs.gauges[0].is_full for number in ALL)
    for name in ("t", "other"):
        assert len(cluster.partition(name, 0).isr) == 3
        outcome = await produce(cluster, leader_of(cluster, name), b"again", key=b"key", name=name)
        assert outcome.error is ErrorCode.NONE


ROOMS = pytest.mark.parametrize("room", [(4, 5, 6), (9, 4, 5), (9, 9, 4), (4, 4, 4)], ids=str)


@ROOMS
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("share", [1, 0.5])
def test_a_trim_frees_full_disks(room, restarts, share) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await fill_unequal_disks(cluster, room, min_insync_replicas="3")
        if restarts:
            await asyncio.sleep(10)
            await restart_all(cluster)
        leader = leader_of(cluster)
        end = partition(cluster, leader).high_watermark
        start = int(end * share)
        assert start > 5
        assert (await delete(cluster, start, number=leader, timeout_ms=30_000)).error is ErrorCode.NONE
        await assert_writes_come_back(cluster)

        await restart_all(cluster)  # which reads the segments with their holes
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        for number in ALL:
            log = partition(cluster, number).log
            assert (log.log_start_offset, bool(log.damage)) == (start, False)
            for offset in range(start, log.log_end_offset):
                kept = log.read(offset, max_bytes=1, end_offset=log.log_end_offset)
                assert [header.base_offset for _, header in batches(kept)] == [offset]

    simulated(test)


@ROOMS
@pytest.mark.parametrize("min_isr", ["2", "3"])
def test_a_retention_frees_full_disks_once_it_covers_the_segment(room, min_isr) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await fill_unequal_disks(cluster, room, min_insync_replicas=min_isr)
        cluster.configure("t", {"retention.ms": str(2**62)})
        await asyncio.sleep(30)
        assert [partition(cluster, number).log.log_start_offset for number in ALL] == [0, 0, 0]
        cluster.configure("t", {"retention.ms": "1000"})
        await assert_writes_come_back(cluster)

    simulated(test)


async def abort_a_record(cluster: ReplicaWorld) -> None:
    leader, now_ms = partition(cluster, 1).leader, cluster.now_ms
    batch = record_batch([b"aborted"], key=b"other", producer_id=7, base_sequence=0, transactional=True)
    partition(cluster, 1).log.append_as_leader(batch, leader_epoch=0, now_ms=now_ms)
    leader.append_marker(TransactionMarker(7, 0, 0, False), 1, now_ms, now_ms)


async def write_more_keys_than_the_reserve_holds(cluster: ReplicaWorld) -> None:
    for key in range(12):
        await produce(cluster, 1, bytes(RESERVE // 10), key=b"%d" % key)
    for number in ALL:
        partition(cluster, number).log.roll(cluster.now_ms)


@ROOMS
@pytest.mark.parametrize("first", [None, abort_a_record, write_more_keys_than_the_reserve_holds])
def test_a_compacted_topic_that_has_filled_the_disks_is_compacted(room, first) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await fill_unequal_disks(cluster, room, first, min_insync_replicas="3", cleanup_policy="compact")
        await assert_writes_come_back(cluster)

    simulated(test)


def test_a_retry_of_a_batch_in_a_hole_is_still_recognized_after_restarts() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        async def send(_: ReplicaWorld = cluster) -> list[int]:
            batches = ({"producer_id": 9, "base_sequence": sequence} for sequence in range(3))
            return [(await produce(cluster, leader_of(cluster), b"a", **batch)).base_offset for batch in batches]

        await fill_unequal_disks(cluster, (4, 4, 4), send)
        await delete(cluster, 20, number=leader_of(cluster))
        await assert_writes_come_back(cluster)
        for _ in range(2):
            await restart_all(cluster)
            await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
            await asyncio.sleep(1)
            assert await send() == [0, 1, 2]

    simulated(test)


def test_a_compaction_that_does_not_fit_leaves_the_reserve_alone(caplog: pytest.LogCaptureFixture) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,), min_insync_replicas="1", cleanup_policy="compact")
        for key in range(20):
            await produce(cluster, 1, bytes(RESERVE // 10), key=b"%d" % (key % 19))
        leave(cluster, RESERVE - 1)
        await asyncio.sleep(100)
        assert caplog.text.count("log_cleaning_lacks_space") == 1
        assert "log_cleaning_failed" not in caplog.text

    simulated(test)


def test_space_that_the_file_system_has_reserved_past_the_ends_of_segments_is_given_back() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1")
        await produce(cluster, 1, b"a")
        leave(cluster, 5 * RESERVE)
        cluster.brokers[BrokerId(1)].disk.files[partition(cluster, 1).log.segments.active.path].preallocated = DISK
        await asyncio.sleep(1)
        assert not manager(cluster, 1).log_dirs.gauges[0].is_short
        assert (await produce(cluster, 1, b"b")).base_offset == 1

    simulated(test)


def test_a_trim_fails_while_a_replica_that_may_be_elected_is_down() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1, 2), min_insync_replicas="2", retention_ms="-1")
        await produce(cluster, 1, b"a")
        await cluster.brokers[BrokerId(2)].kill()
        await cluster.until(lambda: cluster.partition("t", 0).isr == (1,))
        assert (await delete(cluster, 1)).error is ErrorCode.REQUEST_TIMED_OUT
        await cluster.brokers[BrokerId(2)].start()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 2)
        assert partition(cluster, 2).log.stored_start_offset == 1
        assert (await delete(cluster, 1)).error is ErrorCode.NONE

    simulated(test)


@pytest.mark.parametrize("is_repeated", [False, True])
def test_the_marker_of_a_topic_without_syncs_is_synced_before_it_counts(is_repeated) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, retention_ms="-1", flush_messages=NO_SYNCS)
        await produce(cluster, 1, b"a")
        assert [partition(cluster, number).log.recovery_point for number in ALL] == [0, 0, 0]
        marker = TransactionMarker(7, 0, 0, False)
        end = partition(cluster, 1).leader.append_marker(marker, 1, cluster.now_ms, cluster.now_ms)
        if is_repeated:
            await restart_all(cluster)
        await cluster.until(lambda: any(partition(cluster, number).high_watermark >= end for number in ALL))
        isr = cluster.partition("t", 0).isr
        assert {partition(cluster, number).log.recovery_point for number in isr} == {end}

    simulated(test)
