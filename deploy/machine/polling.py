"""Asks nodes until they give the wanted answer, and leaves them time to get there.

A question to each node of a cluster costs milliseconds of processor time. Asked without a pause it would slow down the
nodes that are starting or catching up, which is what the caller waits for. So the pause grows with the question's cost.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final, TypeVar

PAUSE_SECONDS_MIN: Final = 0.01
PAUSE_SECONDS_MAX: Final = 0.1
PAUSE_PER_SECOND_ASKED: Final = 4.0

T = TypeVar("T")


def poll(condition: Callable[[], T], *, deadline: float) -> T:
    """The first true answer, or the last false one when the deadline (monotonic clock) has passed."""
    while True:
        began = time.monotonic()
        response = condition()
        now = time.monotonic()
        if response or now >= deadline:
            return response
        time.sleep(min(max(PAUSE_SECONDS_MIN, PAUSE_PER_SECOND_ASKED * (now - began)), PAUSE_SECONDS_MAX))
