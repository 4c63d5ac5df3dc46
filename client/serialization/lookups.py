"""Keeps what a client has looked up in a schema registry."""

import asyncio
from collections.abc import Callable
from typing import Final

from ...base.shielding import shielded
from ..threads import in_thread

_KEPT_MAX: Final = 10_000


class Lookups[Key, Result](dict[Key, Result]):
    """A dict that gets missing entries from a function, which may block. A failure is not kept."""

    def __init__(self, look_up: Callable[[Key], Result]) -> None:
        self._look_up = look_up
        self._running: dict[Key, asyncio.Future[Result]] = {}

    def __missing__(self, key: Key) -> Result:
        result = self._look_up(key)
        if len(self) >= _KEPT_MAX:
            self.clear()
        self[key] = result
        return result

    def is_running(self, key: Key) -> bool:
        """Returns True if callers of `in_thread` wait for this entry."""
        return key in self._running

    async def in_thread(self, key: Key) -> Result:
        """Returns an entry without blocking the event loop.

        Callers share one look-up, which goes on if they are cancelled.
        """
        running = self._running.get(key)
        if running is None and key in self:
            return self[key]
        loop = asyncio.get_running_loop()
        if running is None or running.get_loop() is not loop:
            running = self._running[key] = in_thread(self.__getitem__, key)
            running.add_done_callback(lambda _: self._running.pop(key, None))
        return await shielded(running)
