"""Recovery at the start, after each way to stop (rule 18) and after damage to any file."""

import asyncio
import errno
from random import Random

import pytest
from harness.fake_file_system import FakeFileSystem, Killed
from harness.log_builder import DIRECTORY, SMALL, append, content, new_log, offsets, reopened
from harness.log_directory import listen
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import LeaderEpoch, Offset

pytestmark = pytest.mark.job("slow")


def _fill(log: PartitionLog, count: int = 20) -> None:
    for number in range(count):
        append(
            log,
            *[b"%03d" % number] * (number % 3 + 1),
            epoch=number // 7,
            producer_id=3,
            base_sequence=_sequence(number),
        )


def _sequence(number: int) -> int:
    return sum(each % 3 + 1 for each in range(number))


def _expected(count: int = 20) -> tuple[bytes, PartitionLog]:
    log = new_log(FakeFileSystem())
    _fill(log, count)
    return content(log), log


def _check_prefix(log: PartitionLog, intact: bytes) -> None:
    """Checks rule 18, and that the files beside the log match its batches."""
    data = content(log)
    found = offsets(data)
    assert intact.startswith(data)
    assert log.log_end_offset == (found[-1][1] if found else 0)
    rebuilt = new_log(FakeFileSystem())
    if data:
        rebuilt.append_as_follower(data)
    assert log.derived.epoch_cache.entries == rebuilt.derived.epoch_cache.entries
    assert log.derived.producers.encode() == rebuilt.derived.producers.encode()
    before = log.log_end_offset
    append(log, b"after", epoch=9)
    assert offsets(content(log))[-1] == (before, before + 1)


@pytest.mark.job("recovery")
@pytest.mark.rules("18")
def test_kill_at_every_byte_leaves_a_prefix() -> None:
    intact, log = _expected(12)
    assert log.segment_count >= 3
    previous = -1
    for budget in range(10_000):
        disk = FakeFileSystem()
        log = new_log(disk)
        disk.bytes_until_kill = budget
        try:
            _fill(log, 12)
        except Killed:
            acked = log.log_end_offset
            disk.crash()
            again = reopened(disk)
            # Records from before the kill are there: kill -9 keeps the page cache.
            assert again.log_end_offset >= acked
            assert again.log_end_offset >= previous
            previous = again.log_end_offset
            _check_prefix(again, intact)
        else:
            break
    else:
        pytest.fail("the log never fitted")
    assert previous > 0


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("18")
@pytest.mark.parametrize("seed", range(60))
def test_a_power_failure_leaves_a_prefix_and_all_that_was_flushed(seed: int) -> None:
    random = Random(seed)
    intact, _ = _expected()
    disk = FakeFileSystem()
    log = new_log(disk)
    disk.sync_folder("/data")
    disk.sync_folder(DIRECTORY)
    _fill(log, 10)
    log.unsynced.flush_now(log.log_end_offset)
    flushed = log.recovery_point
    assert flushed == log.log_end_offset
    _, rest = content(log), range(10, 20)
    for number in rest:
        append(
            log,
            *[b"%03d" % number] * (number % 3 + 1),
            epoch=number // 7,
            producer_id=3,
            base_sequence=_sequence(number),
        )
    disk.power_failure(random)
    again = reopened(disk, recovery_point=flushed)
    assert again.log_end_offset >= flushed
    _check_prefix(again, intact)


