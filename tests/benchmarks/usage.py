"""The processor time and memory that processes use. Needs Linux."""

import os
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import psutil

QUIET_SECONDS: Final = 0.5
QUIET_PERCENT: Final = 10
QUIET_WAIT_SECONDS_MAX: Final = 10.0  # three idle JVMs can stay above that share for minutes


def memory_mb(pids: Iterable[int]) -> float:
    """Returns what these processes take from the machine. A page that several of them share counts once (PSS)."""
    return sum(psutil.Process(pid).memory_full_info().pss for pid in pids) / 1e6


def processor_seconds(pids: Iterable[int]) -> float:
    """Returns the user and system time of these processes. :raises OSError: one of them has ended."""
    # This is the clock id that clock_getcpuclockid(3) returns. The times in /proc have steps of 10 ms.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def percent_of_core(pids: Sequence[int], action: Callable[[], object]) -> float:
    """Returns how busy these processes are during an action."""
    before, began = processor_seconds(pids), time.monotonic()
    action()
    return 100 * (processor_seconds(pids) - before) / (time.monotonic() - began)


def wait_until_quiet(pids: Sequence[int]) -> None:
    """Waits until these processes have finished their background work, such as deleting topics."""
    if pids:
        os.sync()  # or the next writes that sync would wait for what a broker without syncs has left in the page cache
    deadline = time.monotonic() + QUIET_WAIT_SECONDS_MAX
    while pids and percent_of_core(pids, lambda: time.sleep(QUIET_SECONDS)) > QUIET_PERCENT:
        if time.monotonic() >= deadline:
            print(f"A cluster is still busy after {QUIET_WAIT_SECONDS_MAX:g} s.", file=sys.stderr)
            return
