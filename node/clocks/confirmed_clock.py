"""A broker's clock, with what the other nodes say about it (rule 42). Pure.

Whatever deletes by wall time asks `confirmed_wall_ms`, and deletes nothing while that returns None:

    the majority has not confirmed the clock since the start, or for `CONFIRMATION_MS`
    it differs from the majority's time by more than clock.skew.max.ms, or the nodes disagree and have no majority
    it has jumped within the last `settle_ms`

The majority's time is carried forward by the monotonic clock, so a jump between two heartbeats is seen at once. The
pause after a jump is for a single node, and for nodes on one machine: they are their own majority.
"""

from typing import Final

from ...base.clock import Clock
from ...proto.clock_pb2 import ClockStamp, ClockVerdict
from .clock_comparison import SKEW_MAX_MS, ClockExchange, describe_offset

CONFIRMATION_MS: Final = 600_000
"""How long a confirmation lasts. On a virtual machine that was paused, the monotonic clock may jump too."""
SETTLE_MS_MIN: Final = 10_000


class ConfirmedClock:
    """A `Clock` whose wall time is never far behind that of the majority. One per broker process.

    A record that a slow clock has stamped would look old to the next leader, and be deleted early; and a slow leader
    would refuse the records of producers whose clocks are right. A fast clock is left as it is: its stamps do no such
    harm (rule 28), and if all nodes were set forward together, it is right before the majority says so.
    """

    def __init__(self, clock: Clock, *, settle_ms: int = 0) -> None:
        """Wraps `clock`, which is the machine's.

        `settle_ms` is the pause after a jump, if that is more than `SETTLE_MS_MIN`.
        """
        self._clock = clock
        self.monotonic_ms = clock.monotonic_ms  # no method of its own: every request calls it
        self._settle_ms = max(settle_ms, SETTLE_MS_MIN)
        self._exchange = ClockExchange(clock)
        self._skew_max_ms = SKEW_MAX_MS
        self._majority_base_ms: int | None = None  # the last one known; see clock_comparison.py
        self._is_split = False
        now_ms = clock.monotonic_ms()
        self._base_ms = clock.wall_ms() - now_ms  # the machine's, when it was last looked at
        self._confirmed_until_ms = self._settled_at_ms = now_ms

    def wall_ms(self) -> int:
        """Returns the machine's wall time; but that of the majority, if the machine is too far behind it."""
        wall_ms = self._clock.wall_ms()
        if self._majority_base_ms is None:
            return wall_ms
        majority_ms = self._majority_base_ms + self.monotonic_ms()
        return majority_ms if majority_ms - wall_ms > self._skew_max_ms else wall_ms

    def own_wall_ms(self) -> int:
        """Returns the machine's wall time, whatever the other nodes say."""
        return self._clock.wall_ms()

    @property
    def offset_ms(self) -> int | None:
        """How far the machine's clock is ahead of the majority's; None if no majority was known yet."""
        base_ms = self._majority_base_ms
        return None if base_ms is None else self._clock.wall_ms() - self.monotonic_ms() - base_ms

    def confirmed_wall_ms(self) -> int | None:
        """Returns the wall time, if data may be deleted by it."""
        wall_ms, now_ms = self._look()
        if self._majority_base_ms is None or not self._settled_at_ms <= now_ms < self._confirmed_until_ms:
            return None
        return wall_ms if abs(self._base_ms - self._majority_base_ms) <= self._skew_max_ms else None

    def doubt(self) -> str | None:
        """Returns a sentence for clients if `wall_ms` may be wrong because the clock disagrees with others."""
        if self._is_split:
            return "The clocks of the cluster's nodes disagree, so the leader's may be wrong; see `klamm status`."
        offset_ms = self.offset_ms
        if offset_ms is not None and offset_ms > self._skew_max_ms:
            return f"The leader's clock is {describe_offset(offset_ms)} those of the other nodes; see `klamm status`."
        return None

    def stamp(self) -> ClockStamp:
        """Returns the stamp for a heartbeat: the machine's own time."""
        return self._exchange.stamp(self._look()[0])

    def answered(self, stamp: ClockStamp, verdict: ClockVerdict) -> None:
        """Takes the active controller's answer to a heartbeat."""
        self._skew_max_ms = verdict.skew_max_ms
        made_ms = self._exchange.receive(stamp, verdict.skew_max_ms)
        if verdict.is_split:
            self._is_split = True
            self._confirmed_until_ms = self.monotonic_ms()
        elif verdict.HasField("majority_wall_ms") and made_ms is not None:
            self._confirm(verdict.majority_wall_ms - made_ms)

    def _confirm(self, majority_base_ms: int) -> None:
        self._majority_base_ms = majority_base_ms
        self._is_split = False
        self._confirmed_until_ms = self.monotonic_ms() + CONFIRMATION_MS

    def _look(self) -> tuple[int, int]:
        """Returns the machine's wall and monotonic time, and notes whether the former has jumped."""
        wall_ms = self._clock.wall_ms()
        now_ms = self.monotonic_ms()
        before_ms, self._base_ms = self._base_ms, wall_ms - now_ms
        if abs(self._base_ms - before_ms) > self._skew_max_ms:
            self._settled_at_ms = now_ms + self._settle_ms
        return wall_ms, now_ms


def confirmed_wall_ms(clock: Clock) -> int | None:
    """Returns the wall time by which data may be deleted; None while it is in doubt.

    A clock that is compared with no other, as in a tool that opens a log, is trusted.
    """
    return clock.confirmed_wall_ms() if isinstance(clock, ConfirmedClock) else clock.wall_ms()


def own_wall_ms(clock: Clock) -> int:
    """Returns the time by which to check what another node has deleted. The majority's time may be that very node's."""
    return clock.own_wall_ms() if isinstance(clock, ConfirmedClock) else clock.wall_ms()


def earliest_wall_ms(clock: Clock) -> int:
    """Returns the time by which to decide that something is due: the earlier of the machine's and the majority's."""
    ahead_ms = clock.offset_ms if isinstance(clock, ConfirmedClock) else None
    return clock.wall_ms() - max(0, ahead_ms or 0)


def majority_wall_ms(clock: Clock) -> int:
    """Returns the time from which to count a delay: the majority's if it is known, otherwise the machine's."""
    return own_wall_ms(clock) - ((clock.offset_ms or 0) if isinstance(clock, ConfirmedClock) else 0)


def clock_doubt(clock: Clock) -> str | None:
    """Returns the result of `ConfirmedClock.doubt`, or None for any other clock."""
    return clock.doubt() if isinstance(clock, ConfirmedClock) else None
