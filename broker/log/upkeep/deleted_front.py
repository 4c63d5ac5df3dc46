"""Frees the space of deleted records whose segment stays, because it also has records that are kept.

Retention deletes only whole segments. On a full disk that is not enough: a partition may have just one, and a copy of
its rest would need space. So the deleted batches become a hole in the file, which reads as zeros. To everything else,
that is damage below the log start, which no reader meets and nothing repairs.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from ....base.shielding import to_the_end
from ....proto.identifiers import Offset
from ..errors import DiskFullError
from ..partition_log import PartitionLog
from ..segments.segment import Segment
from ..segments.segment_scan import DamagedRange
from ..segments.segment_search import anchor

logger = logging.getLogger(__name__)

_DELETED: Final = "its records were deleted"


async def free_deleted_front(log: PartitionLog, now_ms: int) -> None:
    """Turns the deleted batches of the segment in which the log starts into a hole.

    :raises OSError, KafkaStorageError: the disk failed.
    """
    start = log.log_start_offset
    segment = log.segments.containing(start)
    if start <= segment.base_offset or not _may_change(log) or (hole := _hole_in(segment, start)) is None:
        return
    log.start.write(hidden_below=start)
    log.state.store(log.state.stored)  # or a start could take the hole for a loss
    _keep_producers(log, segment, now_ms)
    outside = [known for known in segment.damage if not hole.position <= known.position < hole.end_position]
    log.damage.record(segment, sorted([*outside, hole], key=lambda damaged: damaged.position))
    log.reader.forget_positions()
    file_system = log.storage.file_system
    descriptor = segment.pin()
    try:
        size = hole.end_position - hole.position
        is_freed = await to_the_end(asyncio.to_thread(file_system.punch_hole, descriptor, hole.position, size))
    finally:
        segment.unpin()
    if is_freed:
        logger.info("log_front_freed partition=%s log_start_offset=%d bytes=%d", log.topic_partition, start, size)


def bytes_on_disk(log: PartitionLog) -> int:
    """Returns the space that the segments of a log take. Unlike `log.size_bytes`, that leaves out their holes."""
    size_bytes = log.size_bytes
    for segment in log.segments:
        if not may_have_hole(log, segment):
            break
        with suppress(OSError):  # the next read or sync reports that
            size_bytes -= max(segment.size - log.storage.file_system.allocated_bytes(segment.path), 0)
    return size_bytes


def may_have_hole(log: PartitionLog, segment: Segment) -> bool:
    """Returns True if the segment has deleted records. Only the file system knows whether they still take space."""
    return segment.base_offset < log.log_start_offset


def _keep_producers(log: PartitionLog, segment: Segment, now_ms: int) -> None:
    """Stores a snapshot after the hole, because a replay across it forgets the producers' last batches (rule 17)."""
    with suppress(DiskFullError):  # then space matters more
        if segment is log.segments.active:
            log.roll(now_ms)
        log.derived.snapshots.sync(log.segments.end_of(segment))


def _may_change(log: PartitionLog) -> bool:
    """A start that no deletion explains may still be lowered (rule 36). A replay across a hole forgets producers."""
    is_busy = log.closed or log.failure is not None or log.storage.is_moving or bool(log.damage)
    return not (is_busy or log.config.keeps_old_producers) and not log.start.is_lost


def _hole_in(segment: Segment, start: Offset) -> DamagedRange | None:
    """Returns the range to free, or None if there is nothing new.

    Two deleted batches stay. The log knows its file by the first one (rule 40), and searches begin at the other one.
    """
    first = next(segment.headers(), None)
    end_position, end_offset = anchor(segment, start)
    if first is None or (position := first[0] + first[1].size_bytes) >= end_position:
        return None
    hole = DamagedRange(first[1].next_offset, end_offset, segment.base_offset, position, end_position, _DELETED)
    return None if hole in segment.damage else hole
