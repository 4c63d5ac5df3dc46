"""Which part of a log may be compacted, whether that is worth it, and which segments are merged. Pure.

The rules are those of Kafka's LogCleanerManager: never the active segment, nothing past the high watermark or past what
is known to be on disk, no segment with a record younger than min.compaction.lag.ms. A log is compacted when more than
min.cleanable.dirty.ratio of it is dirty, or when its oldest dirty record is older than max.compaction.lag.ms.
Unlike in Kafka, the age of a dirty segment counts too, so timestamps in the future do not postpone that.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from ...log_config import LogConfig
from ...segments.segment_age import newest_ms

_RELATIVE_OFFSET_MAX = 2**31 - 1
_NEW_SEGMENT_BYTES = 4 * 4096
"""What one more segment takes on a disk: a block each for its batches, a time index, a summary and a snapshot."""


class SegmentFacts(NamedTuple):
    """The facts about an inactive segment that the decision needs."""

    base_offset: int
    end_offset: int  # the base offset of the next segment
    size_bytes: int
    index_bytes: int  # size of its larger index
    max_timestamp_ms: int  # -1: no record has one
    first_timestamp_ms: int
    modified_ms: int
    age_ms: int = 0  # since it was created


class Cleanable(NamedTuple):
    """The dirty part of a log, from `first_dirty_offset` to `end_offset`, and its size."""

    first_dirty_offset: int
    end_offset: int
    clean_bytes: int
    dirty_bytes: int
    overdue: bool  # max.compaction.lag.ms has passed

    @property
    def dirty_ratio(self) -> float:
        """The dirty share of the bytes that would be rewritten."""
        return self.dirty_bytes / max(self.clean_bytes + self.dirty_bytes, 1)

    def is_due(self, config: LogConfig) -> bool:
        """Returns True if the log should be compacted now."""
        return self.dirty_bytes > 0 and (self.overdue or self.dirty_ratio > config.min_cleanable_dirty_ratio)


def find_cleanable(
    segments: Sequence[SegmentFacts],
    *,
    first_dirty_offset: int,
    limit_offset: int,
    config: LogConfig,
    now_ms: int,
    may_end_within: bool = False,
) -> Cleanable | None:
    """Returns the part of these segments that can be compacted, if any; always below `limit_offset`.

    :param may_end_within: the part may end within a segment, whose later batches are then copied as they are
    """
    clean_bytes = dirty_bytes = 0
    end_offset = first_dirty_offset
    oldest_ms = now_ms
    for segment in segments:
        has_dirty_front = may_end_within and max(segment.base_offset, first_dirty_offset) < limit_offset
        if segment.end_offset > limit_offset and not has_dirty_front:
            break
        if segment.end_offset <= first_dirty_offset:
            clean_bytes += segment.size_bytes
            continue
        written_ms = newest_ms(segment.max_timestamp_ms, segment.modified_ms, now_ms)
        if config.min_compaction_lag_ms and written_ms > now_ms - config.min_compaction_lag_ms:
            break
        dirty_bytes += segment.size_bytes
        end_offset = min(segment.end_offset, limit_offset)
        oldest_ms = min(oldest_ms, now_ms - segment.age_ms)
        if segment.first_timestamp_ms > 0:
            oldest_ms = min(oldest_ms, segment.first_timestamp_ms)
    if not dirty_bytes:
        return None
    lag_max = config.max_compaction_lag_ms
    overdue = lag_max is not None and oldest_ms < now_ms - lag_max
    return Cleanable(first_dirty_offset, end_offset, clean_bytes, dirty_bytes, overdue)


def is_worth_ending(active_bytes: int, log_bytes: int, *, was_ended: bool, share_bytes: int) -> bool:
    """Returns True if the active segment of a log on a full disk should be ended, so that it can be compacted.

    The first time, a few tombstones in it may free the whole log. From then on, only coordinators append, and their
    records replace about as much as they take.

    :param was_ended: a segment of this log was ended since the disk became full
    :param share_bytes: how much of the reserve this log may take until it is compacted
    """
    if was_ended:
        return active_bytes >= max(share_bytes, _NEW_SEGMENT_BYTES)
    return log_bytes >= _NEW_SEGMENT_BYTES


def group_segments[T](
    segments: Sequence[tuple[SegmentFacts, T]], config: LogConfig, room_bytes: float = math.inf
) -> list[list[T]]:
    """Groups segments that will become one: as many as certainly fit into a segment, and into the room on the disk."""
    groups: list[list[T]] = []
    size = index_bytes = first_offset = 0
    for facts, segment in segments:
        fits = (
            groups
            and size + facts.size_bytes <= min(config.segment_bytes, room_bytes)
            and index_bytes + facts.index_bytes <= config.segment_index_bytes
            and facts.end_offset - first_offset <= _RELATIVE_OFFSET_MAX
        )
        if fits:
            groups[-1].append(segment)
        else:
            groups.append([segment])
            size = 0
            index_bytes = 0
            first_offset = facts.base_offset
        size += facts.size_bytes
        index_bytes += facts.index_bytes
    return groups
