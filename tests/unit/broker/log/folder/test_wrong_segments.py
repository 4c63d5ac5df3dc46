"""Rule 40: a segment that contradicts a current summary is set aside, and an old summary costs no good segment."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from itertools import count

import pytest
from harness.damaged_folder import FIRST, SUMMARY, Folder, base_of, ends_of, ranges, segments_of, set_aside
from harness.fake_clock import FakeClock
from harness.fake_file_system import Killed
from harness.keyed_logs import append_keyed, run_in_line
from harness.log_builder import content
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.segments.segment_summary import read_summary
from klamm.proto.identifiers import BrokerEpoch, Offset

pytestmark = pytest.mark.job("slow")

STATE = "/data/t-0/klamm-state"


@pytest.mark.rules("40")
@pytest.mark.parametrize("epoch", [1, 2])
@pytest.mark.parametrize("start", [2, 4])
def test_a_foreign_segment_is_noticed_after_records_were_deleted(start: int, epoch: int) -> None:
    folder = Folder()
    folder.write("abcd")
    folder.write("uvwxyz", 1, epoch=epoch)
    folder.log().advance_log_start_to(Offset(start))
    foreign = folder.copy_over(FIRST)
    assert (set_aside(folder.disk), folder.log().log_end_offset) == ([foreign], start)


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed", "running"])
@pytest.mark.parametrize("keys", ["xxxxyz", "xxxxy", "xxxxxxyz", "xxyz", "uvwxyz"])
def test_a_foreign_compacted_segment_of_any_size_is_noticed(keys: str, stop: str) -> None:
    folder = Folder()
    for partition, each in enumerate(("aabcde", keys)):
        folder.write(each, partition)
        folder.compact(partition)
        folder.write("f", partition)
    foreign = folder.copy_over(FIRST, stop=stop)
    folder.log().damage.check_identity(folder.log().segments.containing(0))
    assert (set_aside(folder.disk), ranges(folder.log())) == ([foreign], [(0, 6)])


@pytest.mark.rules("40")
@pytest.mark.parametrize("keys", ["x", "xyz"])
def test_a_foreign_last_segment_of_a_compacted_log_is_noticed(keys: str) -> None:
    folder = Folder()
    for partition, each in enumerate(("cd", keys)):
        folder.write("aab", partition)
        folder.compact(partition)
        folder.write(each, partition)
    foreign = folder.copy_over(segments_of(folder.disk, "t")[-1])
    assert (set_aside(folder.disk), folder.log().log_end_offset) == ([foreign], 3)


def with_longer_neighbour() -> Folder:
    """Partition 0 has segments at 0 and 2, and ends at 5. Partition 1 has them at 0, 3, 6 and 9."""
    folder = Folder()
    for partition, segments in enumerate((("ab", "cde"), ("opq", "rst", "uvw", "xyz"))):
        for keys in segments:
            if folder.log(partition).log_end_offset:
                folder.roll(partition)
            folder.write(keys, partition)
    return folder


def from_neighbour(files: dict[str, bytes], *endings: str) -> dict[str, bytes]:
    copied = {path: data for path, data in files.items() if "/t-1/0" in path and path.endswith(endings)}
    return {path.replace("/t-1/", "/t-0/"): data for path, data in copied.items()}


@pytest.mark.rules("40")
@pytest.mark.parametrize("base_offsets", [(9,), (3,), (3, 6, 9)])
def test_foreign_segments_after_the_end_of_a_clean_stop_are_set_aside(base_offsets: tuple[int, ...]) -> None:
    folder = with_longer_neighbour()
    before = folder.log().read(Offset(2), max_bytes=1 << 20, end_offset=Offset(5))
    folder.restart(lambda files: from_neighbour(files, *(f"{each}.log" for each in base_offsets)))
    assert (folder.log().log_end_offset, ranges(folder.log())) == (5, [])
    assert folder.log().read(Offset(2), max_bytes=1 << 20, end_offset=Offset(5)) == before
    assert len(set_aside(folder.disk)) == len(base_offsets)


@pytest.mark.rules("40")
def test_an_old_copy_over_the_folder_of_a_killed_broker_does_not_make_its_newest_segment_foreign() -> None:
    folder, old = Folder(index_interval_bytes=4096), dict[str, bytes]()
    folder.write("ab")
    folder.restart(lambda files: old.update(files) or {})
    folder.write("cd")
    folder.roll()
    folder.write("ef")
    folder.restart(lambda _: old, "killed")
    assert (folder.log().log_end_offset, ranges(folder.log()), set_aside(folder.disk)) == (6, [(2, 4)], [])


@pytest.mark.rules("40")
def test_a_last_segment_that_continues_a_foreign_one_is_set_aside() -> None:
    folder = with_longer_neighbour()
    folder.restart(lambda files: from_neighbour(files, "6.log", "6.summary", "9.log"), "killed")
    assert (folder.log().log_end_offset, ranges(folder.log())) == (5, [])
    assert len(set_aside(folder.disk)) == 2


@pytest.mark.rules("40")
def test_the_newest_segment_stays_after_a_foreign_one_with_the_bounds_of_its_predecessor() -> None:
    folder = Folder()
    for keys in ("ax", "by"):
        folder.manager.checkpointer.write()
        for partition, key in enumerate(keys):
            folder.write(key, partition)
            folder.roll(partition)
    folder.write("c")
    folder.disk.crash()  # before the next checkpoint
    for path, data in from_neighbour(folder.disk.contents(), "01.log", "01.summary").items():
        folder.disk.overwrite(path, data)
    folder.start()
    assert (folder.log().log_end_offset, ranges(folder.log())) == (3, [(1, 2)])


@pytest.mark.rules("40")
def test_a_foreign_segment_that_begins_earlier_is_noticed() -> None:
    folder = Folder()
    folder.write("ab")
    folder.roll()
    folder.write("cde")
    folder.write("uvwxyz", 1)
    foreign = folder.copy_over(segments_of(folder.disk, "t")[-1], FIRST.replace("/t-0/", "/t-1/"))
    assert (set_aside(folder.disk), folder.log().log_end_offset) == ([foreign], 2)
    (entry,) = run_in_line(folder.manager.set_aside_folders.entries())
    assert entry.first_offset == 0  # an export leaves out what is below


@pytest.mark.rules("39")
@pytest.mark.parametrize("stop", ["clean", "killed", "running"])
@pytest.mark.parametrize(("interval", "count", "kept"), [(1, 1, 1), (1, 4, 4), (100, 4, 2), (4096, 4, 1)])
def test_a_compacted_segment_that_is_truncated_between_batches_keeps_what_its_index_confirms(
    interval: int, count: int, kept: int, stop: str
) -> None:
    folder = Folder(interval)
    folder.write("abbcdefg")
    folder.compact()
    intact = folder.disk.contents()[FIRST]
    truncated, ends = intact[: ends_of(intact)[count - 1]], ends_of(intact)
    folder.restart(lambda _: {FIRST: truncated}, stop)
    for _ in range(2):
        assert folder.disk.contents()[FIRST] == intact[: ends[kept - 1]]
        assert ranges(folder.log()) == [([1, 3, 4, 5][kept - 1], 8)]
        assert set_aside(folder.disk) == [truncated[ends[kept - 1] :]] * (kept < count)
        folder.restart(lambda _: {}, "killed")


@pytest.mark.rules("41")
@pytest.mark.parametrize("interval", [1, 100, 4096])
def test_an_old_version_that_ends_early_does_not_pass_for_a_truncated_one(interval: int) -> None:
    folder = Folder(interval)
    folder.write("abc")
    folder.roll()
    older = folder.disk.contents()[FIRST]
    folder.write("bdef")
    folder.compact()
    assert [base_of(path) for path in segments_of(folder.disk, "t")] == [0, 7]
    folder.restart(lambda _: {FIRST: older})
    assert (set_aside(folder.disk), ranges(folder.log())) == ([older[ends_of(older)[0] :]], [(1, 7)])


def compacted_again(keys: str) -> Callable[[Folder], None]:
    def change(folder: Folder) -> None:
        folder.write(keys)
        folder.compact()

    return change


def rewritten(folder: Folder) -> None:
    folder.log().truncate_to(Offset(0))
    folder.write("wxyz", epoch=2)


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed"])
@pytest.mark.parametrize("is_merged", [False, True])
@pytest.mark.parametrize("change", [*map(compacted_again, ("a", "b", "d", "abcd", "z")), rewritten])
def test_an_old_summary_costs_no_good_file(change: Callable[[Folder], None], is_merged: bool, stop: str) -> None:
    """The tombstone gets its delete horizon, so that compaction can even make the file larger."""
    folder = Folder()
    folder.write("ab")
    folder.write("c", value=None)
    folder.write("d")
    folder.roll()
    older = folder.disk.contents()[SUMMARY]
    if not is_merged:
        folder.log().config = folder.config = LogConfig(segment_bytes=300, compacted=True, min_cleanable_dirty_ratio=0)
    change(folder)
    expected = content(folder.log())
    folder.restart(lambda _: {SUMMARY: older}, stop)
    assert (content(folder.log()), set_aside(folder.disk), ranges(folder.log())) == (expected, [], [])


@pytest.mark.rules("40")
@pytest.mark.parametrize(("stop", "is_rolled"), [("clean", False), ("clean", True), ("killed", True)])
@pytest.mark.parametrize("offset", [0, 2])
def test_an_old_summary_is_not_trusted_because_a_rewritten_segment_has_its_size(
    offset: int, stop: str, is_rolled: bool
) -> None:
    folder = Folder(4096)
    folder.write("abcd")
    folder.roll()
    older = folder.disk.contents()[SUMMARY]
    folder.log().truncate_to(Offset(offset))
    folder.write("wxyz"[offset:], epoch=2)
    if is_rolled:
        folder.roll()
    expected = (content(folder.log()), folder.log().derived.epoch_cache.entries, [])
    folder.restart(lambda _: {SUMMARY: older}, stop)
    assert (content(folder.log()), folder.log().derived.epoch_cache.entries, set_aside(folder.disk)) == expected


@pytest.mark.rules("40")
def test_an_old_summary_is_not_trusted_because_a_compacted_segment_has_its_size() -> None:
    """The delete horizon of the tombstone is so near that it takes no space."""
    folder = Folder()
    folder.log().config = folder.config = replace(folder.config, delete_retention_ms=0)
    append_keyed(folder.log(), (b"a", None), epoch=1, timestamp=FakeClock().wall_ms())
    folder.roll()
    before = folder.disk.contents()
    assert run_in_line(folder.manager.cleaner.clean_filthiest())
    expected = content(folder.log())
    assert expected != before[FIRST] and len(expected) == len(before[FIRST])
    folder.restart(lambda _: {SUMMARY: before[SUMMARY]})
    assert (content(folder.log()), set_aside(folder.disk)) == (expected, [])


@pytest.mark.rules("41")
@pytest.mark.parametrize("stop", ["clean", "killed"])
def test_segments_from_before_a_join_stay_and_are_marked_as_old(stop: str) -> None:
    folder = Folder()
    for keys in ("ab", "ac"):
        folder.write(keys)
        folder.roll()
    older = {path: data for path, data in folder.disk.contents().items() if path.endswith(".log")}
    expected = content(folder.log())
    assert run_in_line(folder.manager.cleaner.clean_filthiest())
    folder.restart(lambda _: {}, stop)
    assert not folder.log().state.is_in_doubt
    for changes in (older, {}):  # the first start replaces the summary that showed it
        folder.restart(lambda _, changes=changes: changes, stop)  # type: ignore[misc]
        log = folder.log()
        assert (content(log), set_aside(folder.disk), ranges(log)) == (expected, [], [])
        assert (log.state.has_stale_segments, log.compaction.cleaned_to) == (True, 0)


def with_old_files(what: str) -> Folder:
    """A stopped broker. Files from before a compaction that joined two segments were copied into its log."""
    folder = Folder()
    for keys in ("ab", "ac"):
        folder.write(keys)
        folder.roll()
    older = {path: data for path, data in folder.disk.contents().items() if "/t-0/" in path and data}
    assert run_in_line(folder.manager.cleaner.clean_filthiest())
    folder.write("x")
    folder.roll()
    assert run_in_line(folder.manager.shutdown(broker_epoch=BrokerEpoch(7)))
    for path, data in older.items():
        if what == "all files" or path.endswith(".log"):
            folder.disk.overwrite(path, data)
    if what == "segments, and no state file":
        folder.disk.overwrite(STATE, None)
    return folder


@pytest.mark.rules("41")
@pytest.mark.parametrize("what", ["segments", "all files", "segments, and no state file"])
def test_a_start_that_is_killed_at_any_step_does_not_forget_stale_segments(what: str) -> None:
    folder = with_old_files(what)
    stopped = folder.disk.copy()
    folder.start()
    expected = folder.log().state.stored
    assert folder.log().state.has_stale_segments
    for changes in count():
        folder.disk = stopped.copy()
        folder.disk.changes_until_kill = changes
        with suppress(Killed):
            folder.start()
            break
        folder.disk.crash()
        folder.start()
        stored = folder.log().state.stored
        assert stored._replace(generation=expected.generation) == expected, changes


@pytest.mark.rules("41")
def test_a_folder_that_is_an_old_copy_as_a_whole_is_not_in_doubt() -> None:
    folder = Folder()
    folder.write("aab")
    folder.compact()
    older, expected = folder.disk.contents(), content(folder.log())
    folder.write("bc")
    folder.compact()
    assert run_in_line(folder.manager.shutdown(broker_epoch=BrokerEpoch(7)))
    folder.disk.lose_folder("/data/t-0")
    folder.restart(lambda _: {path: data for path, data in older.items() if "/t-0/" in path}, "stopped")
    log = folder.log()
    assert (content(log), log.state.is_in_doubt, log.state.cleaned_by) == (expected, False, 3)


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_state_lost", [False, True])
def test_an_old_summary_costs_no_segment_if_only_the_checkpoint_shows_its_age(is_state_lost: bool) -> None:
    folder = Folder()
    folder.write("aabc")
    folder.roll()
    older = folder.disk.contents()
    assert run_in_line(folder.manager.cleaner.clean_filthiest())
    expected = content(folder.log())
    folder.restart(lambda _: {SUMMARY: older[SUMMARY], STATE: b"" if is_state_lost else older[STATE]})
    assert (content(folder.log()), set_aside(folder.disk), ranges(folder.log())) == (expected, [], [])


@pytest.mark.rules("40")
def test_a_summary_that_a_power_failure_brings_back_after_a_swap_costs_no_segment() -> None:
    """The disk may keep the new segment's name, and lose the removal of the old summary."""
    for changes in count():
        folder = Folder()
        folder.write("aabc")
        folder.roll()
        folder.manager.checkpointer.write()
        older = folder.disk.contents()[SUMMARY]
        folder.disk.changes_until_kill = changes
        with suppress(Killed):
            assert run_in_line(folder.manager.cleaner.clean_filthiest())
            break
        folder.disk.crash()
        folder.disk.overwrite(SUMMARY, older)
        folder.disk.overwrite(STATE, folder.disk.files[STATE].durable)
        folder.start()
        assert (set_aside(folder.disk), ranges(folder.log()), folder.log().state.is_in_doubt) == ([], [], False)


