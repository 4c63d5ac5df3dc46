"""Consumers' fetches that wait under isolation.level=read_committed, in one partition. Pure.

They may read up to the last stable offset (KIP-98), so a new high watermark alone gives them nothing to read: while a
transaction is open, it would wake them for nothing, again and again.
"""

from collections import deque
from collections.abc import Iterable
from typing import Final

from ....proto.identifiers import Offset
from ..purgatory import FetchQueue

type CommittedBatch = tuple[Offset, int]
"""The end offset of a batch, and its size in bytes."""

_HIDDEN_MAX: Final = 1_000
"""How many batch sizes are kept separately."""
SURELY_ENOUGH_BYTES: Final = 1 << 40
"""The size of batches whose size is not known: no fetch waits for more."""


class StableFetches:
    """Made when the first consumer waits. `queue` holds the fetches."""

    def __init__(self, last_stable_offset: Offset, high_watermark: Offset) -> None:
        self.queue: Final = FetchQueue()
        # Committed batches that are not stable yet. The sizes of those that were committed before are unknown.
        self._hidden: deque[CommittedBatch] = deque()
        self._hidden_from = last_stable_offset
        if last_stable_offset < high_watermark:
            self._hidden.append((high_watermark, SURELY_ENOUGH_BYTES))

    def advance(
        self, high_watermark: Offset, last_stable_offset: Offset, uncommitted: Iterable[CommittedBatch]
    ) -> None:
        """Notes that the high watermark has advanced, past the first of these batches."""
        hidden = self._hidden
        for batch in uncommitted:
            if batch[0] > high_watermark:
                break
            if len(hidden) < _HIDDEN_MAX:
                hidden.append(batch)
            else:
                hidden[-1] = (batch[0], hidden[-1][1] + batch[1])
        size_bytes = 0
        while hidden and self._hidden_from < last_stable_offset:
            end_offset, size = hidden[0]
            size_bytes += size
            if end_offset > last_stable_offset:  # several batches, whose rest is counted as if it were all of them
                self._hidden_from = last_stable_offset
                break
            self._hidden_from = end_offset
            hidden.popleft()
        if size_bytes:
            self.queue.committed(size_bytes)
