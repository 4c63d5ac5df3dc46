"""What retention, compaction and the expiry of producers do with a log that was aged. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from ....proto.identifiers import Offset
from ...log.log_config import LogConfig
from ...log.retention import SegmentAge, deletable_segments, newest_ms
from .advances import AgedPart, added_below


def deleted_below(parts: list[AgedPart], segments: Sequence[SegmentAge], config: LogConfig, now_ms: int) -> int:
    """The offset below which retention deletes. That is never past the end of the log at the last advance.

    It may be inside a segment: a replica that was down during an advance has begun no new one there.
    """
    aged = [
        each._replace(max_timestamp_ms=-1, modified_ms=written_ms(each, now_ms) - added_below(parts, each.end_offset))
        for each in segments
    ]
    count = deletable_segments(
        aged,
        now_ms=now_ms,
        log_start_offset=Offset(0),
        high_watermark=Offset(parts[0].end.offset),
        retention_ms=config.retention_ms,
        retention_bytes=config.retention_bytes,
    )
    by_time = 0 if config.retention_ms is None else _older_than(parts, config.retention_ms + 1, now_ms)
    return max(by_time, segments[count - 1].end_offset if count else 0)


def written_ms(segment: SegmentAge, now_ms: int) -> int:
    return newest_ms(segment.max_timestamp_ms, segment.modified_ms, now_ms)


def compacted_below(parts: list[AgedPart], config: LogConfig, now_ms: int) -> int:
    """All that min.compaction.lag.ms allows. The dirty ratio only says when a cleaner finds the work worthwhile."""
    lag_ms = config.min_compaction_lag_ms
    return _older_than(parts, lag_ms, now_ms) if lag_ms else parts[0].end.offset


def expired_below(parts: list[AgedPart], config: LogConfig, now_ms: int) -> int:
    """The offset below which tombstones and markers go, as if they had been compacted at the earliest moment."""
    kept_ms = config.min_compaction_lag_ms + config.delete_retention_ms
    return max((each.end.offset for each in parts if now_ms - each.stored_by_ms + each.added_ms >= kept_ms), default=0)


def _older_than(parts: list[AgedPart], age_ms: int, now_ms: int) -> int:
    return max((each.end.offset for each in parts if now_ms - each.end.newest_ms + each.added_ms >= age_ms), default=0)
