"""Where retention lets a partition start. Pure.

There are two reasons to delete a segment, as in Kafka's UnifiedLog.deleteOldSegments: the partition is larger than
retention.bytes even without it, or its newest record is older than retention.ms. Only whole segments are deleted, from
the front, and none that a hold protects. The objects in a bucket count as segments.
"""

from collections.abc import Sequence
from typing import NamedTuple

from ....cluster.topic_config import TopicConfig
from ....proto.identifiers import Offset
from ...log.segments.segment_age import SegmentAge, newest_ms


class Limits(NamedTuple):
    """How much is kept. None means no limit."""

    retention_ms: int | None = None
    retention_bytes: int | None = None

    @classmethod
    def of_partition(cls, config: TopicConfig) -> Limits:
        """Returns the limits of all records, whether they are on the disks or in the bucket."""
        return cls._of(config.retention_ms, config.retention_bytes) if config.has_retention else cls()

    @classmethod
    def of_disk(cls, config: TopicConfig) -> Limits:
        """Returns the limits of a log. In a tiered topic, those are the local ones."""
        # The start of an inbox or a ladder says which records were moved, so only its mover may advance it.
        if config.delay_topic_id or not (config.has_retention or config.tiered):
            return cls()
        return cls._of(config.kept_on_disk_ms, config.kept_on_disk_bytes)

    @classmethod
    def _of(cls, retention_ms: int, retention_bytes: int) -> Limits:
        return cls(retention_ms if retention_ms >= 0 else None, retention_bytes if retention_bytes >= 0 else None)


class Holds(NamedTuple):
    """The offsets from which records stay, although they have expired. `holds.py` finds them."""

    high_watermark: Offset  # the start never passes it
    needed_from: Offset  # by a repair, or for an upload
    unfinished_from: Offset | None = None  # by a queue. These jobs stay at any age, but retention.bytes deletes them
    # A disk is full, so the high watermark may never move. An expired segment that reaches past it is deleted up to it.
    is_urgent: bool = False


class NewStart(NamedTuple):
    """The result of the rule. The offset is the old start if nothing has expired."""

    offset: Offset
    due_ms: int = 0  # the time at which the records were too old; 0 if the deletion depends on no clock (rule 36)


def new_start(
    segments: Sequence[SegmentAge], limits: Limits, holds: Holds, *, start_offset: Offset, now_ms: int | None
) -> NewStart:
    """Returns where a partition starts without its expired segments. Those may include the last, active one.

    `now_ms` is None while the clock is in doubt (rule 42). Then no segment is too old.
    """
    held_from = holds.needed_from if holds.is_urgent else min(holds.needed_from, holds.high_watermark)
    size_bytes = sum(segment.size_bytes for segment in segments)
    offset = start_offset
    for index, segment in enumerate(segments):
        is_unused = index == len(segments) - 1 and not segment.size_bytes
        if segment.end_offset > start_offset:
            has_expired = _is_full(size_bytes - segment.size_bytes, limits) or _is_old(segment, limits, holds, now_ms)
            if is_unused or not has_expired or segment.end_offset > held_from:
                break
            offset = max(offset, min(segment.end_offset, holds.high_watermark))
        size_bytes -= segment.size_bytes
    is_by_age = offset > start_offset and not _is_full(size_bytes, limits)
    return NewStart(offset, now_ms if is_by_age and now_ms is not None else 0)


def _is_full(size_bytes: int, limits: Limits) -> bool:
    return limits.retention_bytes is not None and size_bytes >= limits.retention_bytes


def _is_old(segment: SegmentAge, limits: Limits, holds: Holds, now_ms: int | None) -> bool:
    if now_ms is None or limits.retention_ms is None:
        return False
    if holds.unfinished_from is not None and segment.end_offset > holds.unfinished_from:
        return False
    return now_ms - newest_ms(segment.max_timestamp_ms, segment.modified_ms, now_ms) > limits.retention_ms
