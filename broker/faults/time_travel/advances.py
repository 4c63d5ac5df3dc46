"""Tracks the time that tests have skipped, and computes its effect on retention, compaction and expiry. Pure.

Clients keep real time, so moving the broker's clock would expire healthy members, and delete records that are written
afterwards. An advance therefore says what it applies to, and the age of a thing is its real age plus the advances that
apply to it. Times are the wall clock, which all brokers of a test cluster share, in ms.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from ....proto.identifiers import Offset
from ...log.log_config import LogConfig
from ...log.segments.segment_age import SegmentAge, newest_ms

type MemberKey = tuple[str, str]
"""Group id and member id."""

_NEVER_DELETED: Final = Offset(2**63 - 1)
"""An end offset that lies past every hold of retention."""


class LogEnd(NamedTuple):
    """Where a log ended at an advance."""

    offset: int
    newest_ms: int  # the time from which retention counts the age of its records


@dataclass(frozen=True, slots=True)
class Advance:
    """One call of `klamm.time.advance`. It ends sessions and transactions first, and then ages what that has left."""

    began_ms: int
    duration_ms: int
    silent_members: frozenset[MemberKey] = frozenset()
    stored_by_ms: int | None = None  # it ages what was stored up to this time; None: it has not come that far
    log_ends: Mapping[str, LogEnd] = field(default_factory=dict)  # by topic id and partition

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Advance:
        return cls(
            value["began_ms"],
            value["duration_ms"],
            frozenset((group_id, member_id) for group_id, member_id in value["silent_members"]),
            value.get("stored_by_ms"),
            {log: LogEnd(*end) for log, end in value.get("log_ends", {}).items()},
        )


class AgedPart(NamedTuple):
    """The records of a log below an offset."""

    end: LogEnd
    stored_by_ms: int
    added_ms: int  # by this advance and all later ones


class Advances:
    """All advances of a cluster. Each method sums those that apply to one kind of thing."""

    def __init__(self) -> None:
        self._all: list[Advance] = []  # oldest first

    def __bool__(self) -> bool:
        return bool(self._all)

    @property
    def is_marking(self) -> bool:
        """True while the latest advance does not know yet which records it ages."""
        return bool(self._all) and self._all[-1].stored_by_ms is None

    def replace(self, advances: Iterable[Advance]) -> None:
        self._all = sorted(advances, key=lambda advance: advance.began_ms)

    def for_member(self, member: MemberKey, since_ms: int) -> int:
        """Returns the advances since this time, during which the member was silent."""
        silent = (advance for advance in self._all if member in advance.silent_members)
        return sum(advance.duration_ms for advance in silent if since_ms <= advance.began_ms)

    def for_transaction(self, opened_ms: int) -> int:
        return sum(advance.duration_ms for advance in self._all if opened_ms <= advance.began_ms)

    def for_stored(self, stored_ms: int) -> int:
        """Returns the time added to something with the timestamp `stored_ms`, such as a committed offset."""
        return sum(advance.duration_ms for advance in self._all if stored_ms <= (advance.stored_by_ms or -1))

    def first_stored_since(self, since_ms: int) -> int:
        """Returns the earliest timestamp that is not before `since_ms`, even if it counts as older by `for_stored`."""
        ends = (advance.stored_by_ms + 1 for advance in self._all if advance.stored_by_ms is not None)
        return min(max(start_ms, since_ms + self.for_stored(start_ms)) for start_ms in (0, *ends))

    def of_log(self, log: str) -> list[AgedPart]:
        """Returns the parts of a log that were aged, the longest and youngest first."""
        parts: list[AgedPart] = []
        added_ms = 0
        for advance in reversed(self._all):
            if advance.stored_by_ms is not None:
                added_ms += advance.duration_ms  # also if all replicas were down, and so the log's end was unknown
                if log in advance.log_ends:
                    parts.append(AgedPart(advance.log_ends[log], advance.stored_by_ms, added_ms))
        return parts


def added_below(parts: list[AgedPart], end_offset: int) -> int:
    """Returns what was added to the age of all records below this offset."""
    return max((part.added_ms for part in parts if end_offset <= part.end.offset), default=0)


def older_segments(
    parts: list[AgedPart], segments: Sequence[SegmentAge], now_ms: int, cuts: Iterable[int] = ()
) -> list[SegmentAge]:
    """Returns the segments as retention should see them. It then deletes nothing that came after the last advance.

    They are divided at the end of each advance, because a replica that was down has begun no new segment there. They
    are also divided at `cuts`, where something holds records back, so that a test need not care about segments.
    """
    aged_end = parts[0].end.offset
    ends = {*cuts, *(part.end.offset for part in parts), *(segment.end_offset for segment in segments)}
    older = []
    uncounted = deque(segments)
    base_offset = -1  # of the first uncounted segment
    for end_offset in sorted(end for end in ends if end <= aged_end):
        times = [part.end.newest_ms - part.added_ms for part in parts if end_offset <= part.end.offset]
        size_bytes = 0
        while uncounted and base_offset < end_offset:  # the first piece of a segment has all of its size
            segment = uncounted.popleft()
            base_offset = segment.end_offset
            size_bytes += segment.size_bytes
            if segment.end_offset == end_offset:
                times.append(written_ms(segment, now_ms) - added_below(parts, end_offset))
        older.append(SegmentAge(Offset(end_offset), size_bytes, -1, min(times)))
    return [*older, SegmentAge(_NEVER_DELETED, sum(segment.size_bytes for segment in uncounted), -1, now_ms)]


def written_ms(segment: SegmentAge, now_ms: int) -> int:
    return newest_ms(segment.max_timestamp_ms, segment.modified_ms, now_ms)


def compacted_below(parts: list[AgedPart], config: LogConfig, now_ms: int) -> int:
    """Returns the highest offset below which min.compaction.lag.ms allows compaction.

    The dirty ratio only says when a cleaner finds the work worthwhile.
    """
    lag_ms = config.min_compaction_lag_ms
    return _older_than(parts, lag_ms, now_ms) if lag_ms else parts[0].end.offset


def expired_below(parts: list[AgedPart], config: LogConfig, now_ms: int) -> int:
    """Returns the offset below which tombstones and markers go, as if compacted at the earliest moment."""
    kept_ms = config.min_compaction_lag_ms + config.delete_retention_ms
    return max((part.end.offset for part in parts if now_ms - part.stored_by_ms + part.added_ms >= kept_ms), default=0)


def _older_than(parts: list[AgedPart], age_ms: int, now_ms: int) -> int:
    return max((part.end.offset for part in parts if now_ms - part.end.newest_ms + part.added_ms >= age_ms), default=0)
