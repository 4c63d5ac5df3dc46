"""Several log directories: where logs go, and what a start makes of disks that were added, lost or changed."""

import asyncio
import errno
from collections.abc import Callable, Coroutine
from typing import Any
from uuid import UUID

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import SMALL, append
from harness.several_disks import KEY, NAME, filled, opened, places, registered, stop
from harness.virtual_loop import run_virtual
from klamm.broker.log.disks.replaced_logs import note_replaced
from klamm.broker.log.errors import DirectoryFailedError, LogDirectoryError
from klamm.proto.controller_pb2 import DISK_FULL
from klamm.proto.errors import ErrorCode, KafkaStorageError
from klamm.proto.identifiers import Offset, TopicPartition


def run(work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    run_virtual(lambda _: work())


def used_disk() -> FakeFileSystem:
    """After a clean stop in epoch 1: t-0 is in /a and starts at offset 2, and t-1 is in /b."""
    disk = FakeFileSystem()

    async def use() -> None:
        dirs = registered(disk)
        filled(dirs, 12).advance_log_start_to(Offset(2))
        filled(dirs, 3, 1)
        await stop(dirs)

    run(use)
    return disk


def test_new_logs_are_spread_and_avoid_a_full_disk() -> None:
    dirs = registered(FakeFileSystem())
    for number in range(4):
        filled(dirs, 0, number)
    assert places(dirs) == ["/a/t-0", "/a/t-2", "/b/t-1", "/b/t-3"]
    dirs.gauges[0].ran_out(0)
    assert [filled(dirs, 0, number).directory for number in (4, 5)] == ["/b/t-4", "/b/t-5"]
    assert [log.disk.is_full for log in dirs.logs.values()] == [True] * 2 + [False] * 4
    report = dirs.disk_report(1)
    assert report is not None and (report.state, report.crowded) == (DISK_FULL, True)


def test_a_log_is_created_where_it_was_asked_for_or_on_the_next_disk_that_works() -> None:
    disk = FakeFileSystem()
    dirs = registered(disk)
    assert dirs.move(NAME, "/c") is ErrorCode.LOG_DIR_NOT_FOUND
    assert dirs.move(NAME, "/b/") is ErrorCode.REPLICA_NOT_AVAILABLE
    assert filled(dirs, 0).directory == "/b/t-0"
    disk.fail_next("make_folder")
    assert filled(dirs, 0, 1).directory == "/b/t-1"


def test_a_single_directory_names_no_others() -> None:
    disk = FakeFileSystem()
    dirs = registered(disk, "/a")
    properties = dirs.managers[0].claim.properties
    assert (properties.siblings, properties.broker_directory_id) == ((), None)
    assert dirs.log_dir_id == dirs.managers[0].log_dir_id


@pytest.mark.rules("46")
def test_an_added_disk_changes_neither_the_id_nor_the_clean_stop() -> None:
    disk = used_disk()
    before = opened(disk.copy()).log_dir_id
    dirs = opened(disk, "/c", "/a", "/b")
    assert (dirs.log_dir_id, dirs.previous_broker_epoch, dirs.missing) == (before, 1, ["/c"])
    dirs.set_cluster_id("cluster")
    dirs.forget_missing()
    disk.crash()
    assert opened(disk.copy(), "/c", "/a", "/b").missing == []
    assert opened(disk, "/c").log_dir_id == before


@pytest.mark.rules("46")
@pytest.mark.parametrize("how", ["emptied", "left out", "dead", "nameless"])
def test_a_missing_disk_is_remembered_until_nothing_waits_for_it(how: str) -> None:
    disk = used_disk()
    before, folders = opened(disk.copy()).log_dir_id, ("/b",) if how == "left out" else ()
    if how == "emptied":
        disk.lose_folder("/a")
    elif how == "dead":
        disk.dead_folders.add("/a")
    elif how == "nameless":
        disk.overwrite("/a/meta.properties", b"\xff")
        disk.overwrite("/a/meta.properties.copy", None)
    has_failed = how in ("dead", "nameless")
    assert opened(disk.copy() if how != "dead" else disk, *folders).previous_broker_epoch == 1
    for _ in range(2):
        disk.crash()
        dirs = registered(disk, *folders)
        assert (dirs.log_dir_id, dirs.missing, places(dirs)) == (before, ["/a"], ["/b/t-1"])
        assert dirs.has_failed_at_start == has_failed == ("/a" in dirs.failures)
    dirs.forget_missing()
    disk.crash()
    assert opened(disk, *folders).missing == ["/a"] * has_failed


@pytest.mark.rules("46")
def test_a_disk_with_nothing_but_its_name_and_its_markers_counts_as_missing() -> None:
    disk = used_disk()
    disk.lose_folder("/a/t-0")
    for path in [path for path in disk.files if path.startswith("/a/") and path.endswith("checkpoint")]:
        disk.overwrite(path, None)
    dirs = opened(disk)
    assert (dirs.missing, dirs.previous_broker_epoch) == (["/a"], None)


@pytest.mark.rules("19")
def test_a_disk_that_was_away_makes_the_stop_unclean() -> None:
    disk = used_disk()
    run(lambda: stop(registered(disk, "/b", epoch=2), 2))
    dirs = opened(disk)
    assert (dirs.previous_broker_epoch, dirs.killed_broker_epoch, dirs.missing) == (None, None, [])


def test_directories_that_do_not_belong_together_are_refused_and_unlocked() -> None:
    disk = used_disk()
    disk.copy_folder("/a", "/copy")
    registered(disk, "/other")
    disk.crash()
    with pytest.raises(LogDirectoryError, match="one of /a and /copy is a copy of the other"):
        opened(disk, "/a", "/copy")
    with pytest.raises(LogDirectoryError, match="never used /a and /other together"):
        opened(disk, "/a", "/other")
    disk.dead_folders.add("/a")
    with pytest.raises(DirectoryFailedError, match="No other directory has data of this broker"):
        opened(disk, "/a", "/new")
    assert disk.open_count == 0


@pytest.mark.rules("46")
def test_the_checkpoint_follows_a_folder_that_was_moved_by_hand() -> None:
    disk = used_disk()
    disk.move_folder("/a/t-0", "/b/t-0")
    crashed = disk.copy()
    dirs = opened(disk)
    assert (places(dirs), dirs.previous_broker_epoch) == (["/b/t-0", "/b/t-1"], 1)
    dirs.managers[0].checkpointer.write()
    disk.crash()
    dirs = opened(disk)
    assert (dirs.logs[KEY].log_start_offset, dirs.logs.high_watermark(KEY)) == (2, 12)

    last = max(path for path in crashed.files if path.startswith("/b/t-0/") and path.endswith(".log"))
    crashed.overwrite(last, None)
    dirs = opened(crashed)
    assert (dirs.previous_broker_epoch, dirs.logs[KEY].missing_up_to) == (None, 12)


@pytest.mark.rules("19")
def test_a_log_without_any_checkpoint_is_not_reported_as_clean() -> None:
    disk = used_disk()
    disk.move_folder("/a/t-0", "/b/t-0")
    dirs = opened(disk, "/b")
    assert (dirs.logs[KEY].log_end_offset, dirs.previous_broker_epoch) == (12, None)


@pytest.mark.rules("40")
def test_a_deleted_folder_is_missed_wherever_its_log_begins_again() -> None:
    disk = used_disk()
    disk.lose_folder("/a/t-0")
    dirs = opened(disk)
    dirs.move(NAME, "/b")
    log = filled(dirs, 0)
    assert (log.directory, log.checkpointed.missing_up_to, dirs.previous_broker_epoch) == ("/b/t-0", 12, None)
    assert dirs.take_short_log(log) is not None


@pytest.mark.rules("46")
@pytest.mark.parametrize("target", ["/b/t-0", "/b/t.bak-0"])
def test_a_copy_on_another_disk_is_set_aside(target: str) -> None:
    disk = used_disk()
    disk.copy_folder("/a/t-0", target)

    async def check() -> None:
        dirs = opened(disk)
        assert (places(dirs), dirs.previous_broker_epoch) == (["/a/t-0", "/b/t-1"], None)
        (entry,) = await dirs.set_aside_folders.entries()
        assert entry.log_dir == "/b"
        assert (await dirs.set_aside_folders.read(entry.topic_partition, entry.id, 0, 0)).data
        await dirs.set_aside_folders.drop(entry.topic_partition, entry.id)
        assert not await dirs.set_aside_folders.entries()

    run(check)


@pytest.mark.rules("46")
@pytest.mark.parametrize(("count", "epoch", "kept"), [(5, 0, "/a/t-0"), (15, 0, "/b/t-0"), (5, 3, "/b/t-0")])
def test_a_disk_that_comes_back_wins_only_if_it_has_all_records(count: int, epoch: int, kept: str) -> None:
    disk = used_disk()
    dirs = registered(disk, "/b", epoch=2)
    filled(dirs, count, epoch=epoch)
    run(lambda: stop(dirs, 2))
    assert opened(disk, positions={"/a": 1, "/b": 2}).logs[KEY].directory == kept


@pytest.mark.rules("46")
def test_a_log_that_was_given_up_gives_way_although_its_disk_was_used_last() -> None:
    disk = used_disk()
    dirs = registered(disk, "/b", epoch=2)
    note_replaced(dirs.working, KEY, 5)
    filled(dirs, 5, epoch=3)
    run(lambda: stop(dirs, 2))
    assert opened(disk, positions={"/a": 3, "/b": 2}).logs[KEY].directory == "/b/t-0"


@pytest.mark.rules("46")
def test_a_disk_that_dies_takes_only_its_own_logs() -> None:
    disk = used_disk()

    async def check() -> None:
        dirs, failed = registered(disk, epoch=2), []
        dirs.start(on_event=lambda key, _: failed.append(key))
        disk.fail_next("sync", path_end=".klamm_probe")
        disk.fail_next("pwrite", errno.ENOSPC, path_end="/b/.klamm_probe")
        await asyncio.sleep(12)
        assert not dirs.failures
        disk.dead_folders.add("/a")
        await asyncio.sleep(6)
        assert (list(dirs.failures), failed) == (["/a"], [KEY])
        with pytest.raises(KafkaStorageError):
            append(dirs.logs[KEY])
        filled(dirs, 1, 1)
        assert dirs.move(TopicPartition("t", 1), "/a") is dirs.move(NAME, "/b") is ErrorCode.KAFKA_STORAGE_ERROR
        dirs.delete(KEY)
        assert dirs.create("t", UUID(int=8), 0, SMALL).directory == "/b/t-0"
        await dirs.shutdown(clean=False)

    run(check)
    disk.dead_folders.clear()
    dirs = opened(disk, positions={"/a": 1, "/b": 2})
    assert (dirs.killed_broker_epoch, places(dirs)) == (None, ["/b/t-0", "/b/t-1"])


def test_a_disk_that_is_unmounted_fails_although_its_mount_point_takes_files() -> None:
    disk = used_disk()

    async def check() -> None:
        dirs = registered(disk, epoch=2)
        dirs.start()
        disk.lose_folder("/a")
        disk.make_folder("/a")
        await asyncio.sleep(6)
        assert "no longer mounted" in dirs.failures["/a"]
        await dirs.shutdown(clean=False)

    run(check)