@pytest.mark.rules("18")
def test_a_recovery_point_is_lowered_on_the_disk_before_flushed_records_are_truncated() -> None:
    log = new_log(FakeFileSystem())
    _fill(log, 10)
    log.unsynced.flush_now(log.log_end_offset)
    flushed, intact = log.log_end_offset, content(log)
    append(log, b"not flushed", epoch=9)
    checkpoints: list[tuple[int, bytes]] = []
    listen(log, lower_checkpoints=lambda log: checkpoints.append((log.recovery_point, content(log)[: len(intact)])))
    log.truncate_to(flushed)
    assert not checkpoints
    log.truncate_to(Offset(3))
    assert checkpoints[0] == (log.log_end_offset, intact)


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("18")
@pytest.mark.parametrize("seed", range(20))
def test_a_power_failure_brings_nothing_back_of_a_log_that_started_over(seed: int) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log, 10)
    log.unsynced.flush_now(log.log_end_offset)
    disk.sync_folder("/data")
    log.truncate_fully_and_start_at(Offset(100))
    disk.power_failure(Random(seed))
    assert reopened(disk).log_end_offset in (0, 100)


@pytest.mark.rules("18")
@pytest.mark.parametrize("seed", range(40))
@pytest.mark.parametrize("flushed", [0, 3, 12])
def test_a_power_failure_may_take_an_epoch_but_none_that_was_flushed(seed: int, flushed: int) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    disk.sync_folder("/data")
    disk.sync_folder(DIRECTORY)
    for number in range(16):
        append(log, b"%03d" % number, epoch=4 + number // 5)
        if number + 1 == flushed:
            log.unsynced.flush_now(log.log_end_offset)
    assert log.segment_count >= 3
    intact = content(log)
    disk.power_failure(Random(seed))
    again = reopened(disk, recovery_point=flushed)
    assert again.log_end_offset >= flushed
    _check_prefix(again, intact)


@pytest.mark.job("recovery")
@pytest.mark.rules("18")
def test_a_flipped_bit_ends_the_log_or_is_a_damaged_range_when_the_stop_was_not_clean() -> None:
    intact, expected = _expected()
    disk = FakeFileSystem()
    _fill(new_log(disk))
    sizes = {path: len(file.data) for path, file in sorted(disk.files.items()) if path.endswith(".log")}
    logs = list(sizes)
    for path in (logs[0], logs[len(logs) // 2], logs[-1]):
        size = sizes[path]
        for bit in (*range(61 * 8), size * 4, size * 8 - 1):
            damaged = disk.copy()
            damaged.flip_bit(path, bit)
            log = reopened(damaged)
            if not log.damage:
                _check_prefix(log, intact)
                continue
            (hole,) = log.damage.ranges
            assert (hole.first_offset, hole.end_offset) in offsets(intact)
            assert content(log, 0, hole.first_offset) == content(expected, 0, hole.first_offset)
            assert content(log, hole.end_offset) == content(expected, hole.end_offset)


def test_a_flipped_bit_is_never_served() -> None:
    intact, _ = _expected()
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log)
    log.close()
    random = Random(5)
    for path in sorted(path for path in disk.files if path.endswith(".log")):
        size = len(disk.files[path].data) * 8
        for bit in {0, size // 2, size - 1, *(random.randrange(size) for _ in range(60))}:
            damaged = disk.copy()
            damaged.flip_bit(path, bit)
            again = reopened(damaged, clean=True, recovery_point=log.log_end_offset)
            for offset in range(again.log_end_offset):
                try:
                    data = again.read(Offset(offset), max_bytes=10_000, end_offset=again.log_end_offset)
                except LogCorruptError as error:
                    assert error.path == path
                else:
                    assert data in intact


def test_a_flipped_bit_is_not_served_by_a_running_broker_either() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log)
    path = f"{DIRECTORY}/{0:020d}.log"
    log.read(Offset(0), max_bytes=10, end_offset=log.log_end_offset)
    disk.flip_bit(path, 8 * 100)
    served = []
    with pytest.raises(LogCorruptError) as caught:
        offset = 0
        while True:
            data = log.read(Offset(offset), max_bytes=10_000, end_offset=log.log_end_offset)
            served += offsets(data)
            offset = served[-1][1]
    assert served and caught.value.offset == served[-1][1]
    assert isinstance(caught.value, KafkaStorageError)


@pytest.mark.parametrize("is_indexed", [False, True])
def test_a_damaged_segment_is_searched_once(is_indexed: bool, caplog: pytest.LogCaptureFixture) -> None:
    """A leader with the only copy gets this read repeatedly, and would read the whole segment each time."""
    disk, log, positions = _indexed_log()
    indexed = {position for _, position in _index_entries(log)}
    offset = next(offset for offset in range(20, 40) if (positions[offset] in indexed) == is_indexed)
    disk.flip_bit(f"{DIRECTORY}/{0:020d}.log", 8 * (positions[offset] + 7))  # its base offset
    for _ in range(3):
        with pytest.raises(LogCorruptError):
            log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset)
    assert caplog.text.count("log_damaged") == 1
    assert "log_index_rebuilt" not in caplog.text


@pytest.mark.parametrize("byte", [7, 11, 26], ids=["base offset", "size", "last offset"])
def test_what_lies_behind_a_damaged_batch_can_still_be_read(byte: int) -> None:
    """If this is the only copy, these records are nowhere else."""
    intact, _, positions = _indexed_log()
    for damaged in range(5, 20):
        disk = intact.copy()
        disk.flip_bit(f"{DIRECTORY}/{0:020d}.log", 8 * (positions[damaged] + byte))
        for _ in range(2):
            log = reopened(disk, INDEXED, clean=True, recovery_point=40)
            for _ in range(2):
                assert offsets(log.read(Offset(39), max_bytes=1, end_offset=Offset(40))) == [(39, 40)]
                with pytest.raises(LogCorruptError):
                    log.read(Offset(damaged), max_bytes=1, end_offset=Offset(40))
                assert log.max_timestamp() == (1_039, 39)
            log.close()


INDEXED = LogConfig(index_interval_bytes=100)


def _indexed_log() -> tuple[FakeFileSystem, PartitionLog, list[int]]:
    """A log with forty batches in one segment, closed and opened again, and the position of each batch."""
    disk = FakeFileSystem()
    log = new_log(disk, INDEXED)
    positions = []
    for number in range(40):
        positions.append(log.size_bytes)
        append(log, b"%d" % number, timestamp=1_000 + number)
    log.close()
    return disk, reopened(disk, INDEXED, clean=True, recovery_point=40), positions


def _index_entries(log: PartitionLog) -> list[tuple[int, int]]:
    index = log.segments.active.offset_index
    return list(index.entry.iter_unpack(index.loaded))


def test_segments_below_the_recovery_point_are_not_scanned() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log)
    log.close()
    end = log.log_end_offset
    disk.flip_bit(f"{DIRECTORY}/{0:020d}.log", 8 * 100)
    assert not reopened(disk, recovery_point=end - 1).damage
    assert reopened(disk, recovery_point=0).damage


