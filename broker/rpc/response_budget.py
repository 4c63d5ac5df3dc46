"""Limits how many bytes of responses one connection may leave unread.

gRPC accepts responses whether or not the client reads them. So a client that requests megabytes a hundred times, but
never reads, would fill the broker's memory. To prevent that, a connection with too many unread responses must wait
before the next one is read from the log. Each connection has its own budget.
"""

from __future__ import annotations

import asyncio


class ResponseBudget:
    """Lives on one event loop. The limit holds only if nothing is awaited between `admit` and `hold`."""

    def __init__(self, bytes_max: int) -> None:
        """A connection may have `bytes_max` and one more response unread."""
        self._bytes_max = bytes_max
        self._held: dict[str, int] = {}
        self._waiting: dict[str, dict[asyncio.Future[None], None]] = {}

    async def admit(self, peer: str) -> None:
        """Returns once the connection has fewer unread bytes than its budget."""
        while self._held.get(peer, 0) >= self._bytes_max:
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            waiting = self._waiting.setdefault(peer, {})
            waiting[future] = None
            try:
                await future
            finally:
                waiting.pop(future, None)

    def hold(self, peer: str, size_bytes: int) -> None:
        """Counts a response of this size, which is about to be sent."""
        self._held[peer] = self._held.get(peer, 0) + size_bytes

    def release(self, peer: str, size_bytes: int) -> None:
        """Call this when a response was sent or its connection is gone. Waiting calls then check again, in order."""
        left = self._held[peer] - size_bytes
        if left:
            self._held[peer] = left
        else:
            del self._held[peer]
        for future in self._waiting.pop(peer, {}):
            if not future.done():
                future.set_result(None)
