"""Ends tasks that wait for gRPC.

One `Task.cancel` is not enough for them. If a stream fails in the moment in which its task is cancelled, `grpc.aio`
of grpcio 1.86.1 raises the error of the stream, and drops the CancelledError. A loop that retries after such errors
would then never end.
"""

import asyncio
from typing import Any, Final

_CANCEL_AGAIN_S: Final = 1.0
"""Long enough for a task that has noticed the first time to close its calls and channels."""


async def end_tasks(*tasks: asyncio.Future[Any] | None) -> None:
    """Cancels the tasks, again and again, and returns when all have ended. Their results and errors are ignored."""
    running = [task for task in tasks if task is not None]
    canceller = _Canceller(running)
    try:
        await asyncio.gather(*running, return_exceptions=True)
    finally:
        canceller.timer.cancel()


class _Canceller:
    """Cancels tasks until its timer is cancelled. A nested function that schedules itself would be a cycle."""

    def __init__(self, tasks: list[asyncio.Future[Any]]) -> None:
        self._tasks = tasks
        self._cancel()

    def _cancel(self) -> None:
        for task in self._tasks:
            task.cancel()
        self.timer = asyncio.get_running_loop().call_later(_CANCEL_AGAIN_S, self._cancel)