@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
@pytest.mark.parametrize("damage", ["missing", "empty", "torn", "zeros", "garbage"])
def test_indexes_are_rebuilt(clean: bool, suffix: str, damage: str) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    for number in range(40):
        append(log, b"%d" % number, timestamp=number * 10)
    before = content(log)
    log.close()
    for path in [path for path in disk.files if path.endswith(suffix)]:
        data = disk.files[path].data
        if damage == "missing":
            del disk.files[path]
        elif damage == "empty":
            data.clear()
        elif damage == "torn":
            data.extend(b"\1\2\3")
        elif damage == "zeros":
            data.extend(bytes(240))
        else:
            data[:] = Random(1).randbytes(24 * 5)
    again = reopened(disk, clean=clean, recovery_point=40)
    assert content(again) == before
    for number in range(40):
        assert again.read(Offset(number), max_bytes=1, end_offset=Offset(40))
        assert again.offset_for_timestamp(number * 10 - 5) == (number * 10, number)
    append(again, b"more")
    assert content(again).startswith(before)


@pytest.mark.rules("14")
def test_epochs_that_recovery_has_from_the_batches_are_written_down() -> None:
    """A follower without any epoch never learns where its log diverges from the leader's."""
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, b"value", epoch=3)
    disk.files[f"{DIRECTORY}/leader-epoch-checkpoint"].data[:] = b"0\n0\n"  # a power failure has lost the last change
    again = reopened(disk)
    assert again.derived.epoch_cache.entries == ((3, 0),)
    again.close()
    assert reopened(disk, clean=True, recovery_point=1).derived.epoch_cache.entries == ((3, 0),)


