"""Reads a log to find damage before a reader does (rule 39).

A thread reads the files under their names, a little at a time, so the event loop never waits for the disk. What it
finds is only a suspicion, because the log may have changed: `LogDamage.examine` decides. That reads through the log's
own descriptor, so if it finds nothing, the file under the name is no longer the one that the log uses.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from contextlib import aclosing
from functools import partial
from typing import Final, NamedTuple

from ....base.shielding import to_the_end
from ....node.process.file_system import FileSystem
from ....node.process.time_slice import next_turn
from ..errors import CorruptFileError
from ..formats.epoch_cache import EpochCache
from ..formats.text_files import PARTITION_METADATA, read_topic_id, restore_topic_id
from ..partition_log import PartitionLog
from ..segments.segment import Segment
from ..segments.segment_scan import DamagedRange, IntactBatch, SegmentScan
from ..segments.segment_search import anchor

logger = logging.getLogger(__name__)

_STEP_BYTES: Final = 1 << 20
_BATCH_WEIGHT: Final = 4096
"""Added to the size of each batch: to check a batch costs as much processor time as this many bytes do."""
_STEP_WEIGHT: Final = 128 << 10
"""The same for a step."""


class ScrubStep(NamedTuple):
    """A part of a log has been checked."""

    next_offset: int
    size_bytes: int
    weight: int  # the size, and more for small batches and small files
    damaged: tuple[DamagedRange, ...]


class _Checked(NamedTuple):
    """What the thread has seen in one step."""

    position: int
    next_offset: int
    batch_count: int
    suspects: list[DamagedRange]
    is_index_wrong: bool
    is_last: bool


async def scrub_log(
    log: PartitionLog,
    on_progress: Callable[[int, int], None] | None = None,
    *,
    first_offset: int = 0,
    end_offset: int | None = None,
) -> tuple[DamagedRange, ...]:
    """Checks every batch of the log now, without a limit on the rate, and lets other tasks run in between.

    Returns the damaged ranges that it has met, even if they are repaired by then. `on_progress` is called with the
    bytes that were checked and the bytes of the log. Ends early if the log is closed.

    :raises KafkaStorageError: the files cannot be read for another reason than damage.
    """
    ranges: dict[DamagedRange, None] = {}
    done = 0
    total = log.size_bytes
    async with aclosing(scrub_steps(log, first_offset, end_offset)) as steps:
        async for step in steps:
            ranges.update(dict.fromkeys(step.damaged))
            done += step.size_bytes
            if on_progress is not None:
                on_progress(min(done, total), total)
            await next_turn()
    if on_progress is not None and done < total:
        on_progress(total, total)
    return tuple(ranges)


async def scrub_steps(log: PartitionLog, offset: int = 0, end_offset: int | None = None) -> AsyncGenerator[ScrubStep]:
    """Checks the log from `offset` up to `end_offset`, or to where it ends now. The caller may pause between the steps.

    :raises KafkaStorageError: as `scrub_log`.
    """
    end_offset = log.log_end_offset if end_offset is None else end_offset
    try:
        while not log.closed and log.failure is None:
            offset = max(offset, log.log_start_offset)
            if offset >= min(end_offset, log.log_end_offset):
                return
            async with aclosing(_steps_in(log, log.segments.containing(offset), offset)) as steps:
                async for step in steps:
                    offset = max(offset, step.next_offset)
                    yield step
                    if offset >= end_offset:
                        return
    except OSError as error:
        if not log.closed:
            raise log.lost_files.error("the log cannot be checked", error) from error


async def _steps_in(log: PartitionLog, segment: Segment, offset: int) -> AsyncGenerator[ScrubStep]:
    """Checks one segment from `offset` on. Ends early if the segment has changed."""
    log.damage.check_identity(segment)
    truncations = log.truncations
    end_offset = log.damage.end_of(segment)
    position, expected = (0, segment.base_offset) if offset == segment.base_offset else anchor(segment, offset)
    indexed: dict[int, int] = {}
    is_cold = segment is not log.segments.active and not log.reader.is_reading(segment)
    scan = SegmentScan(
        partial(_pread, log.storage.file_system, segment, is_cold),
        segment.size,
        base_offset=segment.base_offset,
        end_offset=end_offset,
        gaps=log.state.has_gaps,
        epochs=EpochCache(log.derived.epoch_cache.entries),
        indexed=indexed.get,
    )
    items = scan.run(position, expected)
    is_index_wrong = False
    while not (log.closed or segment.removed or log.truncations != truncations):
        indexed.clear()
        indexed.update(segment.indexed(position, _STEP_BYTES))
        checked = await to_the_end(asyncio.to_thread(_check_some, items, position, indexed))
        if log.closed or segment.removed or log.truncations != truncations:
            return
        log.damage.check_identity(segment)  # it may have been replaced meanwhile
        damaged = confirm_damage(log, segment, checked.suspects)
        is_index_wrong = is_index_wrong or checked.is_index_wrong
        if checked.is_last:
            check_small_files(log, segment, is_index_wrong=is_index_wrong)
        size = checked.position - position
        position = checked.position
        weight = size + _BATCH_WEIGHT * checked.batch_count + _STEP_WEIGHT
        yield ScrubStep(end_offset if checked.is_last else checked.next_offset, size, weight, damaged)
        if checked.is_last:
            return


def _pread(file_system: FileSystem, segment: Segment, is_cold: bool, position: int, size: int) -> bytes:
    descriptor = file_system.open(segment.path, read_only=True)
    try:
        data = file_system.pread(descriptor, size, position)
        if is_cold:  # the cache is for what consumers read; and the next scrub sees the disk, not the cache
            file_system.drop_cache(descriptor, position, size)
        return data
    finally:
        file_system.close(descriptor)


def _check_some(items: Iterator[IntactBatch | DamagedRange], begin: int, indexed: dict[int, int]) -> _Checked:
    position = begin
    next_offset = 0
    count = 0
    is_index_wrong = False
    is_last = True
    suspects: list[DamagedRange] = []
    for item in items:
        if isinstance(item, DamagedRange):
            suspects.append(item)
            position = item.end_position
            next_offset = item.end_offset
        else:
            header = item.header
            is_index_wrong |= indexed.pop(item.position, header.last_offset) != header.last_offset
            position = item.position + header.size_bytes
            next_offset = header.next_offset
        count += 1
        if position - begin + _BATCH_WEIGHT * count >= _STEP_BYTES:
            is_last = False
            break
    is_index_wrong |= not suspects and any(at < position for at in indexed)
    return _Checked(position, next_offset, count, suspects, is_index_wrong, is_last)


def confirm_damage(log: PartitionLog, segment: Segment, suspects: list[DamagedRange]) -> tuple[DamagedRange, ...]:
    """Examines what a thread has found in the file of this segment, and returns the ranges that the log records."""
    confirmed = []
    for suspect in suspects:
        offset = max(suspect.first_offset, log.log_start_offset)
        if offset >= suspect.end_offset:
            continue
        if log.damage.at(offset) is None:
            log.damage.examine(offset)
        damaged = log.damage.at(offset)
        if damaged is None:
            log.damage.file_differs(segment)
        else:
            confirmed.append(damaged)
    return tuple(confirmed)


def check_identities(log: PartitionLog, segments: Iterable[Segment]) -> None:
    """Notices other files in place of those of these segments. Call it after a thread has read them by their names.

    :raises OSError: the disk failed.
    """
    for segment in tuple(segments):
        if not log.closed and not segment.removed:
            log.damage.check_identity(segment)


def check_small_files(log: PartitionLog, segment: Segment, *, is_index_wrong: bool = False) -> None:
    """Reads the small files of a segment, and rebuilds damaged ones (rule 40). With the last segment that has records,
    it checks those of the log too. `is_index_wrong`: the offset index does not fit the batches.

    :raises OSError: the disk failed.
    """
    active = log.segments.active
    if is_index_wrong:
        log.reader.rebuild_indexes(segment, f"{segment.offset_index.path} does not fit the batches")
        segment.maybe_write_indexes(final=segment is not active)
    for index in (segment.offset_index, segment.time_index):
        try:
            index.verify()
        except CorruptFileError as error:
            if not index.is_loaded:
                log.reader.rebuild_indexes(segment, str(error))
                break
            log.storage.note_rebuilt(error, "memory")
            index.disown_file()
    if segment is not active:
        segment.maybe_write_indexes(final=False)
    log.derived.aborted.verify(segment.base_offset)
    log.derived.snapshots.verify(segment.base_offset)
    log.summaries.verify(segment)
    if segment is active or (not active.size and log.segments.end_of(segment) == active.base_offset):
        log.derived.epochs.verify()
        _check_topic_id(log)
        log.state.verify()
    if segment is active:
        segment.unload_index_fronts()
    elif not log.reader.is_reading(segment):
        segment.unload_indexes()


def _check_topic_id(log: PartitionLog) -> None:
    file_system = log.storage.file_system
    try:
        if read_topic_id(file_system, log.directory) != log.topic_id:
            raise CorruptFileError(f"{log.directory}/{PARTITION_METADATA} is missing or has another topic id")
    except CorruptFileError as error:
        restore_topic_id(file_system, log.directory, log.topic_id)
        log.storage.note_rebuilt(error, "memory")
