"""Keeps Python's garbage collector from scanning the objects that a broker holds for each replica.

A full collection looks at every object. With ten thousand replicas that stops the broker for a quarter of a second, and
it happens when many objects are created at once: when topics are created, or after another broker has died. Objects
that exist by then live long, so the collector is told to skip them (`gc.freeze`). When many replicas were removed, that
is undone, because only a collection can free what they leave behind, and the connections and groups that were frozen
with them. That one collection does look at every object, so it waits until the removals are over: the broker is idle
by then, and the timeouts of a large cluster still apply (controller/size_allowance.py).

While a broker starts, it creates little else. Collections would take a third of that time, and find next to nothing, so
they are put off until its replicas are counted for the first time.
"""

from __future__ import annotations

import asyncio
import gc
from typing import Final

FEWEST: Final = 500
"""With fewer replicas than this, a collection is short."""
QUIET_S: Final = 20.0
"""How long after the last removal of a replica the collection runs."""
WAIT_S_MAX: Final = 300.0
"""It runs after this time even if removals go on."""
_THRESHOLDS: Final = gc.get_threshold()
_NEW_OBJECTS_AT_START: Final = 1_000_000
"""Collections do not cease, because a start may wait for the controllers. Ten thousand replicas make fewer objects."""


class LongLivedReplicas:
    """One per process, for its broker."""

    def __init__(self) -> None:
        self._passed_over = 0  # the number of replicas at the last freeze
        self._replicas = 0
        self._collection: asyncio.TimerHandle | None = None
        self._collect_by_s = 0.0
        self._is_starting = True
        gc.set_threshold(_NEW_OBJECTS_AT_START, *_THRESHOLDS[1:])

    def counted(self, replicas: int) -> None:
        """Takes the current number of replicas. Call it on the event loop."""
        has_shrunk = replicas < self._replicas
        self._replicas = replicas
        if has_shrunk and replicas < self._passed_over * 3 // 4:
            self._collect_later()
        self._freeze_if_grown()
        if self._is_starting:
            self._is_starting = False
            gc.set_threshold(*_THRESHOLDS)

    def _collect_later(self) -> None:
        loop = asyncio.get_running_loop()
        if self._collection is None:
            self._collect_by_s = loop.time() + WAIT_S_MAX
        else:
            self._collection.cancel()
        self._collection = loop.call_at(min(loop.time() + QUIET_S, self._collect_by_s), self._collect)

    def _collect(self) -> None:
        self._collection = None
        gc.unfreeze()
        gc.collect()
        self._passed_over = 0
        self._freeze_if_grown()

    def _freeze_if_grown(self) -> None:
        if self._replicas >= max(FEWEST, self._passed_over * 5 // 4):
            if not self._is_starting:
                gc.collect(1)  # only young objects, which is quick and finds most garbage
            gc.freeze()
            self._passed_over = self._replicas