@pytest.mark.rules("12")
@pytest.mark.parametrize("clean", [True, False])
def test_a_log_of_which_all_was_deleted_still_knows_its_last_epoch(clean: bool) -> None:
    """Otherwise no leader could tell it that its log diverges, and it would append after its own last records."""
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log)
    end = log.log_end_offset
    log.advance_log_start_to(end)
    assert log.derived.epoch_cache.entries == ((2, end),)
    log.close()
    for _ in range(2):
        again = reopened(disk, clean=clean, recovery_point=end, log_start_offset=end)
        assert again.derived.epoch_cache.entries == ((2, end),)
        assert again.shortening is None


def test_a_log_start_that_goes_back_takes_the_epochs_along() -> None:
    """The power fails during DeleteRecords, before the state file or the checkpoint has the log start."""
    disk = FakeFileSystem()
    log = new_log(disk, LogConfig())
    _fill(log)
    end, epochs = log.log_end_offset, log.derived.epoch_cache.entries
    before = log.state.stored
    for start in (epochs[1].start_offset + 1, end):
        log.advance_log_start_to(Offset(start))
        log.state.write(before)
        for _ in range(2):
            again = reopened(disk, LogConfig())
            assert (again.log_start_offset, again.log_end_offset) == (0, end)
            assert again.derived.epoch_cache.entries == epochs


@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
def test_indexes_that_go_bad_under_a_running_broker_are_rebuilt(suffix: str) -> None:
    """Searches by time need the indexes too. A truncation shortens them after the log file, and must not stop there."""
    intact, log, _ = _indexed_log()
    before = content(log)
    for look in (
        lambda log: log.offset_for_timestamp(1_020) == (1_020, 20),
        lambda log: log.advance_log_start_to(Offset(39)) and log.max_timestamp() == (1_039, 39),
        lambda log: log.truncate_to(Offset(20)) or (log.log_end_offset == 20 and before.startswith(content(log))),
    ):
        disk = intact.copy()
        log = reopened(disk, INDEXED, clean=True, recovery_point=40)
        disk.files[f"{DIRECTORY}/{0:020d}{suffix}"].data[:] = b"garbage"
        assert look(log)
        log.close()
        again = reopened(disk, INDEXED, clean=True, recovery_point=log.log_end_offset)
        assert again.segments.active.largest == log.segments.active.largest


def test_an_old_index_that_was_rebuilt_has_the_newest_record() -> None:
    """Otherwise searches by time would miss it after the next start, and retention would delete it early."""
    config = LogConfig(segment_bytes=2_000, index_interval_bytes=300)
    disk = FakeFileSystem()
    log = new_log(disk, config)
    while log.segment_count < 3:
        append(log, b"x", timestamp=1_000 + log.log_end_offset)
    old = next(iter(log.segments))
    newest = old.largest
    log.close()
    log = reopened(disk, config, clean=True, recovery_point=log.log_end_offset)
    disk.files[old.offset_index.path].data[:] = b"garbage"
    assert log.read(Offset(5), max_bytes=1, end_offset=log.log_end_offset)
    log.close()
    log = reopened(disk, config, clean=True, recovery_point=log.log_end_offset)
    assert log.offset_for_timestamp(newest[0]) == newest


