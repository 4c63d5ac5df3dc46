"""Limits how fast passwords can be tried at the console and the schema registry. Pure.

The brokers cannot do that: they see only the address of that program, and delay each login separately.
"""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

WINDOW_S: Final = 60.0
FAILURES_PER_ADDRESS_MAX: Final = 20
FAILURES_PER_USER_MAX: Final = 10
_REMEMBERED_MAX: Final = 10_000


class Attempt(NamedTuple):
    """A login that has failed, or is under way."""

    time_s: float  # monotonic
    user: str
    address: str


class LoginRateLimit:
    """Counts failed logins. An attempt counts as failed until it succeeds, so parallel guesses gain nothing."""

    def __init__(self) -> None:
        self._failures: deque[Attempt] = deque(maxlen=_REMEMBERED_MAX)
        self._known: deque[tuple[str, str]] = deque(maxlen=_REMEMBERED_MAX)  # user and address of past logins

    def admit(self, attempt: Attempt) -> bool:
        """Counts an attempt, or returns False: it must wait."""
        if self.must_wait(attempt):
            return False
        self._failures.append(attempt)
        return True

    def must_wait(self, attempt: Attempt) -> bool:
        """Guesses from elsewhere do not lock a user out at an address from which that user has logged in before."""
        while self._failures and self._failures[0].time_s <= attempt.time_s - WINDOW_S:
            self._failures.popleft()
        if len(self._failures) < FAILURES_PER_USER_MAX:
            return False
        of_address = [each for each in self._failures if each.address == attempt.address]
        counted = of_address if (attempt.user, attempt.address) in self._known else self._failures
        of_user = sum(each.user == attempt.user for each in counted)
        return len(of_address) >= FAILURES_PER_ADDRESS_MAX or of_user >= FAILURES_PER_USER_MAX

    def withdraw(self, attempt: Attempt) -> None:
        """Stops counting an attempt whose password was never checked."""
        if attempt in self._failures:
            self._failures.remove(attempt)

    def succeeded(self, attempt: Attempt) -> None:
        self.withdraw(attempt)
        if (attempt.user, attempt.address) not in self._known:
            self._known.append((attempt.user, attempt.address))
