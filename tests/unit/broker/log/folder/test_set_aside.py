"""Copies of records are complete and on disk before they count, and stay within their bound."""

import errno
from itertools import count
from random import Random

import pytest
from harness.fake_file_system import Killed
from harness.keyed_logs import run_in_line
from harness.log_builder import TOPIC_ID, content
from harness.set_aside_folder import BATCH_BYTES, PRECAUTION, Folder
from klamm.broker.log.folder.set_aside import NoRoomError, SetAside, SetAsideReason
from klamm.proto.errors import KafkaStorageError, ResourceNotFoundError
from klamm.proto.identifiers import TopicIdPartition, TopicPartition


@pytest.mark.rules("36")
def test_a_copy_is_kafkas_segment_files_in_a_folder_that_kafka_ignores() -> None:
    folder = Folder()
    run_in_line(folder.log.flush())
    entry = folder.copy(10)
    assert (entry.first_offset, entry.end_offset, entry.size_bytes) == (10, 20, 10 * BATCH_BYTES)
    assert entry.name.startswith("topic-0.") and entry.name.endswith("-stray")
    assert sorted(folder.disk.list_folder(f"/data/{entry.name}")) == [
        *(f"{base:020d}.log" for base in (10, 12, 16)),
        "partition.metadata",
        "set-aside.json",
    ]
    assert folder.bytes_of(entry) == content(folder.log, 10)
    folder.disk.power_failure(Random(1))
    again = Folder(disk=folder.disk)
    assert again.entries() == [entry]
    assert again.bytes_of(entry) == folder.bytes_of(entry)


@pytest.mark.rules("36")
@pytest.mark.job("slow")
def test_wherever_a_copy_is_killed_it_is_complete_or_absent_and_is_made_only_once() -> None:
    for changes in count():
        folder = Folder()
        expected = content(folder.log, 14)
        folder.disk.changes_until_kill = changes
        try:
            folder.copy(14)
        except Killed:
            folder.disk.crash()
        else:
            break
        again = Folder(disk=folder.disk)
        assert [again.bytes_of(entry) for entry in again.entries()] in ([], [expected])
        again.copy(14)
        assert [again.bytes_of(entry) for entry in again.entries()] == [expected]
    assert changes > 8


@pytest.mark.rules("36")
def test_at_the_bound_only_precautions_give_way_and_that_is_told() -> None:
    folder = Folder(bytes_max=10 * BATCH_BYTES)
    dropped: list[tuple[SetAside, bool]] = []
    folder.folders.watch_drops(lambda *told: dropped.append(told))
    kept, older, newer = folder.copy(16), folder.copy(17, PRECAUTION), folder.copy(18, PRECAUTION)
    with pytest.raises(NoRoomError, match=r"log\.set\.aside\.bytes"):
        folder.copy(13)
    assert folder.entries() == [kept, older, newer]
    last = folder.copy(17)
    assert (folder.entries(), dropped) == ([kept, newer, last], [(older, True)])


def test_a_whole_log_that_is_kept_as_a_precaution_counts_towards_the_bound() -> None:
    too_large = Folder(19 * BATCH_BYTES)
    assert not too_large.folders.may_keep(too_large.log)
    folder = Folder(25 * BATCH_BYTES)
    folder.copy(10, PRECAUTION)
    folder.clock.advance(1)
    assert folder.folders.may_keep(folder.log)
    kept = folder.manager.set_aside(TopicIdPartition(TOPIC_ID, 0), PRECAUTION)
    run_in_line(folder.folders.trim())
    assert folder.entries() == [kept]


def test_a_copy_does_not_fill_the_disk_and_one_that_fails_leaves_nothing() -> None:
    folder = Folder()
    used = folder.disk.used
    folder.disk.capacity = used + 1_100
    with pytest.raises(NoRoomError, match="no space"):
        folder.copy(10)
    folder.disk.capacity = None
    folder.disk.fail_next("pwrite", errno.ENOSPC, path_end="16.log")
    with pytest.raises(KafkaStorageError):
        folder.copy(10)
    assert (folder.entries(), folder.disk.used) == ([], used)


def test_what_the_disk_cannot_read_does_not_hold_up_the_rest() -> None:
    folder = Folder()
    rest = content(folder.log, 16)
    for _ in range(4):
        folder.disk.fail_next("pread", path_end="topic-0/00000000000000000012.log")
    assert folder.bytes_of(folder.copy(12)) == bytes(4 * BATCH_BYTES) + rest


@pytest.mark.rules("24")
def test_strays_are_listed_even_without_a_description_and_can_be_dropped() -> None:
    folder = Folder(bytes_max=0)
    entry = folder.manager.set_aside(TopicIdPartition(TOPIC_ID, 0))
    assert entry is not None and folder.entries() == [entry]
    assert (entry.reason, entry.end_offset, entry.size_bytes) == (SetAsideReason.STRAY, 20, 20 * BATCH_BYTES)
    folder.disk.flip_bit(f"/data/{entry.name}/set-aside.json", 0)
    assert [(each.id, each.first_offset, each.end_offset) for each in folder.entries()] == [(entry.id, 0, None)]
    run_in_line(folder.folders.drop(entry.topic_partition, entry.id))
    assert not [path for path in folder.disk.files if "topic-0" in path]


@pytest.mark.parametrize("topic", ["../data/topic", "/data/topic", "other", ""])
def test_a_name_leads_to_no_other_folder(topic: str) -> None:
    folder = Folder()
    entry = folder.copy(10)
    folder.disk.make_folder(f"/data/../data/{entry.name}")
    with pytest.raises(ResourceNotFoundError):
        run_in_line(folder.folders.read(TopicPartition(topic, 0), entry.id, 0, 0))
    with pytest.raises(ResourceNotFoundError):
        run_in_line(folder.folders.drop(TopicPartition(topic, 0), entry.id))
