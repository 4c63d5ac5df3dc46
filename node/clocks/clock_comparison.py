"""Compares the wall clocks of nodes, and finds the time on which most of them agree (rule 42). Pure.

A wall clock is kept as its *base*: its reading minus this process's monotonic clock. The base stays the same while time
passes, so a reading can be compared with a later one, and a jump of the own wall clock changes nothing that is known
about others.
"""

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final, NamedTuple

from ...base.clock import Clock
from ...proto.clock_pb2 import ClockStamp

SKEW_MAX_MS: Final = 30_000
"""The default of clock.skew.max.ms."""
_UNITS: Final = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000))


class ClockExchange:
    """One end of the stamps between two processes. It measures the round trip as NTP does (RFC 5905, section 8)."""

    __slots__ = ("_clock", "_peer_ahead_ms")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._peer_ahead_ms: int | None = None  # its monotonic clock in its last stamp, minus ours on arrival

    def stamp(self, wall_ms: int) -> ClockStamp:
        """Returns the stamp for a message that is sent now."""
        now_ms = self._clock.monotonic_ms()
        echo_ms = None if self._peer_ahead_ms is None else now_ms + self._peer_ahead_ms
        return ClockStamp(wall_ms=wall_ms, monotonic_ms=now_ms, echo_ms=echo_ms)

    def receive(self, stamp: ClockStamp, skew_max_ms: int) -> int | None:
        """Returns when the stamp was made, by the own monotonic clock, to within a quarter of `skew_max_ms`.

        Returns None if the round trip is not known, or was too long for that: a slow message is no wrong clock.
        """
        now_ms = self._clock.monotonic_ms()
        self._peer_ahead_ms = stamp.monotonic_ms - now_ms
        round_trip_ms = now_ms - stamp.echo_ms
        # Rounding can make it negative by a little, and a restart of this machine by a lot.
        if not stamp.HasField("echo_ms") or abs(round_trip_ms) > skew_max_ms // 2:
            return None
        return now_ms - round_trip_ms // 2


class Majority(NamedTuple):
    """The result of a comparison."""

    base_ms: int | None  # None: more than half of the nodes are not known to agree
    is_split: bool  # there is no majority, and some clocks disagree


def find_majority(bases_ms: Iterable[int], node_count: int, skew_max_ms: int) -> Majority:
    """Finds the clocks of more than half of `node_count` nodes that are within `skew_max_ms` of each other."""
    bases = sorted(bases_ms)
    groups = ((bisect_right(bases, base + skew_max_ms) - first, first) for first, base in enumerate(bases))
    size, first = max(groups, default=(0, 0))
    if 2 * size > node_count:
        return Majority(bases[first + (size - 1) // 2], is_split=False)
    return Majority(None, is_split=size < len(bases))


def describe_offset(offset_ms: int) -> str:
    """Says roughly how far a clock is off, such as "8 days ahead of". The text stays the same while the clock does."""
    size_ms = abs(offset_ms)
    name, unit_ms = next((unit for unit in _UNITS if size_ms >= 1.75 * unit[1]), ("seconds", 1_000))
    return f"{round(size_ms / unit_ms)} {name} {'ahead of' if offset_ms > 0 else 'behind'}"
