"""Compaction on a full disk keeps a coordinator's log small, and says how much room it needs."""

import asyncio
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest
from harness.keyed_logs import COMPACTED, CleanedDisk, append_keyed, keyed_batch, records, run_in_line, table
from klamm.base.units import parse_size_bytes
from klamm.broker.monitoring.compaction_watch import CompactionWatch
from klamm.broker.monitoring.disk_watch import check_log_dirs
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.records.transaction_marker import TransactionMarker

RESERVE = 400_000
CONFIG = replace(
    COMPACTED,
    segment_bytes=1 << 30,
    index_interval_bytes=4096,
    segment_index_bytes=1 << 20,
    min_cleanable_dirty_ratio=0.99,
)


class FullDisk(CleanedDisk):
    def __init__(self) -> None:
        super().__init__(config=CONFIG)

    def leave(self, free_bytes: int) -> None:
        """Lets another file take all other space."""
        self.disk.overwrite("/other", b"")
        self.disk.capacity = 20 * RESERVE
        self.disk.files["/other"].preallocated = 0
        self.disk.files["/other"].preallocated = self.disk.capacity - self.disk.used - free_bytes
        self.manager.disk.measure()

    def commit(self, key: bytes, value: bytes | None, **batch) -> None:
        self.log.append_as_leader(keyed_batch([(key, value)], **batch), leader_epoch=0, now_ms=1_000, is_own_state=True)

    def end_transaction(self, is_commit: bool) -> None:
        self.log.append_marker(TransactionMarker(7, 0, 0, is_commit), 1, leader_epoch=0, now_ms=1_000)

    def round(self) -> None:
        self.clock.advance(15_000)
        self.clean()
        self.clean()  # a segment that was just ended is flushed now
        self.clock.advance(2_000)
        run_in_line(self.manager._housekeeping.remove_due())
        self.manager.disk.measure()

    def messages(self) -> list[str]:
        findings = [
            *check_log_dirs(
                SimpleNamespace(working=[self.manager], failures={}),
                lambda _: TopicConfig.resolve({"cleanup.policy": "compact"}),
            )
        ]
        findings += asyncio.run(CompactionWatch(lambda: [self.manager]).check(0))
        return [finding.message for finding in findings]

    def write_keys(self, count: int) -> None:
        for key in range(count):
            append_keyed(self.log, (b"%d" % key, b"x" * (RESERVE // 10)))


def test_a_few_commits_begin_no_segment() -> None:
    disk = FullDisk()
    disk.leave(RESERVE - 1)
    for number in range(30):
        disk.commit(b"group", b"%d" % number)
        disk.round()
    assert disk.log.segment_count == 1


@pytest.mark.parametrize("front", ["none", "unchanged", "lacks room"])
@pytest.mark.parametrize("aborts", [False, True])
def test_commits_of_several_times_the_reserve_leave_most_of_it(front: str, aborts: bool) -> None:
    disk = FullDisk()
    if front != "none":
        disk.write_keys(12)
    disk.leave(RESERVE - 1)
    disk.round()
    for number in range(40):
        if aborts:
            disk.commit(b"group", b"aborted", producer_id=7, sequence=number, transactional=True)
            disk.end_transaction(is_commit=False)
        for _ in range(3):
            disk.commit(b"0" if front == "lacks room" else b"group", b"%010000d" % number)
        disk.round()
        assert disk.log.disk.free_bytes > RESERVE * 3 // 4
        assert disk.log.segment_count <= 4
    assert b"%010000d" % 39 in table(disk.log).values()
    active = disk.log.segments.active.base_offset
    assert b"aborted" not in [record.value for record in records(disk.log) if record.offset < active]


def test_an_aborted_record_without_room_keeps_the_index_that_hides_it() -> None:
    disk = FullDisk()
    disk.write_keys(12)
    disk.commit(b"0", b"aborted", producer_id=7, sequence=0, transactional=True)
    disk.log.roll(1_000)
    disk.end_transaction(is_commit=False)
    disk.leave(RESERVE - 1)
    disk.round()
    assert [marker.first_offset for marker in disk.log.derived.aborted.markers(0, 14)] == [12]


def test_a_few_tombstones_free_the_disk_each_time_that_it_is_full() -> None:
    disk = FullDisk()
    disk.write_keys(8)
    for keys in (range(4), range(4, 8)):
        for key in keys:
            append_keyed(disk.log, (b"%d" % key, None))
        size_bytes = disk.log.size_bytes
        disk.leave(RESERVE - 1)
        disk.round()
        assert disk.log.size_bytes < size_bytes - RESERVE // 3
        assert not disk.log.disk.is_full


def test_the_status_says_how_much_room_a_compaction_needs() -> None:
    disk = FullDisk()
    disk.write_keys(30)
    disk.write_keys(10)
    disk.leave(RESERVE - 1)
    disk.round()
    [needed] = {re.search(r"needs (.+?) of free space", message)[1] for message in disk.messages()}
    assert len(disk.messages()) == 2
    needed_bytes = parse_size_bytes(needed.replace(" ", ""))
    assert 3 * RESERVE < needed_bytes < 4 * RESERVE

    disk.leave(needed_bytes)
    disk.round()
    assert disk.log.size_bytes < 3.1 * RESERVE
    disk.round()
    assert disk.messages() == []


def test_no_room_is_asked_for_if_nothing_can_be_removed() -> None:
    disk = FullDisk()
    disk.write_keys(30)
    disk.leave(RESERVE - 1)
    disk.round()
    assert disk.log.compaction.cleaned_to == 30
    assert not any("free space" in message for message in disk.messages())
