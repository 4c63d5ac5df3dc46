"""Waits for work that must continue even if the waiting task is cancelled.

`asyncio.shield` does that, too. But since Python 3.14 it logs a stack trace if the work fails after its caller was
cancelled, even if others handle the error. Here, such errors are usual: a search for a broker finds none.
"""

import asyncio
from collections.abc import Awaitable
from typing import Any

from .background import start_awaited


async def shielded[T](work: asyncio.Future[T]) -> T:
    """Returns the result of `work`, or raises its error. If this call is cancelled, `work` goes on, and its error is
    only seen by those who still wait for it.
    """
    if not work.done():
        try:
            await asyncio.wait([work])
        except asyncio.CancelledError:
            work.add_done_callback(mark_as_seen)
            raise
    try:
        return work.result()
    finally:
        del work  # its error would keep this frame, and the frame the error


def mark_as_seen(work: asyncio.Future[Any]) -> None:
    """Keeps the error of finished work from counting as one that nobody has taken."""
    if not work.cancelled():
        work.exception()


async def to_the_end[T](work: Awaitable[T]) -> T:
    """Returns the result of the work. Waits for it even if the caller is cancelled, because it may be in a thread."""
    future = start_awaited(work)
    try:
        return await shielded(future)
    except asyncio.CancelledError:
        await asyncio.gather(future, return_exceptions=True)
        raise
