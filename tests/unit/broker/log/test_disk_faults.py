"""A disk that fails under a running log (rule 27): no torn batch stays in the log, and no lost batch is acked."""

import asyncio
import errno
from dataclasses import replace
from random import Random

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import DIRECTORY, SMALL, append, content, flush_if_due, new_log, offsets, reopened
from harness.log_directory import listen
from harness.record_batches import record_batch
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.segments import segment_scan
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import LeaderEpoch, Offset


@pytest.fixture
def disk() -> FakeFileSystem:
    return FakeFileSystem()


@pytest.fixture
def log(disk: FakeFileSystem) -> PartitionLog:
    log = new_log(disk)
    for number in range(10):
        append(log, b"%d" % number, producer_id=1, base_sequence=number)
    return log


@pytest.mark.rules("27")
def test_a_full_disk_leaves_no_torn_batch(disk: FakeFileSystem, log: PartitionLog) -> None:
    before, path = content(log), log.segments.active.path
    size = len(disk.files[path].data)
    for free_bytes in (0, 1, 40, 70):
        disk.capacity = disk.used + free_bytes
        with pytest.raises(KafkaStorageError):
            append(log, b"new", producer_id=1, base_sequence=10)
        assert len(disk.files[path].data) == size
        assert (log.log_end_offset, log.failure) == (10, None)
        assert content(log) == before
    disk.capacity = None
    assert append(log, b"new", producer_id=1, base_sequence=10).base_offset == 10
    assert content(log).startswith(before)


@pytest.mark.rules("27")
def test_what_cannot_be_truncated_marks_the_log_as_failed(disk: FakeFileSystem, log: PartitionLog) -> None:
    disk.capacity = disk.used + 40
    disk.fail_next("truncate", errno.EIO, path_end=".log")
    with pytest.raises(KafkaStorageError):
        append(log, b"new")
    disk.capacity = None
    assert log.failure is not None
    with pytest.raises(KafkaStorageError):
        append(log, b"new")
    with pytest.raises(KafkaStorageError):
        log.append_as_follower(bytes(record_batch(base_offset=10)))
    with pytest.raises(KafkaStorageError):
        log.close()
    assert offsets(content(log))[-1] == (9, 10)  # reads still work
    again = reopened(disk)
    assert content(again) == content(log)


@pytest.mark.rules("40")
def test_an_index_that_went_bad_is_rebuilt_by_the_next_append(disk: FakeFileSystem, log: PartitionLog) -> None:
    before = content(log)
    log.close()
    log = reopened(disk, clean=True, recovery_point=10)
    path = log.segments.active.time_index.path
    disk.files[path].data += b"x"  # the file has changed since it was checked
    for _ in range(10):
        append(log, b"new" * 20, timestamp=5_000)
    assert log.failure is None
    assert log.offset_for_timestamp(5_000) == (5_000, 10)
    again = reopened(disk)
    assert content(again) == content(log)
    assert content(again).startswith(before)


@pytest.mark.rules("27")
@pytest.mark.parametrize("operation", ["open", "pwrite", "truncate", "replace"])
def test_a_failed_roll_leaves_the_old_segment_active(operation: str, disk: FakeFileSystem) -> None:
    for skip in range(8):
        disk = FakeFileSystem()
        log = new_log(disk)
        while not log.segments.active.must_roll(100, 0, log.log_end_offset, 0, log.config):
            append(log, b"x" * 20)
        before, end = content(log), log.log_end_offset
        disk.fail_next(operation, skip=skip)
        failed = False
        for _ in range(3):
            try:
                append(log, b"y" * 20)
            except KafkaStorageError:
                failed = True
        disk.heal()
        assert log.failure is None
        assert log.log_end_offset == end + 3 - failed
        assert content(log).startswith(before)
        again = reopened(disk)
        assert content(again) == content(log)


