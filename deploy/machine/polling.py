"""Polls nodes until they give the wanted answer, with pauses that leave them time to work.

Asking each node of a cluster costs milliseconds of processor time. Without pauses, polling would slow down the very
nodes that the caller is waiting for. So the pause grows with the cost of the question.

The clock in this module keeps running while a test has stopped time (`real_time.py`).
"""

import threading
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

from ...base.real_time import monotonic_ns

QUICK_PAUSE_SECONDS: Final = 0.004
PAUSE_SECONDS_MIN: Final = 0.01
PAUSE_SECONDS_MAX: Final = 0.1
PAUSE_PER_SECOND_ASKED: Final = 4.0

CANCELLED: Final[ContextVar[threading.Event | None]] = ContextVar("cancelled", default=None)
"""The event that is set when a task is cancelled. It exists only in a thread that waits on behalf of that task."""


class WaitCancelled(BaseException):
    """Ends a thread whose task was cancelled. Nobody sees it."""


def monotonic() -> float:
    """Returns the seconds of `time.monotonic`."""
    return monotonic_ns() / 1e9


def poll[T](condition: Callable[[], T], *, deadline: float, quick_rounds: int = 0) -> T:
    """Returns the first true result, or the last false one once the deadline (by `monotonic`) has passed.

    The first `quick_rounds` are followed by a short pause, for an answer that is expected at any moment.
    """
    while True:
        began = monotonic()
        response = condition()
        now = monotonic()
        if response or now >= deadline:
            return response
        pause(QUICK_PAUSE_SECONDS if quick_rounds > 0 else pause_after(now - began))
        quick_rounds -= 1


def pause_after(asked_s: float) -> float:
    """Returns the seconds to pause after a question that took this long."""
    return min(max(PAUSE_SECONDS_MIN, PAUSE_PER_SECOND_ASKED * asked_s), PAUSE_SECONDS_MAX)


def pause(seconds: float) -> None:
    """Sleeps.

    :raises WaitCancelled: see `CANCELLED`
    """
    cancelled = CANCELLED.get()
    if cancelled is None:
        time.sleep(seconds)
    elif cancelled.wait(seconds):
        raise WaitCancelled
