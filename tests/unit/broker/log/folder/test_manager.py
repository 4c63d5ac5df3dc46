"""The data folder: lock, owner, clean-shutdown marker, checkpoints, deletions, and what a start does with leftovers."""

import asyncio
import errno
import json
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from random import Random
from uuid import UUID, uuid4

import pytest
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem, Killed
from harness.log_builder import append, content, offsets
from harness.retention import expire
from klamm.base.background import watch_failures
from klamm.base.invariant import InvariantError, invariant
from klamm.broker.log.errors import LogDirectoryError
from klamm.broker.log.folder.config import LogManagerConfig
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.upkeep import deleted_segments
from klamm.broker.replication.retention.rule import Limits
from klamm.node.process.file_system import FileStatus
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import BrokerEpoch, BrokerId, Offset, TopicId, TopicIdPartition

TOPIC_ID = UUID(int=1)
KEY = TopicIdPartition(TOPIC_ID, 0)
CONFIG = LogConfig(segment_bytes=400, index_interval_bytes=100)
type Place = tuple[FakeFileSystem, FakeClock]


@pytest.fixture
def place() -> Place:
    return FakeFileSystem(), FakeClock()


def opened(place: Place, **arguments: object) -> LogManager:
    disk, clock = place
    values = {"node_id": BrokerId(1), "clock": clock, "file_system": disk, "log_config_of": lambda _: CONFIG}
    return LogManager.open("/data", **{**values, **arguments})  # type: ignore[arg-type]


def stop(manager: LogManager, *, clean: bool = True, epoch: int | None = 5) -> bool:
    return asyncio.run(manager.shutdown(clean=clean, broker_epoch=None if epoch is None else BrokerEpoch(epoch)))


