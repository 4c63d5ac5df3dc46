"""Finds the position of each record in a batch, which the compiled codec does not report. Pure.

The layout of a record (varints are zigzag-encoded, as in Protobuf):

    length varint | attributes 1, timestamp delta varlong, offset delta varint, key length varint, key,
    value length varint, value, header count varint, headers

The length counts everything after it. A key or value of length -1 is null.
"""

from collections.abc import Iterator
from typing import Final

from ..errors import CorruptRecordError
from ..kafka_types import uvarint

_VARINT_BYTES_MAX: Final = 10
"""The longest encoding of a 64-bit number."""

type ScannedRecord = tuple[int, int, int, bytes | None, bool]
"""Start and end in the records' bytes, offset delta, key, and whether it is a tombstone, which has no value. A plain
tuple is fastest, and there are millions of them."""


def scan_records(data: bytes, count: int) -> Iterator[ScannedRecord]:
    """Finds the `count` records in `data`, the uncompressed records of one batch.

    :raises CorruptRecordError: there are fewer or more, or one of them does not fit its length.
    """
    position = 0
    size = len(data)
    try:
        for _ in range(count):
            start = position
            # Inlined, because most numbers have one byte, and a function call for each would take most of the time.
            length = data[position]
            if length < 0x80:
                length = (length >> 1) ^ -(length & 1)
                position += 1
            else:
                length, position = read_varint(data, position)
            end = position + length
            position += 1
            ends_by = position + _VARINT_BYTES_MAX
            while data[position] & 0x80:  # the timestamp delta
                position += 1
                if position == ends_by:  # otherwise a long varint could block the event loop
                    raise CorruptRecordError("a varint of more than ten bytes")
            position += 1
            delta = data[position]
            if delta < 0x80:
                delta = (delta >> 1) ^ -(delta & 1)
                position += 1
            else:
                delta, position = read_varint(data, position)
            length = data[position]
            if length < 0x80:
                length = (length >> 1) ^ -(length & 1)
                position += 1
            else:
                length, position = read_varint(data, position)
            key = None
            if length >= 0:
                key = data[position : position + length]
                position += length
            length = data[position]
            if length < 0x80:
                length = (length >> 1) ^ -(length & 1)
                position += 1
            else:
                length, position = read_varint(data, position)
            # A count of headers follows the value.
            if not (position if length < 0 else position + length) < end <= size:
                raise CorruptRecordError(f"the record with offset delta {delta} does not fit its length")
            yield start, end, delta, key, length < 0
            position = end
    except IndexError as error:
        raise CorruptRecordError(f"the records end before there were {count}") from error
    if position != size:
        raise CorruptRecordError(f"{size - position} bytes follow the {count} records that the header says")


def read_varint(data: bytes, position: int) -> tuple[int, int]:
    """Reads a zigzag varint at `position`. Returns it with the position after it.

    :raises CorruptRecordError: it has more than 64 bits.
    :raises IndexError: the bytes end early.
    """
    byte = data[position]
    position += 1
    if byte < 0x80:
        return (byte >> 1) ^ -(byte & 1), position
    value = byte & 0x7F
    shift = 7
    while True:
        byte = data[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), position
        shift += 7
        if shift > 63:
            raise CorruptRecordError("a varint of more than ten bytes")


def write_varint(value: int) -> bytes:
    """Encodes a number of up to 64 bits as a zigzag varint."""
    return uvarint((value << 1) ^ (value >> 63))


def with_offsets_in_order(data: bytes, count: int) -> bytes:
    """Returns the same records with the offset deltas 0, 1, 2 ...

    :raises CorruptRecordError: see `scan_records`.
    """
    changed: list[bytes] = []
    for number, (start, end, _, _, _) in enumerate(scan_records(data, count)):
        _, body = read_varint(data, start)
        _, offset = read_varint(data, body + 1)
        _, after = read_varint(data, offset)
        record = data[body:offset] + write_varint(number) + data[after:end]
        changed += (write_varint(len(record)), record)
    return b"".join(changed)


def timestamp_delta_at(data: bytes, start: int) -> int:
    """Returns the timestamp delta of the record that begins at `start`."""
    return read_varint(data, read_varint(data, start)[1] + 1)[0]


def fields_at(data: bytes, start: int) -> tuple[int, bytes | None, bytes | None, int, int]:
    """Returns the timestamp delta, key and value of the record at `start`, and where its headers begin and end.

    :raises IndexError: a field does not fit the record
    """
    length, position = read_varint(data, start)
    end = position + length
    delta_ms, position = read_varint(data, position + 1)
    key, position = bytes_at(data, read_varint(data, position)[1], end)
    value, position = bytes_at(data, position, end)
    return delta_ms, key, value, position, end


def bytes_at(data: bytes, position: int, end: int) -> tuple[bytes | None, int]:
    """Reads a length and that many bytes, which must stop before `end`. Returns them with the position after them."""
    length, position = read_varint(data, position)
    if position + max(length, 0) > end:
        raise IndexError(position)
    return (None, position) if length < 0 else (data[position : position + length], position + length)