@pytest.mark.rules("41")
@pytest.mark.parametrize("stop", ["clean", "killed"])
def test_a_generation_that_a_full_disk_did_not_take_is_no_sign_of_old_files(stop: str) -> None:
    folder = Folder()
    folder.write("aabc")
    folder.compact()
    folder.write("de")
    folder.disk.capacity, folder.disk.overwrites_in_place = 0, False
    folder.log().truncate_to(Offset(5))
    folder.disk.heal()
    folder.log().roller.begin_segment(Offset(5), folder.log().config, 0)  # which writes a summary
    folder.restart(lambda _: {}, stop)
    assert not folder.log().state.is_in_doubt
    assert not [message for _, message in folder.manager.rebuilt.take() if STATE in message]


def with_segments_to_compact(segments: int) -> Folder:
    """Compaction will replace each of these segments on its own."""
    folder = Folder()
    for index in range(segments):
        folder.write("a" + chr(ord("A") + index) + chr(ord("b") + index))
        folder.roll()
    folder.log().config = replace(folder.config, segment_bytes=folder.log().segments.containing(0).size + 10)
    return folder


@pytest.mark.parametrize("fails", [False, True])
def test_a_compaction_renews_the_summaries_once_however_it_ends(fails: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    folder, opened = with_segments_to_compact(20), []
    log, real_open = folder.log(), folder.disk.open
    generation = log.state.stored.generation

    def noting_open(path: str, *, create: bool = False, read_only: bool = False) -> int:
        opened.append(path)
        return real_open(path, create=create, read_only=read_only)

    monkeypatch.setattr(folder.disk, "open", noting_open)
    if fails:
        folder.disk.fail_next("sync", path_end=".log.cleaned", skip=10)
    assert run_in_line(folder.manager.cleaner.clean_filthiest()) != fails
    assert log.state.stored.generation >= generation + 10
    assert sum(path.endswith(".summary") for path in opened) <= 2 * 20
    summaries = [read_summary(folder.disk, segment.summary_path) for segment in list(log.segments)[:-1]]
    assert {summary.generation for summary in summaries} == {log.state.stored.generation}


@pytest.mark.rules("40")
def test_the_old_summaries_that_a_killed_compaction_leaves_are_no_sign_of_old_files() -> None:
    for changes in count():
        folder = with_segments_to_compact(3)
        folder.disk.changes_until_kill = changes
        with suppress(Killed):
            assert run_in_line(folder.manager.cleaner.clean_filthiest())
            break
        folder.disk.crash()
        folder.restart(lambda _: {}, "killed")
        log = folder.log()
        assert (set_aside(folder.disk), ranges(log), log.state.is_in_doubt, log.log_end_offset) == ([], [], False, 9)
