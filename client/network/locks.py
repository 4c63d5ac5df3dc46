"""Locks that Ctrl-C cannot leave held.

Python 3.14 checks for signals after `with lock:` has acquired the lock, but before the block that would release it
begins (https://github.com/python/cpython/issues/148874). A client could then never be closed. Delete this module once
every supported Python has the fix, as 3.15 does.
"""

import _thread
import sys
import threading
from typing import Any, cast, override


def interrupt_safe[AnyLock: "threading.Lock | threading.RLock"](lock: AnyLock) -> AnyLock:
    """Takes a new lock. Returns it, or with Python 3.14 one of its kind that `with` always releases."""
    if sys.version_info[:2] != (3, 14):
        return lock
    if isinstance(lock, _thread.RLock):
        return cast(AnyLock, _InterruptSafeRLock())
    return cast(AnyLock, _InterruptSafeLock(lock))


class _InterruptSafeRLock(_thread.RLock):  # type: ignore[misc]  # only its type hints say that it is final
    __slots__ = ()

    @override
    def __enter__(self) -> None:  # type: ignore[override]
        for _ in iter(self.acquire, False):  # see `_InterruptSafeLock`
            return


class _InterruptSafeLock:
    """A plain lock has no subclasses."""

    # `__exit__` stays the lock's own method: one written in Python could be interrupted before its first line.
    __slots__ = ("__exit__", "__weakref__", "_acquisitions", "_lock", "acquire", "release")

    def __init__(self, lock: threading.Lock) -> None:
        self._lock = lock
        self._acquisitions = iter(lock.acquire, False)
        self.acquire = lock.acquire
        self.release = lock.release
        self.__exit__ = lock.__exit__

    def __enter__(self) -> None:
        # Python checks for signals after it has called a C function, but not after `for` has taken a value.
        for _ in self._acquisitions:
            return

    def __getattr__(self, name: str) -> Any:
        return getattr(self._lock, name)
