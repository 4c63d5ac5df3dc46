"""A full disk under a running log: the log's state stays certain, and appends work again once there is space."""

import asyncio
import errno
import threading

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import KEY, TOPIC_ID, CleanedDisk, append_keyed, records, table
from harness.log_builder import DIRECTORY, NOW_MS, SMALL, append, content, new_log, reopened
from harness.log_directory import listen
from harness.retention import apply_retention
from klamm.broker.log.formats.text_files import read_epochs
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.segments import segment as segment_module
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import LeaderEpoch, Offset

DAY_MS = 86_400_000


@pytest.fixture
def disk() -> FakeFileSystem:
    return FakeFileSystem()


@pytest.fixture
def log(disk: FakeFileSystem) -> PartitionLog:
    log = new_log(disk)
    for number in range(10):
        append(log, b"%d" % number, epoch=number // 4, producer_id=1, base_sequence=number)
    return log


def full(_: PartitionLog) -> None:
    """Stands in for the callback that writes the checkpoints."""
    raise OSError(errno.ENOSPC, "disk full")


def test_a_flush_on_a_full_disk_does_not_fail_the_log(disk: FakeFileSystem) -> None:
    """A sync does not fail for lack of space, so nothing is in doubt: the log continues once there is some."""
    log = new_log(disk)
    while log.segment_count == 1:
        append(log, b"x" * 20)
    append(log, b"x" * 100)
    append(log, b"x" * 20)  # past index.interval.bytes
    assert log.segments.active.offset_index.count
    disk.capacity = disk.used
    asyncio.run(log.flush())
    assert (log.failure, log.recovery_point) == (None, log.log_end_offset)
    disk.capacity = None
    append(log, b"new")
    assert content(reopened(disk, recovery_point=log.recovery_point)) == content(log)
    log.close()
    again = reopened(disk, clean=True, recovery_point=log.log_end_offset)
    assert content(again) == content(log)


def test_an_index_that_was_rebuilt_and_finds_no_space_leaves_the_flush_for_later(disk: FakeFileSystem) -> None:
    log = new_log(disk)
    while log.segment_count == 1:
        append(log, b"x" * 20)
    next(iter(log.segments)).rebuild_indexes(log.state.has_gaps)
    disk.fail_next("pwrite", errno.ENOSPC, path_end=".index")
    with pytest.raises(KafkaStorageError, match="index"):
        asyncio.run(log.flush())
    assert (log.failure, log.recovery_point) == (None, 0)
    asyncio.run(log.flush())
    assert log.recovery_point == log.log_end_offset


def test_a_truncation_that_finds_no_space_for_the_recovery_point_changes_nothing(
    disk: FakeFileSystem, log: PartitionLog
) -> None:
    asyncio.run(log.flush())
    before = content(log, 5)
    log.advance_log_start_to(Offset(5))
    listen(log, lower_checkpoints=full)
    with pytest.raises(KafkaStorageError):
        log.truncate_to(Offset(3))
    assert (log.failure, log.log_start_offset, log.log_end_offset, content(log, 5)) == (None, 5, 10, before)
    assert (log.recovery_point, log.unsynced.truncation_pending) == (10, False)
    checkpoints: list[int] = []
    listen(log, lower_checkpoints=lambda log: checkpoints.append(log.recovery_point))
    log.truncate_to(Offset(3))
    assert (checkpoints, log.log_end_offset) == ([3], 3)  # the disk's recovery point still covers all ten records


def test_a_log_that_starts_over_frees_the_space_to_record_it(log: PartitionLog) -> None:
    """Until the recovery point is written, the disk claims ten synced records, so no new one may be appended."""
    sizes: list[int] = []

    def full_at_first(log: PartitionLog) -> None:
        sizes.append(log.size_bytes)
        if sizes[-1]:
            full(log)

    listen(log, lower_checkpoints=full_at_first)
    log.truncate_fully_and_start_at(Offset(0))
    assert len(sizes) == 2 and log.failure is None

    append(log, b"new")
    listen(log, lower_checkpoints=full)
    for _ in range(2):
        with pytest.raises(KafkaStorageError):
            log.truncate_fully_and_start_at(Offset(0))
    assert log.failure is not None
    listen(log, lower_checkpoints=full_at_first)
    log.truncate_fully_and_start_at(Offset(0))
    assert log.failure is None


def test_what_was_cleaned_is_taken_back_at_each_try(log: PartitionLog) -> None:
    """Otherwise a restart would count the records that are copied next as cleaned."""
    log.compaction.cleaned_to = Offset(9)
    listen(log, write_checkpoints=full)
    for _ in range(2):
        with pytest.raises(KafkaStorageError):
            log.truncate_fully_and_start_at(Offset(0))
    checkpoints: list[int] = []
    listen(log, write_checkpoints=lambda log: checkpoints.append(log.compaction.cleaned_to))
    for _ in range(2):
        log.truncate_fully_and_start_at(Offset(0))
    assert checkpoints == [0]


def test_a_log_start_that_found_no_space_is_written_when_it_is_tried_again(log: PartitionLog) -> None:
    """Otherwise a process that is killed would show deleted records again (rule 2)."""
    listen(log, write_checkpoints=full)
    with pytest.raises(KafkaStorageError):
        log.advance_log_start_to(Offset(3), at_once=True)
    checkpoints: list[int] = []
    listen(log, write_checkpoints=lambda log: checkpoints.append(log.log_start_offset))
    for _ in range(2):
        assert not log.advance_log_start_to(Offset(3), at_once=True)
    assert checkpoints == [3]


def test_a_log_that_starts_over_ensures_at_each_try_that_the_old_one_is_gone(
    disk: FakeFileSystem, log: PartitionLog
) -> None:
    """Otherwise a power failure could restore the removed segments beside the newly copied ones."""
    for _ in range(2):
        disk.fail_next("sync_folder")
        with pytest.raises(KafkaStorageError):
            log.truncate_fully_and_start_at(Offset(100))
    log.truncate_fully_and_start_at(Offset(100))
    assert (log.failure, log.log_end_offset) == (None, 100)


@pytest.mark.parametrize("end", [10, 8], ids=["nothing", "a batch"])
def test_a_truncation_on_a_full_disk_owes_the_epochs_until_the_next_append(
    disk: FakeFileSystem, log: PartitionLog, end: int
) -> None:
    """A leader that could append nothing is deposed. It must be able to follow once there is space."""
    log.assign_epoch(LeaderEpoch(5), log.log_end_offset)
    disk.fail_next("pwrite", errno.ENOSPC, path_end="checkpoint.tmp")
    log.truncate_to(Offset(end))
    assert (log.failure, log.log_end_offset) == (None, end)
    assert log.derived.epoch_cache.entries == ((0, 0), (1, 4), (2, 8))[: 3 if end > 8 else 2]
    latest = log.derived.epoch_cache.latest_epoch or LeaderEpoch(0)
    disk.fail_next("pwrite", errno.ENOSPC, path_end="checkpoint.tmp")
    with pytest.raises(KafkaStorageError):
        append(log, b"new", epoch=latest)
    append(log, b"new", epoch=latest)
    assert content(reopened(disk)) == content(log)
    assert read_epochs(disk, f"{DIRECTORY}/leader-epoch-checkpoint") == list(log.derived.epoch_cache.entries)


@pytest.mark.parametrize("config", [LogConfig(index_interval_bytes=100), SMALL], ids=["one segment", "several"])
def test_retention_frees_a_full_disk(disk: FakeFileSystem, config: LogConfig) -> None:
    log = new_log(disk, config)
    for number in range(20):
        append(log, b"%d" % number, epoch=number // 4, producer_id=1, base_sequence=number)
    count = log.segment_count
    disk.capacity = disk.used
    assert apply_retention(log, NOW_MS + 8 * DAY_MS, Offset(20)) == count
    assert (log.log_start_offset, log.log_end_offset, log.size_bytes) == (20, 20, 0)
    for path in log.inactive_segments.take_deleted_files():
        disk.remove(path)
    append(log, b"new", epoch=4, producer_id=1, base_sequence=20)
    assert log.derived.epoch_cache.entries == ((4, 20),)
    for again in (reopened(disk, log_start_offset=20), reopened(disk, log_start_offset=20, recovery_point=21)):
        assert content(again) == content(log)
        assert again.derived.epoch_cache.entries == log.derived.epoch_cache.entries


def test_the_front_of_a_log_goes_on_a_full_disk_too(disk: FakeFileSystem, log: PartitionLog) -> None:
    while log.segment_count < 4:
        append(log, b"x" * 20, epoch=3)
    disk.capacity = disk.used
    assert apply_retention(log, NOW_MS + 8 * DAY_MS, Offset(log.log_end_offset - 1)) == 3
    before = content(log), log.derived.epoch_cache.entries
    disk.crash()
    disk.capacity = None
    again = reopened(disk)
    assert (content(again), again.derived.epoch_cache.entries) == before


def test_segments_whose_new_names_find_no_space_are_deleted_when_it_is_tried_again(
    disk: FakeFileSystem, log: PartitionLog
) -> None:
    while log.segment_count < 4:
        append(log, b"x" * 20, epoch=3)
    old = [segment.path.removesuffix(".log") for segment in log.segments][:3]
    end = Offset(log.log_end_offset - 1)
    disk.fail_next("replace", errno.ENOSPC, path_end=".log", skip=1)
    with pytest.raises(KafkaStorageError):
        apply_retention(log, NOW_MS + 8 * DAY_MS, end)
    assert (log.segment_count, log.failure) == (3, None)
    asyncio.run(log.flush())
    assert apply_retention(log, NOW_MS + 8 * DAY_MS, end) == 2
    assert {f"{path}.log.deleted" for path in old} <= set(log.inactive_segments.take_deleted_files())
    assert not [path for path in disk.files if path.startswith(tuple(old)) and not path.endswith(".deleted")]
    log.close()
    assert content(reopened(disk, clean=True, recovery_point=log.log_end_offset)) == content(log)


def test_a_large_log_starts_over_where_no_new_name_finds_space(
    disk: FakeFileSystem, log: PartitionLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the log could neither follow nor free space, however often it tries."""
    monkeypatch.setattr(segment_module, "_LARGE_BYTES", 1)
    path = log.segments.active.path
    disk.fail_next("replace", errno.ENOSPC, path_end=path)
    log.truncate_fully_and_start_at(Offset(0))
    assert (log.failure, log.log_end_offset, log.segment_count) == (None, 0, 1)
    assert path not in disk.files
    append(log, b"new")
    assert content(reopened(disk)) == content(log)


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", [".log", ".snapshot"])
def test_cleaned_segments_take_their_place_where_no_new_name_finds_space(name: str) -> None:
    """Otherwise the log would fail half-way, and only a restart could repair it."""
    for skip in range(4):
        cleaned = CleanedDisk()
        for number in range(80):
            append_keyed(cleaned.log, (b"key-%d" % (number % 3), b"%d" % number))
            if number == 40:
                assert cleaned.clean()  # the next cleaning merges the rest of several segments
        expected = table(cleaned.log)
        cleaned.disk.fail_next("replace", errno.ENOSPC, path_end=name, skip=skip)
        assert cleaned.clean()
        assert (cleaned.log.failure, table(cleaned.log)) == (None, expected)
        assert table(cleaned.restarted().log) == expected


def test_records_can_be_deleted_on_a_full_disk_but_not_at_once_for_good(
    disk: FakeFileSystem, log: PartitionLog
) -> None:
    disk.capacity = disk.used
    assert log.advance_log_start_to(Offset(5))
    assert (log.log_start_offset, log.derived.epoch_cache.entries[0]) == (5, (1, 5))
    listen(log, write_checkpoints=full)
    with pytest.raises(KafkaStorageError):
        log.advance_log_start_to(Offset(9), at_once=True)


def test_a_compacted_log_starts_over_on_a_full_disk() -> None:
    cleaned = CleanedDisk()
    log, disk = cleaned.log, cleaned.disk
    for _ in range(3):
        append_keyed(log, (b"key", b"value"))
    log.compaction.will_be_cleaned_by(Offset(3))
    log.compaction.cleaned_to = Offset(3)
    disk.capacity = disk.used
    log.truncate_fully_and_start_at(Offset(0))
    append_keyed(log, (b"key", b"new"))
    assert (log.failure, log.log_end_offset) == (None, 1)


async def test_what_a_log_had_before_it_started_over_is_removed_soon_in_a_thread(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The system needs seconds to free 100 GB, and the newly copied records may need the space."""
    monkeypatch.setattr(segment_module, "_LARGE_BYTES", 1)
    cleaned = CleanedDisk()
    log, disk = cleaned.log, cleaned.disk
    while log.segment_count < 4:
        append_keyed(log, (b"key", b"value"))
    names = {f"{segment.path}.deleted" for segment in log.segments}
    removed, remove = [], disk.remove

    def note(path: str) -> None:
        remove(path)
        removed.append((path, threading.current_thread() is threading.main_thread()))

    disk.remove = note  # type: ignore[method-assign]

    log.truncate_to(Offset(2))
    log.truncate_fully_and_start_at(Offset(0))
    append_keyed(log, (b"key", b"new"))
    assert not [path for path, _ in removed if ".log" in path]
    await cleaned.manager._housekeeping.remove_due()
    assert {path for path, in_line in removed if not in_line} == names
    assert not [path for path in disk.files if path.endswith(".deleted")]
    assert not log.inactive_segments.take_deleted_files()
    assert [record.value for record in records(log)] == [b"new"]


@pytest.mark.parametrize("clean", [False, True], ids=["killed", "closed"])
def test_a_log_comes_back_on_a_full_disk(disk: FakeFileSystem, log: PartitionLog, clean: bool) -> None:
    """Retention and deletions free space, but only a running broker does that work."""
    while log.segment_count < 4 or not log.segments.active.offset_index.count:
        append(log, b"x" * 20, epoch=3, timestamp=2_000 + log.log_end_offset)
    log.assign_epoch(LeaderEpoch(5), log.log_end_offset)  # epoch 5 has no batch: the checkpoint must be truncated
    before, newest = content(log), log.log_end_offset - 1
    disk.capacity = disk.used
    if clean:
        log.close()
    for _ in range(2):  # an incomplete file from the first start must not mislead the second
        disk.crash()
        log = reopened(disk, clean=clean, recovery_point=log.log_end_offset if clean else 0)
        assert (log.failure, content(log)) == (None, before)
        assert log.max_timestamp() == (2_000 + newest, newest)
        assert log.offset_for_timestamp(2_000 + newest - 1) == (2_000 + newest - 1, newest - 1)
        assert log.derived.epoch_cache.entries[-1].epoch == 3
    disk.capacity = None
    append(log, b"new", epoch=3)
    assert read_epochs(disk, f"{DIRECTORY}/leader-epoch-checkpoint") == list(log.derived.epoch_cache.entries)
    log.close()
    again = reopened(disk, clean=True, recovery_point=log.log_end_offset)
    assert content(again) == content(log)


@pytest.mark.job("slow")
def test_a_short_index_that_is_left_of_a_full_disk_is_not_taken_for_a_complete_one(disk: FakeFileSystem) -> None:
    """A short index would hide the newest records from searches by time, and retention would delete them early."""
    config = LogConfig(index_interval_bytes=100)
    log = new_log(disk, config)
    for number in range(40):
        append(log, b"%d" % number, timestamp=1_000 + number)
    for free_bytes in range(0, 400, 7):
        full_disk = disk.copy()
        full_disk.capacity = full_disk.used + free_bytes
        reopened(full_disk, config)
        full_disk.crash()
        again = reopened(full_disk, config, clean=True, recovery_point=40)
        assert next(iter(again.segments)).largest == (1_039, 39)


def test_a_stop_that_found_no_space_for_indexes_is_clean() -> None:
    cleaned = CleanedDisk(config=SMALL)
    log, disk = cleaned.log, cleaned.disk
    while log.segment_count < 3 or not log.segments.active.offset_index.count:
        append(log, b"x" * 20, producer_id=1, base_sequence=log.log_end_offset)
    before = content(log)
    for name in (".index", ".timeindex", ".snapshot"):
        disk.fail_next("pwrite", errno.ENOSPC, path_end=name)
    again = cleaned.restarted(clean=True)
    assert again.manager.was_clean
    assert content(again.log) == before
    assert append(again.log, b"x" * 20, producer_id=1, base_sequence=again.log.log_end_offset - 1).duplicate


@pytest.mark.parametrize("name", [".index", ".timeindex"])
def test_an_index_that_was_damaged_meanwhile_makes_no_stop_unclean(name: str) -> None:
    first = CleanedDisk(config=SMALL)
    append(first.log, b"x" * 20)
    idle = first.restarted(clean=True)
    before = content(idle.log)
    (path,) = (path for path in idle.disk.files if path.endswith(name))
    idle.disk.files[path].data[:] = b"garbage"
    again = idle.restarted(clean=True)
    assert again.manager.was_clean
    assert content(again.log) == before


def test_a_broker_starts_where_a_full_disk_has_left_half_a_log() -> None:
    cleaned = CleanedDisk()
    cleaned.disk.fail_next("pwrite", errno.ENOSPC, path_end="partition.metadata")
    with pytest.raises(KafkaStorageError):
        cleaned.manager.create("new", TOPIC_ID, 1, SMALL)
    cleaned.disk.fail_next("replace", errno.ENOSPC, path_end="/new-1")  # there is no space for a longer name either
    again = cleaned.restarted()
    assert list(again.manager.logs) == [KEY]
    assert again.manager.create("new", TOPIC_ID, 1, SMALL).log_end_offset == 0


def test_a_broker_starts_on_a_full_disk() -> None:
    cleaned = CleanedDisk()
    log, disk = cleaned.log, cleaned.disk
    while log.segment_count < 3:
        append_keyed(log, (b"key", b"value"))
    log.compaction.cleaned_to = log.log_end_offset
    cleaned.checkpoint()
    before = records(log)[:-1]
    disk.files[log.segments.active.path].data.pop()  # and the record of the last cleaning must be written again
    disk.files["/data/.lock"].data.clear()
    disk.capacity = disk.used
    again = cleaned.restarted()
    assert records(again.log) == before
    assert again.log.compaction.cleaned_to == 0
    again.disk.heal()
    append_keyed(again.log, (b"key", b"new"), (b"key", b"newer"))
    assert again.restarted().log.compaction.cleaned_to == 0
