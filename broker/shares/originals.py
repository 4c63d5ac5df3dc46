"""Finds out whether a queue gets the originals of retries, for `retry_fence.py`."""

from typing import TYPE_CHECKING, Final

from ...proto.errors import KafkaError
from ...proto.identifiers import Offset
from ...proto.records.batch import parse_header
from ...proto.records.record_ranges import record_ranges
from ..log.errors import LargeBatchError

if TYPE_CHECKING:
    from ..replication.partition import Partition

_BYTES_MAX: Final = 1 << 20
"""Reading and decompressing more for one batch of retries would block the event loop."""


class Originals:
    """Answers for one batch of retries. It reads only a log that compaction has changed."""

    def __init__(self, partition: Partition, finished_below: int) -> None:
        """`finished_below` is the queue's start offset, or 0 if records were deleted before it had finished them."""
        self._partition = partition
        self._finished_below = finished_below
        self._bytes_left = _BYTES_MAX
        self._batch = range(0)  # the offsets of the batch that was read last
        self._ranges: list[tuple[int, int]] = []  # those of its records

    def is_delivered(self, offset: int) -> bool:
        """Returns True if there surely is a record at this offset, or was one when the queue came to it."""
        log = self._partition.log
        if offset < self._finished_below and not log.has_gaps:
            return True
        if not self._partition.start_offset <= offset < log.log_end_offset:
            return False
        if not log.has_gaps:
            return True
        if offset not in self._batch and self._bytes_left > 0 and offset >= log.log_start_offset:
            try:
                batch = log.view(Offset(offset), max_bytes=0, end_offset=log.log_end_offset, large_bytes_max=0)
            except KafkaError, LargeBatchError:
                return False
            if batch:
                header = parse_header(batch)
                self._batch = range(header.base_offset, header.next_offset)
                self._ranges, scanned_bytes = record_ranges(batch, header)
                self._bytes_left -= len(batch) + scanned_bytes
        return any(first <= offset <= last for first, last in self._ranges)
