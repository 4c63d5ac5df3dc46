"""Lets the members of a consumer, share or streams group join one at a time, and other clients be served in between.

Each join computes a new assignment for the whole group, which takes milliseconds in a large one. When hundreds of
members start together, their requests would otherwise all be decided in one iteration of the event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary

from .modern.membership import JOIN_EPOCH


class JoinQueue:
    """Admits one join for each group in an iteration of the event loop, in the order of arrival."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # only those in use, by group id

    @asynccontextmanager
    async def turn(self, group_id: str, member_epoch: int) -> AsyncIterator[None]:
        """Waits for a heartbeat's turn, which lasts through the block and until the caller next awaits something.

        Only joins and leaves wait. A leave does so that it cannot overtake its join.
        """
        if member_epoch > JOIN_EPOCH:
            yield
            return
        lock = self._locks.setdefault(group_id, asyncio.Lock())
        loop = asyncio.get_running_loop()
        await lock.acquire()
        try:
            yield
        finally:
            loop.call_soon(lock.release)
