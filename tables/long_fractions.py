"""Finds the words in JSON that may be fractions with more digits than a float holds. It is compiled (`compiled/`)."""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mypy_extensions import i64

SCHEMA_ID_BYTES: Final = 5  # with the zero byte before it
_LONG: Final = 17
"""A float holds every number of up to 15 digits, and a fraction has a point or an exponent besides."""
_OF_INTEGERS: Final = 1
_OF_FRACTIONS: Final = 2
_KINDS: Final = bytes(
    _OF_INTEGERS * (byte in b"0123456789+-") | _OF_FRACTIONS * (byte in b".eE") for byte in range(256)
)
_ZERO: Final = 48
_POINT: Final = 46
_MINUS: Final = 45
_EXACT_POWER_MAX: Final = 1e22
_SPLITTER: Final = 134217729.0  # 2**27 + 1


def long_fractions(text: bytes, offsets: list[int]) -> tuple[list[int], list[bytes]]:
    """Returns the long runs of the characters of numbers, except integers and what is surely a printed float.

    The runs may also lie within strings. The first list has the number of the record of each.

    :param offsets: where each record begins in the text, and where the last one ends
    """
    records: list[int] = []
    words: list[bytes] = []
    kind: i64
    for record in range(len(offsets) - 1):
        first: i64 = offsets[record]
        limit: i64 = offsets[record + 1]
        if first < limit and text[first] == 0:
            first += SCHEMA_ID_BYTES
        last = first + _LONG - 1  # the earliest place at which a long run can have its 17th character
        while last < limit:
            start = last + 1
            kinds: i64 = 0
            while start > first and (kind := _KINDS[text[start - 1]]):
                kinds |= kind
                start -= 1
            if last - start < _LONG - 1:
                last = start + _LONG - 1
                continue
            end = last + 1
            while end < limit and (kind := _KINDS[text[end]]):
                kinds |= kind
                end += 1
            if kinds & _OF_FRACTIONS and not _is_printed_float(text, start, end):
                records.append(record)
                words.append(text[start:end])
            last = end + _LONG
    return records, words


def _is_printed_float(text: bytes, start: i64, end: i64) -> bool:
    """Returns True if a float is nearer to this number than half of its last digit, and False also when in doubt.

    Programs print computed floats with up to 17 digits. To print each again for a comparison would double the check.
    """
    head = 0.0  # the first 15 digits; the number is (head * shift + tail) / scale, and each of these is exact
    shift = 1.0
    tail = 0.0
    scale = 0.0  # until the point
    position = start + 1 if text[start] == _MINUS else start
    while position < end:
        byte = text[position]
        position += 1
        if byte == _POINT and scale == 0.0:
            scale = 1.0
            continue
        if byte < _ZERO or byte > _ZERO + 9 or shift > 100.0 or scale >= _EXACT_POWER_MAX:
            return False
        digit = float(byte - _ZERO)
        scale *= 10.0
        if head < 1e14:
            head = 10.0 * head + digit
        else:
            tail = 10.0 * tail + digit
            shift *= 10.0
    whole = head * shift
    rough = whole / scale
    rest = _exact_difference(head, shift, whole) - _exact_difference(rough, scale, whole) + tail
    nearest = rough + rest / scale
    return abs(rest - (nearest - rough) * scale) < 0.499


def _exact_difference(left: float, right: float, near: float) -> float:
    """Returns `left * right - near` without rounding the product (Dekker, 1971). mypyc has no fast `math.fma`."""
    left_high = _high_half(left)
    right_high = _high_half(right)
    left_low = left - left_high
    right_low = right - right_high
    return left_high * right_high - near + left_high * right_low + left_low * right_high + left_low * right_low


def _high_half(number: float) -> float:
    stretched = _SPLITTER * number
    return stretched - (stretched - number)
