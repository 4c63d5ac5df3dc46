"""`PartitionLog` on a healthy disk: append, read, truncate."""

import gc
from random import Random
from unittest.mock import Mock
from weakref import ref

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import CleanedDisk, run_in_line
from harness.log_builder import DIRECTORY, NOW_MS, SMALL, append, content, new_log, offsets, reopened
from harness.record_batches import record_batch
from harness.retention import apply_retention, expire
from klamm.broker.log.folder.housekeeping import are_epochs_due
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.segments.descriptor_pool import DescriptorPool
from klamm.proto.errors import CorruptRecordError, OffsetOutOfRangeError, RecordListTooLargeError
from klamm.proto.identifiers import LeaderEpoch, Offset
from klamm.proto.records.batch import batches, check_batch, parse_header

DAY_MS = 86_400_000


@pytest.fixture
def disk() -> FakeFileSystem:
    return FakeFileSystem()


@pytest.fixture
def log(disk: FakeFileSystem) -> PartitionLog:
    return new_log(disk)


def test_a_leader_assigns_offsets_and_its_epoch(log: PartitionLog) -> None:
    first = append(log, b"a", b"b", epoch=3)
    second = append(log, b"c", epoch=4)
    assert (first.base_offset, first.last_offset, first.duplicate, first.log_append_time_ms) == (0, 1, False, None)
    assert (second.base_offset, log.log_end_offset) == (2, 3)
    headers = [header for _, header in batches(content(log))]
    assert [(header.base_offset, header.partition_leader_epoch) for header in headers] == [(0, 3), (2, 4)]
    assert log.derived.epoch_cache.entries == ((3, 0), (4, 2))


def test_log_append_time_is_stamped_and_signed(log: PartitionLog) -> None:
    appended = log.append_as_leader(record_batch(), leader_epoch=LeaderEpoch(0), now_ms=77, log_append_time=True)
    header = check_batch(content(log))
    assert appended.log_append_time_ms == header.max_timestamp == 77
    assert header.attributes & 0x08


def test_reads_give_whole_batches_up_to_the_end_offset_and_about_max_bytes(log: PartitionLog) -> None:
    for _ in range(3):
        append(log, b"a", b"b")
    size = len(log.read(Offset(0), max_bytes=0, end_offset=Offset(6)))
    assert offsets(log.read(Offset(0), max_bytes=2 * size + 3, end_offset=Offset(6))) == [(0, 2), (2, 4)]
    assert offsets(log.read(Offset(1), max_bytes=size, end_offset=Offset(6))) == [(0, 2)]
    assert offsets(log.read(Offset(3), max_bytes=9999, end_offset=Offset(4))) == [(2, 4)]
    assert log.read(Offset(3), max_bytes=9999, end_offset=Offset(3)) == b""
    # the end offset is inside a batch, so the whole batch is left out
    assert log.read(Offset(2), max_bytes=9999, end_offset=Offset(3)) == b""
    assert log.read(Offset(2), max_bytes=size - 1, end_offset=Offset(6), min_one_batch=False) == b""
    assert log.read(Offset(6), max_bytes=9999, end_offset=Offset(6)) == b""


def test_a_view_is_no_copy_unless_little_of_what_was_read_is_wanted(log: PartitionLog) -> None:
    for _ in range(3):
        append(log, b"a", b"b")
    size = len(log.read(Offset(0), max_bytes=0, end_offset=Offset(6)))
    most = log.view(Offset(0), max_bytes=2 * size + 3, end_offset=Offset(6))
    assert isinstance(most, memoryview)
    assert most.nbytes == 2 * size < len(most.obj)
    assert offsets(bytes(most)) == [(0, 2), (2, 4)]
    # A slow reader must not keep three batches in memory when it needs one.
    assert isinstance(log.view(Offset(0), max_bytes=3 * size, end_offset=Offset(2)), bytes)


def test_an_offset_outside_the_log_is_an_error(log: PartitionLog) -> None:
    append(log, b"a", b"b")
    append(log, b"c")
    log.advance_log_start_to(Offset(2))
    for offset in (0, 1, 4):
        with pytest.raises(OffsetOutOfRangeError):
            log.read(Offset(offset), max_bytes=100, end_offset=log.log_end_offset)
    with pytest.raises(OffsetOutOfRangeError):
        log.advance_log_start_to(Offset(4))
    assert log.advance_log_start_to(Offset(1)) is False


