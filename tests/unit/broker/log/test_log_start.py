"""The log start is on disk before the segments below it go, together with its reason."""

import errno
from collections.abc import Callable
from itertools import count
from random import Random

import pytest
from harness.fake_file_system import FakeFileSystem, Killed
from harness.log_builder import DIRECTORY, NOW_MS, append, new_log, reopened
from harness.retention import apply_retention, delete_below_start
from klamm.broker.log.formats.state_file import STATE_FILE, read_state
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.retention.rule import Limits
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import Offset


def filled(disk: FakeFileSystem) -> PartitionLog:
    """Twenty records in five segments, all of them too old."""
    log = new_log(disk)
    for _ in range(20):
        append(log, b"v" * 20)
    assert [segment.base_offset for segment in log.segments] == [0, 4, 8, 12, 16]
    log.unsynced.flush_now(log.log_end_offset)
    return log


def retain(log: PartitionLog) -> object:
    return apply_retention(log, NOW_MS, Offset(12), Limits(retention_ms=1))


def start_over(log: PartitionLog) -> None:
    log.truncate_fully_and_start_at(Offset(50))


@pytest.mark.rules("36")
@pytest.mark.job("slow")
@pytest.mark.parametrize("delete", [retain, start_over])
def test_wherever_the_power_fails_no_deleted_segment_passes_for_a_missing_one(
    delete: Callable[[PartitionLog], object],
) -> None:
    for changes in count():
        disk = FakeFileSystem()
        log = filled(disk)
        disk.changes_until_kill = changes
        try:
            delete(log)
        except Killed:
            disk.power_failure(Random(changes))
        else:
            break
        names = disk.list_folder(DIRECTORY)
        first = min((int(name[:20]) for name in names if name.endswith(".log")), default=None)
        stored = read_state(disk, DIRECTORY).stored
        assert stored is not None and (first is None or stored.log_start_offset >= first)
    assert changes > 3


@pytest.mark.rules("36")
def test_the_reason_outlasts_a_restart_and_the_loss_of_the_checkpoint() -> None:
    disk = FakeFileSystem()
    assert retain(filled(disk)) == 3
    disk.crash()
    log = reopened(disk, log_start_offset=None)
    assert (log.log_start_offset, log.start.explained_to, log.start.due_ms) == (12, 12, NOW_MS)


def test_what_is_deleted_for_its_size_is_due_by_any_clock() -> None:
    log = filled(FakeFileSystem())
    retain(log)
    assert apply_retention(log, NOW_MS, log.log_end_offset, Limits(retention_bytes=1)) == 1
    assert (log.start.explained_to, log.start.due_ms) == (16, 0)


def test_a_checkpoint_explains_a_start_that_deleted_no_segment() -> None:
    disk = FakeFileSystem()
    filled(disk).close()
    assert reopened(disk, clean=True, log_start_offset=2).start.explained_to == 2


@pytest.mark.rules("36")
def test_a_start_that_nothing_explains_is_not_explained_by_the_next_checkpoint() -> None:
    disk = FakeFileSystem()
    start_over(filled(disk))
    disk.crash()
    log = reopened(disk, log_start_offset=50)
    assert (log.log_start_offset, log.start.explained_to) == (50, 0)
    assert not log.advance_log_start_to(Offset(50))  # as DeleteRecords does
    disk.crash()
    assert reopened(disk, log_start_offset=50).start.explained_to == 50


def test_a_log_that_starts_over_at_a_lower_offset_forgets_its_old_start() -> None:
    disk = FakeFileSystem()
    log = filled(disk)
    retain(log)
    log.truncate_fully_and_start_at(Offset(0))
    disk.crash()
    again = reopened(disk)
    assert (again.log_start_offset, again.start.explained_to) == (0, 0)


def test_nothing_is_deleted_if_the_state_file_fails_unless_only_the_deletion_can_make_space() -> None:
    disk = FakeFileSystem()
    log = filled(disk)
    disk.fail_next("pwrite", path_end=STATE_FILE)
    with pytest.raises(KafkaStorageError):
        retain(log)
    assert log.segment_count == 5
    disk.fail_next("pwrite", errno.ENOSPC, path_end=STATE_FILE)
    assert retain(log) == 3


@pytest.mark.rules("36")
def test_a_replica_deletes_the_segments_below_its_log_start_and_no_others() -> None:
    log = filled(FakeFileSystem())
    assert delete_below_start(log) == 0
    log.advance_log_start_to(Offset(9))
    assert (delete_below_start(log), log.log_start_offset) == (2, 9)
    log.advance_log_start_to(Offset(20))
    assert (delete_below_start(log), log.size_bytes) == (3, 0)
    assert delete_below_start(log) == 0
