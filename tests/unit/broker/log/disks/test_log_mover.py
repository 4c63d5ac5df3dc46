"""Moves of a log between directories, while it is in use and with a crash or an error at every step."""

import asyncio
import gc
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count
from random import Random
from types import FunctionType, MethodType, ModuleType

import pytest
from harness.fake_file_system import FakeFileSystem, Killed
from harness.log_builder import SMALL, append, content, end, write
from harness.retention import delete_below_start
from harness.several_disks import KEY, NAME, filled, opened, places, registered, stop
from harness.virtual_loop import run_virtual
from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.segments.descriptor_pool import DescriptorPool
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, Offset, TopicPartition


async def attempt(dirs: LogDirs, meanwhile: Callable[[int], object] = lambda _: None) -> None:
    """One attempt of the move of t-0. `meanwhile` is called between its steps, with their number."""
    mover, numbers = dirs.mover, count()
    may_go_on = mover._may_go_on

    def interrupted(move: object) -> bool:
        meanwhile(next(numbers))
        return may_go_on(move)  # type: ignore[arg-type]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(mover, "_may_go_on", interrupted)
        await mover._attempt(mover._moves[KEY])


def files_of(disk: FakeFileSystem, folder: str) -> dict[str, bytes]:
    return {path.removeprefix(folder): data for path, data in disk.contents().items() if path.startswith(f"{folder}/")}


def texts_in(log: PartitionLog) -> Iterator[str]:
    """All strings that a log and its parts hold."""
    seen, left = set(), [log]
    others = (type, ModuleType, FunctionType, FakeFileSystem, LogManager, DescriptorPool)
    while left:
        each = left.pop()
        if isinstance(each, str):
            yield each
        elif id(each) not in seen and not isinstance(each, (*others, MethodType)):
            seen.add(id(each))
            left += gc.get_referents(each)