def test_every_offset_is_found_again_in_every_segment(log: PartitionLog) -> None:
    for number in range(40):
        append(log, *[b"%d" % number] * (number % 4 + 1))
    assert log.segment_count > 4
    for offset in [*range(log.log_end_offset), *reversed(range(log.log_end_offset))]:
        base, following = offsets(log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset))[0]
        assert base <= offset < following
    whole = content(log)
    assert offsets(whole)[-1][1] == log.log_end_offset


def test_a_batch_above_max_bytes_comes_whole_as_the_first(disk: FakeFileSystem) -> None:
    log = new_log(disk, LogConfig(segment_bytes=1 << 20))
    append(log, b"x" * 5000)
    append(log, b"y")
    for max_bytes in (0, 30, 61, 100, 4999):
        assert offsets(log.read(Offset(0), max_bytes=max_bytes, end_offset=Offset(2))) == [(0, 1)]


def test_a_batch_larger_than_a_segment_is_refused(log: PartitionLog) -> None:
    with pytest.raises(RecordListTooLargeError):
        append(log, b"x" * 500)
    assert log.log_end_offset == 0


def test_a_follower_takes_what_the_leader_has_byte_by_byte(disk: FakeFileSystem, log: PartitionLog) -> None:
    for number in range(20):
        append(log, b"%d" % number, epoch=number // 6, producer_id=5, base_sequence=number)
    other = FakeFileSystem()
    follower = new_log(other)
    while follower.log_end_offset < log.log_end_offset:
        follower.append_as_follower(
            memoryview(log.read(follower.log_end_offset, max_bytes=500, end_offset=log.log_end_offset))
        )
    assert content(follower) == content(log)
    assert follower.derived.epoch_cache.entries == log.derived.epoch_cache.entries
    assert follower.derived.producers.encode() == log.derived.producers.encode()


def test_a_follower_takes_nothing_that_is_damaged_or_does_not_follow(log: PartitionLog) -> None:
    append(log, b"a")
    good, gap = record_batch(base_offset=1), record_batch(base_offset=3)
    damaged = record_batch(base_offset=2)
    damaged[-1] ^= 1
    zeros = bytes(100)  # they look like the old record format v0
    for records in (good + damaged, good + zeros, good + gap, bytes(good)[:-1], record_batch(base_offset=0)):
        with pytest.raises(CorruptRecordError):
            log.append_as_follower(bytes(records))
        assert log.log_end_offset == 1
    log.append_as_follower(b"")
    log.append_as_follower(bytes(good))
    assert log.log_end_offset == 2


def test_a_new_follower_may_begin_inside_a_batch(log: PartitionLog) -> None:
    log.truncate_fully_and_start_at(Offset(7))
    log.append_as_follower(bytes(record_batch([b"a"] * 4, base_offset=5)))
    assert (log.log_start_offset, log.log_end_offset) == (7, 9)
    assert [start_offset for _, start_offset in log.derived.epoch_cache.entries] == [7], "rule 14"
    assert offsets(log.read(Offset(7), max_bytes=100, end_offset=Offset(9))) == [(5, 9)]
    with pytest.raises(OffsetOutOfRangeError):
        log.read(Offset(6), max_bytes=100, end_offset=Offset(9))


def test_truncation_takes_the_batch_that_holds_the_offset(log: PartitionLog) -> None:
    for _ in range(12):
        append(log, b"a", b"b", b"c")
    before = content(log)
    segments = log.segment_count
    log.truncate_to(Offset(40))
    assert log.log_end_offset == 36
    log.truncate_to(Offset(10))
    assert log.log_end_offset == 9
    assert log.segment_count < segments
    assert before.startswith(content(log)) and offsets(content(log))[-1][1] == 9
    append(log, b"new")
    assert offsets(content(log))[-1] == (9, 10)


def test_truncation_below_the_first_segment_starts_over(log: PartitionLog) -> None:
    log.truncate_fully_and_start_at(Offset(100))
    append(log, b"a")
    log.truncate_to(Offset(50))
    assert (log.log_start_offset, log.log_end_offset) == (50, 50)
    append(log, b"b")
    assert offsets(content(log)) == [(50, 51)]


@pytest.mark.rules("13")
def test_the_epoch_is_on_disk_before_the_first_append(disk: FakeFileSystem, log: PartitionLog) -> None:
    append(log, b"a", epoch=1)
    log.assign_epoch(LeaderEpoch(5), log.log_end_offset)
    assert bytes(disk.files[f"{DIRECTORY}/leader-epoch-checkpoint"].data) == b"0\n2\n1 0\n5 1\n"
    assert log.end_offset_for_epoch(LeaderEpoch(4)) == (1, 1)
    assert log.end_offset_for_epoch(LeaderEpoch(5)) == (5, 1)


@pytest.mark.rules("14")
def test_the_epoch_cache_is_truncated_even_where_the_log_is_not(log: PartitionLog) -> None:
    append(log, b"a", epoch=1)
    log.assign_epoch(LeaderEpoch(5), log.log_end_offset)
    log.truncate_to(Offset(1))  # KAFKA-10706
    assert log.derived.epoch_cache.entries == ((1, 0),)
    log.append_as_follower(bytes(record_batch(base_offset=1, leader_epoch=3)))
    assert log.derived.epoch_cache.entries == ((1, 0), (3, 1))


@pytest.mark.rules("14")
def test_the_epoch_cache_follows_the_log_start(log: PartitionLog) -> None:
    for epoch in range(5):
        append(log, b"a", b"b", epoch=epoch)
    log.advance_log_start_to(Offset(5))
    assert log.derived.epoch_cache.entries == ((2, 5), (3, 6), (4, 8))
    assert log.end_offset_for_epoch(LeaderEpoch(0)) == (0, 5)


def test_offset_for_timestamp_finds_the_first_record_at_least_as_new(log: PartitionLog) -> None:
    for number in range(10):
        log.append_as_leader(
            record_batch([b"v"] * 3, timestamps=[number * 100, number * 100 + 10, number * 100 + 20]),
            leader_epoch=LeaderEpoch(0),
            now_ms=NOW_MS,
        )
    assert log.segment_count > 2
    assert log.offset_for_timestamp(0) == (0, 0)
    assert log.offset_for_timestamp(405) == (410, 13)
    assert log.offset_for_timestamp(421) == (500, 15)
    assert log.offset_for_timestamp(920) == (920, 29)
    assert log.offset_for_timestamp(921) is None
    assert log.max_timestamp() == (920, 29)
    log.advance_log_start_to(Offset(14))
    assert log.offset_for_timestamp(0) == (420, 14)


def test_offset_for_timestamp_needs_no_order_of_timestamps(log: PartitionLog) -> None:
    for timestamp in (500, 100, 900, 200, 300, 900, 50):
        append(log, b"v" * 50, timestamp=timestamp)
    assert log.offset_for_timestamp(501) == (900, 2)
    assert log.offset_for_timestamp(60) == (500, 0)
    assert log.max_timestamp() == (900, 2)


@pytest.mark.parametrize("start", range(22))
def test_the_newest_record_is_one_that_was_not_deleted(log: PartitionLog, start: int) -> None:
    """KIP-734, after DeleteRecords. Apache Kafka returns an offset below the log start, or none."""
    timestamps = [900, 50, 800, 20, 40, 10, 700, 710, 705, 30, 30, 600, 500, 500, 400, 60, 60, 70, 5, 6, 7]
    for first in range(0, len(timestamps), 3):
        batch = record_batch([b"v" * 20] * 3, timestamps=timestamps[first : first + 3])
        log.append_as_leader(batch, leader_epoch=LeaderEpoch(0), now_ms=NOW_MS)
    assert log.segment_count > 2
    log.advance_log_start_to(Offset(start))
    left = [(timestamp, -offset) for offset, timestamp in enumerate(timestamps) if offset >= start]
    expected = (max(left)[0], -max(left)[1]) if left else None
    assert log.max_timestamp() == expected


@pytest.mark.parametrize("compression", [1, 2, 3, 4])
def test_offset_for_timestamp_reads_compressed_batches(log: PartitionLog, compression: int) -> None:
    log.append_as_leader(
        record_batch([b"v"] * 3, timestamps=[10, 20, 30], compression=compression),
        leader_epoch=LeaderEpoch(0),
        now_ms=NOW_MS,
    )
    assert log.offset_for_timestamp(15) == (20, 1)


def test_an_empty_log_has_no_timestamps(log: PartitionLog) -> None:
    assert log.offset_for_timestamp(0) is None
    assert log.max_timestamp() is None


def test_segments_roll_by_size_time_and_index(disk: FakeFileSystem) -> None:
    by_time = new_log(disk, LogConfig(segment_ms=1000))
    for timestamp in (5_000, 5_900, 6_001, 6_500):
        append(by_time, b"v", timestamp=timestamp)
    assert by_time.segment_count == 2
    full_index = new_log(FakeFileSystem(), LogConfig(index_interval_bytes=1, segment_index_bytes=8 * 4))
    for _ in range(12):
        append(full_index, b"v")
    assert full_index.segment_count > 2
    assert offsets(content(full_index))[-1][1] == 12


def test_an_index_without_room_for_an_entry_gives_each_batch_a_segment(disk: FakeFileSystem) -> None:
    log = new_log(disk, LogConfig(index_interval_bytes=0, segment_index_bytes=4))
    for _ in range(3):
        append(log, b"v")
    assert log.segment_count == 3
    assert offsets(content(log))[-1][1] == 3


def test_a_segment_rolls_before_its_offsets_overflow(log: PartitionLog) -> None:
    log.truncate_fully_and_start_at(Offset(0))
    far = record_batch(base_offset=1)
    append(log, b"v")
    log.segments.move_end(Offset(2**31))
    far = record_batch(base_offset=2**31)
    log.append_as_follower(bytes(far))
    assert log.segment_count == 2
    assert f"{DIRECTORY}/{2**31:020d}.log" in log.storage.file_system.files


def test_descriptors_are_bounded(disk: FakeFileSystem) -> None:
    log = new_log(disk, pool=DescriptorPool(3))
    for number in range(60):
        append(log, b"%d" % number)
        log.read(Offset(number // 2), max_bytes=1, end_offset=log.log_end_offset)
        assert disk.open_count <= 3
    for offset in range(60):
        log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset)
        assert disk.open_count <= 3
    log.close()
    assert disk.open_count == 0


def test_close_and_reopen_keep_everything(disk: FakeFileSystem, log: PartitionLog) -> None:
    for number in range(25):
        append(log, b"%d" % number, epoch=number // 10, producer_id=9, base_sequence=number, timestamp=number)
    before, states = content(log), log.derived.producers.encode()
    log.close()
    again = reopened(disk, clean=True, recovery_point=25)
    assert content(again) == before
    assert again.derived.epoch_cache.entries == log.derived.epoch_cache.entries
    assert again.derived.producers.encode() == states
    assert again.recovery_point == 25
    assert again.offset_for_timestamp(17) == (17, 17)
    assert again.max_timestamp() == (24, 24)
    append(again, b"more", producer_id=9, base_sequence=25, epoch=2)
    assert content(again).startswith(before)


def test_the_files_are_kafkas(disk: FakeFileSystem) -> None:
    log = new_log(disk, SMALL)
    for number in range(6):
        append(log, b"v" * 30, timestamp=1_000 + number)
    log.close()
    size = parse_header(content(reopened(disk, clean=True))).size_bytes
    index = bytes(disk.files[f"{DIRECTORY}/{0:020d}.index"].data)
    assert index == (2).to_bytes(4, "big") + (2 * size).to_bytes(4, "big")
    time_index = bytes(disk.files[f"{DIRECTORY}/{0:020d}.timeindex"].data)
    entries = [(1002, 2), (1003, 3)]  # the last one was added when the segment was closed
    assert time_index == b"".join(time.to_bytes(8, "big") + offset.to_bytes(4, "big") for time, offset in entries)
    assert bytes(disk.files[f"{DIRECTORY}/partition.metadata"].data) == b"version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAABw"
    assert sorted(name.rpartition("/")[2] for name in disk.files if name.endswith((".log", ".snapshot"))) == [
        f"{0:020d}.log",
        f"{4:020d}.log",
        f"{4:020d}.snapshot",
        f"{6:020d}.snapshot",
    ]


async def test_an_epoch_is_synced_soon_after_and_at_once_over_a_truncated_tail() -> None:
    path = f"{DIRECTORY}/leader-epoch-checkpoint"

    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, b"a", b"b", epoch=1)
    append(log, b"c", epoch=2)
    assert disk.files[path].durable != disk.files[path].data
    assert are_epochs_due(log)
    log.unsynced.sync_epochs()
    assert disk.files[path].durable == disk.files[path].data
    assert not are_epochs_due(log)
    log.truncate_to(Offset(2))
    append(log, b"d", epoch=3)
    assert disk.files[path].durable == disk.files[path].data


def test_a_new_log_start_waits_for_no_disk(disk: FakeFileSystem) -> None:
    """Retention moves the log start of thousands of logs at a time, on the event loop."""
    log = new_log(disk)
    for number in range(40):
        append(log, b"%d" % number, epoch=number // 4)
    assert expire(log, NOW_MS + 8 * DAY_MS, Offset(30)) and disk.syncs == 0
    log.state.sync()  # housekeeping does this in a thread
    syncs = disk.syncs
    assert apply_retention(log, NOW_MS + 8 * DAY_MS, Offset(30)) > 0
    assert log.advance_log_start_to(Offset(35))
    assert log.derived.epoch_cache.entries[0] == (8, 35)
    assert disk.syncs == syncs
    assert are_epochs_due(log)


@pytest.mark.parametrize("clean", [True, False])
def test_who_reads_a_long_log_leaves_no_indexes_in_memory(disk: FakeFileSystem, clean: bool) -> None:
    """The indexes take 5 MB for each segment of 1 GiB."""
    log = new_log(disk)
    while log.segment_count < 50:
        append(log, b"x" * 20, timestamp=1_000 + log.log_end_offset)
    log.close()
    log = reopened(disk, clean=clean, recovery_point=log.log_end_offset if clean else 0)
    assert not loaded(log)
    append(log, b"x" * 20)
    assert len(offsets(content(log))) == log.log_end_offset
    assert 1 < loaded(log) <= 5
    for offset in range(log.log_end_offset - 1):
        assert log.offset_for_timestamp(1_000 + offset) == (1_000 + offset, offset)
    assert loaded(log) <= 5
    log.truncate_to(Offset(log.segments.active.base_offset - 1))  # the segment that was read last is the active one now
    for offset in range(20):
        log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset)
        append(log, b"x" * 20)
    assert loaded(log) <= 5
    assert len(offsets(content(log))) == log.log_end_offset


def test_all_who_wait_at_the_end_of_a_log_find_new_records_without_a_search(
    disk: FakeFileSystem, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = new_log(disk, LogConfig())
    positions: list[int] = []

    def pread(descriptor: int, size: int, position: int, /) -> bytes:
        positions.append(position)
        return FakeFileSystem.pread(disk, descriptor, size, position)

    monkeypatch.setattr(disk, "pread", pread)
    for number in range(5):
        offset, size = log.log_end_offset, log.size_bytes
        append(log, b"%d" % number)
        positions.clear()
        found = [log.read(offset, max_bytes=1_000, end_offset=log.log_end_offset) for _ in range(3)]
        assert offsets(found[0]) == [(offset, offset + 1)] and found[1:] == found[:1] * 2
        assert number == 0 or positions == [size] * 3


@pytest.mark.parametrize("min_one_batch", [False, True])
def test_little_is_read_in_vain_if_the_first_batch_does_not_fit(
    disk: FakeFileSystem, monkeypatch: pytest.MonkeyPatch, min_one_batch: bool
) -> None:
    log = new_log(disk, LogConfig())
    for _ in range(2):
        append(log, bytes(900_000))
    monkeypatch.setattr(disk, "pread", pread := Mock(wraps=disk.pread))
    found = log.read(Offset(0), max_bytes=800_000, end_offset=Offset(2), min_one_batch=min_one_batch)
    assert offsets(found) == [(0, 1)] * min_one_batch
    assert sum(call.args[1] for call in pread.call_args_list) < len(found) + 20_000


@pytest.mark.job("slow")
def test_indexes_that_nobody_reads_leave_the_memory_with_the_next_round(disk: FakeFileSystem) -> None:
    """A client that reads a thousand logs once leaves the indexes of four segments of each in memory."""
    managed = CleanedDisk(disk, config=SMALL)
    log, manager = managed.log, managed.manager
    while log.segment_count < 10:
        append(log, b"x" * 20)
    content(log)
    assert loaded(log) > 1
    run_in_line(manager._housekeeping.release_indexes())
    assert loaded(log) > 1  # just read
    log.read(Offset(0), max_bytes=1, end_offset=log.log_end_offset)
    run_in_line(manager._housekeeping.release_indexes())
    assert loaded(log) == 2  # the last one read, and the active segment's, which has no file yet
    first = ref(log.segments.containing(0).offset_index)
    log.advance_log_start_to(log.log_end_offset)
    assert run_in_line(manager.delete_segments())
    run_in_line(manager._housekeeping.release_indexes())
    gc.collect()
    assert first() is None


def loaded(log: PartitionLog) -> int:
    """How many segments have an index in memory."""
    return sum(
        segment.offset_index._entries is not None or segment.time_index._entries is not None for segment in log.segments
    )


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("14")
@pytest.mark.parametrize("seed", range(40))
def test_the_epochs_are_right_after_a_power_failure_whatever_the_disk_has_of_them(seed: int) -> None:
    disk, random = FakeFileSystem(), Random(seed)
    log = new_log(disk)
    for number in range(40):
        append(log, b"%d" % number, epoch=number // 4)
    log.unsynced.flush_now(log.log_end_offset)
    apply_retention(log, NOW_MS + 8 * DAY_MS, Offset(30))
    start = random.randint(log.log_start_offset, 39)
    log.advance_log_start_to(Offset(start))
    before, entries = content(log), log.derived.epoch_cache.entries
    disk.power_failure(random)
    again = reopened(disk, recovery_point=40, log_start_offset=start)
    assert (content(again), again.derived.epoch_cache.entries) == (before, entries)
