"""Kafka's record batch, format v2: its header, the broker's checks, and iteration over the batches in a buffer. Pure.

A broker reads and patches headers, and keeps the bytes of the records. Base offset and
partition leader epoch come before the CRC, so a leader can set them without a new CRC. The layout is Kafka's
(https://kafka.apache.org/documentation/#recordbatch):

    base offset 8, batch length 4, partition leader epoch 4, magic 1, CRC-32C 4 | attributes 2, last offset delta 4,
    base timestamp 8, max timestamp 8, producer id 8, producer epoch 2, base sequence 4, record count 4, records

The CRC covers everything from the attributes on.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Final

from crc32c import crc32c

from ..errors import (
    CorruptRecordError,
    InvalidRecordError,
    MessageSizeTooLargeError,
    UnsupportedCompressionTypeError,
    UnsupportedForMessageFormatError,
)
from ..kafka_types import Buffer as Buffer  # re-exported for the modules that read batches

_HEADER: Final = struct.Struct(">qiibIhiqqqhii")
_PREFIX: Final = struct.Struct(">qi")
_OFFSET: Final = struct.Struct(">q")
_EPOCH: Final = struct.Struct(">i")
_CRC: Final = struct.Struct(">I")
_ATTRIBUTES: Final = struct.Struct(">h")
_TIMESTAMP: Final = struct.Struct(">q")

HEADER_SIZE: Final = 61
LENGTH_OVERHEAD: Final = 12
"""The batch length does not count this many bytes at the start."""
OFFSET_DELTA_MAX: Final = 2**31 - 2  # so that the number of offsets in a batch fits into 31 bits
MAGIC_V2: Final = 2
_CRC_OFFSET: Final = 17
_CRC_START: Final = 21
_MAX_TIMESTAMP_OFFSET: Final = 35
_RECORD_SIZE_MIN: Final = 7
"""The smallest encoded record: six one-byte varints and one byte of attributes."""

COMPRESSION_MASK: Final = 0x07
LOG_APPEND_TIME_FLAG: Final = 0x08
TRANSACTIONAL_FLAG: Final = 0x10
CONTROL_FLAG: Final = 0x20
DELETE_HORIZON_FLAG: Final = 0x40
"""Set if the base timestamp is the time after which compaction may drop the batch's tombstones."""
RETRY_FLAG: Final = 0x4000
"""Marks a batch whose records are all retry copies of a queue's jobs. Kafka does not use this attribute bit."""
COMPRESSION_NAMES: Final = ("none", "gzip", "snappy", "lz4", "zstd")


@dataclass(slots=True)
class RecordBatchHeader:
    """The header's fields, with the same values as in the bytes (-1 for "none")."""

    base_offset: Final[int]
    batch_length: Final[int]
    partition_leader_epoch: Final[int]
    magic: Final[int]
    crc: Final[int]
    attributes: Final[int]
    last_offset_delta: Final[int]
    base_timestamp: Final[int]
    max_timestamp: Final[int]
    producer_id: Final[int]
    producer_epoch: Final[int]
    base_sequence: Final[int]
    record_count: Final[int]

    @property
    def size_bytes(self) -> int:
        """The size of the whole batch, including the header."""
        return LENGTH_OVERHEAD + self.batch_length

    @property
    def last_offset(self) -> int:
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        return self.base_offset + self.last_offset_delta + 1

    @property
    def last_sequence(self) -> int:
        """The sequence of the last record, which wraps around as in Kafka. -1 without a producer id."""
        return -1 if self.base_sequence < 0 else (self.base_sequence + self.last_offset_delta) & 0x7FFFFFFF

    @property
    def compression(self) -> int:
        """0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."""
        return self.attributes & COMPRESSION_MASK

    @property
    def is_transactional(self) -> bool:
        return bool(self.attributes & TRANSACTIONAL_FLAG)

    @property
    def newest_timestamp(self) -> int:
        """The largest timestamp of a record, or -1 if no record has one or compaction has left no record."""
        return self.max_timestamp if self.record_count else -1

    @property
    def is_control(self) -> bool:
        return bool(self.attributes & CONTROL_FLAG)

    @property
    def has_retries(self) -> bool:
        return bool(self.attributes & RETRY_FLAG)