def test_a_flipped_bit_in_an_offset_index_misleads_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    intact, log, _ = _indexed_log()
    size = len(_index_entries(log)) * 8
    pread = FakeFileSystem.pread

    def as_the_system_does(disk: FakeFileSystem, descriptor: int, size: int, position: int, /) -> bytes:
        if position < 0:
            raise OSError(errno.EINVAL, "invalid argument")
        return pread(disk, descriptor, size, position)

    monkeypatch.setattr(FakeFileSystem, "pread", as_the_system_does)
    for byte in range(16, size - 16):
        disk = intact.copy()
        disk.flip_bit(f"{DIRECTORY}/{0:020d}.index", 8 * byte + 7)
        log = reopened(disk, INDEXED, clean=True, recovery_point=40)
        for number in range(0, 40, 3):
            assert log.offset_for_timestamp(1_000 + number) == (1_000 + number, number)
        log.truncate_to(Offset(25))
        assert offsets(content(log))[-1] == (24, 25)


def test_an_index_entry_that_misleads_is_found_out() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    for number in range(40):
        append(log, b"%d" % number)
    before = content(log)
    log.close()
    for path in [path for path in disk.files if path.endswith(".index") and len(disk.files[path].data) >= 8]:
        disk.files[path].data[-1] ^= 1
    again = reopened(disk, clean=True, recovery_point=40)
    assert again.log_end_offset == 40
    for number in range(40):
        assert offsets(again.read(Offset(number), max_bytes=1, end_offset=Offset(40)))[0][0] == number
    assert content(again) == before


@pytest.mark.parametrize("clean", [True, False])
def test_a_torn_epoch_checkpoint_is_rebuilt_from_the_batches(clean: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log)
    log.close()
    path = f"{DIRECTORY}/leader-epoch-checkpoint"
    text = bytes(disk.files[path].data)
    assert text == b"0\n3\n0 0\n1 13\n2 27\n"
    for size in range(len(text)):
        disk.files[path].data = bytearray(text[:size])
        again = reopened(disk, clean=clean, recovery_point=log.log_end_offset)
        assert again.derived.epoch_cache.entries == log.derived.epoch_cache.entries
        assert bytes(disk.files[path].data) == text
    del disk.files[path]
    assert reopened(disk, clean=clean).derived.epoch_cache.entries == log.derived.epoch_cache.entries


def test_a_torn_snapshot_is_rebuilt_from_the_batches() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log)
    log.close()
    states = log.derived.producers.encode()
    for path in [path for path in disk.files if path.endswith(".snapshot")]:
        del disk.files[path].data[-3:]
    again = reopened(disk, clean=True, recovery_point=log.log_end_offset)
    assert again.derived.producers.encode() == states


def test_an_epoch_without_batches_is_forgotten_with_the_process() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, epoch=2)
    log.assign_epoch(LeaderEpoch(5), log.log_end_offset)
    assert reopened(disk).derived.epoch_cache.entries == ((2, 0),)


def _with_a_last_epoch_without_batches() -> FakeFileSystem:
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, epoch=2)
    log.assign_epoch(LeaderEpoch(5), log.log_end_offset)
    log.close()
    return disk


def test_a_clean_start_forgets_such_an_epoch_without_waiting_for_the_disk() -> None:
    disk = _with_a_last_epoch_without_batches()
    disk.fail_next("sync")
    for _ in range(2):
        assert reopened(disk, clean=True, recovery_point=1).derived.epoch_cache.entries == ((2, 0),)


@pytest.mark.rules("14")
@pytest.mark.parametrize("epoch", [2, 4, 6, 10])
def test_the_next_append_removes_that_epoch_from_the_checkpoint(epoch: int) -> None:
    disk = _with_a_last_epoch_without_batches()
    log = reopened(disk, clean=True, recovery_point=1)
    append(log, epoch=epoch)
    again = reopened(disk, recovery_point=1)
    assert (again.log_end_offset, again.derived.epoch_cache.entries) == (2, log.derived.epoch_cache.entries)


