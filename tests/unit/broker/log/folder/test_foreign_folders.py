"""Rule 40: a folder that has another partition's log is not served, and a log start without a checksum deletes nothing
on other replicas.
"""

from itertools import count
from random import Random
from uuid import UUID

import pytest
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem, Killed
from harness.keyed_logs import run_in_line
from harness.log_builder import append, content
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.formats.text_files import write_topic_id
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.proto.identifiers import BrokerEpoch, BrokerId, Offset, TopicPartition

IDS = {"pay": UUID("5f1c9a7e-3b42-4d86-9e07-c1a2b3d4e5f6"), "zzz": UUID("d27e40b9-81c5-4f3a-b6d8-0e9f7a6c5b43")}
ENDS = {"pay-0": 12, "pay-1": 20, "zzz-0": 16}
CONFIG = LogConfig(segment_bytes=700)
CHECKED, STARTS = "/data/klamm-checkpoint", "/data/log-start-offset-checkpoint"


def opened(disk: FakeFileSystem) -> LogManager:
    return LogManager.open("/data", node_id=BrokerId(1), clock=FakeClock(), file_system=disk)


def log_of(manager: LogManager, name: str) -> PartitionLog:
    return manager.create(name[:3], IDS[name[:3]], int(name[4:]), CONFIG)


def running(disk: FakeFileSystem) -> LogManager:
    manager = opened(disk)
    run_in_line(manager.note_registered(BrokerEpoch(7)))
    manager.logs.high_watermarks.attach_replicas(lambda key: manager.logs[key].log_end_offset)
    for name, end in ENDS.items():
        for _ in range(end):
            append(log_of(manager, name), name.encode())
        run_in_line(log_of(manager, name).flush())
    return manager


def stopped(stop: str, *, start: int = 0) -> FakeFileSystem:
    """The folder after this kind of stop."""
    disk = FakeFileSystem()
    manager = running(disk)
    log_of(manager, "pay-0").advance_log_start_to(Offset(start))
    manager.checkpointer.write()
    if stop == "clean":
        assert run_in_line(manager.shutdown(broker_epoch=BrokerEpoch(7)))
    disk.crash()
    if stop == "rebooted":
        disk.overwrite("/data/.klamm_run", None)
    return disk


def copy_folders(disk: FakeFileSystem, sources: dict[str, str]) -> None:
    """Replaces each folder by a copy of its source, all at once."""
    before = disk.contents()
    for target, source in sources.items():
        disk.lose_folder(f"/data/{target}")
        for path, data in before.items():
            if path.startswith(f"/data/{source}/"):
                disk.overwrite(path.replace(source, target), data)


def reports_clean(manager: LogManager) -> bool:
    return 7 in (manager.previous_broker_epoch, manager.killed_broker_epoch)


def strays(disk: FakeFileSystem) -> dict[str, int]:
    """The number of records in the folders that were set aside, by the partition in their names."""
    found: dict[str, int] = {}
    for path, data in disk.contents().items():
        if "-stray/" in path and path.endswith(".log"):
            name = path.split("/")[2].rpartition(".")[0]
            found[name] = found.get(name, 0) + sum(data.count(each.encode()) for each in ENDS)
    return found


def is_intact(manager: LogManager, name: str) -> bool:
    log = log_of(manager, name)
    return log.directory == f"/data/{name}" and content(log).count(name.encode()) == ENDS[name] == log.log_end_offset


def is_lost(manager: LogManager, name: str) -> bool:
    log = log_of(manager, name)
    return (log.log_end_offset, log.checkpointed.missing_up_to, reports_clean(manager)) == (0, ENDS[name], False)


# -- two folders with one topic id


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed", "rebooted"])
@pytest.mark.parametrize("copy", ["pay.bak-0", "old.pay-0"])
def test_a_copy_of_a_folder_does_not_take_the_place_of_the_log(stop: str, copy: str) -> None:
    disk = stopped(stop)
    copy_folders(disk, {copy: "pay-0"})
    manager = opened(disk)
    assert all(is_intact(manager, name) for name in ENDS)
    assert strays(disk) == {"pay-0": 12}
    assert reports_clean(manager) == (stop == "clean")


