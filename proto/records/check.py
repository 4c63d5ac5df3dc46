"""Reads every record of a produced batch without decoding it: its structure, its offset, its time and its key. Pure.

A broker does this for each batch. It takes about a microsecond for each record, and a tenth of that if it is compiled.

Like Kafka's DefaultRecord.readFrom, this refuses lengths that do not add up, counts that lie, and numbers that are too
long. It is stricter where consumers written in Python stumble, and no client writes such records: Kafka takes any
negative length for null, and ignores a record's attributes. Here only -1 is null, and attributes are below 128, because
aiokafka and kafka-python read them as a variable-length number. `scan.py` describes the layout of a record.
"""

from typing import Final

from ..errors import InvalidRecordError

_NULL: Final = 1
"""The length -1, without its zigzag encoding removed: no key or no value."""


class RecordCheck:
    """The state of one check. Call `read_on` until it returns True. Then the attributes cover all records."""

    __slots__ = (
        "_count",
        "_data",
        "_end",
        "_headers",
        "_limit",
        "_number",
        "_position",
        "all_have_keys",
        "in_order",
        "newest",
        "oldest",
    )

    def __init__(self, data: bytes, count: int, position: int = 0) -> None:
        """Prepares to check `count` uncompressed records in `data`, from `position` to its end."""
        self._data = data
        self._count = count
        self._position = position
        self._limit = len(data)
        self._number = 0  # of the next record
        self._headers = 0  # how many are left in a record that has very many
        self._end = 0  # of that record
        self.oldest = 1 << 64  # the smallest timestamp delta
        self.newest = -(1 << 64)  # the largest one
        self.all_have_keys = True
        self.in_order = True  # the offset deltas are 0, 1, 2 ...

    def read_on(self, count_max: int) -> bool:
        """Reads further records, but at most this many records and headers. Returns True once all are read.

        :raises InvalidRecordError: there are fewer or more records, or one of them has an impossible structure.
        """
        if self._headers and not self._read_headers(count_max):
            return False
        data = self._data
        position = self._position
        number = self._number
        oldest, newest = self.oldest, self.newest
        limit = number + count_max
        stop = min(self._count, limit)
        try:
            while number < stop:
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
                position += 1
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
                length = data[position]
                position += 1
                if length:
                    length, position = _read_number(data, position - 1, 32)
                    if length & 1 or length > 2 * len(data):
                        raise InvalidRecordError(f"record {number} of the batch has an impossible number of headers")
                    if length > 2 * count_max:
                        self._headers = length >> 1
                        self._end = -1 if size & 1 else end  # no record fits a negative length
                        self._position = position
                        self._number = number
                        self.oldest, self.newest = oldest, newest
                        return False
                    position = _after_headers(data, position, length >> 1)
                    limit -= length >> 1  # a header takes about as long as a record
                    stop = min(self._count, limit)
                if position != end or size & 1:
                    raise InvalidRecordError(f"record {number} of the batch does not fit its length")
                number += 1
        except IndexError as error:
            raise InvalidRecordError(f"the batch ends within record {number} of {self._count}") from error
        self._position = position
        self._number = number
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


def _after_headers(data: bytes, position: int, count: int) -> int:
    """Returns the position after `count` headers that begin at `position`.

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
    value = byte & 0x7F
    shift = 7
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
