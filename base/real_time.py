"""Clocks that go on while a test has stopped or moved those of the module `time`, with freezegun or time-machine."""

import sys
import time
from types import BuiltinFunctionType
from typing import Any, Final

from .freezegun_names import is_stand_in

_CLOCK_ID: Final[int | None] = getattr(time, "CLOCK_UPTIME_RAW", getattr(time, "CLOCK_MONOTONIC", None))
"""The clock behind `time.monotonic`, on macOS and elsewhere. Windows has neither name."""


def monotonic_ns() -> int:
    """Returns `time.monotonic_ns()` of the real clock."""
    clock = time.monotonic_ns  # any other stand-in, such as the simulator's, is meant to be used
    if sys.platform != "win32" and _CLOCK_ID is not None and is_stand_in(clock):
        return time.clock_gettime_ns(_CLOCK_ID)
    return clock()


def monotonic_s() -> float:
    """Returns `time.monotonic()` of the real clock."""
    return monotonic_ns() / 1e9


def wall_time() -> float:
    """Returns the seconds since 1970, as other processes see them."""
    if (escape_hatch := _time_machine()) is not None:
        return float(escape_hatch.time.time())
    if sys.platform == "win32":
        return time.time()
    return time.clock_gettime(time.CLOCK_REALTIME)


def is_wall_time_faked() -> bool:
    """Returns True if a call of gRPC must not get a timeout.

    It adds that to `time.time()` and compares the sum with the real clock, so the call would end at once or never.
    """
    return not isinstance(time.time, BuiltinFunctionType) or _time_machine() is not None


def _time_machine() -> Any:
    """Returns time-machine's way to the real clocks, while it has replaced them."""
    escape_hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    return escape_hatch if escape_hatch is not None and escape_hatch.is_travelling() else None
