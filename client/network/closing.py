"""Lets an asyncio client close completely, although the task that closes it is being cancelled."""

import asyncio
import sys
from collections.abc import Coroutine
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Final

from ...base.background import start_awaited
from ...base.shielding import shielded

_running: Final[set[asyncio.Task[None]]] = set()  # an event loop does not keep its tasks alive


def outside_cancel_scopes() -> AbstractContextManager[object]:
    """Returns a block in which anyio cancels nothing.

    asyncio cancels a task once, and lets it clean up. A cancel scope of anyio cancels every later `await` too, and
    Starlette ends each streaming response with one.
    """
    anyio = sys.modules.get("anyio")
    return nullcontext() if anyio is None else anyio.CancelScope(shield=True)


async def to_completion(work: Coroutine[Any, Any, None]) -> None:
    """Waits for work that frees connections and tasks. It goes on if the caller is cancelled."""
    task = start_awaited(work, name="close-client")
    _running.add(task)
    task.add_done_callback(_running.discard)
    await shielded(task)
