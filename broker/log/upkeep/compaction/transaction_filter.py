"""Compacts transactions: their aborted records are removed at once, and their markers last. Pure.

An aborted record counts for nothing, so it does not replace an earlier record with its key either. A marker stays as
long as there is a batch of its transaction, even an empty one: without the marker, the transaction would be open again.
Then it gets a delete horizon, like a tombstone, and is removed once that has passed (KIP-534) and all replicas are
compacted past it (rule 41). The marker that holds the last epoch of a producer stays until the log forgets the
producer, because it keeps earlier epochs away.
"""

from array import array
from collections.abc import Iterable, Iterator

from .....proto.records.batch import RecordBatchHeader
from ...producers.open_transactions import AbortMarker
from .batch_filter import Cleaned, CleaningRules, filter_batch, filter_marker, without_records

_END = 2**63


class AbortedRecords:
    """Knows which batches belong to aborted transactions. Ask in the order of the log.

    It reads ahead as far as the transactions go that are open at the current offset, so it holds few at a time.
    """

    def __init__(self, markers: Iterator[AbortMarker]) -> None:
        """Prepares to look up aborted transactions.

        `markers` are in the order of the log, from the first one after the first batch on.
        """
        self._markers = markers
        self._known_below = 0  # every transaction is known that begins below this offset
        self._ahead: dict[int, _Aborts] = {}  # by producer id

    def marker_offset(self, producer_id: int, offset: int) -> int | None:
        """Returns where the transaction was aborted that has this batch; None if it was not."""
        while self._known_below <= offset:
            marker = next(self._markers, None)
            if marker is None:
                self._known_below = _END
                break
            if marker.producer_id not in self._ahead:
                self._ahead[marker.producer_id] = _Aborts()
            self._ahead[marker.producer_id].offsets.extend((marker.first_offset, marker.offset))
            self._known_below = marker.last_stable_offset
        aborts = self._ahead.get(producer_id)
        if aborts is None:
            return None
        next_abort = aborts.next_after(offset)
        if next_abort is None:
            del self._ahead[producer_id]
            return None
        first_offset, marker_offset = next_abort
        return marker_offset if first_offset <= offset else None


class _Aborts:
    """The aborted transactions of one producer."""

    __slots__ = ("offsets", "position")

    def __init__(self) -> None:
        self.offsets = array("q")  # first offset and marker of each, in turns
        self.position = 0

    def next_after(self, offset: int) -> tuple[int, int] | None:
        """Returns the first one that ends after `offset`."""
        offsets = self.offsets
        position = self.position
        while position < len(offsets):
            if offsets[position + 1] > offset:
                self.position = position
                return offsets[position], offsets[position + 1]
            position += 2
        return None


class TransactionFilter:
    """Decides about transactional batches. One per compaction; takes every one of the log, in order."""

    def __init__(self, end_offset: int, with_batches: Iterable[int] = ()) -> None:
        """Begins to follow the transactions of one compaction.

        Transactions that were aborted at or after `end_offset` are left for a later compaction.
        """
        self._end_offset = end_offset
        self._with_batches = set(with_batches)  # producers with a batch since their last marker

    def copy(self) -> TransactionFilter:
        """Returns a filter that goes on from the same batch."""
        return TransactionFilter(self._end_offset, self._with_batches)

    def filter(self, batch: bytes, header: RecordBatchHeader, rules: CleaningRules, aborted: AbortedRecords) -> Cleaned:
        """Returns the remaining part of a complete, checked batch.

        :raises KafkaError: see `filter_batch`.
        """
        producer_id = header.producer_id
        if header.is_control:
            if producer_id in self._with_batches:
                self._with_batches.remove(producer_id)
                return Cleaned(batch, header.record_count, header.record_count, 0)
            return filter_marker(batch, header, rules)
        self._with_batches.add(producer_id)
        marker_offset = aborted.marker_offset(producer_id, header.base_offset)
        if marker_offset is not None and marker_offset < self._end_offset:
            return without_records(header, rules)
        return filter_batch(batch, header, rules)
