"""A start after an unclean stop reads only what follows the summary of the active segment (rules 18 and 40)."""

import errno
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from random import Random
from typing import Any

import pytest
from harness.fake_file_system import FakeFileSystem, Killed
from harness.log_builder import DIRECTORY, append, content, end, new_log, reopened, write
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.proto.identifiers import Offset

pytestmark = [pytest.mark.job("slow"), pytest.mark.rules("18", "40")]

CONFIG = LogConfig(index_interval_bytes=200)
SEGMENT, SUMMARY = (f"{DIRECTORY}/{0:020}{suffix}" for suffix in (".log", ".summary"))
FRONT_BATCHES = 150


class CountingDisk(FakeFileSystem):
    """Notes the largest read from the start of the first segment."""

    front_bytes_read = 0

    def pread(self, descriptor: int, size: int, position: int, /) -> bytes:
        data = super().pread(descriptor, size, position)
        if position == 0 and self._open[descriptor][1] == SEGMENT:
            self.front_bytes_read = max(self.front_bytes_read, len(data))
        return data

    @property
    def was_front_read(self) -> bool:
        return self.front_bytes_read > 1_000


def fill(log: PartitionLog, count: int, epoch: int = 0, timestamp: int = 1_000) -> None:
    """Appends plain batches, and transactions of which every second one is aborted. The last one stays open."""
    for number in range(count):
        producer_id = log.log_end_offset // 10
        is_open = log.open_transaction(producer_id) is not None  # type: ignore[arg-type]
        if log.log_end_offset % 10 == 2:
            write(log, producer_id, b"in a transaction", leader_epoch=epoch)
        elif log.log_end_offset % 10 == 1 and producer_id and not is_open:
            end(log, producer_id - 1, commits=producer_id % 2 == 0, leader_epoch=epoch)
        else:
            append(log, b"plain", epoch=epoch, timestamp=timestamp + number * 7 % 50)


def summarized(disk: FakeFileSystem, tail_batches: int = 25) -> PartitionLog:
    log = new_log(disk, CONFIG)
    fill(log, FRONT_BATCHES)
    log.summaries.write_active_if_due(log.derived.producers)
    assert SUMMARY in disk.files
    fill(log, tail_batches, epoch=1, timestamp=900)
    return log


def described(log: PartitionLog) -> list[Any]:
    """Returns everything that is derived from the batches."""
    return [
        content(log),
        log.derived.epoch_cache.entries,
        log.derived.producers.encode(),
        log.derived.aborted.markers(Offset(0), log.log_end_offset),
        [bytes(segment.offset_index.loaded) for segment in log.segments],
        [segment.largest for segment in log.segments],
        [log.offset_for_timestamp(timestamp) for timestamp in range(890, 1_060, 9)],
    ]


def killed(disk: CountingDisk) -> PartitionLog:
    disk.crash()
    disk.front_bytes_read = 0
    return reopened(disk, CONFIG, kept_power=True)


@pytest.mark.mutant("front_forgets_open_transactions")
@pytest.mark.parametrize("tail_batches", [0, 1, 25])
def test_a_start_after_a_kill_reads_only_what_follows_the_summary(tail_batches: int) -> None:
    disk = CountingDisk()
    expected = described(summarized(disk, tail_batches))
    for _ in range(2):
        log = killed(disk)
        assert not disk.was_front_read
        assert described(log) == expected
        assert log.shortening is None


def test_more_aborted_transactions_than_one_group_of_the_index_holds() -> None:
    disk = CountingDisk()
    log = new_log(disk, CONFIG)
    for number in range(520):
        write(log, 1, b"aborted", sequence=number)
        end(log, 1, commits=False)
        if number in (255, 511):
            log.summaries.write_active_if_due(log.derived.producers)
    expected = described(log)
    log = killed(disk)
    assert not disk.was_front_read
    assert described(log) == expected


def test_a_segment_that_was_rolled_and_not_flushed_is_not_read_after_a_kill() -> None:
    disk = CountingDisk()
    log = summarized(disk)
    log.roll(0)
    fill(log, 20, epoch=1)
    expected = described(log)
    log = killed(disk)
    assert not disk.was_front_read
    assert described(log) == expected
    assert log.recovery_point == 0


def test_a_start_that_has_read_a_segment_spares_the_next_one_that() -> None:
    disk = CountingDisk()
    fill(new_log(disk, CONFIG), FRONT_BATCHES)
    killed(disk)
    assert disk.was_front_read
    killed(disk)
    assert not disk.was_front_read


