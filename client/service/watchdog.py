"""A timer on the event loop of a service. It limits the waits after a stop, and notices if the loop is blocked."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from ...proto.errors import KafkaTimeoutError

CHECK_INTERVAL_MS: Final = 100
"""A service that waits checks this often whether it must stop. Signal handlers and other threads only set flags."""
STOP_TIMEOUT_S: Final = 5
"""How long a service that must stop waits for its last commit, and then for an abort. The cluster may be down."""


class Watchdog:
    """All methods must be called on the event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, must_stop: Callable[[], bool]) -> None:
        self.blocked_ms = 0.0
        """The longest time between two checks since this was last set to 0."""
        self._loop = loop
        self._must_stop = must_stop
        self._timer: asyncio.TimerHandle | None = None
        self._waits: set[asyncio.Timeout] = set()

    def start(self) -> None:
        """Schedules the next check."""
        self._timer = self._loop.call_later(CHECK_INTERVAL_MS / 1000, self._check, self._loop.time())

    def close(self) -> None:
        """Ends the checks."""
        if self._timer is not None:
            self._timer.cancel()

    async def wait_for(self, call: Callable[[], Awaitable[object]]) -> object:
        """Returns the result of a call to the cluster.

        :raises KafkaTimeoutError: the service must stop, and `STOP_TIMEOUT_S` has passed
        """
        wait = asyncio.timeout(None)
        try:
            async with wait:
                self._waits.add(wait)
                return await call()
        except TimeoutError:
            raise KafkaTimeoutError("the service must stop, and the cluster does not respond") from None
        finally:
            self._waits.discard(wait)

    def _check(self, scheduled_at_s: float) -> None:
        now_s = self._loop.time()
        self.blocked_ms = max(self.blocked_ms, (now_s - scheduled_at_s) * 1000)
        if self._must_stop():
            for wait in self._waits:
                if wait.when() is None:
                    wait.reschedule(now_s + STOP_TIMEOUT_S)
        self.start()
