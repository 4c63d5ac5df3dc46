"""The parts of Protobuf's encoding that its library does not offer: message indexes, and where a field ends. Pure."""

from collections.abc import Iterator
from typing import Final

from ..schema import InvalidRecordError
from .descriptors import Indexes

NO_INDEXES_HINT: Final = "(the Protobuf encoder of kafkajs leaves them out)"
_DEPTH_MAX: Final = 100
_VARINT = 0
_FIXED64 = 1
_DELIMITED = 2
_FIXED32 = 5


def write_indexes(indexes: Indexes) -> bytes:
    """Encodes the number of indexes and then each index, as zigzag varints. A single 0 stands for the first message."""
    data = bytearray()
    for number in (0,) if indexes == (0,) else (len(indexes), *indexes):
        rest = number << 1
        while rest > 0x7F:
            data.append(rest & 0x7F | 0x80)
            rest >>= 7
        data.append(rest)
    return bytes(data)


def read_indexes(data: bytes) -> tuple[Indexes, int]:
    """Returns the indexes at the start of a record, and the offset after them."""
    numbers: list[int] = []
    offset = 0
    while not numbers or len(numbers) <= numbers[0]:
        zigzag, offset = _varint(data, offset)
        numbers.append(zigzag >> 1)
        if offset > len(data) or zigzag & 1 or numbers[0] > _DEPTH_MAX:
            raise InvalidRecordError(f"the record does not begin with the indexes of a message {NO_INDEXES_HINT}")
    return tuple(numbers[1:]) or (0,), offset


def split_fields(data: bytes) -> Iterator[tuple[int, bytes, bytes | None]]:
    """Yields each field's number, its bytes with the tag, and its content if it has a length and is complete.

    A group or a damaged field gets all the remaining bytes.
    """
    start = 0
    while start < len(data):
        tag, offset = _varint(data, start)
        value, after = _varint(data, offset)
        ends = {_VARINT: after, _FIXED64: offset + 8, _DELIMITED: after + value, _FIXED32: offset + 4}
        end = ends.get(tag & 7, len(data))
        yield tag >> 3, data[start:end], data[after:end] if tag & 7 == _DELIMITED and end <= len(data) else None
        start = end


def _varint(data: bytes, offset: int) -> tuple[int, int]:
    """Returns the number and the offset after it, which is beyond the data if the number does not end."""
    value = 0
    for index, byte in enumerate(data[offset : offset + 10]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return value, offset + index + 1
    return 0, len(data) + 1
