"""Builds and reads record batches, with aiokafka's compiled codec and the compressors. Pure.

The codec writes and reads some millions of records per second, ten times as many as pure Python. This module does two
things itself. It compresses, because the codec uses the slowest levels of gzip and lz4. And it sets the producer's id,
epoch and sequence, which are known only when a batch is sent, and may change before it is sent again.
"""

import struct
import zlib
from collections.abc import Callable, Iterator, Mapping
from compression import zstd
from itertools import chain
from typing import Any, Final, Protocol

import cramjam
from aiokafka.codec import snappy_encode
from aiokafka.errors import KafkaError as CodecError
from aiokafka.record.default_records import DefaultRecordBatch, DefaultRecordBatchBuilder
from crc32c import crc32c

from ..errors import CorruptRecordError, UnsupportedCompressionTypeError
from .batch import (
    COMPRESSION_MASK,
    COMPRESSION_NAMES,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    TRANSACTIONAL_FLAG,
    Buffer,
    RecordBatchHeader,
)
from .compression import lz4_library

_LENGTH: Final = struct.Struct(">i")
_CRC: Final = struct.Struct(">I")
_ATTRIBUTES: Final = struct.Struct(">h")
_PRODUCER: Final = struct.Struct(">qhi")
_LENGTH_OFFSET: Final = 8
_CRC_OFFSET: Final = 17
_CRC_START: Final = 21
_PRODUCER_OFFSET: Final = 43

RECORD_OVERHEAD_MAX: Final = 21
"""The most bytes that a record needs besides its key, value and headers and their lengths."""
NO_HEADERS: Final[list[tuple[str, bytes | None]]] = []


class DecodedRecord(Protocol):
    """The codec's object for one record."""

    offset: int
    timestamp: int
    timestamp_type: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def _gzip(data: bytes) -> bytes:
    return zlib.compress(data, 6, wbits=31)


def _snappy(data: bytes) -> bytes:
    return bytes(snappy_encode(data))  # in xerial's framing, which the Java client requires


def _lz4(data: bytes) -> bytes:
    # KIP-57: blocks must not be linked.
    frame = lz4_library()
    if frame is None:
        compressor = cramjam.lz4.Compressor(level=0, content_checksum=False, block_linked=False)
        compressor.compress(data)
        return bytes(compressor.finish())
    compressed: bytes = frame.compress(data, block_linked=False, store_size=False)
    return compressed


def _zstd(data: bytes) -> bytes:
    return zstd.compress(data, level=3)


_COMPRESSORS: Final[Mapping[int, Callable[[bytes], bytes]]] = {1: _gzip, 2: _snappy, 3: _lz4, 4: _zstd}


def compression_number(name: str | None) -> int:
    """Returns the codec's number in the batch header.

    :raises UnsupportedCompressionTypeError: for a name that Kafka does not have.
    """
    try:
        return COMPRESSION_NAMES.index(name or "none")
    except ValueError:
        known = ", ".join(COMPRESSION_NAMES)
        raise UnsupportedCompressionTypeError(f"unknown compression {name!r}; use one of {known}") from None


def new_builder(size_bytes_max: int) -> Any:
    """Returns the codec's own builder: `append(offset, timestamp, key, value, headers)` returns None once the batch is
    full.

    It accepts the first record whatever its size. The accumulator uses it directly, because a wrapper would take as
    much time as the work itself.
    """
    return DefaultRecordBatchBuilder(2, 0, 0, -1, -1, -1, size_bytes_max)


def build_batch(builder: Any, compression: int) -> bytearray:
    """Returns the finished batch without a producer id, compressed if that makes it smaller."""
    data: bytearray = builder.build()
    if compression:
        with memoryview(data) as view:
            compressed = _COMPRESSORS[compression](bytes(view[HEADER_SIZE:]))
        if len(compressed) < len(data) - HEADER_SIZE:
            data = data[:HEADER_SIZE] + compressed
            _LENGTH.pack_into(data, _LENGTH_OFFSET, len(data) - LENGTH_OVERHEAD)
            _ATTRIBUTES.pack_into(data, _CRC_START, compression)
            _sign(data)
    return data


def compress(data: bytes, compression: int) -> bytes:
    """Compresses records. `compression` is the codec's number in the batch header."""
    return _COMPRESSORS[compression](data)


def set_producer(
    data: bytearray, producer_id: int, producer_epoch: int, base_sequence: int, *, is_transactional: bool = False
) -> None:
    """Writes the fields that make the batch idempotent or transactional, and updates the CRC."""
    if is_transactional:
        data[_CRC_START + 1] |= TRANSACTIONAL_FLAG
    _PRODUCER.pack_into(data, _PRODUCER_OFFSET, producer_id, producer_epoch, base_sequence)
    _sign(data)


def _sign(data: bytearray) -> None:
    with memoryview(data) as view, view[_CRC_START:] as signed:
        _CRC.pack_into(data, _CRC_OFFSET, crc32c(signed))


def crc_is_right(buffer: Buffer, position: int, header: RecordBatchHeader) -> bool:
    """Returns True if the CRC of the batch at `position` matches its bytes."""
    with memoryview(buffer) as view, view[position + _CRC_START : position + header.size_bytes] as signed:
        return bool(crc32c(signed) == header.crc)


def read_batch(data: bytes) -> Iterator[DecodedRecord]:
    """Decodes the records of one complete batch. They are decompressed at once, and decoded during the iteration.

    :raises CorruptRecordError: here or while iterating, where the bytes are not what the header says.
    """
    if len(data) < HEADER_SIZE:
        raise CorruptRecordError(f"a record batch has a header of {HEADER_SIZE} bytes, but only {len(data)} are left")
    try:
        # The codec's batch allows only one call of iter(); a chain can be iterated in several steps.
        batch: Iterator[DecodedRecord] = chain(iter(DefaultRecordBatch(data)))
    except _DECODE_ERRORS as error:
        raise CorruptRecordError(f"cannot decompress the record batch: {error}") from error
    return batch


def uncompressed_batch(batch: bytes, header: RecordBatchHeader, records: bytes) -> bytes:
    """Returns a batch with the header of `batch` and these uncompressed records.

    It is only for the codec: length and CRC stay the same.
    """
    plain = _ATTRIBUTES.pack(header.attributes & ~COMPRESSION_MASK)
    return batch[:_CRC_START] + plain + batch[_CRC_START + 2 : HEADER_SIZE] + records


_DECODE_ERRORS: Final = (
    CorruptRecordError,
    CodecError,
    ValueError,
    IndexError,
    EOFError,
    RuntimeError,
    OSError,
    zlib.error,
    struct.error,
    cramjam.DecompressionError,
    zstd.ZstdError,
)


def decode_errors() -> tuple[type[Exception], ...]:
    """Returns other errors that iterating over `read_batch` may raise.

    Callers must translate them into CorruptRecordError.
    """
    return _DECODE_ERRORS
