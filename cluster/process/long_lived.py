"""Keeps Python's garbage collector from scanning the objects that a broker holds for each replica.

A full collection looks at every object. With ten thousand replicas that stops the broker for a quarter of a second, and
it happens when many objects are created at once: when topics are created, or after another broker has died. Objects
that exist by then live long, so the collector is told to skip them (`gc.freeze`). When many replicas were removed, that
is undone, because only a collection can free what they leave behind.

While a broker starts, it creates little else. Collections would take a third of that time, and find next to nothing, so
they are put off until its replicas are counted for the first time.
"""

from __future__ import annotations

import gc
from typing import Final

FEWEST: Final = 500
"""With fewer replicas than this, a collection is short."""
_THRESHOLDS: Final = gc.get_threshold()
_NEW_OBJECTS_AT_START: Final = 1_000_000
"""Collections do not cease, because a start may wait for the controllers. Ten thousand replicas make fewer objects."""


class LongLivedReplicas:
    """One per process, for its broker."""

    def __init__(self) -> None:
        self._passed_over = 0  # the number of replicas at the last freeze
        self._is_starting = True
        gc.set_threshold(_NEW_OBJECTS_AT_START, *_THRESHOLDS[1:])

    def counted(self, replicas: int) -> None:
        """Freezes or unfreezes objects for the garbage collector, according to the current number of replicas."""
        if replicas < self._passed_over * 3 // 4:
            gc.unfreeze()
            gc.collect()
            self._passed_over = 0
        if replicas >= max(FEWEST, self._passed_over * 5 // 4):
            if not self._is_starting:
                gc.collect(1)  # only young objects, which is quick and finds most garbage
            gc.freeze()
            self._passed_over = replicas
        if self._is_starting:
            self._is_starting = False
            gc.set_threshold(*_THRESHOLDS)
