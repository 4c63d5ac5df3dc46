"""Lets a thread wait for another one, safely with interrupts.

`threading.Event` and `threading.Condition` are written in Python and hold a lock internally. If Ctrl-C strikes at the
wrong moment, the lock stays locked, and the thread that wants to wake the other one hangs. A bare lock does not have
this problem.
"""

import threading


class Waiter:
    """One thread waits, and any other thread can wake it."""

    def __init__(self) -> None:
        self._asleep = threading.Lock()
        self._asleep.acquire()

    def wake(self) -> None:
        """Ends the current wait, or the next one."""
        try:
            self._asleep.release()
        except RuntimeError:
            pass  # already woken

    def wait(self, timeout_s: float | None = None) -> bool:
        """Waits until woken. Returns False after a timeout."""
        if timeout_s is None:
            return self._asleep.acquire()
        return self._asleep.acquire(timeout=min(max(0.0, timeout_s), threading.TIMEOUT_MAX))
