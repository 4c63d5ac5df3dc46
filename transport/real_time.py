"""Clocks that go on while a test has stopped or moved those of the module `time`, with freezegun or time-machine.

This is the only module that uses private names of freezegun. tests/unit/transport/test_freezegun_names.py fails if one
is gone.
"""

from __future__ import annotations

import sys
import time
from types import BuiltinFunctionType
from typing import Any, Final

_FREEZEGUN_MODULE: Final = "freezegun.api"
_CLOCK_ID: Final[int | None] = getattr(time, "CLOCK_UPTIME_RAW", getattr(time, "CLOCK_MONOTONIC", None))
"""The clock behind `time.monotonic`, on macOS and elsewhere. Windows has neither name."""


def monotonic_ns() -> int:
    """Returns `time.monotonic_ns()` of the real clock."""
    clock = time.monotonic_ns  # any other stand-in, such as the simulator's, is meant to be used
    if sys.platform != "win32" and _CLOCK_ID is not None and getattr(clock, "__module__", "") == _FREEZEGUN_MODULE:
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


def real_datetime_class(current: type) -> type:
    """Returns the real class `datetime` if `current` is freezegun's stand-in, and otherwise `current`."""
    if current.__module__ != _FREEZEGUN_MODULE:
        return current
    real: type = sys.modules[_FREEZEGUN_MODULE].real_datetime
    return real


def _time_machine() -> Any:
    """Returns time-machine's way to the real clocks, while it has replaced them."""
    escape_hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    return escape_hatch if escape_hatch is not None and escape_hatch.is_travelling() else None