@pytest.mark.rules("46")
def test_a_log_moves_with_all_its_files_while_it_grows_and_loses_expired_segments() -> None:
    async def main(_: object) -> None:
        disk = FakeFileSystem()
        dirs = registered(disk)
        log = filled(dirs, 20)
        write(log, 5)
        end(log, 5, commits=False)
        log.compaction.will_be_cleaned_by(Offset(3))

        def use(step: int) -> None:
            if step < 40:
                filled(dirs, 1, epoch=step // 10)
            if step == 4:
                log.advance_log_start_to(Offset(12))
                assert delete_below_start(log)

        assert dirs.move(NAME, "/b") is ErrorCode.NONE
        await attempt(dirs, use)
        (old,) = (each for each in disk.folders if each.startswith("/a/t-0"))
        before = {name: data for name, data in files_of(disk, old).items() if not name.endswith(".deleted")}
        assert (places(dirs), files_of(disk, "/b/t-0")) == (["/b/t-0"], before)
        assert not [each for each in texts_in(log) if each.startswith("/a")]
        assert log.disk is dirs.gauges[1]
        disk.lose_folder(old)
        records = content(filled(dirs, 10, epoch=9))
        assert len(log.aborted_transactions(Offset(12), log.log_end_offset)) == 1
        await stop(dirs)
        dirs = opened(disk)
        assert (content(dirs.logs[KEY]), dirs.previous_broker_epoch, list(dirs.rebuilt.take())) == (records, 1, [])

    run_virtual(main)


def test_a_topic_with_the_longest_name_can_be_moved() -> None:
    async def main(_: object) -> None:
        disk = FakeFileSystem()
        dirs = registered(disk)
        topic = "x" * 249
        append(dirs.create(topic, KEY.topic_id, 0, SMALL), b"value")
        folders: set[str] = set()
        assert dirs.move(TopicPartition(topic, 0), "/b") is ErrorCode.NONE
        await attempt(dirs, lambda _: folders.update(disk.folders))
        assert places(dirs) == [f"/b/{topic}-0"]
        assert max(len(folder.rpartition("/")[2]) for folder in folders) == 255  # the limit of file systems

    run_virtual(main)


@pytest.mark.rules("46")
@pytest.mark.job("slow")
@pytest.mark.parametrize("loses_power", [False, True])
def test_a_move_survives_a_crash_at_every_step_whichever_disk_is_missing(loses_power: bool) -> None:
    async def crashes(before: FakeFileSystem, changes: int) -> bool:
        disk = before.copy()
        dirs = opened(disk)
        log = dirs.logs[KEY]
        dirs.move(NAME, "/b")
        records, disk.changes_until_kill, has_crashed = content(log), changes, True
        with suppress(Killed):
            await attempt(dirs)
            disk.changes_until_kill, has_crashed = None, False
            records = content(filled(dirs, 1))
            await log.flush()
        disk.power_failure(Random(changes)) if loses_power else disk.crash()
        if not has_crashed:
            assert KEY not in opened(disk.copy(), "/a").logs
        if not loses_power and "/b/t-0" in disk.folders:  # a fake power failure tears a folder that was just renamed
            alone = (opened(disk.copy(), folder).logs.get(KEY) for folder in ("/a", "/b"))
            assert all(content(each, 1) == records for each in alone if each is not None)
        dirs = opened(disk)
        assert content(dirs.logs[KEY]) == records
        assert not any(manager.short_logs for manager in dirs.managers)
        return has_crashed

    async def main(_: object) -> None:
        before = FakeFileSystem()
        dirs = registered(before)
        filled(dirs, 3).advance_log_start_to(Offset(1))
        await stop(dirs)
        for changes in count():
            if not await crashes(before, changes):
                assert changes > 30
                return

    run_virtual(main)


@pytest.mark.rules("46")
@pytest.mark.parametrize("operation", ["pwrite", "sync", "sync_folder", "replace"])
def test_an_error_at_any_step_leaves_one_intact_log_that_keeps_working(operation: str) -> None:
    async def main(_: object) -> None:
        for skip in count():
            disk = FakeFileSystem()
            dirs = registered(disk)
            filled(dirs, 3)
            dirs.move(NAME, "/b")
            disk.fail_next(operation, skip=skip)
            await attempt(dirs)
            if disk._faults:
                return
            assert not dirs.mover._moves
            records = content(filled(dirs, 1))
            disk.crash()
            assert [content(each) for each in opened(disk).logs.values()] == [records]
            assert len({"/a/t-0", "/b/t-0"} & disk.folders) == 1

    run_virtual(main)


def test_a_truncation_begins_the_copy_again() -> None:
    async def main(_: object) -> None:
        disk = FakeFileSystem()
        dirs = registered(disk)
        log = filled(dirs, 20)
        dirs.move(NAME, "/b")

        def replace_records(step: int) -> None:
            if step == 12:
                log.truncate_to(Offset(2))
                log.assign_epoch(LeaderEpoch(1), Offset(2))
                append(log, b"new", epoch=1)

        await attempt(dirs, replace_records)
        assert places(dirs) == ["/a/t-0"]
        records = content(log)
        await attempt(dirs)
        disk.crash()
        moved = opened(disk).logs[KEY]
        assert (moved.directory, content(moved)) == ("/b/t-0", records)

    run_virtual(main)


@pytest.mark.rules("39")
@pytest.mark.parametrize("how", ["bad sector", "deleted"])
def test_a_damaged_log_waits_for_its_repair(how: str) -> None:
    async def main(_: object) -> None:
        disk = FakeFileSystem()
        dirs = registered(disk)
        log, path = filled(dirs, 20), f"/a/t-0/{0:020}.log"
        disk.fail_sector(path, 0, 512) if how == "bad sector" else disk.overwrite(path, None)
        dirs.move(NAME, "/b")
        await attempt(dirs)
        assert log.damage
        assert (places(dirs), list(dirs.mover._moves)) == (["/a/t-0"], [KEY])

    run_virtual(main)


def test_a_move_is_throttled_outlasts_a_restart_and_can_be_cancelled() -> None:
    async def main(_: object) -> None:
        disk = FakeFileSystem()
        dirs = registered(disk)
        filled(dirs, 20)
        dirs.start()
        dirs.mover.bytes_per_second = 100
        dirs.move(NAME, "/b")
        await asyncio.sleep(3)
        (future,) = dirs.mover.future_logs(dirs.managers[1])
        assert 0 < future.size_bytes < future.log.size_bytes and future.offset_lag > 0
        await stop(dirs)
        dirs = registered(disk, epoch=2)
        dirs.start()
        await asyncio.sleep(1)
        assert places(dirs) == ["/b/t-0"]
        dirs.mover.bytes_per_second = 100
        dirs.move(NAME, "/a")
        await asyncio.sleep(3)
        assert dirs.move(NAME, "/b") is ErrorCode.NONE
        await asyncio.sleep(10)
        assert places(dirs) == ["/b/t-0"]
        assert not [each for each in disk.folders if each.endswith("-future")]
        dirs.gauges[0].ran_out(0)
        assert dirs.move(NAME, "/a") is ErrorCode.KAFKA_STORAGE_ERROR
        await stop(dirs, 2)

    run_virtual(main)
