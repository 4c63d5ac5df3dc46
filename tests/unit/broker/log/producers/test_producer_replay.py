"""The state of the producers after a replay that meets damage below the log start, or a gap."""

from collections.abc import Callable
from unittest.mock import Mock

import pytest
from crc32c import crc32c
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import run_in_line
from harness.log_builder import NOW_MS, append, content, end, new_log, reopened, write
from harness.record_batches import record_batch
from harness.retention import apply_retention
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers.producer_state import ProducerStates
from klamm.broker.log.segments import segment_scan
from klamm.broker.log.upkeep.log_repair import LogRepair
from klamm.broker.log.upkeep.repair_piece import PeerLog, checked_piece
from klamm.broker.log.views.copy_source import producers_at
from klamm.proto.identifiers import Offset
from klamm.proto.records.batch import batches, filler

CONFIG = LogConfig(segment_bytes=100_000, index_interval_bytes=200)
COMMITTED, IDEMPOTENT, OPEN, LATER = 1, 2, 3, 4
MARKER = 3
START = 7
END = 11


def filled() -> tuple[FakeFileSystem, PartitionLog]:
    """One segment with a batch for each offset. The log starts in the middle of the transaction of `OPEN`."""
    disk = FakeFileSystem()
    log = new_log(disk, CONFIG)
    write(log, COMMITTED)
    write(log, OPEN)
    append(log, producer_id=IDEMPOTENT, producer_epoch=0, base_sequence=0)
    assert end(log, COMMITTED).base_offset == MARKER
    append(log, producer_id=IDEMPOTENT, producer_epoch=0, base_sequence=1)
    append(log, producer_id=LATER, producer_epoch=0, base_sequence=0)
    append(log)
    append(log)
    write(log, OPEN, sequence=1)
    append(log)
    append(log)
    log.advance_log_start_to(Offset(START))
    assert log.log_end_offset == END
    return disk, log


def wipe(disk: FakeFileSystem, log: PartitionLog, first_offset: int, end_offset: int) -> None:
    data = disk.files[log.segments.active.path].data
    positions = {header.base_offset: position for position, header in batches(bytes(data))}
    begin, stop = positions[first_offset], positions[end_offset]
    data[begin:stop] = bytes(stop - begin)


def restarted(disk: FakeFileSystem) -> PartitionLog:
    return reopened(disk, CONFIG, log_start_offset=START, kept_power=True)


def repair(log: PartitionLog, peer: PartitionLog) -> None:
    (damaged,) = log.damage.ranges
    offset = max(damaged.first_offset, log.log_start_offset)
    about = PeerLog(True, False, peer.compaction.cleaned_to, peer.state.cleaned_by)
    piece = checked_piece(
        content(peer, offset), offset, damaged.end_offset, epochs=log.derived.epoch_cache, peer=about, is_log_start=True
    )
    assert run_in_line(LogRepair(log).apply(damaged, piece, NOW_MS))
    run_in_line(LogRepair(log).rebuild_state())
    assert not log.damage


def after_a_start(disk: FakeFileSystem, _: PartitionLog) -> ProducerStates:
    return restarted(disk).derived.producers


def after_a_truncation(_: FakeFileSystem, log: PartitionLog) -> ProducerStates:
    log.truncate_to(Offset(END - 1))
    return log.derived.producers


def for_an_upload(_: FakeFileSystem, log: PartitionLog) -> ProducerStates:
    return run_in_line(producers_at(log, END - 1))


type Replay = Callable[[FakeFileSystem, PartitionLog], ProducerStates]
REPLAYS = [after_a_start, after_a_truncation, for_an_upload]


@pytest.mark.rules("17", "T18", "T20")
@pytest.mark.mutant("replay_keeps_state_across_damage")
@pytest.mark.parametrize("replay", REPLAYS)
def test_a_replay_drops_the_state_from_before_damage_below_the_log_start(replay: Replay) -> None:
    disk, log = filled()
    wipe(disk, log, MARKER, MARKER + 2)
    states = replay(disk, log)
    assert set(states) == {LATER, OPEN}
    assert (len(states.transactions), states.transactions.first_offset) == (1, 8)


