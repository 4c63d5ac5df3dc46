"""The age and the size of a segment, by which retention and compaction decide. Pure."""

from typing import Final, NamedTuple

from ....proto.identifiers import Offset

_AHEAD_MS_MAX: Final = 86_400_000


class SegmentAge(NamedTuple):
    """The facts about a segment that retention needs. `end_offset` is the next segment's base, or the log end."""

    end_offset: Offset
    size_bytes: int
    max_timestamp_ms: int  # -1: no record has one
    modified_ms: int


def newest_ms(max_timestamp_ms: int, modified_ms: int, now_ms: int) -> int:
    """Returns the time from which the age of a segment counts: its largest timestamp, or else its last write.

    Kafka uses only the largest timestamp, so one record with a date in the year 3000 keeps its segment for a thousand
    years. Timestamps far in the future are ignored here (rule 28). Those of the next day count: producers are often a
    little ahead, and the time of the file is that of this machine's clock, which may have been far behind (rule 42).
    """
    return max_timestamp_ms if 0 <= max_timestamp_ms <= now_ms + _AHEAD_MS_MAX else modified_ms