def test_a_look_at_the_batches_that_fails_half_way_moves_no_end(
    disk: FakeFileSystem, log: PartitionLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the next append would overwrite existing batches."""
    monkeypatch.setattr(segment_scan, "_WINDOW_BYTES", 100)
    log = new_log(disk, LogConfig(index_interval_bytes=100))
    for number in range(10):
        append(log, b"%d" % number)
    before, segment = content(log), log.segments.active
    entries = segment.offset_index.count
    disk.fail_next("pread", errno.ENOMEM, path_end=".log", skip=5)
    with pytest.raises(OSError):
        segment.rebuild_indexes(log.state.has_gaps)
    append(log, b"new")
    assert content(log).startswith(before)
    assert segment.offset_index.count >= entries


@pytest.mark.rules("27")
def test_a_follower_keeps_the_batches_before_the_failure(disk: FakeFileSystem, log: PartitionLog) -> None:
    batches = [bytes(record_batch([b"z" * 60], base_offset=10 + number)) for number in range(6)]
    disk.fail_next("pwrite", path_end=".log", skip=1)
    with pytest.raises(KafkaStorageError):
        log.append_as_follower(b"".join(batches))
    end = log.log_end_offset
    assert 10 < end < 16
    log.append_as_follower(b"".join(batches[end - 10 :]))
    assert log.log_end_offset == 16
    assert content(reopened(disk)) == content(log)


def test_a_failed_epoch_checkpoint_appends_nothing(disk: FakeFileSystem, log: PartitionLog) -> None:
    disk.fail_next("pwrite", path_end="leader-epoch-checkpoint")  # the quick way, which is tried first
    disk.fail_next("replace", path_end=".tmp")
    with pytest.raises(KafkaStorageError):
        append(log, b"new", epoch=4)
    assert log.derived.epoch_cache.entries == ((0, 0),)
    assert log.log_end_offset == 10
    append(log, b"new", epoch=4)
    assert log.derived.epoch_cache.entries == ((0, 0), (4, 10))
    disk.fail_next("pwrite", path_end="leader-epoch-checkpoint")
    disk.fail_next("pwrite", path_end=".tmp")
    with pytest.raises(KafkaStorageError):
        log.assign_epoch(LeaderEpoch(6), log.log_end_offset)


def test_a_failed_read_is_a_storage_error(disk: FakeFileSystem, log: PartitionLog) -> None:
    disk.fail_next("pread", errno.ENOMEM)
    with pytest.raises(KafkaStorageError):
        log.read(Offset(0), max_bytes=100, end_offset=Offset(10))
    assert log.read(Offset(0), max_bytes=100, end_offset=Offset(10))


def test_an_error_of_the_disk_that_does_not_repeat_is_no_damage(disk: FakeFileSystem, log: PartitionLog) -> None:
    disk.fail_next("pread", errno.EIO)
    assert log.read(Offset(0), max_bytes=100, end_offset=Offset(10))
    assert not log.damage


def test_a_failed_truncation_fails_the_log(disk: FakeFileSystem, log: PartitionLog) -> None:
    disk.fail_next("truncate", path_end=".log")
    with pytest.raises(KafkaStorageError):
        log.truncate_to(Offset(3))
    assert log.failure is not None
    log.truncate_fully_and_start_at(Offset(3))  # the log is empty, so nothing is in doubt any more
    assert append(log, b"new").base_offset == 3
    log.close()
    assert content(reopened(disk, clean=True, recovery_point=4)) == content(log)


async def test_the_recovery_point_moves_only_after_the_sync(disk: FakeFileSystem, log: PartitionLog) -> None:
    disk.sync_gate.clear()
    flush = asyncio.ensure_future(log.flush())
    assert await asyncio.to_thread(disk.sync_began.wait, 10)
    assert log.recovery_point == 0
    append(log, b"meanwhile", producer_id=1, base_sequence=10)  # neither the event loop nor the log is blocked
    disk.sync_gate.set()
    await flush
    assert log.recovery_point == 10
    await log.flush()
    assert log.recovery_point == 11


async def test_a_truncation_during_the_sync_holds_the_recovery_point_back(
    disk: FakeFileSystem, log: PartitionLog
) -> None:
    disk.sync_gate.clear()
    flush = asyncio.ensure_future(log.flush())
    assert await asyncio.to_thread(disk.sync_began.wait, 10)
    log.truncate_to(Offset(4))
    append(log, b"other", epoch=1)
    points = []
    disk.sync_gate.set()
    while not flush.done():
        await asyncio.sleep(0)
        points.append(log.recovery_point)
    await flush
    # The running sync did not include the new batch at offset 4; only the next one may pass it.
    assert set(points) <= {0, 4, 5}
    assert content(log)


async def test_flushes_of_one_log_run_one_after_the_other(disk: FakeFileSystem, log: PartitionLog) -> None:
    await asyncio.gather(*[log.flush() for _ in range(5)])
    syncs = disk.syncs
    await log.flush()
    assert disk.syncs == syncs  # nothing new to flush
    assert log.recovery_point == 10


async def test_a_failed_sync_fails_the_log(disk: FakeFileSystem, log: PartitionLog) -> None:
    disk.fail_next("sync", path_end=".log")
    results = await asyncio.gather(log.flush(), log.flush(), return_exceptions=True)
    assert all(isinstance(result, KafkaStorageError) for result in results)
    assert log.recovery_point == 0
    with pytest.raises(KafkaStorageError):
        append(log, b"new")


def test_flush_messages_makes_a_sync_due(disk: FakeFileSystem) -> None:
    log = new_log(disk, LogConfig(flush_messages=3))
    append(log, b"1", b"2")
    assert not log.owes_sync and not log.unsynced.is_due
    append(log, b"3")
    assert log.owes_sync and log.unsynced.is_due
    asyncio.run(flush_if_due(log))
    assert log.recovery_point == 3 and not log.unsynced.is_due
    append(log, b"4")
    assert not log.owes_sync


def test_a_roll_asks_for_the_old_segment_to_be_flushed(disk: FakeFileSystem) -> None:
    log = new_log(disk)
    wanted: list[int] = []
    listen(log, sync_wanted=lambda each: wanted.append(each.log_end_offset))
    while log.segment_count == 1:
        append(log, b"x" * 20)
    assert wanted and log.unsynced.is_due
    asyncio.run(flush_if_due(log))
    assert log.recovery_point == log.segments.active.base_offset < log.log_end_offset
    assert disk.files[f"{DIRECTORY}/{0:020d}.index"].durable == bytes(disk.files[f"{DIRECTORY}/{0:020d}.index"].data)
    assert not log.unsynced.is_due


@pytest.mark.parametrize("closed", [False, True], ids=["running", "closed"])
def test_the_indexes_of_a_segment_that_rolls_where_a_flush_ended_are_synced(disk: FakeFileSystem, closed: bool) -> None:
    """With flush.messages=1 every flush ends at the log end, so the roll writes to the indexes after the last flush."""
    log = new_log(disk)
    timestamp = 1_000
    while log.segment_count == 1:
        asyncio.run(log.flush())
        timestamp += 1
        append(log, b"x" * 20, timestamp=timestamp)
    old = next(iter(log.segments))
    if closed:
        log.truncate_to(Offset(log.log_end_offset - 1))
        log.close()
    else:
        asyncio.run(log.flush())
    for path in (old.offset_index.path, old.time_index.path):
        assert disk.files[path].durable == bytes(disk.files[path].data) != b""


@pytest.mark.rules("18")
def test_indexes_that_end_before_their_segment_does_are_rebuilt(disk: FakeFileSystem) -> None:
    """A power failure destroyed the roll's index entries, though all before the recovery point counts as synced."""
    config = replace(SMALL, segment_bytes=2_000)
    log = new_log(disk, config)
    while not log.segments.active.offset_index.count:
        append(log, b"x" * 20)
    log.close()
    log = reopened(disk, config, clean=True, recovery_point=log.log_end_offset)
    old = next(iter(log.segments))
    indexes = {path: bytes(disk.files[path].data) for path in (old.offset_index.path, old.time_index.path)}
    timestamp = 2_000
    while log.segment_count == 1:
        asyncio.run(log.flush())
        timestamp += 1
        append(log, b"x" * 20, timestamp=timestamp)
    assert log.recovery_point == log.segments.active.base_offset
    disk.crash()
    assert bytes(disk.files[old.time_index.path].data) != indexes[old.time_index.path] != b""
    for path, data in indexes.items():
        disk.files[path].data[:] = data
    again = reopened(disk, config, recovery_point=log.recovery_point)
    newest_of_old = timestamp - 1
    assert again.offset_for_timestamp(newest_of_old) == (newest_of_old, again.recovery_point - 1)


@pytest.mark.parametrize("closed", [False, True], ids=["running", "closed"])
def test_a_segment_that_was_truncated_is_synced_though_the_log_goes_on_in_the_next(
    disk: FakeFileSystem, closed: bool
) -> None:
    """Otherwise a power failure could restore its old end, before the batches that replaced it."""
    log = new_log(disk)
    while log.segment_count < 3:
        append(log, b"x" * 20)
    asyncio.run(log.flush())
    log.truncate_to(Offset(log.segments.active.base_offset - 1))
    truncated = log.segments.active
    append(log, b"x" * 300, epoch=1)
    assert log.segments.active is not truncated
    if closed:
        log.close()
    else:
        asyncio.run(log.flush())
    assert disk.files[truncated.path].durable == bytes(disk.files[truncated.path].data)


@pytest.mark.parametrize("seed", range(10))
def test_a_log_that_starts_over_does_not_begin_later_after_a_power_failure(disk: FakeFileSystem, seed: int) -> None:
    """Otherwise the follower would not copy the records below that offset."""
    log = new_log(disk)
    disk.sync_folder("/")
    append(log, b"old")
    log.truncate_fully_and_start_at(Offset(100))
    log.truncate_fully_and_start_at(Offset(50))
    disk.power_failure(Random(seed))
    assert reopened(disk).log_end_offset <= 50


def test_a_flush_syncs_nothing_twice(disk: FakeFileSystem) -> None:
    log = new_log(disk)
    while log.segment_count == 1:
        asyncio.run(log.flush())
        append(log, b"x" * 20)
    asyncio.run(log.flush())
    syncs = disk.syncs
    append(log, b"x" * 20)
    asyncio.run(log.flush())
    assert disk.syncs == syncs + 1
