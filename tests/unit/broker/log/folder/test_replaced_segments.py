"""Rule 40: a file that takes a segment's place while the broker runs is not served, compacted or summarized."""

import errno
from collections.abc import Callable
from contextlib import suppress

import pytest
from harness.damaged_folder import FIRST, Folder, ends_of, ranges, set_aside
from harness.keyed_logs import run_in_line
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.upkeep.log_repair import LogRepair
from klamm.broker.log.upkeep.repair_piece import Piece
from klamm.broker.log.upkeep.scrub import scrub_log
from klamm.broker.log.views.digest import LogDigest
from klamm.proto.digest_pb2 import DigestReplicaRequest
from klamm.proto.identifiers import Offset

FOREIGN = FIRST.replace("/t-0/", "/t-1/")


def twins(*, is_rolled: bool = True) -> Folder:
    """The batches of both partitions have the same offsets, epochs and sizes."""
    folder = Folder()
    for partition, keys in enumerate(("abcd", "wxyz")):
        folder.write(keys, partition)
        if is_rolled:
            folder.roll(partition)
    return folder


def read(log: PartitionLog, offset: int, max_bytes: int = 1) -> bytes:
    return log.read(Offset(offset), max_bytes=max_bytes, end_offset=log.log_end_offset)


def rename_over(folder: Folder, content: bytes) -> None:
    """As rsync does it. The log keeps the old file open."""
    read(folder.log(), 0)
    folder.disk.overwrite(f"{FIRST}~", content)
    folder.disk.replace(f"{FIRST}~", FIRST)


@pytest.mark.rules("40")
@pytest.mark.parametrize("restart", [None, "clean", "killed"])
@pytest.mark.parametrize("is_rolled", [False, True])
@pytest.mark.parametrize(("offset", "max_bytes"), [(0, 1 << 20), (1, 1), (2, 1)])
def test_no_read_serves_a_file_that_was_copied_over_a_segment(
    offset: int, max_bytes: int, is_rolled: bool, restart: str | None
) -> None:
    folder = twins(is_rolled=is_rolled)
    if restart is not None:
        folder.restart(lambda _: {}, restart)
    read(folder.log(), 0)
    foreign = folder.copy_over(FIRST, stop="running")
    with pytest.raises(LogCorruptError):
        read(folder.log(), offset, max_bytes)
    assert (set_aside(folder.disk), ranges(folder.log())) == ([foreign], [(0, 4)])


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_stray_write", [False, True])
def test_a_newest_segment_that_begins_with_a_foreign_batch_is_set_aside(is_stray_write: bool) -> None:
    folder = Folder()
    folder.write("ab")
    folder.roll()
    folder.write("cdef")
    folder.write("uvwxyz", 1)
    path, before = folder.log().segments.active.path, folder.disk.contents()
    size = ends_of(before[FOREIGN])[0] if is_stray_write else len(before[FOREIGN])
    folder.disk.overwrite(path, before[FOREIGN][:size] + before[path][size:])
    scrub(folder)
    assert ranges(folder.log()) == [(2, 6)]
    assert set_aside(folder.disk) == [before[FOREIGN][:size] + before[path][size:]]


def test_a_read_at_the_end_of_the_log_asks_the_disk_once(monkeypatch: pytest.MonkeyPatch) -> None:
    folder = twins(is_rolled=False)
    read(folder.log(), 0, 1 << 20)
    folder.write("e")
    folder.disk.fail_next("pread", errno.EPERM, skip=1)
    for name in ("status", "is_same_file", "open"):
        monkeypatch.setattr(folder.disk, name, None)
    assert read(folder.log(), 4, 1 << 20)


@pytest.mark.rules("41")
def test_no_read_serves_an_older_version_with_the_same_first_batch() -> None:
    folder = Folder()
    folder.write("abbc")
    older = folder.disk.contents()[FIRST]
    folder.compact()
    folder.disk.overwrite(FIRST, older)
    with pytest.raises(LogCorruptError):
        read(folder.log(), 0, ends_of(older)[1])
    assert set_aside(folder.disk) == [older]


def look_up_time(folder: Folder) -> None:
    with suppress(LogCorruptError):
        assert folder.log().offset_for_timestamp(1_003) == (1_003, 2)


def compact(folder: Folder) -> None:
    assert not run_in_line(folder.manager.cleaner.clean_filthiest())


def scrub(folder: Folder) -> None:
    run_in_line(scrub_log(folder.log()))


def watch(folder: Folder) -> None:
    folder.log().lost_files.check()