def filled(place: Place, count: int = 20) -> LogManager:
    manager = opened(place)
    log = manager.create("t", TOPIC_ID, 0, CONFIG)
    for number in range(count):
        append(log, b"%d" % number, epoch=number // 8, producer_id=2, base_sequence=number)
    return manager


def test_a_clean_stop_is_seen_once(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    before = content(manager.logs[KEY])
    assert manager.previous_broker_epoch is None
    assert stop(manager, epoch=42)
    assert json.loads(bytes(disk.files["/data/.kafka_cleanshutdown"].data)) == {"version": 0, "brokerEpoch": 42}
    again = opened(place)
    assert again.previous_broker_epoch == 42 and again.was_clean
    assert "/data/.kafka_cleanshutdown" not in disk.files
    assert content(again.logs[KEY]) == before
    assert again.log_dir_id == manager.log_dir_id
    disk.crash()
    assert opened(place).previous_broker_epoch is None


def test_a_stop_without_a_new_epoch_keeps_the_old_one(place: Place) -> None:
    assert stop(filled(place), epoch=42)
    assert stop(opened(place), epoch=None)
    assert opened(place).previous_broker_epoch == 42


@pytest.mark.rules("19")
def test_an_empty_log_that_goes_with_the_power_does_not_make_a_clean_stop_unclean(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    manager.create("empty", TopicId(int=2), 0, CONFIG)
    assert stop(manager, epoch=42)
    disk.files["/data/empty-0/partition.metadata"].data.clear()
    assert opened(place).previous_broker_epoch == 42


def test_a_start_that_takes_long_tells_how_far_it_is(place: Place) -> None:
    _, clock = place
    manager = opened(place)
    for partition in range(4):
        manager.create("t", TOPIC_ID, partition, CONFIG)
    stop(manager)

    def slowly(_: str) -> LogConfig:
        clock.advance(6_000)
        return CONFIG

    progress: list[tuple[int, int]] = []
    opened(place, log_config_of=slowly, on_progress=lambda loaded, count: progress.append((loaded, count)))
    assert progress and progress == sorted(progress)
    assert {count for _, count in progress} == {4}


def test_a_start_reports_progress_while_it_recovers_one_long_log(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    disk, _ = place
    opened(place).create("t", TOPIC_ID, 0, CONFIG)
    disk.crash()
    monkeypatch.setattr("klamm.broker.log.folder.startup.PROGRESS_MS", 0)
    progress: list[tuple[int, int]] = []
    has_reported = threading.Event()

    def slowly(_: str) -> LogConfig:
        has_reported.wait(5)
        return CONFIG

    def report(loaded: int, count: int) -> None:
        progress.append((loaded, count))
        has_reported.set()

    opened(place, log_config_of=slowly, on_progress=report)
    assert progress[0] == (0, 1)


@pytest.mark.job("slow")
@pytest.mark.parametrize(("blocks_per_log", "wait_ms", "in_threads"), [(0, 1_000, 0), (8, 0, 0), (8, 1_000, 70)])
def test_a_clean_start_uses_threads_only_while_files_come_from_a_slow_disk(
    place: Place, monkeypatch: pytest.MonkeyPatch, blocks_per_log: int, wait_ms: int, in_threads: int
) -> None:
    manager = opened(place)
    for partition in range(120):
        manager.create("t", TOPIC_ID, partition, CONFIG)
    stop(manager)
    threads: list[threading.Thread] = []

    def noting(_: str) -> LogConfig:
        threads.append(threading.current_thread())
        place[1].advance(wait_ms)
        return CONFIG

    monkeypatch.setattr("klamm.broker.log.folder.startup._blocks_read", lambda: blocks_per_log * len(threads))
    assert len(opened(place, log_config_of=noting).logs) == 120
    assert sum(thread is not threading.current_thread() for thread in threads) == in_threads


@pytest.mark.rules("18")
def test_without_a_marker_every_log_is_recovered(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    before = content(manager.logs[KEY])
    active = sorted(path for path in disk.files if path.endswith(".log"))[-1]
    disk.files[active].data.extend(b"torn")
    disk.crash()
    assert content(opened(place).logs[KEY]) == before


@pytest.mark.rules("19")
def test_a_log_that_is_shorter_than_at_the_clean_stop_makes_the_stop_unclean(place: Place) -> None:
    disk, _ = place
    assert stop(filled(place))
    for damage in ("cut", "segment", "folder"):
        damaged = disk.copy()
        logs = sorted(path for path in damaged.files if path.endswith(".log"))
        if damage == "cut":
            del damaged.files[logs[-1]].data[-3:]
        elif damage == "segment":
            del damaged.files[logs[-1]]
        else:
            damaged.remove_tree("/data/t-0")
        assert opened((damaged, place[1])).previous_broker_epoch is None


@pytest.mark.job("slow")
def test_torn_checkpoints_lose_nothing(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    manager.logs[KEY].advance_log_start_to(Offset(3))
    before = content(manager.logs[KEY], 3)
    assert stop(manager)
    for name in ("recovery-point-offset-checkpoint", "log-start-offset-checkpoint", "replication-offset-checkpoint"):
        text = bytes(disk.files[f"/data/{name}"].data)
        for size in range(len(text)):
            for clean in (True, False):
                damaged = disk.copy()
                damaged.files[f"/data/{name}"].data = bytearray(text[:size])
                if not clean:
                    del damaged.files["/data/.kafka_cleanshutdown"]
                log = opened((damaged, place[1])).logs[KEY]
                assert content(log, 3) == before
                assert log.log_start_offset == 3
                damaged.crash()
                damaged.files[f"/data/{name}"].data = bytearray(text[:size])
                damaged.files["/data/klamm-checkpoint"].data.clear()
                log = opened((damaged, place[1])).logs[KEY]
                assert content(log, 3) == before
                assert log.log_start_offset == 3  # the log's state file has it too


def test_the_checkpoints_are_kafkas(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    manager.create("a", uuid4(), 11, CONFIG)
    assert stop(manager)
    text = {path.rpartition("/")[2]: bytes(file.data) for path, file in disk.files.items() if "checkpoint" in path}
    assert text["recovery-point-offset-checkpoint"] == b"0\n2\na 11 0\nt 0 20\n"
    assert text["log-start-offset-checkpoint"] == b"0\n2\na 11 0\nt 0 0\n"
    assert text["replication-offset-checkpoint"] == b"0\n2\na 11 0\nt 0 0\n"


async def test_the_high_watermark_survives(place: Place) -> None:
    manager = filled(place)

    manager.start(lambda key: Offset(17) if key == KEY else None)
    await manager.checkpointer.checkpoint()
    await manager.shutdown(clean=False)
    again = opened(place)
    assert again.logs.high_watermark(KEY) == 17
    again.logs[KEY].truncate_to(Offset(9))
    assert again.logs.high_watermark(KEY) == 9


@pytest.mark.job("slow")
def test_a_second_process_is_kept_out(tmp_path: Path) -> None:
    manager = LogManager.open(tmp_path, node_id=BrokerId(1), clock=FakeClock())
    code = f"""
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.errors import LogDirectoryError
from klamm.node.process.system_clock import SystemClock
try:
    LogManager.open({str(tmp_path)!r}, node_id=1, clock=SystemClock())
except LogDirectoryError as error:
    print(error)
"""
    import os

    response = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60)
    assert f"in use by process {os.getpid()}" in response.stdout
    stop(manager)
    stop(LogManager.open(tmp_path, node_id=BrokerId(1), clock=FakeClock()))


def test_anothers_folder_is_refused(place: Place) -> None:
    manager = opened(place, cluster_id="one")
    manager.set_cluster_id("one")
    with pytest.raises(LogDirectoryError, match=r"data of another cluster \(one, not two\)"):
        manager.set_cluster_id("two")
    stop(manager)
    with pytest.raises(LogDirectoryError, match="data of broker 1, not of broker 2"):
        opened(place, node_id=BrokerId(2))
    with pytest.raises(LogDirectoryError, match=r"data of another cluster \(one, not two\)"):
        opened(place, cluster_id="two")
    # The refused start has taken no lock, and removed no marker.
    assert opened(place, cluster_id="one").previous_broker_epoch == 5


def test_the_cluster_id_comes_with_the_first_contact(place: Place) -> None:
    manager = opened(place)
    assert manager.cluster_id is None
    manager.set_cluster_id("one")
    stop(manager)
    assert opened(place).cluster_id == "one"


def test_damaged_meta_properties_without_a_copy_stop_the_node(place: Place) -> None:
    disk, _ = place
    stop(opened(place))
    text = bytes(disk.files["/data/meta.properties"].data)
    del disk.files["/data/meta.properties.copy"]
    for damage in (b"", text[: len(text) // 2], b"version=7\n", b"\xff\xfe"):
        disk.files["/data/meta.properties"].data = bytearray(damage)
        with pytest.raises(LogDirectoryError, match=r"meta\.properties"):
            opened(place)


@pytest.mark.parametrize("is_same_disk", [True, False])
def test_meta_properties_that_are_deleted_under_a_running_broker_come_back(place: Place, is_same_disk: bool) -> None:
    disk, _ = place
    manager = opened(place)
    for name in ("meta.properties", "meta.properties.copy", *(() if is_same_disk else (".lock",))):
        del disk.files[f"/data/{name}"]
    stop(manager)
    assert (opened(place).log_dir_id == manager.log_dir_id) == is_same_disk


def test_a_folder_that_cannot_be_made_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(LogDirectoryError, match="cannot use the log directory"):
        LogManager.open(tmp_path / "file", node_id=BrokerId(1), clock=FakeClock())


def test_create_gives_the_log_that_is_there(place: Place) -> None:
    manager = filled(place)
    log = manager.create("t", TOPIC_ID, 0, LogConfig(segment_bytes=999))
    assert log is manager.logs[KEY] and log.log_end_offset == 20
    assert log.config.segment_bytes == 999


@pytest.mark.rules("24")
def test_a_topic_made_again_under_its_name_sets_the_old_log_aside(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    other = uuid4()
    log = manager.create("t", other, 0, CONFIG)
    assert log.log_end_offset == 0
    assert set(manager.logs) == {TopicIdPartition(other, 0)}
    (stray,) = [path for path in disk.folders if path.endswith("-stray")]
    assert len(disk.files[f"{stray}/{0:020d}.log"].data) > 0
    stop(manager)
    assert set(opened(place).logs) == {TopicIdPartition(other, 0)}
    assert stray in disk.folders


@pytest.mark.rules("3")
@pytest.mark.parametrize("how", ["deleted", "set aside", "gone before the start"])
def test_a_topic_made_again_inherits_no_checkpoint(place: Place, how: str) -> None:
    # Checkpoints use topic names: after kill -9 an old log start would hide or truncate the new topic's records.
    disk, _ = place
    manager = filled(place)
    manager.logs[KEY].advance_log_start_to(Offset(15))
    asyncio.run(manager.checkpointer.checkpoint())
    if how == "deleted":
        manager.delete(KEY)
    elif how == "gone before the start":
        stop(manager, clean=False)
        for path in [path for path in disk.files if path.startswith("/data/t-0/")]:
            del disk.files[path]
        disk.folders.discard("/data/t-0")
        manager = opened(place)
    other = TopicIdPartition(uuid4(), 0)
    log = manager.create("t", other.topic_id, 0, CONFIG)
    append(log, b"first")
    append(log, b"second")
    before = content(log)
    disk.crash()
    again = opened(place)
    assert content(again.logs[other]) == before
    assert again.logs[other].log_start_offset == 0
    assert again.logs.high_watermark(other) == 0


async def test_a_checkpoint_collected_before_a_deletion_is_not_written_after_it(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    manager.logs[KEY].advance_log_start_to(Offset(15))

    late = asyncio.ensure_future(manager.checkpointer.checkpoint())
    await asyncio.sleep(0)  # the offsets are collected, and a thread writes them
    manager.delete(KEY)
    manager.create("t", uuid4(), 0, CONFIG)
    await late
    written = disk.files.get("/data/log-start-offset-checkpoint")
    assert written is None or b"t 0 15" not in bytes(written.data)


@pytest.mark.rules("18")
def test_many_truncations_below_what_was_flushed_write_one_checkpoint(place: Place) -> None:
    disk, _ = place
    manager = opened(place)
    logs = [manager.create("t", TOPIC_ID, partition, CONFIG) for partition in range(20)]
    for log in logs:
        for number in range(10):
            append(log, b"%d" % number)
        log.unsynced.flush_now(log.log_end_offset)
    manager.logs.high_watermarks.attach_replicas(lambda _: Offset(4))
    asyncio.run(manager.checkpointer.checkpoint())
    checkpoint = disk.files["/data/recovery-point-offset-checkpoint"]
    assert b"t 19 10\n" in bytes(checkpoint.data)
    written = []
    for log in logs:
        log.truncate_to(Offset(7))
        written.append(bytes(disk.files["/data/recovery-point-offset-checkpoint"].data))
    assert b"t 0 4\n" in written[0] and b"t 19 4\n" in written[0]
    assert len(set(written)) == 1
    logs[3].truncate_to(Offset(2))  # after an unclean election
    assert b"t 3 2\n" in bytes(disk.files["/data/recovery-point-offset-checkpoint"].data)
    asyncio.run(manager.checkpointer.checkpoint())
    assert b"t 19 7\n" in bytes(disk.files["/data/recovery-point-offset-checkpoint"].data)


@pytest.mark.rules("18")
def test_a_recovery_point_collected_before_a_truncation_is_not_written_after_it(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    log = manager.logs[KEY]
    asyncio.run(manager.checkpointer.checkpoint())  # nothing was flushed, so the recovery point stays
    log.unsynced.flush_now(log.log_end_offset)
    collected, generation = manager.checkpointer.offsets(), manager.checkpointer.files.generation
    log.truncate_to(Offset(3))
    manager.checkpointer.files.write(collected, generation)  # the thread was late
    written = disk.files["/data/recovery-point-offset-checkpoint"]
    assert b"t 0 20" not in bytes(written.data)


@pytest.mark.rules("18")
def test_a_recovery_point_that_the_disk_may_not_have_is_written_again(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    log = manager.logs[KEY]
    log.unsynced.flush_now(log.log_end_offset)
    asyncio.run(manager.checkpointer.checkpoint())
    disk.fail_next("sync_folder", path_end="/data")
    with pytest.raises(KafkaStorageError):
        log.truncate_to(Offset(3))
    assert manager.checkpointer.files.are_past(log.topic_partition, Offset(3), Offset(0))


@pytest.mark.rules("18")
def test_no_checkpoint_covers_a_log_that_starts_over(place: Place) -> None:
    """Otherwise recovery would count the copied records as synced, because the deleted ones were."""
    disk, _ = place
    manager = filled(place)
    log = manager.logs[KEY]
    log.unsynced.flush_now(log.log_end_offset)
    asyncio.run(manager.checkpointer.checkpoint())
    checkpoint = disk.files["/data/recovery-point-offset-checkpoint"]
    assert b"t 0 20\n" in bytes(checkpoint.data)
    log.truncate_fully_and_start_at(Offset(0))
    checkpoint = disk.files["/data/recovery-point-offset-checkpoint"]
    assert b"t 0 0\n" in bytes(checkpoint.data)


@pytest.mark.rules("18")
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.job("slow")
def test_a_power_failure_while_a_log_starts_over_leaves_no_hole(seed: int) -> None:
    for changes in range(100):
        place = disk, _ = FakeFileSystem(), FakeClock()
        manager = filled(place)
        log = manager.logs[KEY]
        assert log.segment_count > 3
        log.unsynced.flush_now(log.log_end_offset)
        asyncio.run(manager.checkpointer.checkpoint())
        disk.changes_until_kill = changes
        try:
            log.truncate_fully_and_start_at(Offset(0))
        except Killed:
            disk.power_failure(Random(100 * seed + changes))
            found = offsets(content(opened(place).logs[KEY]))
            assert [begin for begin, _ in found] == list(range(len(found)))
        else:
            break
    else:
        pytest.fail("it never ended")


@pytest.mark.rules("3")
@pytest.mark.parametrize("how", ["started over", "truncated"])
def test_an_old_log_start_hides_nothing_that_is_copied_below_it(place: Place, how: str) -> None:
    """After an unclean election the leader may have records at offsets that were deleted here."""
    disk, _ = place
    manager = filled(place)
    log = manager.logs[KEY]
    log.advance_log_start_to(Offset(15))
    asyncio.run(manager.checkpointer.checkpoint())
    if how == "started over":
        log.truncate_fully_and_start_at(Offset(3))
    else:
        log.truncate_to(Offset(3))
    while log.log_end_offset < 20:
        append(log, b"other", epoch=7)
    before = content(log)
    disk.crash()
    again = opened(place).logs[KEY]
    assert (again.log_start_offset, content(again)) == (3, before)


async def test_a_checkpoint_that_came_too_late_is_made_again(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    manager.create("gone", uuid4(), 0, CONFIG)
    log = manager.logs[KEY]
    log.advance_log_start_to(Offset(15))

    late = asyncio.ensure_future(manager.checkpointer.checkpoint())
    await asyncio.sleep(0)  # the offsets are collected, and a thread writes them
    with manager.checkpointer.files._lock:  # it must wait for the lock
        await asyncio.sleep(0)
        manager.checkpointer.files.outdate()
    await late
    assert b"t 0 15" in bytes(disk.files["/data/log-start-offset-checkpoint"].data)


async def test_a_deleted_log_is_renamed_and_removed_later(place: Place) -> None:
    disk, clock = place
    manager = filled(place)

    manager.delete(KEY)
    assert manager.logs.get(KEY) is None
    (gone,) = [path for path in disk.folders if path.endswith("-delete")]
    manager.create("t", TOPIC_ID, 0, CONFIG)
    await manager._housekeeping.remove_due()
    assert gone in disk.folders
    clock.advance(CONFIG.file_delete_delay_ms)
    await manager._housekeeping.remove_due()
    assert gone not in disk.folders and "/data/t-0" in disk.folders
    manager.delete(KEY)
    await manager.shutdown(clean=True, broker_epoch=BrokerEpoch(1))
    again = opened(place)
    assert not again.logs
    await again._housekeeping.remove_due()
    assert not [path for path in disk.folders if path.endswith("-delete")]


def test_a_folder_that_overlayfs_cannot_rename_is_deleted_in_place(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    disk.fail_next("replace", errno.EXDEV, path_end="/t-0")
    manager.delete(KEY)
    assert not manager.logs and "/data/t-0" not in disk.folders
    assert manager.create("t", TOPIC_ID, 0, CONFIG).log_end_offset == 0


def test_a_deletion_that_finds_no_space_changes_nothing_and_can_be_tried_again(place: Place) -> None:
    """The folder gets a longer name first, for which a full disk may have no space."""
    disk, _ = place
    manager = filled(place)
    log = manager.logs[KEY]
    disk.fail_next("replace", errno.ENOSPC, path_end="/t-0")
    with pytest.raises(KafkaStorageError):
        manager.delete(KEY)
    assert not log.closed
    append(log, b"new", epoch=3)
    manager.delete(KEY)
    assert not manager.logs and log.closed and disk.open_count == 1  # the lock


def test_a_deletion_that_found_no_space_is_made_up_for_unless_the_replica_comes_back(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    other = manager.create("other", TOPIC_ID, 1, CONFIG)
    for key in tuple(manager.logs):
        disk.fail_next("replace", errno.ENOSPC, path_end=manager.logs[key].directory)
        with pytest.raises(KafkaStorageError):
            manager.delete(key)
    assert manager.create("other", TOPIC_ID, 1, CONFIG) is other
    disk.fail_next("replace", errno.ENOSPC, path_end="/t-0")
    asyncio.run(manager._housekeeping.remove_due())
    assert len(manager.logs) == 2
    asyncio.run(manager._housekeeping.remove_due())
    assert list(manager.logs.values()) == [other]
    assert [path for path in disk.folders if path.startswith("/data/t-0") and path.endswith("-delete")]


def test_a_deletion_that_found_no_space_is_made_up_for_when_the_name_is_taken(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    disk.fail_next("replace", errno.ENOSPC, path_end="/t-0")
    with pytest.raises(KafkaStorageError):
        manager.delete(KEY)
    manager.create("t", uuid4(), 0, CONFIG)
    assert not [path for path in disk.folders if path.endswith("-stray")]


@pytest.mark.hole("14-folder-name")
@pytest.mark.parametrize("topic", ["a/b", "a b", ""])
def test_no_folder_is_made_for_a_name_that_no_topic_can_have(place: Place, topic: str) -> None:
    """The controllers refuse such names. The broker does not rely on that for where it writes."""
    disk, _ = place
    manager = filled(place)
    before = set(disk.folders)
    with pytest.raises(KafkaStorageError, match="is no name for a partition's folder"):
        manager.create(topic, uuid4(), 0, CONFIG)
    assert set(disk.folders) == before


def test_long_topic_names_can_be_deleted(tmp_path: Path) -> None:
    manager = LogManager.open(tmp_path, node_id=BrokerId(1), clock=FakeClock())
    manager.create("x" * 249, TOPIC_ID, 9999, CONFIG)
    manager.delete(TopicIdPartition(TOPIC_ID, 9999))
    stop(manager)


@pytest.mark.parametrize("stage", ["no metadata", "no files", "torn metadata", "no segment"])
def test_a_crash_while_a_log_was_made_leaves_no_log(stage: str, place: Place) -> None:
    disk, _ = place
    manager = opened(place)
    manager.create("t", TOPIC_ID, 0, CONFIG)
    disk.crash()
    if stage == "no segment":
        del disk.files[f"/data/t-0/{0:020d}.log"]
        assert opened(place).logs[KEY].log_end_offset == 0
        return
    del disk.files["/data/t-0/klamm-state"]  # it is written after the topic id
    metadata = disk.files.pop("/data/t-0/partition.metadata")
    if stage == "no files":
        del disk.files[f"/data/t-0/{0:020d}.log"]
    elif stage == "torn metadata":
        del metadata.data[-1:]
        disk.files["/data/t-0/partition.metadata"] = metadata
    manager = opened(place)
    assert not manager.logs
    assert manager.create("t", TOPIC_ID, 0, CONFIG).log_end_offset == 0


@pytest.mark.rules("24")
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("epochs_fit", [False, True])
def test_a_log_without_topic_id_is_kept_or_set_aside(place: Place, epochs_fit: bool, restarts: bool) -> None:
    disk, _ = place
    log = filled(place).logs[KEY]
    disk.crash()
    for path in [path for path in disk.files if path.endswith(("partition.metadata", "klamm-state", ".summary"))]:
        del disk.files[path]
    manager = opened(place)
    if restarts:  # before the metadata are known, which leaves the placeholder in summaries and the checkpoint
        assert stop(manager)
        manager = opened(place)
    assert KEY not in manager.logs and manager.previous_broker_epoch is None
    (end,) = [each.log_end_offset for each in manager.logs.values()]
    assert end > 0
    manager.restore_topic_id(log.topic_partition, KEY.topic_id, epochs_fit=epochs_fit)
    assert [short.drops_records for short in manager.short_logs.values()] == [not epochs_fit]
    manager.create("t", KEY.topic_id, 0, log.config)
    assert stop(manager)
    assert opened(place).logs[KEY].log_end_offset == (end if epochs_fit else 0)
    strays = [path for path in disk.folders if path.endswith("-stray")]
    assert [f"{stray}/{0:020d}.log" in disk.files for stray in strays] == ([] if epochs_fit else [True])


def test_the_marker_is_not_written_if_a_log_cannot_be_closed(place: Place) -> None:
    disk, _ = place
    for operation, path_end in (("sync", ".log"), ("sync", "-checkpoint.tmp"), ("replace", ".kafka_cleanshutdown.tmp")):
        manager = filled(place)
        disk.fail_next(operation, path_end=path_end)
        assert not stop(manager)
        disk.heal()
        again = opened(place)
        assert not again.was_clean
        assert again.logs[KEY].log_end_offset >= 20
        disk.crash()
        disk.remove_tree("/data/t-0")


async def _until(condition: Callable[[], object]) -> None:
    deadline = asyncio.get_running_loop().time() + 10
    while not condition():
        assert asyncio.get_running_loop().time() < deadline
        await asyncio.sleep(0.005)


async def test_the_background_flushes_what_is_rolled_or_asked_for(place: Place) -> None:
    disk, clock = place
    manager = opened(place, config=LogManagerConfig(checkpoint_interval_ms=20))
    manager.start()
    await asyncio.sleep(0)
    log = manager.create("t", TOPIC_ID, 0, CONFIG)
    while log.segment_count < 3:
        append(log, b"x" * 30)
    base = log.segments.active.base_offset
    await _until(lambda: log.recovery_point == base)
    clock.advance(50)
    checkpoint = "/data/recovery-point-offset-checkpoint"
    await _until(lambda: b"t 0 %d\n" % base in bytes(disk.files[checkpoint].data) if checkpoint in disk.files else 0)
    manager.update_config(KEY, LogConfig(flush_messages=1))
    append(log, b"y")
    await _until(lambda: log.recovery_point == log.log_end_offset)
    manager.update_config(KEY, LogConfig(flush_ms=1000))
    append(log, b"z")
    clock.advance(5000)
    await _until(lambda: log.recovery_point == log.log_end_offset)
    await manager.shutdown(clean=False)


async def test_producers_expire_at_their_own_interval_between_checkpoints(place: Place) -> None:
    _, clock = place
    config = LogManagerConfig(
        checkpoint_interval_ms=3_600_000,
        producer_id_expiration_ms=1000,
        producer_id_expiration_check_interval_ms=20,
    )
    manager = opened(place, config=config)
    log = manager.create("t", TOPIC_ID, 0, CONFIG)
    append(log, b"x", timestamp=clock.wall_ms(), producer_id=7, base_sequence=0)
    manager.start()
    manager.allow_producer_expiry()
    await asyncio.sleep(0)
    assert list(log.derived.producers) == [7]

    def has_expired() -> bool:
        clock.advance(1000)  # one check notices that the producer is idle, and a later one forgets it
        return not list(log.derived.producers)

    await _until(has_expired)
    await manager.shutdown(clean=False)


async def test_the_segments_below_the_log_start_are_deleted_in_the_background(place: Place) -> None:
    disk, clock = place
    manager = opened(place, config=LogManagerConfig(checkpoint_interval_ms=20, retention_check_interval_ms=1000))
    manager.start(lambda _: Offset(20))
    await asyncio.sleep(0)
    log = manager.create("t", TOPIC_ID, 0, CONFIG)
    for number in range(20):
        append(log, b"%d" % number)
    log.advance_log_start_to(Offset(20))
    clock.advance(2_000)
    # Segments are given up once the new log start is on disk, and deleted a minute after that.
    await _until(lambda: len([path for path in disk.files if path.endswith(".log")]) == 1)
    assert log.log_start_offset == 20
    assert [path for path in disk.files if path.endswith(".deleted")]
    clock.advance(70_000)
    await _until(lambda: not [path for path in disk.files if path.endswith(".deleted")])
    append(log, b"more")
    await manager.shutdown(clean=True, broker_epoch=BrokerEpoch(1))
    again = opened(place)
    assert (again.logs[KEY].log_start_offset, again.logs[KEY].log_end_offset) == (20, 21)


async def test_segments_are_deleted_soon_after_the_start_however_seldom_that_is_done_later(place: Place) -> None:
    _, clock = place
    daily = LogManagerConfig(checkpoint_interval_ms=20, retention_check_interval_ms=86_400_000)
    manager = opened(place, config=daily)
    manager.start(lambda _: Offset(20))
    await asyncio.sleep(0)
    log = manager.create("t", TOPIC_ID, 0, CONFIG)
    for number in range(20):
        append(log, b"%d" % number, timestamp=clock.wall_ms())
    log.advance_log_start_to(Offset(20))
    clock.advance(30_000)
    await _until(lambda: log.size_bytes == 0)
    await manager.shutdown(clean=False)


async def test_a_log_that_cannot_be_looked_at_does_not_end_the_work_on_the_others(
    place: Place, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    disk, clock = place
    manager = opened(place, config=LogManagerConfig(checkpoint_interval_ms=20, retention_check_interval_ms=1000))
    bad = manager.create("bad", TOPIC_ID, 0, CONFIG)
    good = manager.create("good", TOPIC_ID, 1, CONFIG)
    append(bad, b"old")
    bad.advance_log_start_to(bad.log_end_offset)
    status = disk.status

    def refuse(path: str) -> FileStatus | None:
        if path.startswith(bad.directory):
            raise OSError(errno.EIO, "bad sector", path)
        return status(path)

    monkeypatch.setattr(disk, "status", refuse)
    manager.start(lambda key: manager.logs[key].log_end_offset)
    await asyncio.sleep(0)
    for _ in range(2):
        append(good, b"old", timestamp=clock.wall_ms())
        good.advance_log_start_to(good.log_end_offset)
        clock.advance(2_000)
        await _until(lambda: good.size_bytes == 0)
    assert "retention_failed partition=bad-0" in caplog.text and "bad sector" in caplog.text
    await manager.shutdown(clean=False)


async def test_a_bug_in_one_job_of_the_background_ends_neither_it_nor_the_others(
    place: Place, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    disk, clock = place
    manager = opened(place, config=LogManagerConfig(checkpoint_interval_ms=20, retention_check_interval_ms=1000))
    manager.create("t", TOPIC_ID, 0, CONFIG)
    monkeypatch.setattr(deleted_segments, "prepare_deletion", lambda *_, **__: 1 // 0)
    manager.start(lambda _: Offset(0))
    await asyncio.sleep(0)
    clock.advance(2_000)
    checkpoint = "/data/recovery-point-offset-checkpoint"
    await _until(lambda: checkpoint in disk.files)
    assert "task_failed task=log-housekeeping-delete_segments" in caplog.text and "ZeroDivisionError" in caplog.text
    await manager.shutdown(clean=False)


@pytest.mark.parametrize("step", ["prepare_deletion", "delete_segments"])
async def test_a_bug_in_the_deletion_of_one_log_does_not_keep_the_others_from_freeing_space(
    step: str, place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, clock = place
    manager = opened(place)
    bad = manager.create("bad", TOPIC_ID, 0, CONFIG)
    good = manager.create("good", TOPIC_ID, 1, CONFIG)
    real_step = getattr(deleted_segments, step)
    monkeypatch.setattr(
        deleted_segments, step, lambda log, *rest, **named: 1 // 0 if log is bad else real_step(log, *rest, **named)
    )
    manager.start(lambda key: manager.logs[key].log_end_offset)
    for log in (bad, good):
        append(log, b"old", timestamp=clock.wall_ms())
        log.advance_log_start_to(log.log_end_offset)
    failed_tasks = set()
    with watch_failures(asyncio.get_running_loop(), lambda name, _: failed_tasks.add(name)):
        assert await manager.delete_segments() == 1
    assert good.size_bytes == 0
    assert failed_tasks == {"log-housekeeping"}
    await manager.shutdown(clean=False)


async def test_a_broken_invariant_in_the_background_is_fatal(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    _, clock = place
    manager = opened(place, config=LogManagerConfig(checkpoint_interval_ms=20, retention_check_interval_ms=1000))
    manager.create("t", TOPIC_ID, 0, CONFIG)
    monkeypatch.setattr(
        deleted_segments, "prepare_deletion", lambda *_, **__: invariant(False, "there is a log that is none")
    )
    errors: list[Exception] = []
    manager.start(lambda _: Offset(0), on_fatal=errors.append)
    await asyncio.sleep(0)
    clock.advance(2_000)
    await _until(lambda: errors)
    assert isinstance(errors[0], InvariantError)
    await manager.shutdown(clean=False)


def test_nothing_of_a_log_is_deleted_before_its_topics_settings_are_known(place: Place) -> None:
    """A starting broker opens its logs long before it has the metadata, and any topic may have unlimited retention."""
    _, clock = place
    manager = filled(place)
    assert stop(manager)
    manager = opened(place, log_config_of=None)
    log = manager.logs[KEY]
    log.advance_log_start_to(Offset(18))  # the segments below could go, whatever the settings are
    manager.logs.high_watermarks.attach_replicas(lambda _: Offset(20))
    clock.advance(365 * 24 * 3_600_000)
    assert asyncio.run(manager.delete_segments()) == 0
    assert log.segments.base_offset == 0
    manager.create("t", TOPIC_ID, 0, CONFIG)
    assert asyncio.run(manager.delete_segments()) > 0
    assert log.log_start_offset == 18


async def test_a_log_deleted_under_a_flush_does_no_harm(place: Place) -> None:
    disk, _ = place
    manager = filled(place)
    manager.start()
    log = manager.logs[KEY]
    disk.sync_gate.clear()
    flush = asyncio.ensure_future(log.flush())
    assert await asyncio.to_thread(disk.sync_began.wait, 10)
    manager.delete(KEY)
    disk.sync_gate.set()
    await flush
    assert await manager.shutdown(clean=True, broker_epoch=BrokerEpoch(1))
    assert disk.open_count == 0


def test_a_deleted_segment_that_a_power_failure_brings_back_costs_no_later_record(place: Place) -> None:
    """The segments after it stay deleted, so there is a gap in front of the records that were kept."""
    disk, _ = place
    manager = filled(place)
    log = manager.logs[KEY]
    asyncio.run(log.flush())
    assert expire(log, 0, 20, Limits(retention_bytes=500))
    manager.logs.high_watermarks.attach_replicas(lambda _: Offset(20))
    assert asyncio.run(manager.delete_segments()) > 1
    before = content(log)
    assert before
    path = f"/data/t-0/{0:020d}.log"
    disk.files[path] = disk.files[path + ".deleted"]
    disk.crash()
    again = opened(place).logs[KEY]
    assert (again.log_end_offset, content(again)) == (20, before)
