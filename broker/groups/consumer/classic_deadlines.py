"""The deadlines for members that use the classic protocol in a KIP-848 group. Pure.

A member that is told of a rebalance must join again within its rebalance time-out. One that has joined must ask for its
assignment within the same time. Like sessions, these deadlines are not in the log. Times are the clock's monotonic time
in ms.
"""

from collections.abc import Iterable
from typing import Final

from ..modern.member_deadlines import FENCING_RETRY_MS

_JOIN: Final = "did_not_join_again"
_SYNC: Final = "did_not_sync"


class ClassicDeadlines:
    """At most one step is awaited of each member."""

    def __init__(self) -> None:
        self._steps: dict[str, tuple[str, int]] = {}  # the step and its deadline, by member id
        self._next: int | None = None  # a lower bound of all

    @property
    def next_ms(self) -> int | None:
        """May be too early, never too late."""
        return self._next

    def await_rejoin(self, member_id: str, timeout_ms: int, now_ms: int) -> None:
        """Sets the deadline for a member to join again. Telling it again does not give it more time."""
        if self._steps.get(member_id, ("", 0))[0] != _JOIN:
            self._expect(member_id, _JOIN, now_ms + max(0, timeout_ms))

    def joined(self, member_id: str, timeout_ms: int, now_ms: int) -> None:
        self._expect(member_id, _SYNC, now_ms + max(0, timeout_ms))

    def _expect(self, member_id: str, step: str, end_ms: int) -> None:
        self._steps[member_id] = step, end_ms
        self._next = end_ms if self._next is None else min(self._next, end_ms)

    def end_ms(self, member_id: str) -> int | None:
        """Returns the member's deadline, or None if no step is awaited of it."""
        return self._steps.get(member_id, ("", None))[1]

    def forget(self, member_id: str) -> None:
        """Removes the deadline of a member that has taken its step, or is gone."""
        self._steps.pop(member_id, None)

    def overdue(self, now_ms: int) -> dict[str, str]:
        """Returns the members to fence now, each with the reason. Call `postpone` afterwards."""
        if self._next is None or now_ms < self._next:
            return {}
        return {member_id: step for member_id, (step, end_ms) in self._steps.items() if end_ms <= now_ms}

    def postpone(self, overdue: Iterable[str], now_ms: int) -> None:
        """Makes the members overdue again a little later, unless they are fenced by then."""
        for member_id in overdue:
            step, end_ms = self._steps.get(member_id, (_JOIN, now_ms + 1))
            if end_ms <= now_ms:
                self._steps[member_id] = step, now_ms + FENCING_RETRY_MS
        self._next = min((end_ms for _, end_ms in self._steps.values()), default=None)
