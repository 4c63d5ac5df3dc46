"""The real clock. All code that needs the time gets it from such an object."""

from __future__ import annotations

import time
from typing import Final

_CLOCK_ID: Final[int | None] = getattr(time, "CLOCK_UPTIME_RAW", getattr(time, "CLOCK_MONOTONIC", None))
"""The clock behind `time.monotonic`, on macOS and elsewhere. Windows has neither name."""


def monotonic_ns() -> int:
    """Like `time.monotonic_ns`, but it goes on in a test that uses freezegun, so that time-outs still end."""
    return time.monotonic_ns() if _CLOCK_ID is None else time.clock_gettime_ns(_CLOCK_ID)


class SystemClock:
    """Like `cluster.clock.Clock`. It is repeated here because the client does not import `cluster`."""

    def monotonic_ms(self) -> int:
        """Returns milliseconds since a fixed point. It never goes back."""
        return monotonic_ns() // 1_000_000

    def wall_ms(self) -> int:
        """Returns milliseconds since 1970 (UTC). It can jump."""
        return time.time_ns() // 1_000_000
