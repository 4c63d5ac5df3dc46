"""Which segments retention deletes. Pure.

There are three reasons, as in Kafka's UnifiedLog.deleteOldSegments: the log start offset has passed the segment, the
log is larger than retention.bytes even without it, or its newest record is older than retention.ms. Only whole segments
are deleted, from the front, and none that reaches past the high watermark, so the log start never passes it either.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from ....proto.identifiers import Offset

_AHEAD_MS_MAX: Final = 86_400_000


class SegmentAge(NamedTuple):
    """The facts about a segment that retention needs. `end_offset` is the next segment's base, or the log end."""

    end_offset: Offset
    size_bytes: int
    max_timestamp_ms: int  # -1: no record has one
    modified_ms: int


def deletable_segments(
    segments: Sequence[SegmentAge],
    *,
    now_ms: int | None,
    log_start_offset: Offset,
    high_watermark: Offset,
    retention_ms: int | None,
    retention_bytes: int | None,
    finished_below: int | None = None,
) -> int:
    """Returns how many segments, from the front, are deleted. That may include the last, active one.

    `now_ms` is None while the clock is in doubt (rule 42). Then no segment is too old. Neither is one that reaches
    past `finished_below`, which is where the unfinished jobs begin if the topic keeps them.
    """
    excess = None if retention_bytes is None else sum(segment.size_bytes for segment in segments) - retention_bytes
    count = 0
    for index, segment in enumerate(segments):
        is_last = index == len(segments) - 1
        if segment.end_offset > high_watermark or (is_last and segment.size_bytes == 0):
            break
        below_start = segment.end_offset <= log_start_offset and not is_last
        too_much = excess is not None and excess - segment.size_bytes >= 0
        too_old = (
            now_ms is not None
            and retention_ms is not None
            and (finished_below is None or segment.end_offset <= finished_below)
            and now_ms - newest_ms(segment.max_timestamp_ms, segment.modified_ms, now_ms) > retention_ms
        )
        if not (below_start or too_much or too_old):
            break
        if excess is not None:
            excess -= segment.size_bytes
        count += 1
    return count


def newest_ms(max_timestamp_ms: int, modified_ms: int, now_ms: int) -> int:
    """Returns the time from which the age of a segment counts: its largest timestamp, or else its last write.

    Kafka uses only the largest timestamp, so one record with a date in the year 3000 keeps its segment for a thousand
    years. Timestamps far in the future are ignored here (rule 28). Those of the next day count: producers are often a
    little ahead, and the time of the file is that of this machine's clock, which may have been far behind (rule 42).
    """
    return max_timestamp_ms if 0 <= max_timestamp_ms <= now_ms + _AHEAD_MS_MAX else modified_ms
