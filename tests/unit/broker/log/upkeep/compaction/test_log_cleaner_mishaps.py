"""Failures while logs are cleaned: a failing log does not affect the others, and no cleaning is left half done."""

import asyncio
import errno
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from harness.keyed_logs import (
    COMPACTED,
    KEY,
    TOPIC_ID,
    CleanedDisk,
    append_keyed,
    fill,
    keyed_batch,
    records,
    run_in_line,
    table,
)
from harness.log_builder import is_complete_below
from harness.retention import apply_retention
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.upkeep.compaction.cleanable import Cleanable
from klamm.broker.log.upkeep.compaction.cleaner_config import LogCleanerConfig
from klamm.broker.log.upkeep.compaction.cleaning import Cleaning, Pace
from klamm.broker.log.upkeep.compaction.offset_map import BYTES_PER_KEY, OffsetMap
from klamm.broker.replication.retention.rule import Limits
from klamm.proto.identifiers import LeaderEpoch, Offset, TopicIdPartition
from klamm.proto.records.batch import HEADER_SIZE, parse_header, signed_batch

DAY_MS = 86_400_000


@pytest.mark.parametrize("skip", range(12))
def test_a_swap_that_fails_in_its_last_step_marks_the_log_as_failed(skip: int) -> None:
    """Otherwise the next swap would overwrite the segment file that is being read."""
    disk = CleanedDisk()
    fill(disk.log)
    disk.flush()
    expected = table(disk.log)
    disk.disk.fail_next("replace", errno.EIO, skip=skip)
    run_in_line(disk.manager.cleaner.clean_filthiest())
    disk.disk.heal()
    if disk.log.failure is None:
        assert not [s.path for s in disk.log.segments if s.path.endswith(".swap")]
    again = disk.restarted()
    assert table(again.log) == expected


@pytest.mark.rules("40")
def test_a_folder_that_is_deleted_before_a_swap_does_not_fail_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = CleanedDisk()
    fill(disk.log)
    disk.flush()
    clean = Cleaning.clean

    def clean_and_lose(*arguments: Any) -> object:
        cleaned = clean(*arguments)
        for segment in disk.log.segments:
            segment.close_file()
        disk.disk.lose_folder(disk.log.directory)
        return cleaned

    monkeypatch.setattr(Cleaning, "clean", clean_and_lose)
    assert not run_in_line(disk.manager.cleaner.clean_filthiest())
    assert disk.log.failure is None


def test_a_tombstone_that_the_map_had_no_space_for_stays_for_its_own_time() -> None:
    """The batch also holds a tombstone from an earlier cleaning, whose delete horizon must not apply to this one."""
    disk = CleanedDisk(config=replace(COMPACTED, delete_retention_ms=1_000))
    cleaner = disk.manager.cleaner
    cleaner._config = replace(cleaner._config, dedupe_buffer_size=2 * BYTES_PER_KEY)
    append_keyed(disk.log, (b"b", b"value"))
    append_keyed(disk.log, (b"a", None), (b"c", b"x"), (b"b", None))
    for _ in range(20):
        append_keyed(disk.log, (b"c", b"later" * 10))
    assert disk.clean()
    assert disk.log.compaction.cleaned_to < 4
    cleaner._config = replace(cleaner._config, dedupe_buffer_size=1 << 20)
    disk.clock.advance(1_000)
    assert disk.clean()
    assert [record.value for record in records(disk.log) if record.key == b"b"] == [None]


