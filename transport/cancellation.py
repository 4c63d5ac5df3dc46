"""Ends tasks that wait for gRPC.

One `Task.cancel` is not enough for them. If a stream fails in the moment in which its task is cancelled, `grpc.aio`
raises the error of the stream, and drops the CancelledError (findings/grpcio-aio-drops-a-cancellation.sh). A loop that
retries after such errors would then never end.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

_CANCEL_AGAIN_S: Final = 1.0
"""Long enough for a task that has noticed the first time to close its calls and channels."""


async def end_tasks(*tasks: asyncio.Future[Any] | None) -> None:
    """Cancels the tasks, again and again, and returns when all have ended. Their results and errors are ignored."""
    running = [task for task in tasks if task is not None]
    timer: asyncio.TimerHandle

    def cancel() -> None:
        nonlocal timer
        for task in running:
            task.cancel()
        timer = asyncio.get_running_loop().call_later(_CANCEL_AGAIN_S, cancel)

    cancel()
    try:
        await asyncio.gather(*running, return_exceptions=True)
    finally:
        timer.cancel()
        running.clear()  # `cancel` refers to itself, and would keep the tasks until the next garbage collection
