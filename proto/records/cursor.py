"""Decodes the records of a batch, without an object for each. `scan.py` describes their layout. Pure.

The compiled build reads both a consumer's records and Arrow's columns with it. Interpreted, it is several times slower
than aiokafka's codec, so the pure build uses that. Both accept the same records.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from ..errors import CorruptRecordError
from .batch import LOG_APPEND_TIME_FLAG, RecordBatchHeader

if TYPE_CHECKING:
    from mypy_extensions import i64  # a machine integer, which wraps around as in other clients


class RecordCursor:
    """After `advance`, the attributes describe one record. Every length in the bytes is checked."""

    def __init__(self, header: RecordBatchHeader, data: bytes, start: int, end: int) -> None:
        """Creates a cursor at the first record. `data` has the uncompressed records from `start` to `end`."""
        self._data: Final = data
        self.offset: i64 = 0
        self.timestamp: i64 = 0
        self.key: bytes | None = None
        self.value: bytes | None = None
        self.headers: list[tuple[str, bytes | None]] | None = None  # if it has any
        self.headers_size = -1  # the bytes of all names and values; -1 without headers
        self._header: Final = header
        self._left: i64 = header.record_count
        self._position: i64 = start
        self._end: i64 = end

    def advance(self) -> bool:
        """Moves to the next record. Returns False after the last one.

        :raises CorruptRecordError: the bytes are not what the batch's header says
        :raises UnicodeDecodeError: the name of a header is not UTF-8
        """
        if self._left <= 0:
            if self._position != self._end:
                raise CorruptRecordError(f"{self._end - self._position} bytes follow the last record")
            return False
        header = self._header
        end = self._varint()
        end += self._position
        self._varint()  # the attributes, which are unused
        self.timestamp = header.base_timestamp + self._varint()
        if header.attributes & LOG_APPEND_TIME_FLAG:
            self.timestamp = header.max_timestamp
        self.offset = header.base_offset + self._varint()
        self.key = self._bytes()
        self.value = self._bytes()
        self.headers = None
        self.headers_size = -1
        if count := self._varint():
            self._read_headers(count)
        if self._position != end:
            raise CorruptRecordError(f"the record at offset {self.offset} does not fit its length")
        self._left -= 1
        return True

    def _read_headers(self, count: i64) -> None:
        if count < 0:
            raise CorruptRecordError(f"a record has {count} headers")
        self.headers = []
        self.headers_size = 0
        for _ in range(count):
            name = self._bytes()
            if name is None:
                raise CorruptRecordError("a header has no name")
            content = self._bytes()
            self.headers.append((name.decode(), content))
            self.headers_size += len(name) + (0 if content is None else len(content))

    def _bytes(self) -> bytes | None:
        size = self._varint()
        if size < 0:
            return None
        if size > self._end - self._position:
            raise CorruptRecordError(f"a record has a field of {size} bytes, which is more than the batch has left")
        self._position += size
        return self._data[self._position - size : self._position]

    def _varint(self) -> i64:
        value: i64 = 0
        shift: i64 = 0
        while self._position < self._end and shift < 64:
            byte: i64 = self._data[self._position]
            self._position += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return (value >> 1 & 0x7FFF_FFFF_FFFF_FFFF) ^ -(value & 1)
            shift += 7
        raise CorruptRecordError("a number in a record is incomplete or too long")