@pytest.mark.parametrize("mishap", ["disk", "codec"])
async def test_a_log_that_cannot_be_cleaned_does_not_keep_the_others_dirty(
    mishap: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = CleanedDisk()
    other = disk.manager.create("other", TOPIC_ID, 1, COMPACTED)
    disk.manager.logs.high_watermarks.attach_replicas(
        lambda key: disk.log.log_end_offset if key.partition == 0 else other.log_end_offset
    )
    fill(disk.log, 80)
    fill(other, 60)
    disk.flush()
    other.unsynced.flush_now(other.log_end_offset)
    path = next(iter(disk.log.segments)).path
    opened = disk.disk.open

    def refuse(name: str, **options: bool) -> int:
        if name == path:
            raise OSError(errno.EIO, "bad sector") if mishap == "disk" else AssertionError("a bug in the codec")
        return opened(name, **options)

    monkeypatch.setattr(disk.disk, "open", refuse)
    assert min(await disk.manager.cleaner._ranking())[-1] == KEY

    disk.manager.cleaner._config = replace(disk.manager.cleaner._config, backoff_ms=1)
    disk.manager.cleaner.start()
    try:
        async with asyncio.timeout(5):
            while not other.compaction.cleaned_to:  # noqa: ASYNC110 - there is no event to wait for
                await asyncio.sleep(0.002)
    finally:
        await disk.manager.cleaner.stop()
    assert disk.log.compaction.cleaned_to == 0
    assert (disk.log.compaction.uncleanable is None) == (mishap == "disk")


@pytest.mark.parametrize("error", [OSError(errno.EIO, "bad sector"), AssertionError("a bug")])
def test_a_log_that_cannot_be_looked_at_does_not_keep_the_others_dirty(
    error: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = CleanedDisk()
    other = disk.manager.create("other", TOPIC_ID, 1, COMPACTED)
    disk.manager.logs.high_watermarks.attach_replicas(lambda key: disk.manager.logs[key].log_end_offset)
    for log in (disk.log, other):
        fill(log)
        log.unsynced.flush_now(log.log_end_offset)
    cleaner = disk.manager.cleaner
    cleaner._config = replace(cleaner._config, backoff_ms=1)
    cleanable = cleaner.cleanable

    def refuse(key: TopicIdPartition, log: PartitionLog) -> Cleanable | None:
        if log is disk.log:
            raise error
        return cleanable(key, log)

    monkeypatch.setattr(cleaner, "cleanable", refuse)

    async def main() -> None:
        cleaner.start()
        async with asyncio.timeout(5):
            while not other.compaction.cleaned_to:  # noqa: ASYNC110 - there is no event to wait for
                await asyncio.sleep(0.001)
        await cleaner.stop()

    run_in_line(main())
    assert not disk.log.compaction.cleaned_to


def test_times_that_no_batch_can_hold_keep_no_log_from_being_cleaned() -> None:
    disk = CleanedDisk()
    plain = keyed_batch([(b"a", b"1"), (b"b", b"2")])
    header = parse_header(plain)
    late = signed_batch(replace(header, base_timestamp=2**63 - 1, max_timestamp=2**63 - 1), bytes(plain[HEADER_SIZE:]))
    disk.log.append_as_leader(bytearray(late), leader_epoch=LeaderEpoch(0), now_ms=0)
    append_keyed(disk.log, (b"a", b"newer"))
    disk.log.roller.begin_segment(disk.log.log_end_offset, disk.log.config, 0)
    assert disk.clean()
    assert disk.log.compaction.uncleanable is None
    assert [(record.offset, record.key) for record in records(disk.log)] == [(1, b"b"), (2, b"a")]


def test_a_pause_for_the_rate_ends_when_no_more_work_is_wanted() -> None:
    pauses: list[float] = []
    pace = Pace(bytes_per_second_max=1, sleep=pauses.append)
    pace.worked(1 << 20, lambda: len(pauses) >= 3)
    assert len(pauses) == 3
    assert max(pauses) <= 0.1
    pauses.clear()
    Pace(bytes_per_second_max=1, sleep=pauses.append).worked(2, lambda: False)
    assert sum(pauses) == pytest.approx(2, abs=0.1)


@pytest.mark.parametrize(("other_work_s", "expected"), [(0, []), (0.000125, [0.001]), (0.004, [0.004])])
def test_the_pauses_follow_the_other_work_of_the_broker(
    monkeypatch: pytest.MonkeyPatch, other_work_s: float, expected: list[float]
) -> None:
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr("klamm.broker.log.upkeep.compaction.cleaning.time", clock)
    pauses: list[float] = []
    pace = Pace(sleep=pauses.append, other_work_s=lambda: other_work_s)
    clock.monotonic = lambda: 0.004
    pace.worked(1, lambda: False)
    assert pauses == pytest.approx(expected)


def test_a_higher_rate_ends_the_pause_of_a_running_compaction(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = CleanedDisk()
    fill(disk.log)
    pauses: list[float] = []

    def sleep(seconds: float) -> None:
        pauses.append(seconds)
        disk.manager.cleaner.reconfigure(LogCleanerConfig())

    monkeypatch.setattr(
        "klamm.broker.log.upkeep.compaction.cleaning.Pace", partial(Pace, sleep=sleep, other_work_s=float)
    )
    disk.manager.cleaner.reconfigure(LogCleanerConfig(io_max_bytes_per_second=1))
    assert disk.clean()
    assert len(pauses) == 1


def test_retention_that_takes_what_is_being_cleaned_is_no_failure(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    disk = CleanedDisk()
    fill(disk.log)
    disk.flush()
    map_offsets = Cleaning.map_offsets

    def meanwhile(cleaning: Cleaning, *arguments: Any) -> OffsetMap:
        offsets = map_offsets(cleaning, *arguments)
        apply_retention(
            disk.log, disk.clock.wall_ms() + DAY_MS, disk.log.segments.active.base_offset, Limits(retention_ms=1_000)
        )
        return offsets

    monkeypatch.setattr(Cleaning, "map_offsets", meanwhile)
    assert not disk.clean()
    assert disk.log.segment_count == 1
    assert [record.message for record in caplog.records if record.levelname == "ERROR"] == []
    assert not [name for name in disk.disk.files if name.endswith((".cleaned", ".swap"))]


async def test_a_cleaning_ends_when_the_topic_is_no_longer_compacted() -> None:
    """A user who set cleanup.policy=compact by mistake can undo it in time."""
    disk = CleanedDisk()
    fill(disk.log)
    append_keyed(disk.log, (None, b"without a key"))
    disk.flush()
    before = records(disk.log)

    disk.disk.sync_gate.clear()
    disk.disk.sync_began.clear()
    cleaning = asyncio.create_task(disk.manager.cleaner.clean_filthiest())
    assert await asyncio.to_thread(disk.disk.sync_began.wait, 10)  # the first segment is cleaned, but not in place
    disk.log.update_config(replace(COMPACTED, compacted=False))
    disk.disk.sync_gate.set()
    assert not await cleaning
    assert records(disk.log) == before
    assert disk.log.compaction.cleaned_to == 0
    assert not [name for name in disk.disk.files if name.endswith((".cleaned", ".swap"))]


def test_no_more_is_read_for_a_topic_that_is_no_longer_compacted(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = CleanedDisk()
    fill(disk.log)
    disk.flush()
    before, files = records(disk.log), []
    opened = disk.disk.open

    def reconfigure(path: str, *, create: bool = False, read_only: bool = False) -> int:
        disk.log.update_config(replace(COMPACTED, compacted=False))
        files.append(path)
        return opened(path, create=create, read_only=read_only)

    monkeypatch.setattr(disk.disk, "open", reconfigure)
    assert not disk.clean()
    assert len(files) == 1
    assert records(disk.log) == before
    assert is_complete_below(disk.log, Offset(0))
