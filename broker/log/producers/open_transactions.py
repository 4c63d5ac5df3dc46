"""The transactions of one partition that are not over yet, and the last stable offset that follows from them. Pure.

A consumer with isolation.level=read_committed reads up to the last stable offset (KIP-98). Every transaction with a
record below it is decided, and the high watermark has passed its marker. An open transaction therefore hides everything
after its first record, until its producer or its coordinator ends it.
"""

from collections import OrderedDict, deque
from typing import Final, NamedTuple

from ....proto.identifiers import Offset, ProducerId

_ENDED_MAX: Final = 1_000
"""Ended transactions whose markers are waiting for the high watermark. The oldest ones above this limit count as stable
too early, which does no harm: their outcome cannot change any more.
"""


class AbortedTransaction(NamedTuple):
    """A consumer skips the transactional batches of this producer, from the first offset to its next abort marker."""

    producer_id: ProducerId
    first_offset: Offset


class AbortMarker(NamedTuple):
    """An aborted transaction, and where it ended: an entry of the `.txnindex` files."""

    producer_id: ProducerId
    first_offset: Offset
    offset: Offset  # of the marker
    last_stable_offset: Offset  # after the marker, if the high watermark had passed it


class OpenTransactions:
    """One per log. Transactions begin and end in the order of the log."""

    def __init__(self) -> None:
        self._first_offsets: OrderedDict[int, None] = OrderedDict()  # ascending
        # (offset of the marker, first offset), both ascending: a transaction that began before an earlier marker's one
        # and ended after it holds back the last stable offset for both.
        self._ended: deque[tuple[int, int]] = deque(maxlen=_ENDED_MAX)
        self.any = False  # checked at each fetch: if it is false, everything committed is stable

    def __len__(self) -> int:
        """Returns the number of transactions without a marker."""
        return len(self._first_offsets)

    @property
    def first_offset(self) -> int | None:
        """Where the oldest transaction without a marker begins, if there is one."""
        return next(iter(self._first_offsets), None)

    def begin(self, first_offset: int) -> None:
        """Notes the first batch of a transaction."""
        self.any = True
        self._first_offsets[first_offset] = None

    def end(self, first_offset: int, marker_offset: int) -> Offset:
        """Notes the marker of a transaction. Returns the last stable offset once the high watermark has passed it."""
        self.any = True
        self._first_offsets.pop(first_offset, None)
        ended = self._ended
        while ended and ended[-1][1] >= first_offset:
            ended.pop()
        ended.append((marker_offset, first_offset))
        return Offset(next(iter(self._first_offsets), marker_offset + 1))

    def drop_stable(self, high_watermark: Offset) -> None:
        """Drops the ended transactions whose markers the high watermark has passed."""
        ended = self._ended
        while ended and ended[0][0] < high_watermark:
            ended.popleft()
        self.any = bool(ended) or bool(self._first_offsets)

    def last_stable_offset(self, high_watermark: Offset) -> Offset:
        """Returns the end of what is decided. It may lie below the log start, if records were deleted."""
        ended = self._ended
        first_offsets = self._first_offsets
        self.drop_stable(high_watermark)
        if not ended and not first_offsets:
            return high_watermark
        stable = min(high_watermark, ended[0][1]) if ended else high_watermark
        return Offset(min(stable, next(iter(first_offsets)))) if first_offsets else Offset(stable)

    def clear(self) -> None:
        """Forgets all, because the log was emptied."""
        self._first_offsets.clear()
        self._ended.clear()
        self.any = False
