"""Uses one timer of the event loop for the deadlines of all waiting requests."""

import asyncio
from collections.abc import Callable
from typing import Final

from ...base.clock import Clock
from .purgatory import Deadlines, Waiting

EXPIRED_AT_ONCE_MAX: Final = 50
"""After this many deadlines, other tasks get to run. A coordinator writes to its log for each, and after a long stop of
the cluster there may be thousands.
"""


class DeadlineTimer[W: Waiting]:
    """Calls `expire` for each waiting request when its time is up, unless it was discarded before."""

    def __init__(self, clock: Clock, expire: Callable[[W], None]) -> None:
        self._clock = clock
        self._expire = expire
        self._deadlines: Deadlines[W] = Deadlines()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = 0

    def add(self, waiting: W, timeout_ms: int) -> None:
        """Starts the time-out of a waiting request."""
        self._deadlines.add(waiting, self._clock.monotonic_ms() + timeout_ms)
        self._set()

    def discard(self, waiting: W) -> None:
        """Ends the time-out of a request that no longer waits."""
        self._deadlines.discard(waiting)

    def close(self) -> None:
        """Expires all waiting requests now."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        for waiting in self._deadlines.expired(2**62):
            self._expire(waiting)

    def _set(self) -> None:
        next_ms = self._deadlines.next_ms()
        if next_ms is None or (self._timer is not None and self._timer_ms <= next_ms):
            return
        if self._timer is not None:
            self._timer.cancel()
        delay_ms = max(next_ms - self._clock.monotonic_ms(), 0)
        self._timer_ms = next_ms
        self._timer = asyncio.get_running_loop().call_later(delay_ms / 1000, self._fire)

    def _fire(self) -> None:
        self._timer = None
        for waiting in self._deadlines.expired(self._clock.monotonic_ms(), EXPIRED_AT_ONCE_MAX):
            self._expire(waiting)
        self._set()
