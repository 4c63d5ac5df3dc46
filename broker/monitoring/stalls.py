"""Measures for how long groups have stood still, and says so in sentences. Pure.

A stall is the time between two observations that show the same position and work that waits. Nothing is stored, so
the time begins again when another broker becomes the group's coordinator.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple

from ...cluster.group_settings import STALL_WARNING

ABSENCE_MS_MAX: Final = 300_000
"""A stall survives this long without members, because a consumer that crashes on one record keeps coming back."""
NOTHING_COMMITTED: Final = -1
"""The position of a group that has no offsets at all. Every record counts as waiting, as it may hang on its first."""
OTHERS_COMMITTED: Final = -2
"""The position of a group that has offsets only for other partitions.

Only new records count as waiting, because a consumer that has begun at the end commits nothing while it is idle.
"""
HUNG_MS_MIN: Final = 60_000
"""A stall of this length goes on when the last member leaves. A consumer that hangs leaves its group after
max.poll.interval.ms, which is five minutes by default, whereas one that works commits every few seconds."""
NAME_LENGTH_MAX: Final = 100


class Reason(StrEnum):
    """What stands still. The values are labels of metrics."""

    OFFSET = "offset"
    """The committed offset of a group that has members, or whose members have hung."""
    QUEUE = "queue"
    """The number of jobs that a queue has finished in a topic."""
    JOB = "job"
    """The oldest job that is in work."""


class Reader(NamedTuple):
    """One group in one partition."""

    group_id: str
    topic: str
    partition: int
    reason: Reason


@dataclass(slots=True)
class Stall:
    """What is known of a reader since its position last changed. Times are monotonic."""

    position: int
    offset: int  # everything between the position and this offset is a marker or an aborted record
    seen_ms: int
    limit_ms: int  # the group's stall.warning.ms
    since_ms: int | None = None  # None: no record is known to wait at `offset`

    @property
    def duration_ms(self) -> int:
        return 0 if self.since_ms is None else self.seen_ms - self.since_ms

    @property
    def is_overdue(self) -> bool:
        return self.duration_ms >= self.limit_ms

    @property
    def has_hung(self) -> bool:
        """True if the stall outlives the group's members. Without an offset, nothing shows that the group exists."""
        return self.position >= 0 and self.duration_ms >= HUNG_MS_MIN

    def searched(self, offset: int, *, is_record: bool) -> None:
        """Takes the result of a search for the first waiting record, which has ended at this offset."""
        self.offset = offset
        if not is_record:
            self.since_ms = None
        elif self.since_ms is None:
            self.since_ms = self.seen_ms

    def survives_absence(self, now_ms: int) -> bool:
        """Returns True if the stall is kept although its group has no members now. It does not grow in that time."""
        return self.since_ms is not None and now_ms - self.seen_ms < min(self.limit_ms, ABSENCE_MS_MAX)


def message_of(reader: Reader, stall: Stall) -> str:
    """Returns the notice for an overdue stall. It does not change while the stall lasts."""
    name = repr(reader.group_id[:NAME_LENGTH_MAX])
    duration = f"for over {duration_text(stall.limit_ms)}"
    advice = f"If that is intended, change its setting {STALL_WARNING}."
    if reader.reason is Reason.OFFSET and stall.position < 0:
        return (
            f"The group {name} has members and records that wait, but has committed no offset here {duration}. Look "
            "at its consumers' logs. If they skip these records or need no offsets, change its setting "
            f"{STALL_WARNING}."
        )
    if reader.reason is Reason.OFFSET:
        return (
            f"The group {name} has records that wait, but its offset has stayed at {stall.position} {duration}. "
            "Look at its consumers' logs, and run `klamm groups describe`. A consumer that hangs leaves its group "
            f"after a while. {advice}"
        )
    if reader.reason is Reason.QUEUE:
        return (
            f"The queue {name} has jobs that wait, but has finished none {duration}. Check that its workers run, and "
            f"run `klamm queues describe`. {advice}"
        )
    return (
        f"The job at offset {stall.position} of the queue {name} has been in work {duration}. If its handler hangs, "
        f"restart the worker. {advice}"
    )


def duration_text(duration_ms: int) -> str:
    """Returns a duration such as "30 min" or "1.5 s"."""
    minutes, rest_ms = divmod(duration_ms, 60_000)
    return f"{duration_ms / 1000:g} s" if rest_ms else f"{minutes} min"
