"""A cache of partly delivered batches, so that they are not read and scanned again. Pure."""

from collections.abc import Hashable
from typing import TYPE_CHECKING, Final

from ...node.process.memory_scale import MEMORY_SCALE

if TYPE_CHECKING:
    from .batch_excerpt import BatchExcerpts

BYTES_MAX: Final = 32 * 1024 * 1024
_BYTES_MIN: Final = 12 * 1024 * 1024
"""A batch that does not fit would be decompressed again for each delivery."""


class SlicedBatches:
    """One batch for each share partition of a broker. The oldest are evicted when memory is short."""

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._batches: dict[Hashable, BatchExcerpts] = {}
        self._free_bytes = MEMORY_SCALE.of(bytes_max, at_least=_BYTES_MIN)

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