def test_a_new_epoch_needs_no_new_file_while_the_checkpoint_fits_into_a_sector() -> None:
    disk, path = FakeFileSystem(), f"{DIRECTORY}/leader-epoch-checkpoint"
    log = new_log(disk)
    append(log, epoch=0)
    for epoch in range(1, 120):
        before = disk.files[path]
        append(log, epoch=epoch)
        assert (disk.files[path] is before) == (len(disk.files[path].data) <= 512)
    assert disk.files[path] is not before
    assert reopened(disk).derived.epoch_cache.entries == log.derived.epoch_cache.entries


@pytest.mark.rules("18")
@pytest.mark.parametrize("closes", [False, True])
def test_a_flush_syncs_an_epoch_that_a_killed_process_has_not_synced(closes: bool) -> None:
    disk, path = FakeFileSystem(), f"{DIRECTORY}/leader-epoch-checkpoint"
    log = new_log(disk)
    append(log, epoch=1)
    log.unsynced.flush_now(log.log_end_offset)
    append(log, epoch=2)
    disk.crash()
    log = reopened(disk, recovery_point=1)
    append(log, epoch=2)
    if closes:
        log.close()
    else:
        asyncio.run(log.flush())
    assert disk.files[path].durable == b"0\n2\n1 0\n2 1\n"


def test_a_checkpoint_that_cannot_be_overwritten_is_replaced() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, epoch=1)
    disk.fail_next("pwrite", path_end="leader-epoch-checkpoint")
    append(log, epoch=2)
    assert bytes(disk.files[f"{DIRECTORY}/leader-epoch-checkpoint"].data) == b"0\n2\n1 0\n2 1\n"


def test_a_truncation_interrupted_by_a_crash_is_completed() -> None:
    # The epoch checkpoint is older than the log: the end of the log contradicts it, and is truncated.
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, b"a", epoch=1)
    append(log, b"b", epoch=2)
    disk.files[f"{DIRECTORY}/leader-epoch-checkpoint"].data = bytearray(b"0\n1\n1 0\n")
    assert reopened(disk).log_end_offset == 1


def test_leftovers_of_deletions_and_rewrites_are_removed() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log)
    log.close()
    for name in (f"{0:020d}.log.deleted", "leader-epoch-checkpoint.tmp", f"{999:020d}.index", f"{999:020d}.timeindex"):
        disk.open(f"{DIRECTORY}/{name}", create=True)
    again = reopened(disk, clean=True, recovery_point=log.log_end_offset)
    names = [path.rpartition("/")[2] for path in disk.files]
    assert not [name for name in names if name.endswith((".deleted", ".tmp")) or "999" in name]
    assert again.log_end_offset == log.log_end_offset


def test_a_log_whose_segments_are_gone_starts_at_its_log_start() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    _fill(log)
    for path in [path for path in disk.files if path.endswith(".log")]:
        del disk.files[path]
    again = reopened(disk, log_start_offset=17)
    assert (again.log_start_offset, again.log_end_offset) == (17, 17)
    append(again, b"new", epoch=8)
    assert offsets(content(again)) == [(17, 18)]


def test_a_log_that_ends_below_its_log_start_shows_nothing_of_the_rest() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, b"a")
    append(log, b"b")
    again = reopened(disk, log_start_offset=5)
    assert (again.log_start_offset, again.log_end_offset) == (5, 5)
    append(again, b"c", epoch=4)
    assert offsets(content(again)) == [(5, 6)]


def test_the_log_start_is_kept() -> None:
    disk = FakeFileSystem()
    log = new_log(disk, SMALL)
    _fill(log)
    log.advance_log_start_to(Offset(5))
    log.close()
    again = reopened(disk, clean=True, recovery_point=log.log_end_offset, log_start_offset=5)
    assert again.log_start_offset == 5
    assert again.derived.epoch_cache.entries == log.derived.epoch_cache.entries
