"""Reads the batches of a poll into Arrow's columns, without an object for each record."""

from typing import Any, Final, NamedTuple, override

from ..client.consume.batch_readers import CodecReader
from ..client.consume.positions import OpenBatch
from ..proto.records.batch import HEADER_SIZE, RecordBatchHeader
from ..proto.records.cursor import RecordCursor
from .raw_columns import RawColumns

_POLL_BYTES_MAX: Final = 4 << 20
"""Decoding a poll needs several times its size, and larger polls are no faster."""


class RawReader(CodecReader):
    """A `BatchReader` for one poll, which collects the columns of `RAW`."""

    def __init__(self) -> None:
        super().__init__(_POLL_BYTES_MAX)
        self._columns = RawColumns()

    @override
    def open(self, buffer: bytes, position: int, header: RecordBatchHeader) -> RecordCursor:
        if not header.compression:
            return RecordCursor(header, buffer, position + HEADER_SIZE, position + header.size_bytes)
        data = self._uncompressed(buffer, position, header)
        return RecordCursor(header, data, 0, len(data))

    @override
    def read(self, batch: OpenBatch, first: int, taken: list[Any], records_max: int) -> bool:
        """Reads the whole batch. In place of its records, `taken` gets one object with the offset of the last one."""
        try:
            self._columns.add(batch.records, batch.topic_partition[1], first)
        finally:
            if self._columns.last_offset >= 0:
                taken.append(_LastRow(self._columns.last_offset))
        return True

    def record_batch(self) -> Any:
        """Returns all rows that were read."""
        return self._columns.record_batch()


class _LastRow(NamedTuple):
    offset: int
