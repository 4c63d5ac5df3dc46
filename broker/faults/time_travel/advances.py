"""What tests have added to the age of things, one advance after another. Pure.

Clients keep real time, so moving the broker's clock would expire healthy members, and delete records that are written
afterwards. An advance therefore says what it applies to, and the age of a thing is its real age plus the advances that
apply to it. Times are the wall clock, which all brokers of a test cluster share, in ms.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

MemberKey = tuple[str, str]
"""Group id and member id."""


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

    def replace(self, advances: Iterable[Advance]) -> None:
        self._all = sorted(advances, key=lambda advance: advance.began_ms)

    def for_member(self, member: MemberKey, since_ms: int) -> int:
        """The advances since this time, during which the member was silent."""
        silent = (each for each in self._all if member in each.silent_members)
        return sum(each.duration_ms for each in silent if since_ms <= each.began_ms)

    def for_transaction(self, opened_ms: int) -> int:
        return sum(each.duration_ms for each in self._all if opened_ms <= each.began_ms)

    def for_stored(self, stored_ms: int) -> int:
        """For what a broker has stamped with this time, such as a committed offset."""
        return sum(each.duration_ms for each in self._all if stored_ms <= (each.stored_by_ms or -1))

    def of_log(self, log: str) -> list[AgedPart]:
        """The parts of a log that were aged, the longest and youngest first."""
        parts: list[AgedPart] = []
        added_ms = 0
        for advance in reversed(self._all):
            if advance.stored_by_ms is not None:
                added_ms += advance.duration_ms  # also if all replicas were down, and so the log's end was unknown
                if log in advance.log_ends:
                    parts.append(AgedPart(advance.log_ends[log], advance.stored_by_ms, added_ms))
        return parts


def added_below(parts: list[AgedPart], end_offset: int) -> int:
    """What was added to the age of all records below this offset."""
    return max((part.added_ms for part in parts if end_offset <= part.end.offset), default=0)