@pytest.mark.rules("17")
def test_a_producer_whose_last_batch_was_lost_there_can_go_on() -> None:
    disk, log = filled()
    disk.flip_bit(log.segments.active.path, 8 * (log.reader.locate(5)[1] - 1))
    log = restarted(disk)
    assert append(log, epoch=1, producer_id=IDEMPOTENT, producer_epoch=0, base_sequence=2).base_offset == END
    assert append(log, epoch=1, producer_id=LATER, producer_epoch=0, base_sequence=0).duplicate


@pytest.mark.rules("T18", "T20")
@pytest.mark.parametrize("commits", [True, False])
def test_a_transaction_with_readable_records_stays_open_until_its_marker(commits: bool) -> None:
    disk, log = filled()
    wipe(disk, log, MARKER, MARKER + 1)
    log = restarted(disk)
    assert log.last_stable_offset(log.log_end_offset) == 8
    end(log, OPEN, commits=commits)
    expected = [] if commits else [(OPEN, 8)]
    assert log.last_stable_offset(log.log_end_offset) == END + 1
    assert log.aborted_transactions(Offset(START), Offset(END)) == expected
    log.derived.aborted.rebuild(0)
    assert log.aborted_transactions(Offset(START), Offset(END)) == expected
    assert restarted(disk).aborted_transactions(Offset(START), Offset(END)) == expected


@pytest.mark.rules("39", "T18")
@pytest.mark.mutant("replay_keeps_state_across_damage")
def test_a_repair_across_the_log_start_leaves_no_transaction_open() -> None:
    (disk, log), (_, peer) = filled(), filled()
    wipe(disk, log, MARKER, START + 2)
    log = restarted(disk)
    repair(log, peer)
    assert log.last_stable_offset(log.log_end_offset) == 8
    end(log, OPEN)
    assert log.last_stable_offset(log.log_end_offset) == END + 1
    assert not restarted(disk).derived.producers.transactions


@pytest.mark.rules("39", "T20")
@pytest.mark.mutant("replay_drops_state_at_any_damage")
def test_damage_above_the_log_start_keeps_the_state_until_its_repair() -> None:
    (disk, log), (_, peer) = filled(), filled()
    wipe(disk, log, 9, 10)
    log = restarted(disk)
    assert log.damage.lacks_state and log.derived.producers.transactions.first_offset == 1
    repair(log, peer)
    assert log.derived.producers.encode() == peer.derived.producers.encode()


@pytest.mark.rules("36", "T20")
def test_the_state_comes_back_if_the_log_start_is_lowered_past_the_damage() -> None:
    (disk, log), (_, peer) = filled(), filled()
    wipe(disk, log, MARKER, MARKER + 1)
    log = restarted(disk)
    for each in (log, peer):
        LogRepair(each).lower_start(Offset(0), NOW_MS)
    repair(log, peer)
    assert log.derived.producers.encode() == peer.derived.producers.encode()


@pytest.mark.rules("17")
def test_a_snapshot_after_the_damage_keeps_the_state() -> None:
    disk, log = filled()
    wipe(disk, log, MARKER, MARKER + 2)
    log.roll(NOW_MS)
    states = restarted(disk).derived.producers
    assert states.encode() == log.derived.producers.encode()


def with_gap(between: bytes) -> tuple[FakeFileSystem, PartitionLog]:
    """A follower's log with an open transaction at offset 0, and no record from there to its start."""
    disk = FakeFileSystem()
    log = new_log(disk, CONFIG)
    first = record_batch(producer_id=OPEN, producer_epoch=0, base_sequence=0, transactional=True, leader_epoch=0)
    rest = b"".join(bytes(record_batch(base_offset=offset, leader_epoch=0)) for offset in range(START, END))
    log.append_as_follower(bytes(first) + between + rest, now_ms=NOW_MS, gaps=not between, cleaned_by=END)
    log.advance_log_start_to(Offset(START))
    return disk, log


