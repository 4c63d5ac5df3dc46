"""Neither recovery nor a killed process may leave a truncated tail that a power failure brings back."""

from contextlib import suppress
from random import Random

import pytest
from harness.fake_file_system import FakeFileSystem, Killed
from harness.log_builder import DIRECTORY, append, content, end, new_log, offsets, reopened, write
from klamm.broker.log.formats.state_file import read_state
from klamm.broker.log.partition_log import PartitionLog
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import Offset

SEEDS = range(30)


def _flushed(disk: FakeFileSystem, *values: bytes) -> PartitionLog:
    log = new_log(disk)
    disk.sync_folder("/")
    for value in values:
        append(log, value, epoch=1)
    log.unsynced.flush_now(log.log_end_offset)
    return log


def _after_power_failure(disk: FakeFileSystem, log: PartitionLog, random: Random) -> PartitionLog:
    disk.power_failure(random)
    return reopened(disk, recovery_point=log.recovery_point, log_start_offset=log.log_start_offset)


@pytest.mark.job("slow")
@pytest.mark.parametrize("fails", [True, False])
def test_a_record_that_recovery_truncated_does_not_come_back(fails: bool) -> None:
    for seed in SEEDS:
        disk, random = FakeFileSystem(), Random(seed)
        log = _flushed(disk, b"first")
        append(log, b"second", epoch=2)
        log = _after_power_failure(disk, log, random)
        if fails:
            disk.fail_next("pwrite", path_end=".log")
            with pytest.raises(KafkaStorageError):
                append(log, b"another", epoch=3)
        else:
            append(log, b"another", epoch=3)
        known = content(log)
        log = _after_power_failure(disk, log, random)
        assert known.startswith(content(log)), f"seed {seed}"


@pytest.mark.job("slow")
def test_what_recovery_truncated_does_not_come_back_below_the_recovery_point() -> None:
    """The next append begins a new segment, so that nothing is written to the one that was truncated."""
    for seed in SEEDS:
        disk, random = FakeFileSystem(), Random(seed)
        log = _flushed(disk, b"x" * 150)
        append(log, b"second", epoch=2)
        log = _after_power_failure(disk, log, random)
        append(log, b"y" * 150, epoch=3)
        append(log, b"z" * 150, epoch=3)
        log.unsynced.flush_now(log.log_end_offset)
        known = content(log)
        log = _after_power_failure(disk, log, random)
        assert content(log) == known, f"seed {seed}"


def _killed(disk: FakeFileSystem, log: PartitionLog) -> PartitionLog:
    disk.crash()
    return reopened(disk, recovery_point=log.recovery_point, log_start_offset=log.log_start_offset)


def test_what_a_killed_process_truncated_does_not_come_back() -> None:
    for seed in SEEDS:
        disk, random = FakeFileSystem(), Random(seed)
        log = _flushed(disk, b"x" * 150, b"second")
        log.truncate_to(Offset(1))
        log = _killed(disk, log)
        append(log, b"y" * 150, epoch=3)
        append(log, b"z" * 150, epoch=3)
        log.unsynced.flush_now(log.log_end_offset)
        known = content(log)
        log = _after_power_failure(disk, log, random)
        assert content(log) == known, f"seed {seed}"


@pytest.mark.job("slow")
def test_an_aborted_transaction_that_a_killed_process_truncated_does_not_come_back() -> None:
    """Otherwise consumers with read_committed would miss the committed records that took its offsets."""
    for seed in SEEDS:
        disk, random = FakeFileSystem(), Random(seed)
        log = _flushed(disk, b"first")
        write(log, 1, b"kept", leader_epoch=1)
        end(log, 1, commits=False, leader_epoch=1)
        write(log, 1, b"cut off", leader_epoch=1, sequence=1)
        end(log, 1, commits=False, leader_epoch=1)
        log.unsynced.flush_now(log.log_end_offset)
        log.truncate_to(Offset(3))
        log = _killed(disk, log)
        for _ in range(3):
            append(log, b"committed", epoch=2)
        log.unsynced.flush_now(log.log_end_offset)
        log = _after_power_failure(disk, log, random)
        assert offsets(content(log))[-1] == (5, 6)
        assert log.aborted_transactions(Offset(0), Offset(6)) == [(1, 1)], f"seed {seed}"


def test_a_log_that_starts_over_after_a_truncation_does_not_get_its_old_records_back() -> None:
    for seed in SEEDS:
        disk, random = FakeFileSystem(), Random(seed)
        log = _flushed(disk, b"first", b"second")
        log.truncate_to(Offset(0))
        log.truncate_fully_and_start_at(Offset(0))
        log = _after_power_failure(disk, log, random)
        assert log.log_end_offset == 0, f"seed {seed}"


def test_a_log_never_loses_its_first_segment_alone() -> None:
    """A replica with such a log would seem to have everything, because its end is right."""
    for seed in SEEDS:
        disk, random = FakeFileSystem(), Random(seed)
        log = _flushed(disk)
        disk.sync_folder("/data")
        for _ in range(9):
            append(log, b"x" * 100)
        assert log.segment_count > 2
        log = _after_power_failure(disk, log, random)
        assert log.log_start_offset == 0, f"seed {seed}"


def test_a_log_that_starts_over_at_an_earlier_offset_knows_its_epochs() -> None:
    """The power failure may bring the epoch checkpoint of the old log back, whose epochs begin at a later offset."""
    for seed in SEEDS:
        disk, random = FakeFileSystem(), Random(seed)
        log = _flushed(disk, b"first", b"second")
        log.advance_log_start_to(Offset(2))
        log.truncate_fully_and_start_at(Offset(0))
        for _ in range(3):
            append(log, epoch=2)
        log = _after_power_failure(disk, log, random)
        assert {log.derived.epoch_cache.epoch_for_offset(offset) for offset in range(log.log_end_offset)} <= {2}, (
            f"seed {seed}"
        )


@pytest.mark.job("slow")
def test_a_recovery_that_is_killed_leaves_the_same_certainty() -> None:
    for seed in SEEDS:
        for changes in range(0, 12, 2):
            disk, random = FakeFileSystem(), Random(seed)
            log = _flushed(disk, b"x" * 150)
            append(log, b"second", epoch=2)
            disk.power_failure(random)
            disk.changes_until_kill = changes
            with suppress(Killed):
                reopened(disk, recovery_point=1, log_start_offset=0)
            log = _killed(disk, log)
            append(log, b"y" * 150, epoch=3)
            append(log, b"z" * 150, epoch=3)
            log.unsynced.flush_now(log.log_end_offset)
            known = content(log)
            log = _after_power_failure(disk, log, random)
            assert content(log) == known, f"seed {seed}, killed after {changes} changes"


def test_a_truncation_is_pending_until_its_flush() -> None:
    disk = FakeFileSystem()
    log = _flushed(disk, b"first", b"second")
    log.truncate_to(Offset(1))
    assert read_state(disk, DIRECTORY).stored.truncation_pending
    log.unsynced.flush_now(log.log_end_offset)
    assert not read_state(disk, DIRECTORY).stored.truncation_pending
