"""A damaged range is recorded, the rest is served, and the batches of another log are put in its place (rule 39)."""

import errno
from collections.abc import Callable
from contextlib import suppress
from random import Random

import pytest
from harness.fake_file_system import FakeFileSystem, Killed
from harness.keyed_logs import CleanedDisk, append_keyed, run_in_line, table
from harness.log_builder import DIRECTORY, NOW_MS, append, content, end, new_log, offsets, reopened, write
from harness.record_batches import record_batch
from harness.retention import expire
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.log.formats.epoch_cache import EpochCache, EpochEntry
from klamm.broker.log.formats.text_files import DAMAGE_FILE, read_topic_id
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.upkeep.log_repair import LogRepair
from klamm.broker.log.upkeep.repair_piece import PeerLog, checked_piece, empty_piece, epochs_with
from klamm.broker.log.upkeep.scrub import scrub_log
from klamm.broker.replication.retention.rule import Limits
from klamm.node.process.file_system import write_file_atomically
from klamm.proto.errors import CorruptRecordError, KafkaStorageError
from klamm.proto.identifiers import LeaderEpoch, Offset
from klamm.proto.records.batch import filler, parse_header

pytestmark = pytest.mark.job("slow")

CONFIG = LogConfig(segment_bytes=1_000, index_interval_bytes=200, segment_index_bytes=4096)
COUNT = 40
GAP_END = 6 * 10**14
type Harm = Callable[[FakeFileSystem, str], None]


