"""Limits how fast passwords can be tried at the console and the schema registry. Pure.

The brokers cannot do that: they see only the address of that program, and delay each login separately.

Only failures at an address can refuse a login from there. Failures elsewhere just delay it, or else anybody could lock
a user out. A password that has worked at an address is neither refused nor delayed there, because a guesser may share
the address. That would tell the guesser which guess is right, so it holds only up to `REFUSALS_PER_USER_MAX`.
"""

from collections import Counter, deque
from typing import Final, NamedTuple

WINDOW_S: Final = 60.0
FAILURES_PER_ADDRESS_MAX: Final = 20
FAILURES_PER_USER_MAX: Final = 10
"""At one address. Beyond this many at all addresses together, the user's logins are delayed."""
REFUSALS_PER_USER_MAX: Final = 1_000
"""At one address, in one window."""
DELAY_S_MAX: Final = 2.0
_DELAY_PER_FAILURE_S: Final = 0.1
_REMEMBERED_MAX: Final = 10_000


class Attempt(NamedTuple):
    """A login that has failed, or is under way."""

    time_s: float  # monotonic
    user: str
    address: str
    password_hash: int


class LoginRateLimit:
    """Counts failed logins. An attempt counts as failed until it succeeds, so parallel guesses gain nothing."""

    def __init__(self) -> None:
        self._failures: deque[Attempt] = deque(maxlen=_REMEMBERED_MAX)
        self._known: dict[tuple[str, str], int] = {}  # by user and address: the last good password; the oldest first
        self._refusals: Counter[tuple[str, str]] = Counter()  # of known users and addresses only
        self._refusals_end_s = 0.0

    def admit(self, attempt: Attempt) -> bool:
        """Counts an attempt, or returns False: it must wait."""
        if self.must_wait(attempt):
            return False
        self._failures.append(attempt)
        return True

    def must_wait(self, attempt: Attempt) -> bool:
        """Returns True if too many logins have failed at the attempt's address."""
        while self._failures and self._failures[0].time_s <= attempt.time_s - WINDOW_S:
            self._failures.popleft()
        if attempt.time_s >= self._refusals_end_s:
            self._refusals = Counter()
            self._refusals_end_s = attempt.time_s + WINDOW_S
        who = attempt.user, attempt.address
        if self._is_known(attempt) and self._refusals[who] < REFUSALS_PER_USER_MAX:
            return False
        users = [failure.user for failure in self._failures if failure.address == attempt.address]
        is_refused = len(users) >= FAILURES_PER_ADDRESS_MAX or users.count(attempt.user) >= FAILURES_PER_USER_MAX
        if is_refused and who in self._known:
            self._refusals[who] += 1
        return is_refused

    def delay_s(self, attempt: Attempt) -> float:
        """Returns how long the outcome of an admitted attempt must be held back, whether it is right or wrong."""
        failures = 0 if self._is_known(attempt) else sum(failure.user == attempt.user for failure in self._failures)
        return min(DELAY_S_MAX, _DELAY_PER_FAILURE_S * max(0, failures - FAILURES_PER_USER_MAX))

    def withdraw(self, attempt: Attempt) -> None:
        """Stops counting an attempt whose password was never checked."""
        if attempt in self._failures:
            self._failures.remove(attempt)

    def succeeded(self, attempt: Attempt) -> None:
        self.withdraw(attempt)
        self._known.pop((attempt.user, attempt.address), None)
        self._known[attempt.user, attempt.address] = attempt.password_hash
        if len(self._known) > _REMEMBERED_MAX:
            del self._known[next(iter(self._known))]

    def failed(self, attempt: Attempt) -> None:
        """Forgets a password that has stopped working."""
        if self._is_known(attempt):
            del self._known[attempt.user, attempt.address]

    def _is_known(self, attempt: Attempt) -> bool:
        return self._known.get((attempt.user, attempt.address)) == attempt.password_hash
