"""Time slicing for long requests: work in pieces, so that other tasks get their turn on the event loop."""

from __future__ import annotations

import asyncio
import time
from typing import Final

from ..clock import Clock

TIME_SLICE_SECONDS: Final = 0.005
"""Other tasks wait no longer than this plus one piece."""


class TimeSlice:
    """The time slice of one request. It begins when this is created; `await time_slice.pause()` after each piece."""

    __slots__ = ("_clock", "_ends")

    def __init__(self, clock: Clock | None = None) -> None:
        """Begins the slice. Periodic work passes the node's clock, so that a simulation repeats itself exactly."""
        self._clock = clock
        self._ends = self._now() + TIME_SLICE_SECONDS

    async def pause(self) -> bool:
        """Lets other tasks run if the time slice is over, and begins a new one. Returns True if others could run."""
        if self._now() <= self._ends:
            return False
        await asyncio.sleep(0)
        self._ends = self._now() + TIME_SLICE_SECONDS
        return True

    def _now(self) -> float:
        return time.monotonic() if self._clock is None else self._clock.monotonic_ms() / 1000