def verify(folder: Folder) -> None:
    async def read() -> None:
        await LogDigest(folder.log(), DigestReplicaRequest(end_offset=4), Offset(4)).read()

    run_in_line(read())


@pytest.mark.rules("40")
@pytest.mark.parametrize("use", [look_up_time, compact, scrub, verify])
def test_whoever_uses_a_foreign_segment_notices_it(use: Callable[[Folder], None]) -> None:
    folder = twins()
    foreign = folder.copy_over(FIRST, stop="running")
    use(folder)
    assert (set_aside(folder.disk), ranges(folder.log())) == ([foreign], [(0, 4)])


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_rolled", [False, True])
def test_a_new_summary_does_not_describe_a_foreign_file(is_rolled: bool) -> None:
    folder = twins(is_rolled=False)
    foreign = folder.copy_over(FIRST, stop="running")
    if is_rolled:
        folder.roll()
    folder.restart(lambda _: {})
    assert set_aside(folder.disk) == [foreign]


@pytest.mark.rules("40")
def test_a_foreign_file_does_not_pass_for_the_repair_of_a_damaged_one() -> None:
    """`cp` empties its target first, so a reader may find damage before the foreign batches are there."""
    folder = twins()
    folder.restart(lambda _: {FIRST: b""}, "running")
    foreign = folder.copy_over(FIRST, stop="running")
    folder.log().damage.examine(0)
    assert (set_aside(folder.disk), ranges(folder.log())) == ([foreign], [(0, 4)])


@pytest.mark.rules("40")
def test_a_file_that_is_being_synced_is_not_read_once_it_is_set_aside() -> None:
    folder = twins()
    segment = folder.log().segments.containing(0)
    descriptor = segment.pin()
    folder.copy_over(FIRST, stop="running")
    folder.log().damage.examine(0)
    folder.disk.sync(descriptor)
    open_count = folder.disk.open_count
    segment.unpin()
    assert (ranges(folder.log()), folder.disk.open_count) == ([(0, 4)], open_count - 1)


@pytest.mark.rules("40")
@pytest.mark.parametrize(
    ("use", "is_rolled"),
    [(compact, True), *((use, each) for use in (scrub, verify, watch) for each in (False, True))],
)
def test_a_segment_whose_name_another_file_has_taken_is_written_again(
    use: Callable[[Folder], None], is_rolled: bool
) -> None:
    folder = twins(is_rolled=is_rolled)
    before = folder.disk.contents()
    rename_over(folder, before[FOREIGN])
    use(folder)
    (segment,) = folder.log().damage.differing
    assert run_in_line(LogRepair(folder.log()).restore_file(segment, 0)) and not folder.log().damage
    assert (folder.disk.contents()[FIRST], set_aside(folder.disk)) == (before[FIRST], [before[FOREIGN]])


@pytest.mark.rules("39")
def test_a_repair_does_not_go_into_a_file_without_a_name() -> None:
    folder = twins()
    before, log = folder.disk.contents(), folder.log()
    ends = ends_of(before[FIRST])
    folder.disk.flip_bit(FIRST, 8 * ends[1] - 1)
    log.damage.examine(1)
    rename_over(folder, before[FOREIGN])
    piece = Piece(1, 2, before[FIRST][ends[0] : ends[1]])
    assert run_in_line(LogRepair(log).apply(log.damage.ranges[0], piece, 0)) and not log.damage
    assert folder.disk.contents()[FIRST] == before[FIRST]


@pytest.mark.rules("40")
def test_the_right_file_is_taken_back_if_the_open_one_is_foreign() -> None:
    folder = twins()
    own = folder.disk.contents()[FIRST]
    read(folder.log(), 0)
    folder.copy_over(FIRST, stop="running")
    folder.disk.overwrite(FIRST, None)
    folder.disk.overwrite(FIRST, own)
    assert (read(folder.log(), 0, 1 << 20), set_aside(folder.disk), bool(folder.log().damage)) == (own, [], False)


@pytest.mark.rules("40")
def test_the_summary_of_the_last_stop_does_not_count_against_a_segment_that_has_grown() -> None:
    folder = Folder()
    folder.write("ab")
    folder.restart(lambda _: {})
    log = folder.log()
    log.damage.lose_state(producers_from=0)
    folder.write("cd")
    folder.roll()
    log.damage.state_was_rebuilt()
    log.compaction.will_be_cleaned_by(Offset(4))
    scrub(folder)
    assert (set_aside(folder.disk), ranges(log)) == ([], [])
