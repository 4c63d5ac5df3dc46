"""Recompresses batches whose codec is not the topic's `compression.type`. Pure.

By default that setting is "producer", and the leader keeps the producer's bytes unchanged. Recompression does not
decode the records, and keeps offsets, timestamps and sequences.
"""

import struct
from collections.abc import Mapping
from typing import Final

from crc32c import crc32c

from ....proto.records.batch import COMPRESSION_MASK, COMPRESSION_NAMES, HEADER_SIZE, LENGTH_OVERHEAD, RecordBatchHeader
from ....proto.records.compression import records_of

PRODUCER: Final = "producer"
_NUMBERS: Final[Mapping[str, int]] = {
    "uncompressed": 0,
    **{name: number for number, name in enumerate(COMPRESSION_NAMES) if number},
}
_LENGTH: Final = struct.Struct(">i")
_LENGTH_OFFSET: Final = 8
_CRC_AND_ATTRIBUTES: Final = struct.Struct(">Ih")
_CRC_OFFSET: Final = 17
_CRC_START: Final = 21


def needs_recompression(header: RecordBatchHeader, compression_type: str) -> bool:
    """Returns True if the batch's codec is not the topic's."""
    return (
        compression_type != PRODUCER and bool(header.record_count) and header.compression != _NUMBERS[compression_type]
    )


def recompress(
    batch: bytes, header: RecordBatchHeader, compression_type: str, records: bytes | None = None
) -> bytearray:
    """Returns the same batch, compressed with the topic's codec, or with its own if the topic has none.

    `records` are its uncompressed records, if known.

    :raises InvalidRecordError: the uncompressed records are larger than a broker accepts.
    :raises CorruptRecordError: the records cannot be decompressed.
    """
    number = _NUMBERS.get(compression_type, header.compression)
    if records is None:
        records = records_of(batch, header)
    if number:
        from ....proto.records.codec import compress  # imported late, because the codec is large

        records = compress(records, number)
    written = bytearray(batch[:HEADER_SIZE])
    written += records
    attributes = (header.attributes & ~COMPRESSION_MASK) | number
    _LENGTH.pack_into(written, _LENGTH_OFFSET, len(written) - LENGTH_OVERHEAD)
    _CRC_AND_ATTRIBUTES.pack_into(written, _CRC_OFFSET, 0, attributes)
    with memoryview(written) as view, view[_CRC_START:] as signed:
        crc = crc32c(signed)
    _CRC_AND_ATTRIBUTES.pack_into(written, _CRC_OFFSET, crc, attributes)
    return written
