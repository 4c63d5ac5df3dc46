"""The one rule for garbage collection in a node: objects that live long are not scanned again.

Python's full collections scan every object, which stops a large broker for up to a second and frees next to nothing.
So whenever some thousands of objects are new, as after a collection of the middle generation, a node scans what is not
frozen, and freezes the survivors if there are many (`gc.freeze`). It scans the frozen objects too only when the heap is
large and has quadrupled since it last did so.

Reference counts still free a frozen object, unless it is part of a cycle. **An object that is part of a cycle must
therefore break it when it is closed.** tests/integration/operations/test_frozen_garbage.py finds those that do not.
"""

import asyncio
import gc
import logging
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from .memory_scale import MEMORY_SCALE
from .pauses import Pauses

logger = logging.getLogger(__name__)

SURVIVORS_MIN: Final = 5_000
"""Fewer objects are scanned in about a millisecond. Leaving them alone means that a node whose state does not grow
freezes none of its requests, whose cycles in libraries we cannot break."""
GROWTH: Final = 4
LARGE_HEAP_BLOCKS: Final = 8_000_000
"""A heap is large with this many of Python's blocks of memory, or with fewer if the node's memory is limited."""
_CHECK_S: Final = 0.25
_NEW_OBJECTS_AT_START: Final = 1_000_000
"""Collections do not cease, because a start may wait for the controllers. Ten thousand replicas make fewer objects."""


class GarbageCollector:
    """Applies the rule to this process, and measures its collections. Create it on the event loop."""

    def __init__(self, pauses: Pauses) -> None:
        self._pauses = pauses
        self._loop = asyncio.get_running_loop()
        self._thresholds = gc.get_threshold()
        self._blocks_after_full_scan = 0
        self._began_s = 0.0
        self._is_due = False  # from when `_freeze_survivors` is scheduled until it has ended
        self._scans_everything = False

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Applies the rule, but puts off collections until `started` is called.

        While a node starts, it creates little garbage, and collections would take a third of the time.
        """
        gc.set_threshold(_NEW_OBJECTS_AT_START)
        gc.callbacks.append(self._on_collection)
        try:
            yield
        finally:
            gc.callbacks.remove(self._on_collection)
            gc.set_threshold(*self._thresholds)

    def started(self) -> None:
        """Freezes what the node has loaded, and lets collections run as often as usual."""
        gc.freeze()
        gc.set_threshold(*self._thresholds)
        self._blocks_after_full_scan = sys.getallocatedblocks()

    async def watch_young_objects(self) -> None:
        """Calls `check_young_objects` regularly, until it is cancelled."""
        while True:
            await asyncio.sleep(_CHECK_S)
            self.check_young_objects()

    def check_young_objects(self) -> None:
        """Applies the rule if many objects are new although Python has not collected.

        Python counts the objects that are created minus those that are freed. While commits replace offsets, it would
        not collect for long, and then scan all of them at once.
        """
        if not self._is_due and len(gc.get_objects(0)) >= SURVIVORS_MIN:
            self._is_due = True
            self._freeze_survivors()

    def _on_collection(self, phase: str, info: dict[str, int]) -> None:
        """Python calls this before and after each collection, in whichever thread runs it."""
        if phase == "start":
            self._began_s = time.perf_counter()
            return
        self._pauses.collected(time.perf_counter() - self._began_s, is_full=self._scans_everything)
        if info["generation"] > 0 and not self._is_due:
            self._is_due = True
            self._loop.call_soon_threadsafe(self._freeze_survivors)

    def _freeze_survivors(self) -> None:
        # Python's own collection is not enough. It may have run in the middle of a request, and the incremental
        # collector of early releases of 3.14 leaves garbage for later increments.
        gc.collect()
        if len(gc.get_objects()) >= SURVIVORS_MIN:
            blocks = sys.getallocatedblocks()
            if blocks >= max(GROWTH * self._blocks_after_full_scan, MEMORY_SCALE.of(LARGE_HEAP_BLOCKS)):
                self._scan_everything()
            gc.freeze()
        self._is_due = False

    def _scan_everything(self) -> None:
        gc.unfreeze()
        self._scans_everything = True
        freed = gc.collect()
        self._scans_everything = False
        self._blocks_after_full_scan = sys.getallocatedblocks()
        logger.info("full_garbage_collection freed_objects=%d blocks=%d", freed, self._blocks_after_full_scan)


def all_objects() -> list[object]:
    """Returns the objects that the collector tracks, including the frozen ones. Afterwards all of them are frozen."""
    gc.collect()
    gc.unfreeze()
    objects = gc.get_objects()
    gc.freeze()
    return objects
