"""Lets the members of a consumer, share or streams group join one at a time, so that other clients get their turn.

Each join computes a new assignment for the whole group, which takes milliseconds in a large one. When hundreds of
members start together, their requests would otherwise all be decided in one iteration of the event loop.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary

from .modern.membership import JOIN_EPOCH


class JoinQueue:
    """Admits one join for each group in an iteration of the event loop, in the order of arrival."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # only those in use, by group id
        self._first_done: dict[str, asyncio.Event] = {}  # by group id

    async def wait(self, group_id: str, member_epoch: int) -> None:
        """Returns when the caller may decide its heartbeat, which is at once if no other member is joining."""
        if not _is_queued(member_epoch):
            return
        lock = self._locks.setdefault(group_id, asyncio.Lock())
        await lock.acquire()
        asyncio.get_running_loop().call_soon(lock.release)

    @asynccontextmanager
    async def first_alone(self, group_id: str, member_epoch: int) -> AsyncIterator[None]:
        """Lets the first of several joins run the block alone, because its work usually serves the others too.

        The others then run it concurrently, so that their delays do not add up.
        """
        if not _is_queued(member_epoch):
            yield
        elif group_id in self._first_done:
            await self._first_done[group_id].wait()
            yield
        else:
            self._first_done[group_id] = asyncio.Event()
            try:
                yield
            finally:
                self._first_done.pop(group_id).set()


def _is_queued(member_epoch: int) -> bool:
    """Returns True for a join, and for a leave, which would otherwise overtake its join."""
    return member_epoch <= JOIN_EPOCH