_AFTER_LENGTH: Final = attrgetter(*RecordBatchHeader.__match_args__[2:])


def parse_header(buffer: Buffer, position: int = 0) -> RecordBatchHeader:
    """Returns the header of the batch that begins at `position`.

    Checks nothing but the size.

    :raises CorruptRecordError: there are fewer than 61 bytes.
    """
    if len(buffer) - position < HEADER_SIZE:
        raise CorruptRecordError(
            f"a record batch has a header of {HEADER_SIZE} bytes, but only {len(buffer) - position} are left"
        )
    return RecordBatchHeader(*_HEADER.unpack_from(buffer, position))


def check_batch(buffer: Buffer, position: int = 0, *, size_bytes_max: int | None = None) -> RecordBatchHeader:
    """Checks the batch at `position`: length, magic, counts and CRC.

    :raises CorruptRecordError: the batch is incomplete, a length or a count is impossible, or the CRC is wrong.
    :raises UnsupportedForMessageFormatError: the magic is that of formats v0 or v1.
    :raises MessageSizeTooLargeError: the batch is larger than `size_bytes_max`.
    """
    header = _check_bytes(buffer, position, size_bytes_max)
    if header.last_offset_delta < 0 or header.record_count < 0:
        raise CorruptRecordError("the record batch has a negative record count or offset delta")
    return header


def check_stored_batch(buffer: Buffer, position: int = 0) -> RecordBatchHeader:
    """Checks a batch from a log, like `check_batch`. Logs hold only format v2, so any other magic is damage.

    :raises CorruptRecordError: the batch fails a check.
    """
    try:
        return check_batch(buffer, position)
    except UnsupportedForMessageFormatError as error:
        raise CorruptRecordError("the magic of the record batch is damaged") from error


def _check_bytes(buffer: Buffer, position: int, size_bytes_max: int | None) -> RecordBatchHeader:
    available = len(buffer) - position
    if available > 16:
        magic = buffer[position + 16]
        if magic in (0, 1):
            raise UnsupportedForMessageFormatError(f"record format v{magic} is not supported; use v2 (magic 2)")
        if magic != MAGIC_V2:
            raise CorruptRecordError(f"the record batch has magic {magic}, but only 2 is supported")
    header = parse_header(buffer, position)
    if header.batch_length < HEADER_SIZE - LENGTH_OVERHEAD:
        raise CorruptRecordError(f"the record batch has the invalid length {header.batch_length}")
    size_bytes = LENGTH_OVERHEAD + header.batch_length
    if size_bytes_max is not None and size_bytes > size_bytes_max:
        raise MessageSizeTooLargeError(
            f"the record batch has {size_bytes} bytes, but no max.message.bytes allows more than {size_bytes_max}"
        )
    if size_bytes > available:
        raise CorruptRecordError(f"the record batch has {size_bytes} bytes, but only {available} have arrived")
    actual = crc32c(memoryview(buffer)[position + _CRC_START : position + size_bytes])
    if actual != header.crc:
        raise CorruptRecordError(f"the record batch has the CRC {header.crc:#010x}, but {actual:#010x} was computed")
    return header


def check_produced_batch(buffer: Buffer, *, size_bytes_max: int) -> RecordBatchHeader:
    """Checks a batch like `check_batch`, and also that the buffer is exactly one batch with a plausible record count.

    :raises CorruptRecordError: also for bytes after the batch.
    :raises InvalidRecordError: there are no records, or the count contradicts other fields.
    :raises UnsupportedCompressionTypeError: the codec is unknown.
    """
    header = _check_bytes(buffer, 0, size_bytes_max)
    size_bytes = len(buffer)
    count = header.record_count
    compression = header.attributes & COMPRESSION_MASK
    if header.size_bytes != size_bytes:
        raise CorruptRecordError(
            f"there are {size_bytes - header.size_bytes} bytes after the record batch; send only one batch per "
            "partition"
        )
    if count < 1 or count != header.last_offset_delta + 1:
        raise InvalidRecordError(
            f"the record batch has {count} records, which does not match its last offset delta "
            f"{header.last_offset_delta}"
        )
    if compression >= len(COMPRESSION_NAMES):
        raise UnsupportedCompressionTypeError(f"the record batch has the unknown compression type {compression}")
    if not compression and count * _RECORD_SIZE_MIN > size_bytes - HEADER_SIZE:
        raise InvalidRecordError(f"the record batch has too few bytes for {count} records")
    return header


