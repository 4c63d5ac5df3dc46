"""Rule 40: the state file of a log survives torn writes and a full disk, and is rebuilt if it is lost or old."""

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import CleanedDisk, append_keyed, run_in_line
from harness.log_builder import DIRECTORY, NOW_MS, SMALL, append, content, is_complete_below, new_log, reopened
from harness.retention import apply_retention
from klamm.broker.log.formats.state_file import STATE_FILE, Doubt, FoundState, read_state
from klamm.broker.replication.retention.rule import Limits
from klamm.proto.identifiers import Offset

STATE = f"{DIRECTORY}/{STATE_FILE}"
BLOCK_BYTES = 4096


def test_creating_a_log_does_not_wait_for_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = FakeFileSystem()
    monkeypatch.setattr(disk, "sync_folder", None)
    log = new_log(disk)
    assert (disk.syncs, read_state(disk, DIRECTORY)) == (0, FoundState(log.state.stored, is_intact=True))


@pytest.mark.rules("40")
def test_a_write_that_is_torn_at_any_byte_leaves_the_old_state_or_the_new_one() -> None:
    disk = FakeFileSystem()
    old = new_log(disk).state.stored
    new = old._replace(cleaned_by=7, removed_below=5)
    for size in range(len(new.encode())):
        disk.overwrite(STATE, new.encode()[:size] + old.encode()[size:])
        assert read_state(disk, DIRECTORY).stored in (old, new)


@pytest.mark.rules("40")
@pytest.mark.parametrize("slot", [0, 1])
@pytest.mark.parametrize("is_unreadable", [False, True])
def test_one_damaged_slot_loses_nothing_and_is_rewritten(slot: int, is_unreadable: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    log.state.allow_gaps(9, 2)
    log.state.set_removal_marks(4, 6)
    disk.crash()
    if is_unreadable:
        disk.fail_sector(STATE, slot * BLOCK_BYTES, (slot + 1) * BLOCK_BYTES)
    else:
        disk.flip_bit(STATE, 8 * (slot * BLOCK_BYTES + 60))
    assert reopened(disk).state.stored == log.state.stored
    assert read_state(disk, DIRECTORY) == FoundState(log.state.stored, is_intact=True)


@pytest.mark.rules("36")
@pytest.mark.parametrize("overwrites_in_place", [True, False])
def test_retention_frees_a_full_disk(overwrites_in_place: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk, SMALL)
    for _ in range(20):
        append(log, b"v" * 20)
    disk.capacity, disk.overwrites_in_place = 0, overwrites_in_place
    assert apply_retention(log, NOW_MS, Offset(12), Limits(retention_ms=1)) == 3
    assert read_state(disk, DIRECTORY).stored.log_start_offset == (12 if overwrites_in_place else 0)


def test_a_change_whose_sync_has_failed_is_written_again() -> None:
    disk = FakeFileSystem()
    state = new_log(disk).state
    disk.fail_next("sync", path_end=STATE_FILE)
    with pytest.raises(OSError, match="Input/output"):
        state.allow_gaps(9)
    assert not state.has_gaps
    state.allow_gaps(9)
    assert disk.files[STATE].durable == state.stored.encode()


@pytest.mark.rules("41")
@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.parametrize("compactions_before", [0, 1])
def test_an_old_state_file_is_noticed_and_costs_nothing(clean: bool, compactions_before: int) -> None:
    first, copies = CleanedDisk(), []
    for _ in range(2):
        copies.append(first.disk.contents()[STATE])
        for index in range(60):
            append_keyed(first.log, (b"key-%d" % (index % 5), b"%d" % index))
        assert first.clean()
    expected, cleaned_by = content(first.log), first.log.state.cleaned_by
    if clean:
        assert run_in_line(first.manager.shutdown())
    first.disk.crash()
    first.disk.overwrite(STATE, copies[compactions_before])
    second = CleanedDisk(first.disk)
    log = second.log
    assert (content(log), bool(log.damage), log.state.is_in_doubt) == (expected, False, False)
    assert log.state.cleaned_by >= cleaned_by and log.state.removed_below > 0
    assert any(STATE_FILE in message for _, message in second.manager.rebuilt.take())
    assert not list(second.restarted().manager.rebuilt.take())


@pytest.mark.rules("41")
def test_a_rebuilt_state_file_keeps_what_the_other_files_know_of_compaction() -> None:
    leader, follower = CleanedDisk(), CleanedDisk()
    for index in range(60):
        append_keyed(leader.log, (b"key-%d" % (index % 5), b"%d" % index), (b"single-%d" % index, b"x"))
    assert leader.clean()
    end = leader.log.log_end_offset
    follower.log.append_as_follower(leader.log.read(Offset(0), max_bytes=1, end_offset=end), gaps=True, cleaned_by=end)
    assert run_in_line(follower.manager.shutdown())
    follower.disk.overwrite(STATE, None)
    log = CleanedDisk(follower.disk).log
    assert (log.state.cleaned_by, is_complete_below(log, log.log_end_offset)) == (end, False)


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_change_that_a_full_disk_did_not_take_is_written_by_the_next_flush(is_closed: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, b"v")
    disk.capacity, disk.overwrites_in_place = 0, False
    log.state.store_if_space(log.state.stored._replace(doubt=Doubt.STALE_SEGMENTS))
    disk.heal()
    if is_closed:
        log.close()
    else:
        run_in_line(log.flush())
    assert log.state.has_stale_segments and disk.files[STATE].durable == log.state.stored.encode()


@pytest.mark.parametrize("is_state_lost", [False, True])
def test_a_log_can_be_emptied_if_there_is_no_space_for_its_state_file(is_state_lost: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, b"v")
    if is_state_lost:
        disk.overwrite(STATE, None)
    disk.capacity, disk.overwrites_in_place = 0, is_state_lost
    log.truncate_fully_and_start_at(Offset(7))
    assert (log.failure, log.log_start_offset, content(log)) == (None, 7, b"")
