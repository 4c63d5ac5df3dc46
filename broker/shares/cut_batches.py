"""A cache of partly delivered batches, so that they are not read and scanned again. Pure."""

from __future__ import annotations

from collections.abc import Hashable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from .batch_excerpt import BatchExcerpts

BYTES_MAX: Final = 32 * 1024 * 1024


class CutBatches:
    """One batch for each share partition of a broker. The oldest are evicted when memory is short."""

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._batches: dict[Hashable, BatchExcerpts] = {}
        self._free_bytes = bytes_max

    def get(self, owner: Hashable) -> BatchExcerpts | None:
        return self._batches.get(owner)

    def put(self, owner: Hashable, batch: BatchExcerpts) -> None:
        self.discard(owner)
        self._batches[owner] = batch
        self._free_bytes -= batch.size_bytes
        while self._free_bytes < 0:
            self.discard(next(iter(self._batches)))

    def discard(self, owner: Hashable) -> None:
        batch = self._batches.pop(owner, None)
        if batch is not None:
            self._free_bytes += batch.size_bytes
