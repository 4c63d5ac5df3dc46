"""The indexes of an active segment keep only their last entries in memory, and load the others when they are needed."""

import errno
from collections.abc import Callable

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import NOW_MS, append, new_log, offsets, reopened
from harness.record_batches import record_batch
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.upkeep.scrub import check_small_files
from klamm.proto.identifiers import Offset

CONFIG = LogConfig(index_interval_bytes=1)  # every batch but the first gets an entry
BATCHES = 700
ENTRY_BYTES = 20  # in both indexes together
FEW_BYTES = 300 * ENTRY_BYTES


class CountingDisk(FakeFileSystem):
    """Counts the reads of index files."""

    index_reads = 0

    def pread(self, descriptor: int, size: int, position: int, /) -> bytes:
        self.index_reads += self._open[descriptor][1].endswith("index")
        return super().pread(descriptor, size, position)


@pytest.fixture
def disk() -> CountingDisk:
    return CountingDisk()


@pytest.fixture
def log(disk: CountingDisk) -> PartitionLog:
    log = new_log(disk, CONFIG)
    fill(log, BATCHES)
    log.summaries.write_active_if_due(log.derived.producers)
    return log


def fill(log: PartitionLog, count: int) -> None:
    """Appends batches of one record, whose timestamp is its offset."""
    for _ in range(count):
        append(log, timestamp=log.log_end_offset)


def held_bytes(log: PartitionLog) -> int:
    segment = log.segments.active
    return sum(len(index._entries or b"") for index in (segment.offset_index, segment.time_index))


def look_up(log: PartitionLog, offset: int) -> None:
    """Finds a record by its offset and by its timestamp, as a new reader does."""
    log.reader.forget_positions()
    assert offsets(log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset)) == [(offset, offset + 1)]
    assert log.offset_for_timestamp(offset) == (offset, offset)


def assert_complete_after_restart(log: PartitionLog, disk: FakeFileSystem) -> None:
    """Checks that a clean stop leaves index files with every entry, and with the checksums of their summary."""
    end_offset = log.log_end_offset
    log.close()
    segment = reopened(disk, CONFIG, clean=True, recovery_point=end_offset).segments.active
    assert list(segment.offset_index.between(0, segment.size).values()) == list(range(1, end_offset))
    time_entries = segment.time_index.entry.iter_unpack(segment.time_index.loaded)
    assert list(time_entries) == [(offset, offset) for offset in range(1, end_offset)]


def test_memory_does_not_grow_with_the_active_segment(disk: CountingDisk, log: PartitionLog) -> None:
    for _ in range(3):
        assert held_bytes(log) < FEW_BYTES
        fill(log, 200)
        log.summaries.write_active_if_due(log.derived.producers)
    assert not disk.index_reads
    assert_complete_after_restart(log, disk)


@pytest.mark.parametrize("is_clean", [True, False])
@pytest.mark.parametrize("first_use", ["leader", "follower", "reader"])
def test_a_restart_does_not_bring_the_entries_back(
    disk: CountingDisk, log: PartitionLog, is_clean: bool, first_use: str
) -> None:
    fill(log, 10)
    end_offset = log.log_end_offset
    if is_clean:
        log.close()
    else:
        disk.crash()
    log = reopened(disk, CONFIG, clean=is_clean, recovery_point=end_offset if is_clean else 0, kept_power=True)
    if first_use == "leader":
        fill(log, 1)
    elif first_use == "follower":
        log.append_as_follower(bytes(record_batch(base_offset=end_offset)), now_ms=NOW_MS)
    else:
        assert log.read(Offset(end_offset - 1), max_bytes=1, end_offset=end_offset)
    assert held_bytes(log) < FEW_BYTES * (0.4 if first_use == "reader" else 1)  # a reader needs only the offset index


def test_a_reader_near_the_end_reads_no_index_file(disk: CountingDisk, log: PartitionLog) -> None:
    for offset in range(BATCHES - 200, BATCHES, 9):
        look_up(log, offset)
    assert not disk.index_reads
    assert held_bytes(log) < FEW_BYTES


@pytest.mark.parametrize(
    "free",
    [
        pytest.param(lambda log: log.reader.release_indexes(), id="retention"),
        pytest.param(lambda log: check_small_files(log, log.segments.active), id="scrub"),
    ],
)
def test_older_entries_are_loaded_for_a_reader_and_freed_again(
    log: PartitionLog, free: Callable[[PartitionLog], None]
) -> None:
    fill(log, 10)  # these entries are not in the files
    segment = log.segments.active
    for offset in (1, *range(BATCHES - 260, BATCHES - 240), BATCHES + 9):
        assert segment.offset_index.lookup(offset)[0] == offset
        assert segment.time_index.lookup(offset + 1) == offset
        look_up(log, offset)
        free(log)
        assert held_bytes(log) < FEW_BYTES


@pytest.mark.parametrize("end_offset", [5, BATCHES - 5])
def test_a_truncation_keeps_the_entries_before_it(disk: CountingDisk, log: PartitionLog, end_offset: int) -> None:
    log.truncate_to(Offset(end_offset))
    log.reader.release_indexes()
    look_up(log, end_offset - 1)
    assert_complete_after_restart(log, disk)


def test_entries_that_are_only_in_the_file_count_towards_a_full_index(disk: CountingDisk) -> None:
    log = new_log(disk, LogConfig(index_interval_bytes=1, segment_index_bytes=12 * 500))
    for _ in range(3):
        fill(log, 200)
        log.summaries.write_active_if_due(log.derived.producers)
    assert log.segments.active.base_offset == 500


@pytest.mark.rules("40")
@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
@pytest.mark.parametrize("is_deleted", [True, False])
def test_a_damaged_file_is_rebuilt_when_its_entries_are_needed(
    disk: CountingDisk, log: PartitionLog, suffix: str, is_deleted: bool
) -> None:
    path = log.segments.active.path.replace(".log", suffix)
    if is_deleted:
        disk.remove(path)
    else:
        disk.files[path].data[27] ^= 1
    fill(log, 200)
    log.summaries.write_active_if_due(log.derived.producers)
    for offset in range(6):
        look_up(log, offset)
    assert_complete_after_restart(log, disk)


@pytest.mark.rules("27")
@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EIO])
@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
def test_a_failed_write_loses_no_entry(disk: CountingDisk, log: PartitionLog, error: int, suffix: str) -> None:
    fill(log, 200)
    disk.fail_next("pwrite", error, path_end=suffix)
    log.summaries.write_active_if_due(log.derived.producers)
    segment = log.segments.active
    assert segment.offset_index.lookup(3)[0] == segment.time_index.lookup(4) == 3
    assert_complete_after_restart(log, disk)


def test_a_log_with_damaged_records_frees_its_entries_too(disk: CountingDisk, log: PartitionLog) -> None:
    disk.files[log.segments.active.path].data[70] ^= 1
    log.damage.examine(0)
    assert log.damage
    fill(log, 200)
    log.summaries.write_active_if_due(log.derived.producers)
    assert held_bytes(log) < FEW_BYTES


def test_a_compacted_log_does_not_read_a_damaged_index_again_for_each_batch(
    disk: CountingDisk, log: PartitionLog
) -> None:
    log.compaction.will_be_cleaned_by(Offset(1), None)
    assert log.state.has_gaps
    disk.files[log.segments.active.offset_index.path].data[27] ^= 1
    assert offsets(log.read(Offset(300), max_bytes=1, end_offset=log.log_end_offset)) == [(300, 301)]
    assert disk.index_reads < 10
