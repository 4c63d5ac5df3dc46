"""Searches batches for the first record at or after a time. Large batches are searched in the background.

`batch_preparation` explains how and why. A look-up must not be interrupted, because the log may change while a batch is
searched in the background. So the look-up is aborted, and repeated once the result for that batch is known.
"""

from collections.abc import Callable

from ....node.process.time_slice import next_turn
from ....proto.errors import InvalidRecordError
from ....proto.identifiers import USUAL_BATCH_BYTES_MAX
from ....proto.records.batch import RecordBatchHeader
from ....proto.records.compression import records_of
from ...log.errors import LargeBatchError
from ...log.segments.batch_time import TimedOffset, search, search_header
from .batch_preparation import codec_lock, in_thread
from .prepared_batch import IN_LINE_BYTES_MAX, IN_LINE_RECORDS_MAX

type _Key = tuple[int, int, int, int]
"""A search in a batch: base offset, CRC, timestamp and lowest offset."""


class UnsearchedBatch(Exception):
    """Aborts a look-up: this batch must be searched in the background first."""

    def __init__(self, header: RecordBatchHeader, batch: bytes, timestamp_ms: int, offset_min: int) -> None:
        super().__init__()
        self.header = header
        self.batch = batch
        self.timestamp_ms = timestamp_ms
        self.offset_min = offset_min


class BatchSearch:
    """The searches of one look-up. Remembers the results for large batches."""

    def __init__(self) -> None:
        self._known: dict[_Key, TimedOffset | None] = {}
        self.reads_large = False  # only one look-up at a time may

    def allow_large(self) -> None:
        """Lets this look-up read large batches from now on."""
        self.reads_large = True

    def find_first(
        self, header: RecordBatchHeader, read_batch: Callable[[], bytes], timestamp_ms: int, offset_min: int
    ) -> TimedOffset | None:
        """Finds the first record at or after a time, like `batch_time.first_record_at`.

        :raises UnsearchedBatch: the search would take long.
        :raises LargeBatchError: the batch is large, and `reads_large` is not set.
        """
        timed_offset = search_header(header, timestamp_ms, offset_min)
        key = _key(header, timestamp_ms, offset_min)
        if timed_offset is not None or key in self._known:
            return timed_offset or self._known[key]
        if header.size_bytes > USUAL_BATCH_BYTES_MAX and not self.reads_large:
            raise LargeBatchError
        batch = read_batch()
        unsearched = UnsearchedBatch(header, batch, timestamp_ms, offset_min)
        if header.record_count > IN_LINE_RECORDS_MAX or (header.compression and len(batch) > IN_LINE_BYTES_MAX):
            raise unsearched
        try:
            records = records_of(batch, header, IN_LINE_BYTES_MAX)
        except InvalidRecordError:  # larger than that
            raise unsearched from None
        return next(
            (
                timed_offset
                for timed_offset in search(header, records, timestamp_ms, offset_min)
                if timed_offset is not None
            ),
            None,
        )

    async def search_aside(self, unsearched: UnsearchedBatch) -> None:
        """Searches a large batch while other requests are served.

        :raises KafkaError: see `first_record_at`.
        """
        header = unsearched.header
        timestamp_ms = unsearched.timestamp_ms
        offset_min = unsearched.offset_min
        timed_offset = None
        async with codec_lock():
            records = await in_thread(lambda: records_of(unsearched.batch, header))
            for timed_offset in search(header, records, timestamp_ms, offset_min):
                if timed_offset is not None:
                    break
                await next_turn()
        self._known[_key(header, timestamp_ms, offset_min)] = timed_offset


def _key(header: RecordBatchHeader, timestamp_ms: int, offset_min: int) -> _Key:
    return header.base_offset, header.crc, timestamp_ms, offset_min