@pytest.mark.parametrize("copy", ["pay-00", "pay-0-20260101120000"])
def test_a_folder_whose_number_is_no_partition_is_left_alone(copy: str) -> None:
    disk = stopped("clean")
    copy_folders(disk, {copy: "pay-0"})
    manager = opened(disk)
    assert (is_intact(manager, "pay-0"), len(manager.logs), strays(disk), reports_clean(manager)) == (True, 3, {}, True)


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed", "rebooted"])
@pytest.mark.parametrize(("target", "source"), [("zzz-0", "pay-0"), ("pay-0", "zzz-0"), ("zzz-0", "pay-1")])
def test_a_folder_that_was_copied_over_another_topic_is_set_aside(stop: str, target: str, source: str) -> None:
    disk = stopped(stop)
    copy_folders(disk, {target: source})
    manager = opened(disk)
    assert is_lost(manager, target) and all(is_intact(manager, name) for name in ENDS if name != target)
    assert strays(disk) == {source: ENDS[source]}


@pytest.mark.rules("40")
def test_no_folder_is_served_if_nothing_shows_which_is_the_copy() -> None:
    disk = stopped("clean")
    disk.overwrite(CHECKED, None)
    copy_folders(disk, {"zzz-0": "pay-0"})
    manager = opened(disk)
    assert is_lost(manager, "pay-0") and is_lost(manager, "zzz-0")
    assert strays(disk) == {"pay-0": 12, "zzz-0": 12}


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed"])
@pytest.mark.parametrize("name", ["partition.metadata", "klamm-state", f"{0:020d}.summary"])
@pytest.mark.parametrize("source", ["zzz-0", "pay-1"])
def test_one_small_file_of_another_partition_does_not_cost_the_log(stop: str, name: str, source: str) -> None:
    disk = stopped(stop)
    disk.overwrite(f"/data/pay-0/{name}", disk.contents()[f"/data/{source}/{name}"])
    manager = opened(disk)
    assert all(is_intact(manager, each) for each in ENDS) and reports_clean(manager) and not strays(disk)


@pytest.mark.rules("40")
def test_a_log_gets_back_the_topic_id_on_which_its_summaries_and_the_metadata_agree() -> None:
    disk = stopped("clean")
    write_topic_id(disk, "/data/pay-0", UUID(int=1))
    for _ in range(2):
        manager = opened(disk)
        manager.restore_topic_id(TopicPartition("pay", 0), IDS["pay"])
        assert is_intact(manager, "pay-0") and not strays(disk)
        assert run_in_line(manager.shutdown())


@pytest.mark.rules("40")
def test_a_log_is_never_served_from_a_folder_with_another_name() -> None:
    disk = stopped("clean")
    copy_folders(disk, {"pay-0": "zzz-0", "zzz-0": "pay-0"})
    manager = opened(disk)
    assert [(log.directory, log.log_end_offset) for log in (log_of(manager, "pay-0"), log_of(manager, "zzz-0"))] == [
        ("/data/pay-0", 0),
        ("/data/zzz-0", 0),
    ]
    assert not reports_clean(manager) and sum(strays(disk).values()) == 28


# -- partitions of one topic


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed", "rebooted"])
@pytest.mark.parametrize("sources", [{"pay-0": "pay-1"}, {"pay-1": "pay-0"}, {"pay-0": "pay-1", "pay-1": "pay-0"}])
def test_the_folder_of_another_partition_is_set_aside(stop: str, sources: dict[str, str]) -> None:
    disk = stopped(stop)
    copy_folders(disk, sources)
    manager = opened(disk)
    assert all(is_lost(manager, name) if name in sources else is_intact(manager, name) for name in ENDS)
    assert strays(disk) == {source: ENDS[source] for source in sources.values()}


