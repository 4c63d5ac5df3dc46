"""Recognizes the record batches of aborted transactions in fetched data. Pure.

With isolation level read_committed, a leader lists the aborted transactions that have records in the data, by producer
id and first offset. From that offset on, the reader drops the transactional batches of this producer, up to the marker
that ends its transaction (KIP-98).
"""

from collections.abc import Iterable

from .batch import RecordBatchHeader
from .transaction_marker import read_marker


class AbortedBatches:
    """The aborted transactions in the data of one fetch. Batches must be passed in order, each once."""

    __slots__ = ("_aborting", "_later")

    def __init__(self, transactions: Iterable[tuple[int, int]]) -> None:
        """Takes the first offset and the producer id of each transaction."""
        self._later = sorted(transactions, reverse=True)  # those that begin in later batches; the next one is last
        self._aborting: set[int] = set()  # the producers whose batches are dropped at the moment

    def include(self, data: bytes, position: int, header: RecordBatchHeader) -> bool:
        """Returns True if the batch at `position` belongs to an aborted transaction."""
        while self._later and self._later[-1][0] <= header.last_offset:
            self._aborting.add(self._later.pop()[1])
        if not header.is_transactional or header.producer_id not in self._aborting:
            return False
        if header.is_control:
            marker = read_marker(data[position : position + header.size_bytes], header)
            if marker is not None and not marker.commits:
                self._aborting.discard(header.producer_id)
        return True