def test_a_truncated_segment_gets_a_new_summary_without_further_appends() -> None:
    disk = CountingDisk()
    log = summarized(disk)
    log.truncate_to(Offset(FRONT_BATCHES - 5))
    assert SUMMARY not in disk.files
    log.summaries.write_active_if_due(log.derived.producers)
    expected = described(log)
    log = killed(disk)
    assert not disk.was_front_read
    assert described(log) == expected


def test_summaries_leave_one_snapshot_behind() -> None:
    disk = FakeFileSystem()
    log = new_log(disk, CONFIG)
    for _ in range(4):
        for _ in range(FRONT_BATCHES):
            append(log)
        log.summaries.write_active_if_due(log.derived.producers)
    assert [path for path in disk.files if path.endswith(".snapshot")] == [f"{DIRECTORY}/{600:020}.snapshot"]


@pytest.mark.mutant("front_trusted_after_power_failure")
def test_a_hole_that_a_power_failure_has_left_below_the_summary_is_found() -> None:
    disk = FakeFileSystem()
    summarized(disk)
    disk.crash()
    disk.files[SEGMENT].data[2_048:2_560] = bytes(512)
    log = reopened(disk, CONFIG, recovery_point=10)
    assert 10 <= log.log_end_offset < FRONT_BATCHES
    assert len(content(log)) <= 2_048


@pytest.mark.parametrize("seed", range(10))
def test_a_power_failure_leaves_a_prefix_whatever_became_of_the_small_files(seed: int) -> None:
    disk = CountingDisk()
    disk.sector_bytes = 512
    log = new_log(disk, CONFIG)
    fill(log, FRONT_BATCHES)
    log.unsynced.flush_now(log.log_end_offset)
    log.summaries.write_active_if_due(log.derived.producers)
    fill(log, 25)
    written = content(log)
    disk.power_failure(Random(seed))
    log = reopened(disk, CONFIG, recovery_point=FRONT_BATCHES)
    assert log.log_end_offset >= FRONT_BATCHES and written.startswith(content(log))
    copy = new_log(FakeFileSystem(), CONFIG)
    copy.append_as_follower(content(log))
    assert described(log) == described(copy)


def test_a_front_below_the_recovery_point_is_trusted_after_a_reboot() -> None:
    disk = CountingDisk()
    expected = described(summarized(disk))
    disk.crash()
    disk.front_bytes_read = 0
    log = reopened(disk, CONFIG, recovery_point=FRONT_BATCHES)
    assert not disk.was_front_read
    assert described(log) == expected


@pytest.mark.mutant("front_from_before_a_truncation")
def test_a_summary_from_before_a_truncation_is_not_trusted() -> None:
    """The new batches have the sizes and timestamps of the old ones, so that only their epoch differs."""
    disk = CountingDisk()
    log = new_log(disk, CONFIG)
    for _ in range(FRONT_BATCHES):
        append(log)
    log.summaries.write_active_if_due(log.derived.producers)
    old = deepcopy({path: file for path, file in disk.files.items() if path.endswith((".summary", "index", "shot"))})
    log.truncate_to(Offset(100))
    for _ in range(60):
        append(log, epoch=1)
    expected = content(log), log.derived.epoch_cache.entries
    disk.files.update(old)
    log = killed(disk)
    assert (content(log), log.derived.epoch_cache.entries) == expected


def test_an_earlier_summary_of_the_same_batches_is_good_enough() -> None:
    disk = CountingDisk()
    log = summarized(disk)
    old = deepcopy({path: file for path, file in disk.files.items() if path.endswith((".summary", ".snapshot"))})
    fill(log, 2 * FRONT_BATCHES, epoch=1)
    log.summaries.write_active_if_due(log.derived.producers)
    expected = described(log)
    disk.files.update(old)
    log = killed(disk)
    assert not disk.was_front_read
    assert described(log) == expected