def batches(buffer: Buffer, position: int = 0) -> Iterator[tuple[int, RecordBatchHeader]]:
    """Yields each complete batch in `buffer` as (position, header), without a partial one at the end. Checks no CRC."""
    end = len(buffer)
    while end - position >= HEADER_SIZE:
        header = parse_header(buffer, position)
        if header.batch_length < HEADER_SIZE - LENGTH_OVERHEAD:
            raise CorruptRecordError(f"the record batch has the invalid length {header.batch_length}")
        if position + header.size_bytes > end:
            return
        yield position, header
        position += header.size_bytes


def filler(first_offset: int, end_offset: int, leader_epoch: int) -> bytes:
    """Returns a batch without records that stands for these offsets, like those that compaction leaves."""
    delta = end_offset - first_offset - 1
    header = RecordBatchHeader(first_offset, 0, leader_epoch, MAGIC_V2, 0, 0, delta, -1, -1, -1, -1, -1, 0)
    return signed_batch(header, b"")


def signed_batch(header: RecordBatchHeader, records: bytes) -> bytes:
    """Returns the batch with this header and these records, with the right length and CRC."""
    length = HEADER_SIZE - LENGTH_OVERHEAD + len(records)
    batch = bytearray(_HEADER.pack(header.base_offset, length, *_AFTER_LENGTH(header)))
    batch += records
    _CRC.pack_into(batch, _CRC_OFFSET, crc32c(memoryview(batch)[_CRC_START:]))
    return bytes(batch)


def set_offset_and_epoch(
    buffer: bytearray | memoryview, base_offset: int, leader_epoch: int, position: int = 0
) -> None:
    """Writes the fields that the leader sets: base offset and partition leader epoch. The CRC does not cover them."""
    _OFFSET.pack_into(buffer, position, base_offset)
    _EPOCH.pack_into(buffer, position + LENGTH_OVERHEAD, leader_epoch)


def set_log_append_time(buffer: bytearray | memoryview, timestamp_ms: int, position: int = 0) -> None:
    """Stamps the batch with the broker's time (message.timestamp.type=LogAppendTime) and updates the CRC."""
    (attributes,) = _ATTRIBUTES.unpack_from(buffer, position + _CRC_START)
    _ATTRIBUTES.pack_into(buffer, position + _CRC_START, attributes | LOG_APPEND_TIME_FLAG)
    set_max_timestamp(buffer, timestamp_ms, position)


def set_create_time(buffer: bytearray | memoryview, newest_ms: int) -> None:
    """Says that the batch has its producer's timestamps, of which this is the largest, and updates the CRC."""
    (attributes,) = _ATTRIBUTES.unpack_from(buffer, _CRC_START)
    _ATTRIBUTES.pack_into(buffer, _CRC_START, attributes & ~LOG_APPEND_TIME_FLAG)
    set_max_timestamp(buffer, newest_ms)


def set_max_timestamp(buffer: bytearray | memoryview, timestamp_ms: int, position: int = 0) -> None:
    """Writes the largest timestamp of the batch's records into the header, and updates the CRC."""
    size_bytes = LENGTH_OVERHEAD + _PREFIX.unpack_from(buffer, position)[1]
    _TIMESTAMP.pack_into(buffer, position + _MAX_TIMESTAMP_OFFSET, timestamp_ms)
    with memoryview(buffer) as view, view[position + _CRC_START : position + size_bytes] as signed:
        _CRC.pack_into(buffer, position + _CRC_OFFSET, crc32c(signed))


def empty_batch(header: RecordBatchHeader) -> bytes:
    """Returns the batch without records, but with offsets and producer (DefaultRecordBatch.writeEmptyHeader)."""
    kept = LOG_APPEND_TIME_FLAG | TRANSACTIONAL_FLAG | CONTROL_FLAG
    return signed_batch(replace(header, attributes=header.attributes & kept, base_timestamp=-1, record_count=0), b"")