@pytest.mark.rules("17", "T20")
@pytest.mark.mutant("replay_drops_state_at_gaps")
@pytest.mark.parametrize("between", [b"", filler(1, START, 0)], ids=["compacted", "copied"])
@pytest.mark.parametrize("replay", REPLAYS)
def test_a_gap_below_the_log_start_keeps_the_state(replay: Replay, between: bytes) -> None:
    assert replay(*with_gap(between)).open_transaction(OPEN) == 0


@pytest.mark.rules("17", "T20")
def test_a_truncation_into_a_gap_below_the_log_start_keeps_the_state() -> None:
    _, log = with_gap(b"")
    log.truncate_to(Offset(START))
    assert log.log_end_offset == START and log.derived.producers.open_transaction(OPEN) == 0


@pytest.mark.rules("17")
def test_a_wrong_base_offset_in_a_trusted_front_hides_no_later_batch() -> None:
    disk, config = FakeFileSystem(), LogConfig(segment_bytes=100_000, index_interval_bytes=100_000)
    log = new_log(disk, config)
    for sequence in range(202):
        if sequence == 200:
            log.summaries.write_active_if_due(log.derived.producers)
        append(log, producer_id=IDEMPOTENT, producer_epoch=0, base_sequence=sequence)
    disk.flip_bit(log.segments.active.path, 8 * (log.reader.locate(197)[1] + 2))
    started = reopened(disk, config, log_start_offset=0, kept_power=True)
    assert not started.damage, "the start has not read the front"
    assert started.derived.producers.encode() == log.derived.producers.encode()


def test_a_start_checks_the_batches_after_a_trusted_front_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = FakeFileSystem()
    log = new_log(disk, CONFIG)
    for sequence in range(300):
        if sequence == 200:
            log.summaries.write_active_if_due(log.derived.producers)
        append(log, producer_id=IDEMPOTENT, producer_epoch=0, base_sequence=sequence)
    checksums = Mock(wraps=crc32c)
    monkeypatch.setattr(segment_scan, "crc32c", checksums)
    assert reopened(disk, CONFIG, kept_power=True).derived.producers.encode() == log.derived.producers.encode()
    assert 100 <= checksums.call_count < 110


@pytest.mark.rules("17", "T18")
@pytest.mark.parametrize("restarts", [False, True])
def test_a_rebuild_does_not_trust_a_snapshot_that_lacks_batches_of_a_deleted_segment(restarts: bool) -> None:
    disk, log = filled()
    marker = end(log, OPEN).base_offset
    append(log)
    wipe(disk, log, marker, marker + 1)
    log = restarted(disk)
    log.roll(NOW_MS)
    start = log.log_end_offset
    append(log)
    log.advance_log_start_to(start)
    assert apply_retention(log, NOW_MS, log.log_end_offset) == 1
    if restarts:
        log = reopened(disk, CONFIG, log_start_offset=start, kept_power=True)
    run_in_line(LogRepair(log).rebuild_state())
    assert not log.damage and not log.derived.producers.transactions
    assert not reopened(disk, CONFIG, log_start_offset=start, kept_power=True).derived.producers.transactions


@pytest.mark.rules("17", "39")
def test_an_upload_notices_damage_that_reaches_the_log_end() -> None:
    disk, log = filled()
    data = disk.files[log.segments.active.path].data
    begin = log.reader.locate(8)[1]
    data[begin:] = bytes(len(data) - begin)
    with pytest.raises(LogCorruptError):
        run_in_line(producers_at(log, END - 1))


@pytest.mark.rules("17", "T18")
def test_an_upload_does_not_trust_a_snapshot_that_lacks_damaged_batches() -> None:
    disk, log = filled()
    marker = end(log, OPEN).base_offset
    append(log)
    wipe(disk, log, marker, marker + 1)
    log = restarted(disk)
    log.roll(NOW_MS)
    with pytest.raises(LogCorruptError):
        run_in_line(producers_at(log, log.log_end_offset))
    log.advance_log_start_to(log.log_end_offset)
    assert not run_in_line(producers_at(log, log.log_end_offset)).transactions
