"""Decodes the records of a batch, without an object for each. `scan.py` describes their layout. Pure.

Compaction uses it, because it needs no values or headers, and must know where each record is. So do Arrow's columns.
It accepts the same records as aiokafka's codec, which is several times faster unless this module is compiled.
"""

from typing import TYPE_CHECKING, Final

from ..errors import CorruptRecordError
from ..kafka_types import uvarint
from .batch import LOG_APPEND_TIME_FLAG, RecordBatchHeader

if TYPE_CHECKING:
    from mypy_extensions import i64  # a machine integer, which wraps around as in other clients


class RecordCursor:
    """After `advance`, the attributes describe one record. Every length that it reads is checked."""

    def __init__(self, header: RecordBatchHeader, data: bytes, start: int, end: int) -> None:
        """Creates a cursor at the first record. `data` has the uncompressed records from `start` to `end`."""
        self._data: Final = data
        self._header: Final = header
        self._base_offset: Final[i64] = header.base_offset
        self._base_timestamp: Final[i64] = header.base_timestamp
        self._left: i64 = header.record_count
        self._position: i64 = start
        self._end: i64 = end

        # `advance_to_key` sets these.
        self.record_start: i64 = start  # in `data`
        self.record_end: i64 = start
        self.offset: i64 = 0
        self._timestamp_position: i64 = start
        self._key_start: i64 = -1  # -1: it has no key
        self._key_end: i64 = start

        # Only `advance` sets these.
        self.timestamp: i64 = 0
        self.value: bytes | None = None
        self.headers: list[tuple[str, bytes | None]] | None = None  # if it has any

    def advance(self) -> bool:
        """Moves to the next record. Returns False after the last one.

        :raises CorruptRecordError: the bytes are not what the batch's header says
        :raises UnicodeDecodeError: the name of a header is not UTF-8
        """
        if not self.advance_to_key():
            return False
        header = self._header
        self.timestamp = self._base_timestamp + self.timestamp_delta()
        if header.attributes & LOG_APPEND_TIME_FLAG:
            self.timestamp = header.max_timestamp
        self.value = self._bytes()
        self.headers = None
        if count := self._varint():
            self._read_headers(count)
        if self._position != self.record_end:
            raise CorruptRecordError(f"the record at offset {self.offset} does not fit its length")
        return True

    def advance_to_key(self) -> bool:
        """Moves to the next record, and reads it only up to its key. Returns False after the last one.

        The rest is skipped unchecked, so this is for batches that passed `RecordCheck` when they were produced.

        :raises CorruptRecordError: the bytes are not what the batch's header says
        """
        position = self.record_start = self.record_end
        if self._left <= 0:
            if position != self._end:
                raise CorruptRecordError(f"{self._end - position} bytes follow the last record")
            return False
        self._left -= 1
        data = self._data
        # The usual short numbers are decoded in line. Interpreted, a call for each would double the time.
        try:
            size: i64 = data[position]
            if size < 0x80:
                position += 1
            elif (byte := data[position + 1]) < 0x80:
                size += (byte - 1) * 0x80
                position += 2
            else:
                size, position = self._unsigned_at(position)
            record_end = self.record_end = position + (size >> 1)

            # The attributes are unused, and the timestamp is decoded only if it is needed.
            position = position + 1 if data[position] < 0x80 else self._unsigned_at(position)[1]
            self._timestamp_position = position
            position = position + 1 if data[position] < 0x80 else self._unsigned_at(position)[1]

            offset_delta: i64 = data[position]
            if offset_delta < 0x80:
                position += 1
            elif (byte := data[position + 1]) < 0x80:
                offset_delta += (byte - 1) * 0x80
                position += 2
            else:
                offset_delta, position = self._unsigned_at(position)
            self.offset = self._base_offset + (_signed(offset_delta) if offset_delta & 1 else offset_delta >> 1)

            key_size: i64 = data[position]
            if key_size < 0x80:
                position += 1
            else:
                key_size, position = self._unsigned_at(position)
        except IndexError:
            raise CorruptRecordError("the batch ends within a record") from None

        if key_size & 1:
            key_end = position
            self._key_start = -1
        else:
            key_end = position + (key_size >> 1)
            self._key_start = position
        if size & 1 or key_end < position or key_end >= record_end or record_end > self._end:
            raise CorruptRecordError(f"the record at offset {self.offset} does not fit its length")
        self._position = self._key_end = key_end
        return True

    def has_key(self) -> bool:
        return self._key_start >= 0

    def key(self) -> bytes | None:
        return None if self._key_start < 0 else self._data[self._key_start : self._key_end]

    def timestamp_delta(self) -> i64:
        """Returns the milliseconds from the batch's base timestamp to that of the record."""
        byte: i64 = self._data[self._timestamp_position]
        if not byte & 0x81:  # one byte, and not negative
            return byte >> 1
        return _signed(self._unsigned_at(self._timestamp_position)[0])

    def with_timestamp_delta(self, delta: int) -> bytes:
        """Returns the bytes of the record, encoded again with another timestamp delta."""
        data = self._data
        _, attributes = self._unsigned_at(self.record_start)
        _, rest = self._unsigned_at(self._timestamp_position)
        encoded_delta = uvarint((delta << 1) ^ (delta >> 63))
        body = data[attributes : self._timestamp_position] + encoded_delta + data[rest : self.record_end]
        return uvarint(len(body) << 1) + body

    def is_tombstone(self) -> bool:
        """Returns True if the record at which `advance_to_key` has stopped has no value."""
        return self._data[self._position] & 1 == 1  # the lowest bit of a varint is its sign

    def _read_headers(self, count: i64) -> None:
        if count < 0:
            raise CorruptRecordError(f"a record has {count} headers")
        self.headers = []
        for _ in range(count):
            name = self._bytes()
            if name is None:
                raise CorruptRecordError("a header has no name")
            content = self._bytes()
            self.headers.append((name.decode(), content))

    def _bytes(self) -> bytes | None:
        size = self._varint()
        if size < 0:
            return None
        if size > self._end - self._position:
            raise CorruptRecordError(f"a record has a field of {size} bytes, which is more than the batch has left")
        self._position += size
        return self._data[self._position - size : self._position]

    def _varint(self) -> i64:
        unsigned, self._position = self._unsigned_at(self._position)
        return _signed(unsigned)

    def _unsigned_at(self, position: i64) -> tuple[i64, i64]:
        """Returns a varint with its sign still in the lowest bit, and the position after it."""
        value: i64 = 0
        shift: i64 = 0
        while position < self._end and shift < 64:
            byte: i64 = self._data[position]
            position += 1
            if byte < 0x80:
                return value | byte << shift, position
            value |= (byte - 0x80) << shift
            shift += 7
        raise CorruptRecordError("a number in a record is incomplete or too long")


def _signed(unsigned: i64) -> i64:
    return (unsigned >> 1 & 0x7FFF_FFFF_FFFF_FFFF) ^ -(unsigned & 1)
