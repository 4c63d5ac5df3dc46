"""Measures recent usage in the same way as Apache Kafka does for its quotas (KIP-13, KIP-219, KIP-599). Pure.

Times are monotonic, in milliseconds.
"""

from collections import deque
from typing import Final

WINDOW_MS: Final = 1_000
"""quota.window.size.seconds"""
WINDOWS: Final = 11
"""quota.window.num: the present window and ten before it"""


PAUSE_MS_MAX: Final = 2**31 - 1
"""Throttle times in responses have 32 bits."""


def _whole_ms(pause_ms: float) -> int:
    return max(0, round(min(pause_ms, PAUSE_MS_MAX)))


class SampledRate:
    """An amount for each second, as an average over the last ten to eleven seconds.

    So a client may use in one moment what its quota allows it in ten seconds, and then has to pause.
    """

    __slots__ = ("_sum", "_windows")

    def __init__(self) -> None:
        self._windows: deque[list[float]] = deque()  # [begin in ms, amount], the oldest first
        self._sum = 0.0

    def record(self, amount: float, now_ms: int) -> None:
        self._forget(now_ms)
        if not self._windows or now_ms - self._windows[-1][0] >= WINDOW_MS:
            self._windows.append([now_ms, 0.0])
        self._windows[-1][1] += amount
        self._sum += amount

    def per_second(self, now_ms: int) -> float:
        self._forget(now_ms)
        return 1000 * self._sum / self._length_ms(now_ms)

    def pause_ms(self, limit: float, now_ms: int) -> int:
        """Returns how long to use nothing until the rate is down to the limit, which is greater than 0; 0 if it is not
        over.
        """
        self._forget(now_ms)
        return _whole_ms(1000 * self._sum / limit - self._length_ms(now_ms))

    def is_forgotten(self, now_ms: int) -> bool:
        """Returns True if it is like a new one."""
        self._forget(now_ms)
        return not self._windows

    def _forget(self, now_ms: int) -> None:
        windows = self._windows
        while windows and now_ms - windows[0][0] >= WINDOWS * WINDOW_MS:
            self._sum -= windows.popleft()[1]
        if not windows:
            self._sum = 0.0  # without what is lost when fractions are added and taken away

    def _length_ms(self, now_ms: int) -> float:
        """Returns the time over which the rate is measured.

        It is at least ten windows, even if the client has just begun: its first request would be too much otherwise.
        """
        least = (WINDOWS - 1) * WINDOW_MS
        if not self._windows:
            return least
        elapsed = now_ms - self._windows[0][0]
        missing = WINDOWS - 1 - elapsed // WINDOW_MS
        return elapsed + max(0, missing) * WINDOW_MS


class TokenBucket:
    """Allows a burst, and after it a rate. A request is granted in full as long as any tokens are left."""

    __slots__ = ("_at_ms", "_tokens")

    def __init__(self) -> None:
        self._tokens: float | None = None  # None: full
        self._at_ms = 0

    def pause_ms(self, rate: float, now_ms: int) -> int:
        """Returns how long to wait until tokens are left; 0 if there are some now."""
        return _whole_ms(-self._refilled(rate, now_ms) / rate * 1000)

    def take(self, amount: float, rate: float, now_ms: int) -> None:
        """Takes tokens. If it takes more than are left, the next caller waits longer."""
        self._tokens = self._refilled(rate, now_ms) - amount

    def is_full(self, rate: float, now_ms: int) -> bool:
        """Returns True if it is like a new one."""
        return self._refilled(rate, now_ms) >= rate * WINDOWS * WINDOW_MS / 1000

    def _refilled(self, rate: float, now_ms: int) -> float:
        burst = rate * WINDOWS * WINDOW_MS / 1000
        if self._tokens is None:
            self._tokens = burst
        self._tokens = min(burst, self._tokens + rate * (now_ms - self._at_ms) / 1000)
        self._at_ms = now_ms
        return self._tokens