def tear(data: bytearray) -> None:
    del data[len(data) // 4 :]


def flip(data: bytearray) -> None:
    data[9] ^= 1


@pytest.mark.mutant("front_index_believed", "front_aborts_believed")
@pytest.mark.parametrize("fault", [tear, flip, None])
@pytest.mark.parametrize("suffix", [".summary", ".index", ".timeindex", ".txnindex", ".snapshot"])
def test_all_is_read_if_a_small_file_is_damaged(suffix: str, fault: Callable[[bytearray], None] | None) -> None:
    disk = CountingDisk()
    expected = described(summarized(disk))
    (path,) = [path for path in disk.files if path.endswith(suffix)]
    if fault is None:
        del disk.files[path]
    else:
        fault(disk.files[path].data)
    log = killed(disk)
    assert disk.was_front_read
    assert described(log) == expected


def test_damage_in_a_trusted_front_is_found_by_its_reader_and_by_the_next_start() -> None:
    disk = CountingDisk()
    end_offset = summarized(disk).log_end_offset
    disk.files[SEGMENT].data[3_000] ^= 1
    log = killed(disk)
    with pytest.raises(LogCorruptError):
        content(log)
    ranges = log.damage.ranges
    log = killed(disk)
    assert disk.was_front_read
    assert (log.log_end_offset, log.damage.ranges) == (end_offset, ranges)


def test_a_kill_at_any_step_of_a_summary_changes_nothing() -> None:
    for steps in range(100):
        disk = CountingDisk()
        log = summarized(disk, FRONT_BATCHES)
        expected = described(log)
        disk.changes_until_kill = steps
        is_done = False
        with suppress(Killed):
            log.summaries.write_active_if_due(log.derived.producers)
            is_done = True
        assert described(killed(disk)) == expected
        if is_done:
            return
    pytest.fail("the summary was never finished")


@pytest.mark.parametrize("error", [errno.EIO, errno.ENOSPC])
@pytest.mark.parametrize("suffix", [".summary", ".index", ".timeindex", ".snapshot"])
def test_a_summary_that_cannot_be_written_costs_only_time(suffix: str, error: int) -> None:
    disk = CountingDisk()
    log = summarized(disk, 0)
    fill(log, FRONT_BATCHES, timestamp=2_000)
    disk.fail_next("pwrite", error, path_end=suffix)
    log.summaries.write_active_if_due(log.derived.producers)
    fill(log, 5)
    expected = described(log)
    assert log.failure is None
    assert described(killed(disk)) == expected


def test_a_start_that_finds_no_producer_still_keeps_later_truncations_short() -> None:
    disk = CountingDisk()
    log = new_log(disk, CONFIG)
    for _ in range(400):
        append(log, bytes(5_000))
    disk.crash()
    log = reopened(disk, CONFIG)
    snapshots = sorted(int(path[-29:-9]) for path in disk.files if path.endswith(".snapshot"))
    assert [round(offset, -1) for offset in snapshots] == [200, 300, 400]
    log.truncate_to(Offset(350))
    assert log.derived.producers.encode() == new_log(FakeFileSystem()).derived.producers.encode()


@pytest.mark.parametrize("position", [0, 1, 7, 39])
def test_a_start_finds_the_only_batch_that_has_a_producer(position: int) -> None:
    disk = FakeFileSystem()
    log = new_log(disk, CONFIG)
    for number in range(40):
        append(log, **({"producer_id": 5, "base_sequence": 0} if number == position else {}))  # type: ignore[arg-type]
    expected = described(log)
    disk.crash()
    assert described(reopened(disk, CONFIG)) == expected


@pytest.mark.mutant("summary_trusted_without_its_epochs")
@pytest.mark.parametrize("stop", ["kill", "power failure"])
@pytest.mark.parametrize("has_checkpoint", [True, False])
@pytest.mark.parametrize("is_rolled", [True, False])
@pytest.mark.parametrize(("deleted_below", "start"), [(25, 0), (25, 15), (25, 25), (170, 0), (170, 25)])
def test_records_whose_deletion_was_lost_come_back_with_their_epochs(
    deleted_below: int, start: int, is_rolled: bool, has_checkpoint: bool, stop: str
) -> None:
    """The first segment's summary has all its epochs. The second one lacks those that were deleted at its time."""
    disk = CountingDisk()
    log = new_log(disk, CONFIG)
    for epoch, count in enumerate([10, 10, FRONT_BATCHES]):
        for _ in range(count):
            append(log, epoch=epoch)
        if epoch == 0:
            log.roll(0)
    kept = log.derived.epoch_cache.between(start, log.log_end_offset)
    before = log.state.stored
    log.advance_log_start_to(Offset(deleted_below))
    log.state.write(before)  # as after a power failure before the sync, or with an earlier build
    log.summaries.write_active_if_due(log.derived.producers)
    if is_rolled:
        log.roll(0)
    append(log, epoch=3)
    end_offset = log.log_end_offset
    written = content(log)
    if stop == "power failure":
        log.unsynced.flush_now(end_offset)
    disk.crash()
    if not has_checkpoint:
        del disk.files[f"{DIRECTORY}/leader-epoch-checkpoint"]

    recovery_point = 0 if stop == "kill" else end_offset
    for _ in range(2):
        log = reopened(disk, CONFIG, kept_power=stop == "kill", recovery_point=recovery_point, log_start_offset=start)
        assert log.derived.epoch_cache.entries == (*kept, (3, end_offset - 1))
        assert content(log).endswith(written)
        assert (log.log_start_offset, log.shortening) == (start, None)
        disk.crash()
