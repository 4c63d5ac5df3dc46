"""Pauses the garbage collector while many long-lived objects are created.

With thousands of new objects it would run several times, look at each of them and find nothing to free. The collector
can only be switched off for the whole process, so the last thread that needs the pause switches it on again. A child
process that is forked during a pause does so, too.
"""

from __future__ import annotations

import gc
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

_NEW_OBJECTS_MAX: Final = 50_000
"""Two polls of 5,000 records create fewer objects than this, including their lists of headers."""
_at_it: Final[set[object]] = set()
_rests = False  # True if it was switched off here, and not by the user


def without_collector[Result](work: Callable[[], Result]) -> Result:
    """Returns the result of `work`. If the collector was already off, it stays off."""
    global _rests
    # This does not use a lock, because Ctrl-C can strike between any two steps and would leave it locked.
    this = object()
    try:
        _at_it.add(this)
        if gc.isenabled():
            _rests = True
            gc.disable()
        return work()
    finally:
        try:
            _at_it.discard(this)
        finally:
            if _rests and not _at_it:
                _rests = False  # before the next line, after which another thread may start a pause
                gc.enable()


@contextmanager
def rare_collections() -> Iterator[None]:
    """For a command that reads many records: they are freed before the collector has counted enough to scan them."""
    thresholds = gc.get_threshold()
    gc.set_threshold(_NEW_OBJECTS_MAX)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def _go_on_after_fork() -> None:
    global _rests
    _at_it.clear()
    if _rests:
        _rests = False
        gc.enable()


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_go_on_after_fork)