def _filled() -> tuple[FakeFileSystem, PartitionLog]:
    disk = FakeFileSystem()
    log = new_log(disk, CONFIG)
    for number in range(COUNT):
        append(log, b"%02d" % number, b"more", epoch=number // 15, timestamp=1_000 + number)
    log.close()
    return disk, _reopened(disk)


def _reopened(disk: FakeFileSystem) -> PartitionLog:
    return reopened(disk, CONFIG, clean=True, recovery_point=2 * COUNT, log_start_offset=0)


def _path(log: PartitionLog, number: int) -> str:
    return list(log.segments)[number].path


def _scrub(log: PartitionLog) -> list[tuple[int, int]]:
    return [(each.first_offset, each.end_offset) for each in run_in_line(scrub_log(log))]


def _repair(log: PartitionLog, peer: PartitionLog, max_bytes: int = 1 << 20) -> int:
    """Returns the bytes that were copied."""
    size = 0
    while log.damage.ranges:
        damaged = log.damage.ranges[0]
        offset = max(damaged.first_offset, log.log_start_offset)
        records = peer.read(Offset(offset), max_bytes=max_bytes, end_offset=peer.log_end_offset)
        about = PeerLog(True, peer.state.has_gaps, peer.compaction.cleaned_to, peer.state.cleaned_by)
        is_start = offset == log.log_start_offset
        piece = checked_piece(
            records, offset, damaged.end_offset, epochs=log.derived.epoch_cache, peer=about, is_log_start=is_start
        )
        assert run_in_line(LogRepair(log).apply(damaged, piece, NOW_MS)) and damaged not in log.damage.ranges
        size += len(piece.records)
    run_in_line(LogRepair(log).rebuild_state())
    return size


def _served(log: PartitionLog) -> dict[int, bytes]:
    found = {}
    for offset in range(log.log_start_offset, log.log_end_offset):
        with suppress(LogCorruptError):
            found[offset] = log.read(Offset(offset), max_bytes=0, end_offset=log.log_end_offset)
    return found


def _wipe(disk: FakeFileSystem, path: str) -> None:
    disk.files[path].data[100:400] = bytes(300)


def _shorten(disk: FakeFileSystem, path: str) -> None:
    del disk.files[path].data[130:]


HARMS: dict[str, Harm] = {
    "bit": lambda disk, path: disk.flip_bit(path, 8 * 150),
    "base offset": lambda disk, path: disk.flip_bit(path, 8 * 7),
    "length": lambda disk, path: disk.flip_bit(path, 8 * 11),
    "epoch": lambda disk, path: disk.flip_bit(path, 8 * 15 + 3),
    "zeros": _wipe,
    "sector": lambda disk, path: disk.fail_sector(path, 0, 200),
    "short": _shorten,
    "deleted": lambda disk, path: disk.remove(path),
}


@pytest.mark.rules("39")
@pytest.mark.parametrize("max_bytes", [0, 1 << 20], ids=["by batch", "at once"])
@pytest.mark.parametrize("number", [0, 1, -1], ids=["first", "middle", "active"])
@pytest.mark.parametrize("harm", HARMS)
def test_the_rest_is_served_and_the_range_is_repaired(harm: str, number: int, max_bytes: int) -> None:
    (_, peer), (disk, log) = _filled(), _filled()
    intact = _served(peer)
    HARMS[harm](disk, _path(log, number))
    served = _served(log)
    (damaged,) = log.damage.ranges
    assert served == {
        offset: intact[offset] for offset in intact if not damaged.first_offset <= offset < damaged.end_offset
    }
    assert _repair(log, peer, max_bytes) == len(content(peer, damaged.first_offset, damaged.end_offset))
    assert _served(log) == intact and not log.damage and not _scrub(log)
    assert f"{DIRECTORY}/{DAMAGE_FILE}" not in disk.files
    for each in (log, peer):
        append(each, b"next", epoch=2, timestamp=2_000)
    log.close()
    again = _reopened(disk)
    assert content(again) == content(peer) and not _scrub(again)
    assert [again.offset_for_timestamp(1_000 + n) for n in range(COUNT)] == [(1_000 + n, 2 * n) for n in range(COUNT)]


@pytest.mark.rules("39")
@pytest.mark.parametrize("harm", HARMS)
def test_the_scrub_finds_what_no_reader_has_met(harm: str) -> None:
    disk, log = _filled()
    assert not _scrub(log)
    HARMS[harm](disk, _path(log, 1))
    for segment in log.segments:
        segment.close_file()
    assert len(_scrub(log)) == len(log.damage.ranges) == 1


@pytest.mark.rules("39")
@pytest.mark.parametrize("harm", ["bit", "sector", "short"])
def test_a_crash_at_any_step_of_a_repair_loses_nothing(harm: str) -> None:
    _, peer = _filled()
    intact = _served(peer)
    for steps in range(100):
        disk, log = _filled()
        HARMS[harm](disk, _path(log, 1))
        before = _served(log)
        disk.changes_until_kill = steps
        with suppress(Killed):
            _repair(log, peer)
            break
        if harm == "bit":  # a power failure of the fake disk would shorten a file that was only overwritten
            disk.crash()
        else:
            disk.power_failure(Random(steps))
        again = _reopened(disk)
        assert before.items() <= _served(again).items() <= intact.items()
        _repair(again, peer)
        assert _served(again) == intact
    assert 0 < steps < 99


def test_a_restart_remembers_where_the_damage_is() -> None:
    disk, log = _filled()
    HARMS["bit"](disk, _path(log, 1))
    found = _scrub(log)
    log.close()
    assert [(each.first_offset, each.end_offset) for each in _reopened(disk).damage.ranges] == found != []


def test_a_disk_that_does_not_take_the_bytes_in_place_gets_a_new_file() -> None:
    (_, peer), (disk, log) = _filled(), _filled()
    path = _path(log, 1)
    HARMS["bit"](disk, path)
    _scrub(log)
    old = disk.files[path]
    disk.fail_next("pwrite", errno.EIO, path_end=".log")
    _repair(log, peer)
    assert disk.files[path] is not old and content(log) == content(peer)


def test_a_repair_that_finds_no_space_changes_nothing() -> None:
    (_, peer), (disk, log) = _filled(), _filled()
    HARMS["sector"](disk, _path(log, 1))
    before = _served(log)
    disk.fail_next("pwrite", errno.ENOSPC, path_end=".log.tmp")
    with pytest.raises(KafkaStorageError):
        _repair(log, peer)
    assert _served(log) == before and log.failure is None
    assert not [path for path in disk.files if path.endswith(".tmp")]
    _repair(log, peer)
    assert content(log) == content(peer)


@pytest.mark.parametrize("number", [1, -1], ids=["middle", "active"])
def test_a_file_that_is_deleted_while_it_is_open_is_written_again_without_a_peer(number: int) -> None:
    disk, log = _filled()
    intact = content(log)
    disk.remove(_path(log, number))
    log.lost_files.check()
    (segment,) = log.damage.differing
    assert run_in_line(LogRepair(log).restore_file(segment, NOW_MS)) and not log.damage
    log.close()
    assert content(_reopened(disk)) == intact


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_open", [True, False], ids=["from the open files", "from a peer"])
def test_a_folder_that_is_deleted_while_the_log_is_open_is_made_again(is_open: bool) -> None:
    (_, peer), (disk, log) = _filled(), _filled()
    for segment in log.segments:
        segment.close_file()
        if is_open:
            segment.descriptor()
    disk.lose_folder(DIRECTORY)
    log.lost_files.check()
    for segment in tuple(log.damage.differing):
        assert run_in_line(LogRepair(log).restore_file(segment, NOW_MS))
    assert (_repair(log, peer) == 0) == is_open
    assert not log.damage and read_topic_id(disk, DIRECTORY) == log.topic_id
    log.close()
    assert content(_reopened(disk)) == content(peer)


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_open", [True, False], ids=["from the open files", "from a peer"])
@pytest.mark.parametrize("lost", ["folder", "files"])
def test_a_compacted_log_that_is_written_again_still_knows_of_its_gaps(lost: str, is_open: bool) -> None:
    own, peer = CleanedDisk(), CleanedDisk()
    for each in (own, peer):
        for number in range(60):
            append_keyed(each.log, (b"key %d" % (number if number % 3 else 0), b"%d" % number))
        assert each.clean()
    disk, log = own.disk, own.log
    for segment in log.segments:
        segment.close_file()
        if is_open:
            segment.descriptor()
    disk.lose_folder(log.directory)
    if lost == "files":
        disk.make_folder(log.directory)
    log.lost_files.check()
    run_in_line(LogRepair(log).restore_open_files(NOW_MS))
    _repair(log, peer.log)
    again = own.restarted(clean=True).log
    assert not _scrub(again) and table(again) == table(peer.log)
    assert again.state.cleaned_by == log.state.cleaned_by and again.state.removed_below == log.state.removed_below


def _set_aside(disk: FakeFileSystem) -> list[bytes]:
    return [data for path, data in disk.contents().items() if "-stray/" in path and path.endswith(".log")]


@pytest.mark.rules("40")
@pytest.mark.parametrize("number", [1, -1], ids=["middle", "active"])
@pytest.mark.parametrize("copy", ["intact", "short", "foreign"])
def test_a_stop_keeps_only_an_intact_copy_that_was_put_over_a_damaged_segment(number: int, copy: str) -> None:
    disk, log = _filled()
    intact, path = content(log), _path(log, number)
    data = disk.contents()[path]
    HARMS["bit"](disk, path)
    assert _scrub(log)
    damaged = disk.contents()[path]
    other = {"intact": data, "short": data[: parse_header(data).size_bytes], "foreign": disk.contents()[_path(log, 0)]}
    write_file_atomically(disk, path, other[copy])
    run_in_line(LogRepair(log).restore_open_files(NOW_MS))
    log.close()
    if copy == "intact":
        assert content(_reopened(disk)) == intact and not _set_aside(disk)
    else:
        assert (disk.contents()[path], _set_aside(disk)) == (damaged, [other[copy]])


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_open", [True, False])
def test_a_file_that_is_moved_over_an_empty_segment_is_set_aside(is_open: bool) -> None:
    disk, log = _filled()
    log.roll(NOW_MS)
    segment, data = log.segments.active, disk.contents()[_path(log, 0)]
    segment.descriptor()
    if not is_open:
        segment.close_file()
    write_file_atomically(disk, segment.path, data)
    log.lost_files.check()
    assert run_in_line(LogRepair(log).restore_file(segment, NOW_MS)) and not log.damage
    assert (disk.contents()[segment.path], _set_aside(disk)) == (b"", [data])


def test_a_repair_does_not_make_a_data_folder_that_is_gone() -> None:
    disk, log = _filled()
    content(log)
    disk.lose_folder("/data")
    log.lost_files.check()
    with pytest.raises(KafkaStorageError, match="cannot be written again"):
        run_in_line(LogRepair(log).restore_file(log.damage.differing[0], NOW_MS))
    assert not disk.is_folder("/data")


def test_a_truncation_within_a_damaged_range_keeps_the_log_end_right() -> None:
    (_, peer), (disk, log) = _filled(), _filled()
    HARMS["zeros"](disk, _path(log, -1))
    ((first, _),) = _scrub(log)
    for each in (log, peer):
        each.truncate_to(Offset(first + 2))
        append(each, b"next", epoch=3)
    assert _scrub(log) == [(first, first + 2)]
    with pytest.raises(LogCorruptError):
        append(log, b"idempotent", epoch=3, producer_id=1, base_sequence=0)
    _repair(log, peer)
    assert content(log) == content(peer)
    append(log, b"idempotent", epoch=3, producer_id=1, base_sequence=0)


@pytest.mark.rules("39")
def test_nothing_is_served_that_depends_on_a_damaged_marker_until_it_is_repaired() -> None:
    disk, peer = FakeFileSystem(), new_log(FakeFileSystem(), CONFIG)
    log = new_log(disk, CONFIG)
    for each in (log, peer):
        write(each, 7, b"aborted")
        marker = each.size_bytes
        end(each, 7, commits=False)
        write(each, 7, b"committed", sequence=1)
        end(each, 7)
        append(each, b"plain")
        append(each, b"truncated")
    disk.flip_bit(_path(log, 0), 8 * (marker + 45))
    log.truncate_to(Offset(5))
    log.close()
    log = reopened(disk, CONFIG, clean=True, recovery_point=5)  # with a snapshot that lacks the marker
    with pytest.raises(LogCorruptError):
        log.damage.check_outcomes(content(log, 0, 1))
    log.damage.check_outcomes(content(log, 4, 5))
    _repair(log, peer)
    assert not log.damage and log.last_stable_offset(Offset(5)) == 5
    assert log.aborted_transactions(Offset(0), Offset(5)) == [(7, 0)]


def test_retention_waits_at_a_range_that_may_be_repaired() -> None:
    disk, log = _filled()
    HARMS["bit"](disk, _path(log, 1))
    _scrub(log)
    base_offset = list(log.segments)[1].base_offset
    expire(log, NOW_MS, log.log_end_offset, Limits(retention_ms=1))
    assert log.log_start_offset == base_offset
    log.damage.unrepairable = frozenset(log.damage.ranges)
    expire(log, NOW_MS, log.log_end_offset, Limits(retention_ms=1))
    assert log.log_start_offset == log.log_end_offset and not log.damage


def test_the_scrub_rebuilds_an_index_that_does_not_fit() -> None:
    disk, log = _filled()
    path = _path(log, 1).replace(".log", ".index")
    before = bytes(disk.files[path].data)
    disk.flip_bit(path, 8 * 15)
    assert not _scrub(log)
    assert disk.files[path].data == before


@pytest.mark.rules("39")
@pytest.mark.parametrize("compacted", ["this log", "the peer", "both"])
@pytest.mark.parametrize("harm", ["bit", "short"])
def test_a_peer_may_have_compacted_more_or_less(harm: str, compacted: str) -> None:
    own, peer = CleanedDisk(), CleanedDisk()
    for disk in (own, peer):
        for number in range(60):
            append_keyed(disk.log, (b"key %d" % (number if number % 3 else 0), b"%d" % number))
    expected = table(peer.log)
    assert compacted == "the peer" or own.clean()
    assert compacted == "this log" or peer.clean()
    HARMS[harm](own.disk, _path(own.log, 0))
    assert _scrub(own.log) and not own.clean()
    _repair(own.log, peer.log)
    assert table(own.log) == expected and not _scrub(own.log)
    own = own.restarted(clean=True)
    own.clean()
    assert table(own.log) == expected and not _scrub(own.log)


@pytest.mark.rules("39")
@pytest.mark.parametrize("max_bytes", [0, 1 << 20], ids=["by batch", "at once"])
@pytest.mark.parametrize("harm", ["short", "deleted"])
def test_a_range_in_which_the_log_starts_is_repaired(harm: str, max_bytes: int) -> None:
    (_, peer), (disk, log) = _filled(), _filled()
    log.advance_log_start_to(Offset(6))
    HARMS[harm](disk, _path(log, 0))
    assert _scrub(log)
    _repair(log, peer, max_bytes)
    assert content(log) == content(peer, 6) and not _scrub(log)


@pytest.mark.rules("39")
@pytest.mark.parametrize("max_bytes", [0, 1 << 20], ids=["by batch", "at once"])
@pytest.mark.parametrize("harm", ["zeros", "short"])
@pytest.mark.parametrize("keys", ["abaaacdea", "abaaaaaaa"])
def test_a_range_is_repaired_if_the_log_starts_in_a_gap_of_the_peer(keys: str, harm: str, max_bytes: int) -> None:
    own, peer = CleanedDisk(), CleanedDisk()
    for disk in (own, peer):
        for key in keys:
            append_keyed(disk.log, (key.encode(), b"value"))
        disk.log.advance_log_start_to(Offset(3))
        disk.log.roll(NOW_MS)
    assert peer.clean()
    HARMS[harm](own.disk, _path(own.log, 0))
    assert _scrub(own.log)
    _repair(own.log, peer.log, max_bytes)
    assert table(own.log) == table(peer.log) and not _scrub(own.log)
    own = own.restarted(clean=True)
    assert table(own.log) == table(peer.log) and not _scrub(own.log)
    own.clean()
    assert table(own.log) == table(peer.log) and not own.log.damage


# -- the checks of a piece

EPOCHS = EpochCache([EpochEntry(LeaderEpoch(1), Offset(0)), EpochEntry(LeaderEpoch(3), Offset(10))])


def _batches(*bases: int, epoch: int = 3) -> bytes:
    return b"".join(bytes(record_batch([b"a", b"b"], base_offset=base, leader_epoch=epoch)) for base in bases)


@pytest.mark.rules("39")
@pytest.mark.parametrize(
    "records",
    [_batches(10, epoch=2), _batches(12), _batches(9), _batches(10, 12, 14), _batches(10)[:-1] + b"!", bytes(100)],
    ids=["another history", "a gap", "begins before", "ends after", "a wrong CRC", "zeros"],
)
def test_batches_that_do_not_fit_are_refused(records: bytes) -> None:
    with pytest.raises(CorruptRecordError):
        checked_piece(records, 10, 15, epochs=EPOCHS, peer=PeerLog(), is_log_start=False)


def test_a_peer_with_the_same_history_corrects_where_an_epoch_begins() -> None:
    records = _batches(10, epoch=1) + _batches(12, epoch=2)
    piece = checked_piece(records, 10, 14, epochs=EPOCHS, peer=PeerLog(shares_history=True), is_log_start=False)
    assert epochs_with(piece, EPOCHS) == ((1, 0), (2, 12), (3, 14))


def test_offsets_that_a_peer_has_given_up_are_trimmed_to_the_range() -> None:
    piece = checked_piece(filler(10, 30, 3), 12, 14, epochs=EPOCHS, peer=PeerLog(), is_log_start=False)
    assert offsets(piece.records) == [(12, 14)]


def _with_gap() -> tuple[FakeFileSystem, PartitionLog]:
    disk = FakeFileSystem()
    log = new_log(disk, CONFIG)
    append(log, b"old", epoch=0)
    far_apart = b"".join(filler(end - 1, end, 0) for end in (1 + 2**31, GAP_END + 1 - 2**31, GAP_END))
    log.append_as_follower(far_apart, now_ms=NOW_MS, gaps=True)
    for _ in range(COUNT):
        append(log, b"new", epoch=1)
    return disk, log


def test_the_loss_of_the_first_file_after_a_gap_is_noticed() -> None:
    disk, log = _with_gap()
    _, peer = _with_gap()
    path = log.segments.containing(GAP_END).path
    log.close()
    disk.remove(path)

    again = reopened(disk, CONFIG, clean=True, recovery_point=GAP_END + COUNT, log_start_offset=0)
    with pytest.raises(LogCorruptError):
        content(again, GAP_END, GAP_END + COUNT)
    _repair(again, peer)
    assert content(again) == content(peer)


@pytest.mark.parametrize("way", ["by batch", "at once", "given up"])
def test_damage_at_the_start_of_a_gap_is_repaired_without_filling_the_gap(way: str) -> None:
    disk, log = _with_gap()
    _, peer = _with_gap()
    disk.flip_bit(_path(log, 1), 8 * 40)
    (offset_range,) = _scrub(log)

    if way == "given up":
        piece = empty_piece(*offset_range, log.derived.epoch_cache, has_gaps=True)
        assert run_in_line(LogRepair(log).apply(log.damage.ranges[0], piece, NOW_MS))
    else:
        _repair(log, peer, 0 if way == "by batch" else 1 << 20)
    assert not log.damage.ranges
    log.close()

    again = reopened(disk, CONFIG)
    assert not _scrub(again)
    assert content(again, GAP_END, GAP_END + 1) == content(peer, GAP_END, GAP_END + 1)
    for segment in again.segments:
        for _, next_offset in offsets(bytes(disk.files[segment.path].data)):
            assert next_offset - segment.base_offset <= 2**31
