"""Tunes glibc's allocator for a broker, which receives and reads megabytes many times a second.

By default glibc returns freed memory to the kernel as soon as a few megabytes of it lie at the end of the heap. The
next megabytes are new pages again, which the kernel has to clear. That took half of the processor time that a broker
spent on consumers. So a node keeps what it frees, and gives it back every few seconds instead.
"""

import asyncio
import ctypes
import os
from collections.abc import Callable
from typing import Final

from .memory_scale import MEMORY_SCALE

KEPT_BYTES_MAX: Final = 32 * 1024 * 1024
"""Freed memory at the end of the heap that stays with the process for now."""
FROM_HEAP_BYTES_MAX: Final = 8 * 1024 * 1024
"""Larger blocks come from the kernel, and return to it, each time."""
RETURN_SECONDS: Final = 4.0
"""Under load, taking the pages again this often costs a few thousandths of a processor."""

_TRIM_THRESHOLD: Final = -1  # M_TRIM_THRESHOLD, M_MMAP_THRESHOLD and M_ARENA_MAX of malloc.h
_MMAP_THRESHOLD: Final = -3
_ARENA_MAX: Final = -8
_VARIABLES: Final = ("MALLOC_TRIM_THRESHOLD_", "MALLOC_MMAP_THRESHOLD_", "MALLOC_ARENA_MAX", "GLIBC_TUNABLES")


def keep_freed_memory() -> bool:
    """Tells the C allocator to keep freed memory for reuse.

    Call this before the first thread is started. Returns True if it took effect: not with another C library, nor if the
    environment sets these values.
    """
    mallopt = _function("mallopt")
    if mallopt is None or any(name in os.environ for name in _VARIABLES):
        return False
    # One heap for all threads: `malloc_trim` does not shorten the heaps that gRPC's threads would get for themselves.
    settings = {
        _TRIM_THRESHOLD: MEMORY_SCALE.of(KEPT_BYTES_MAX),
        _MMAP_THRESHOLD: MEMORY_SCALE.of(FROM_HEAP_BYTES_MAX),
        _ARENA_MAX: 1,
    }
    return all(mallopt(*setting) for setting in settings.items())


async def return_freed_memory(interval_s: float = RETURN_SECONDS) -> None:
    """Gives free pages back to the kernel, until it is cancelled. Returns at once with another C library."""
    trim = _function("malloc_trim")
    while trim is not None:
        await asyncio.sleep(interval_s)
        trim(0)


def _function(name: str) -> Callable[..., int] | None:
    try:
        function: Callable[..., int] = getattr(ctypes.CDLL(None), name)
    except OSError, AttributeError:
        return None
    return function
