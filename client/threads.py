"""Runs blocking work beside an event loop, without an executor.

Python's executors take no more work once the main thread has returned, but a client must work in the threads that go
on, and at exit. The work is rare or long, so a new thread for each call costs little.
"""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context
from functools import partial


def in_thread[**Arguments, Result](
    work: Callable[Arguments, Result], *arguments: Arguments.args, **keywords: Arguments.kwargs
) -> asyncio.Future[Result]:
    """Starts the work at once, and returns a future of the running loop. Cancelling it does not stop the work."""
    outcome: Future[Result] = Future()
    outcome.set_running_or_notify_cancel()
    awaitable = asyncio.wrap_future(outcome, loop=asyncio.get_running_loop())
    call = partial(work, *arguments, **keywords)
    threading.Thread(target=_run, args=(call, outcome), name="klamm-work", daemon=True, context=copy_context()).start()
    return awaitable


def _run[Result](call: Callable[[], Result], outcome: Future[Result]) -> None:
    try:
        outcome.set_result(call())
    except BaseException as error:  # noqa: BLE001  # the caller gets it
        outcome.set_exception(error)
