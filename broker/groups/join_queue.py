"""Lets the members of a KIP-848 group join one at a time, so that the broker serves other clients in between.

Each join computes a new assignment for the whole group, which takes milliseconds in a large one. When hundreds of
members start together, their requests would otherwise all be decided in one iteration of the event loop.
"""

from __future__ import annotations

import asyncio
from weakref import WeakValueDictionary


class JoinQueue:
    """Admits one join for each group in an iteration of the event loop, in the order of arrival."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # only those in use, by group id

    async def wait(self, group_id: str) -> None:
        """Returns when the caller may decide its join, which is at once if no other member is joining."""
        lock = self._locks.setdefault(group_id, asyncio.Lock())
        await lock.acquire()
        asyncio.get_running_loop().call_soon(lock.release)
