"""Reads every record of a produced batch without decoding it: its structure, its offset, its time and its key. Pure.

A broker does this for each batch, and most brokers have no compiled code for it. But records of one producer often have
keys and values of the same size. Then the numbers between them lie at equal distances, and slices with a step compare
them for thousands of records at once (`_read_alike`). Other records are read one by one, which takes about a
microsecond each. Both ways accept the same records.

Like Kafka's DefaultRecord.readFrom, this refuses lengths that do not add up, counts that lie, and numbers that are too
long. It is stricter where consumers written in Python stumble, and no client writes such records: Kafka takes any
negative length for null, and ignores a record's attributes. Here only -1 is null, and attributes are below 128, because
aiokafka and kafka-python read them as a variable-length number. `scan.py` describes the layout of a record.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final

from ..errors import InvalidRecordError

_BLOCK: Final = 8192
"""The first two bytes of the offset deltas repeat after this many records."""
_LOW: Final = bytes(range(0x80, 0x100, 2)) * 128
_HIGH: Final = b"".join(bytes((byte,)) * 64 for byte in range(128))
_VALUE: Final = bytes(byte & 0x7F for byte in range(256))
"""For `bytes.translate`: removes the bit which says that the number goes on."""
_GOES_ON: Final = bytes(byte | 0x80 for byte in range(256))
"""Sets that bit."""
_HAS_MORE: Final = bytes(byte >> 7 for byte in range(256))
"""Shows only that bit."""
_EVEN: Final = bytes(range(0, 256, 2))
_BYTES: Final = bytes(range(256))
_TIME_FORMATS: Final = {2: (2, "H"), 3: (4, "I"), 4: (4, "I"), 5: (8, "Q"), 6: (8, "Q"), 7: (8, "Q"), 8: (8, "Q")}
"""By the bytes of a timestamp delta: how to unpack it, with seven bits in each byte."""

ALIKE_MIN: Final = 16
"""For fewer records of one size, reading them one by one is faster."""
_PATIENCE_MAX: Final = 4096
_LONG_ROW: Final = 1024
"""Rows of at least this many records are read so quickly that they do not count in a step."""
_NULL: Final = 1
"""The length -1, without its zigzag encoding removed: no key or no value."""
_CELLS_MAX: Final = 65_536
"""How many lengths are compared at once, so that a step stays short even if records have very many headers."""
_Record = tuple[int, int, int, int, int, int, int]
"""Where the parts of a record begin (length, timestamp delta, offset delta, key, value, headers), and where it ends."""


class RecordCheck:
    """The state of one check. Call `read_on` until it returns True. Then the attributes cover all records."""

    __slots__ = (
        "_count",
        "_data",
        "_end",
        "_headers",
        "_limit",
        "_number",
        "_patience",
        "_position",
        "_try_at",
        "all_have_keys",
        "in_order",
        "newest",
        "oldest",
    )

    def __init__(self, data: bytes, count: int, position: int = 0, end: int | None = None) -> None:
        """`data` has `count` uncompressed records, from `position` to `end`, or to its own end."""
        self._data = data
        self._count = count
        self._position = position
        self._limit = len(data) if end is None else end
        self._number = 0  # of the next record
        self._headers = 0  # how many are left in a record that has very many
        self._end = 0  # of that record
        self._try_at = 1  # the next record that may begin a row of records of one size
        self._patience = ALIKE_MIN
        self.oldest = 1 << 64  # the smallest timestamp delta
        self.newest = -(1 << 64)  # the largest one
        self.all_have_keys = True
        self.in_order = True  # the offset deltas are 0, 1, 2 ...

    def read_on(self, singles_max: int) -> bool:
        """Reads further records, but at most this many records and headers one by one. Returns True once all are read.

        :raises InvalidRecordError: there are fewer or more records, or one of them has an impossible structure.
        """
        if self._headers and not self._read_headers(singles_max):
            return False
        data, position, number, try_at = self._data, self._position, self._number, self._try_at
        oldest, newest = self.oldest, self.newest
        limit = number + singles_max
        stop = min(self._count, limit)
        try:
            while number < stop:
                start = position
                # Inlined, because most numbers have one or two bytes, and a function call for each would take longer
                # than the rest.
                size = data[position]
                if size < 0x80:
                    position += 1
                elif (byte := data[position + 1]) < 0x80:
                    size += (byte << 7) - 0x80
                    position += 2
                else:
                    size, position = _read_number(data, position, 32)
                end = position + (size >> 1)
                # client case: record-attributes
                if data[position] > 0x7F:
                    raise InvalidRecordError(f"record {number} of the batch has attributes that nobody knows")
                time_at = position = position + 1
                delta = data[position]
                if delta < 0x80:
                    position += 1
                else:
                    delta, position = _read_number(data, position, 64)
                delta = (delta >> 1) ^ -(delta & 1)
                if delta > newest:
                    newest = delta
                if delta < oldest:
                    oldest = delta
                offset_at = position
                delta = data[position]
                if delta < 0x80:
                    position += 1
                elif (byte := data[position + 1]) < 0x80:
                    delta += (byte << 7) - 0x80
                    position += 2
                else:
                    delta, position = _read_number(data, position, 32)
                if delta != number + number:
                    self.in_order = False
                key_at = position
                length = data[position]
                if length < 0x80:
                    position += 1
                else:
                    length, position = _read_number(data, position, 32)
                if length & 1:
                    self.all_have_keys = False
                    if length != _NULL:
                        raise InvalidRecordError(f"the key of record {number} of the batch has a negative length")
                else:
                    position += length >> 1
                value_at = position
                length = data[position]
                if length < 0x80:
                    position += 1
                elif (byte := data[position + 1]) < 0x80:
                    length += (byte << 7) - 0x80
                    position += 2
                else:
                    length, position = _read_number(data, position, 32)
                if not length & 1:
                    position += length >> 1
                elif length != _NULL:
                    raise InvalidRecordError(f"the value of record {number} of the batch has a negative length")
                headers_at = position
                length = data[position]
                position += 1
                if length:
                    length, position = _read_number(data, position - 1, 32)
                    if length & 1 or length > 2 * len(data):
                        raise InvalidRecordError(f"record {number} of the batch has an impossible number of headers")
                    if length > 2 * singles_max:
                        self._headers, self._end = length >> 1, end if size & 1 == 0 else -1
                        self._position, self._number, self.oldest, self.newest = position, number, oldest, newest
                        return False
                    position = _after_headers(data, position, length >> 1)
                    limit -= length >> 1  # a header takes about as long as a record
                    stop = min(self._count, limit)
                if position != end or size & 1:
                    raise InvalidRecordError(f"record {number} of the batch does not fit its length")
                number += 1
                if number >= try_at:
                    alike = 0
                    if data[start : start + 2] == data[end : end + 2]:
                        self.oldest, self.newest = oldest, newest
                        alike = self._read_alike((start, time_at, offset_at, key_at, value_at, headers_at, end), number)
                        oldest, newest = self.oldest, self.newest
                        # Short rows count, and so do headers, whose lengths are compared one after another.
                        limit -= (length >> 1) + (ALIKE_MIN if 0 < alike < _LONG_ROW else 0)
                    number += alike
                    limit += alike
                    stop = min(self._count, limit)
                    position += alike * (end - start)
                    self._patience = ALIKE_MIN if alike else min(2 * self._patience, _PATIENCE_MAX)
                    try_at = number + (1 if alike else self._patience)
        except IndexError as error:
            raise InvalidRecordError(f"the batch ends within record {number} of {self._count}") from error
        self._position, self._number, self._try_at = position, number, try_at
        self.oldest, self.newest = oldest, newest
        if number < self._count:
            return False
        if position > self._limit:
            raise InvalidRecordError(f"the batch ends within its {number} records")
        if position != self._limit:
            raise InvalidRecordError(f"{self._limit - position} bytes follow the {number} records that the header says")
        return True

    def _read_headers(self, headers_max: int) -> bool:
        """Reads up to this many headers of a record that has more. Returns True at its end."""
        count = min(self._headers, headers_max)
        try:
            self._position = _after_headers(self._data, self._position, count)
        except IndexError as error:
            raise InvalidRecordError(f"the batch ends within record {self._number} of {self._count}") from error
        self._headers -= count
        if self._headers:
            return False
        if self._position != self._end:
            raise InvalidRecordError(f"record {self._number} of the batch does not fit its length")
        self._number += 1
        return True

    def _read_alike(self, record: _Record, number: int) -> int:
        """Reads the records behind this one for as long as all their lengths are the same as its own. Returns how many
        there are. The first has this `number`.
        """
        data, (start, time_at, offset_at, key_at, value_at, headers_at, end) = self._data, record
        step = end - start
        in_block = 64 - number if number < 64 else _BLOCK - number % _BLOCK
        count = min(self._count - number, (self._limit - end) // step, in_block)
        if count < ALIKE_MIN or not self.in_order:
            return 0
        # The record's own length comes first: it tells where the next one begins. Its attributes follow.
        lengths = [*range(start, time_at), *_extent(data, key_at), *_extent(data, value_at)]
        lengths += _lengths_of_headers(data, headers_at) if data[headers_at] else (headers_at,)
        count = min(count, _CELLS_MAX // len(lengths))
        if count < ALIKE_MIN:
            return 0
        for at in lengths:
            column = data[at + step : at + step + count * step : step]
            count = _common(column, data[at : at + 1] * count)
            if count < ALIKE_MIN:
                return 0
        for at, expected in enumerate(_offset_columns(number, count, key_at - offset_at), start=offset_at + step):
            count = _common(data[at : at + count * step : step], expected)
        return self._read_times(time_at + step, offset_at - time_at, step, count)

    def _read_times(self, position: int, width: int, step: int, count: int) -> int:
        """Reads the timestamp deltas of `count` records. Returns how many of these have `width` bytes."""
        data = self._data
        columns = [data[at : at + count * step : step] for at in range(position, position + width)]
        for column in columns[:-1]:
            count = _common(column[:count].translate(_HAS_MORE), b"\1" * count)
        if not columns[-1].isascii():
            count = _common(columns[-1][:count].translate(_HAS_MORE), bytes(count))
        if count < ALIKE_MIN or width > 8:
            return 0
        low = columns[0][:count]
        are_positive = not low.translate(None, _EVEN)
        numbers: Iterable[int]
        if width == 1:
            numbers = low[:1] + low[-1:]
            # In most batches the first record is the oldest and the last one the newest. This finds out without an
            # object for each.
            if not are_positive or low.translate(None, _BYTES[low[0] : low[-1] + 1]):
                numbers = set(low)
        elif width == 2 and are_positive and (ends := _ends_of_pairs(low, columns[1][:count])):
            numbers = ends
        else:
            size, code = _TIME_FORMATS[width]
            packed = bytearray(size * count)
            for at, column in enumerate(columns):
                packed[at::size] = column[:count].translate(_VALUE)
            numbers = struct.unpack(f"<{count}{code}", packed)
        if are_positive:
            oldest, newest = _delta_of(min(numbers)), _delta_of(max(numbers))
        else:
            deltas = {_delta_of(number) for number in numbers}
            oldest, newest = min(deltas), max(deltas)
        self.oldest, self.newest = min(self.oldest, oldest), max(self.newest, newest)
        return count


def _ends_of_pairs(low: bytes, high: bytes) -> tuple[int, ...]:
    """The smallest and the largest of many numbers of two bytes each, unpacked with seven bits in each byte.

    Without an object for each, as long as the high bytes begin with the smallest and end with the largest. That is so
    if later records have later timestamps. Returns nothing if it is not.
    """
    first, last = high[:1], high[-1:]
    if high.translate(None, _BYTES[first[0] : last[0] + 1]):
        return ()
    begin, end = low, low
    if first != last:
        begin = low[: len(high) - len(high.lstrip(first))]
        end = low[len(high.rstrip(last)) :]
        if high.count(first) != len(begin) or high.count(last) != len(end):
            return ()
    smallest = begin[0] if not begin.translate(None, _BYTES[begin[0] :]) else min(begin)
    largest = end[-1] if not end.translate(None, _BYTES[: end[-1] + 1]) else max(end)
    return first[0] << 8 | smallest & 0x7F, last[0] << 8 | largest & 0x7F


def _delta_of(number: int) -> int:
    """The timestamp delta that was unpacked with seven bits in each byte."""
    value = 0
    for shift in range(0, 56, 7):
        value |= (number & 0x7F) << shift
        number >>= 8
    return (value >> 1) ^ -(value & 1)


def _offset_columns(number: int, count: int, width: int) -> Iterable[bytes]:
    """The bytes of the offset deltas of `count` records from `number` on: first the first byte of each, and so on."""
    first, last = number % _BLOCK, number % _BLOCK + count
    columns = [_LOW[first:last], _HIGH[first:last]]
    value = 2 * number >> 14  # the same in the whole block
    while value:
        columns[-1] = columns[-1].translate(_GOES_ON)
        columns.append(bytes((value & 0x7F,)) * count)
        value >>= 7
    if number < 64:
        columns = [columns[0].translate(_VALUE)]
    return columns if len(columns) == width else [b""]


def _common(column: bytes, expected: bytes) -> int:
    """How many bytes both begin with."""
    if column == expected:
        return len(column)
    low, high = 0, min(len(column), len(expected))
    while low < high:
        middle = (low + high + 1) // 2
        if column[low:middle] == expected[low:middle]:
            low = middle
        else:
            high = middle - 1
    return low


def _extent(data: bytes, position: int) -> range:
    """Where the bytes of a number are that was read before."""
    end = position
    while data[end] > 0x7F:
        end += 1
    return range(position, end + 1)


def _lengths_of_headers(data: bytes, position: int) -> Iterable[int]:
    """Where the number of headers and their lengths are, in a record that was read before."""
    yield from _extent(data, position)
    count, position = _read_number(data, position, 32)
    for _ in range(count):  # a key and a value for each; the number is twice their count
        yield from _extent(data, position)
        length, position = _read_number(data, position, 32)
        position += 0 if length & 1 else length >> 1


def _after_headers(data: bytes, position: int, count: int) -> int:
    """Where this many headers end that begin at `position`.

    :raises InvalidRecordError: one has no key.
    """
    for _ in range(count):
        length = data[position]
        if length < 0x80:
            position += 1
        else:
            length, position = _read_number(data, position, 32)
        if length & 1:
            raise InvalidRecordError("a header of a record has no key")
        position += length >> 1
        length = data[position]
        if length < 0x80:
            position += 1
        else:
            length, position = _read_number(data, position, 32)
        if not length & 1:
            position += length >> 1
        elif length != _NULL:
            raise InvalidRecordError("a header of a record has a value of negative length")
    return position


def _read_number(data: bytes, position: int, bits: int) -> tuple[int, int]:
    """Reads a variable-length number, without its zigzag encoding. Returns it with the position after it.

    :raises InvalidRecordError: it has more than `bits`.
    :raises IndexError: the bytes end early.
    """
    byte = data[position]
    value, shift = byte & 0x7F, 7
    while byte > 0x7F:
        position += 1
        byte = data[position]
        value |= (byte & 0x7F) << shift
        shift += 7
        if shift > bits + 6:
            raise InvalidRecordError("a number in a record is too long")
    if value >> bits:
        raise InvalidRecordError("a number in a record is too large")
    return value, position + 1