def killed_with_one_segment_each(values: tuple[bytes, bytes], *, committed: int = 1) -> LogManager:
    """No summary tells the two partitions apart. Partition 0 has this high watermark."""
    manager = opened(FakeFileSystem())
    run_in_line(manager.note_registered(BrokerEpoch(7)))
    manager.logs.high_watermarks.attach_replicas(lambda key: Offset(1 if key.partition else committed))
    for number, value in enumerate(values):
        append(log_of(manager, f"pay-{number}"), value)
    manager.checkpointer.write()
    return manager


def crashed(manager: LogManager) -> FakeFileSystem:
    disk = log_of(manager, "pay-0").storage.file_system
    assert isinstance(disk, FakeFileSystem)
    disk.crash()
    return disk


@pytest.mark.rules("40")
@pytest.mark.parametrize("sources", [{"pay-0": "pay-1"}, {"pay-0": "pay-1", "pay-1": "pay-0"}])
def test_the_state_file_tells_logs_without_a_summary_apart(sources: dict[str, str]) -> None:
    disk = crashed(killed_with_one_segment_each((b"pay-0", b"pay-1")))
    copy_folders(disk, sources)
    manager = opened(disk)
    assert (log_of(manager, "pay-0").log_end_offset, reports_clean(manager)) == (0, False)
    assert strays(disk) == dict.fromkeys(sources.values(), 1)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_partitions_may_begin_with_the_same_batch(is_replaced: bool) -> None:
    manager = killed_with_one_segment_each((b"other" if is_replaced else b"same", b"same"), committed=1 - is_replaced)
    if is_replaced:
        log_of(manager, "pay-0").truncate_to(Offset(0))
        append(log_of(manager, "pay-0"), b"same")
    disk = crashed(manager)
    again = opened(disk)
    assert content(log_of(again, "pay-0")) == content(log_of(again, "pay-1"))
    assert reports_clean(again) and not strays(disk)


@pytest.mark.parametrize("wrong", [b"10", b"20"])
def test_a_damaged_recovery_point_does_not_make_a_log_foreign(wrong: bytes) -> None:
    disk, path = stopped("clean"), "/data/recovery-point-offset-checkpoint"
    disk.overwrite(path, disk.contents()[path].replace(b"pay 0 12", b"pay 0 " + wrong))
    manager = opened(disk)
    assert all(is_intact(manager, name) for name in ENDS) and not strays(disk)


# -- log starts without a checksum


def with_wrong_start(stop: str, checked: bytes | None, wrong: int) -> FakeFileSystem:
    disk = stopped(stop, start=3)
    disk.overwrite(CHECKED, checked)
    disk.overwrite(STARTS, disk.contents()[STARTS].replace(b"pay 0 3", b"pay 0 %d" % wrong))
    return disk


def start_of(manager: LogManager) -> tuple[int, int, int]:
    log = log_of(manager, "pay-0")
    return log.log_start_offset, log.start.explained_to, log.log_end_offset


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed", "rebooted"])
@pytest.mark.parametrize("checked", [None, b"damaged"])
@pytest.mark.parametrize("wrong", [3, 7, 93])
def test_a_log_start_that_nothing_confirms_explains_no_deletion(stop: str, checked: bytes | None, wrong: int) -> None:
    disk = with_wrong_start(stop, checked, wrong)
    for _ in range(2):
        manager = opened(disk)
        assert start_of(manager) == (3, 3, 12)
        manager.checkpointer.write()
        disk.crash()


@pytest.mark.job("slow")
@pytest.mark.parametrize("has_checked_file", [False, True])
def test_a_power_failure_during_the_first_checkpoint_of_a_log_raises_no_doubt(has_checked_file: bool) -> None:
    for changes in count():
        disk = FakeFileSystem()
        if has_checked_file:
            opened(disk).checkpointer.write()
            disk.crash()
        log = log_of(running(disk), "pay-0")
        disk.changes_until_kill = changes
        try:
            log.advance_log_start_to(Offset(3), at_once=True)
        except Killed:
            disk.power_failure(Random(changes))
        else:
            break
        manager = opened(disk)
        assert start_of(manager) in ((0, 0, 12), (3, 3, 12))
        assert TopicPartition("pay", 0) not in manager.short_logs and not strays(disk)
    assert changes > 3
