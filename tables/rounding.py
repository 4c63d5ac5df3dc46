"""Finds the fractions in JSON records that a column of floats has changed.

Every scan pays for this, so each step leaves as little as it can to the next, slower one: a search of all bytes for
long numbers, a comparison of those with their floats in Arrow, and last Python's parser.
"""

from bisect import bisect_right
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final, override

import pyarrow as pa
import pyarrow.compute as pc

from ..base.exact_json import JsonNumber, parse_json
from ..schemas.schema import InvalidRecordError
from .formats.binary import content_and_offsets
from .formats.casts import LISTS, lists_of
from .formats.json_choices import leaf_types

_LONG: Final = 17
"""A float holds every number of up to 15 digits, and a fraction has a point or an exponent besides."""
_AS_ZEROS: Final = bytes(ord("0" if byte in b"0123456789.eE" else " ") for byte in range(256))
_AS_ZEROS_AND_POINTS: Final = bytes.maketrans(b"123456789eE", b"000000000..")
_HALVES: Final = (b"00000000.", b".00000000")
"""A long fraction has one of these, and a long integer has not."""
_PICKED_SHARE_MAX: Final = 0.05
"""If more of the records have a long fraction, it is faster to check them all than to pick them."""
_ONLY_NUMBERS: Final = bytes(byte if byte in b"0123456789.eE+-" else ord(" ") for byte in range(256))
_FRACTION: Final = r"\A-?\d+(?:\.\d+|(?:\.\d+)?[eE][-+]?\d{1,3})\z"
_SCHEMA_ID_BYTES: Final = 5  # with the zero byte before it


class RoundedNumberError(InvalidRecordError):
    """A number has more digits than the float that is to hold it."""

    def __init__(self, problem: str) -> None:
        super().__init__(problem)
        self.problem = problem
        """The message without the advice, which is for Python."""

    @override
    def __str__(self) -> str:
        return (
            f"{self.problem}. To keep all digits, give its field a decimal in schema=, such as "
            "pyarrow.decimal128(38, 2), and list the other fields too. To round it, pass round_fractions=True"
        )


def has_floats(columns: pa.Schema) -> bool:
    """Returns True if there is a column of doubles at any depth."""
    return any(kind == pa.float64() for _, kind in leaf_types(pa.struct(columns), ()))


def refuse_rounding(raw: pa.RecordBatch, rows: pa.Table, places: pa.Table) -> None:
    """Checks the rows that some of these records have become.

    :param places: the partition and the offset of each row
    :raises RoundedNumberError: one of their floats is not the number that its record has
    """
    raw = _suspects(raw)
    if not len(raw):
        return
    values = _without_schema_ids(raw["_value"])
    if all(_fits_a_float(JsonNumber(text)) for text in _doubtful_fractions(values, rows)):
        return
    # The search has also found numbers within texts, and those of other fields and records.
    records = zip(raw["_partition"].to_pylist(), raw["_offset"].to_pylist(), strict=True)
    value_at = dict(zip(records, values.to_pylist(), strict=True))
    for row, (partition, offset) in enumerate(zip(*places.to_pydict().values(), strict=True)):
        for number in _fractions_in(value_at.get((partition, offset)) or b""):
            if not _fits_a_float(number) and float(number) in _floats_of(rows.slice(row, 1)).to_pylist():
                where = f"partition {partition}, offset {offset}"
                raise RoundedNumberError(f"{where}: a column of floats would round {number.text[:50]}")


def _suspects(raw: pa.RecordBatch) -> pa.RecordBatch:
    """Returns the records that may have a long fraction.

    It searches their joined bytes, which takes half as long as a regular expression for each value.
    """
    content, offsets = content_and_offsets(raw["_value"])
    joined = content[offsets[0] : offsets[-1]].to_pybytes()
    if b"0" * _LONG not in joined.translate(_AS_ZEROS):
        return raw[:0]
    shapes = joined.translate(_AS_ZEROS_AND_POINTS)
    picked = set()
    for half in _HALVES:
        start = 0
        while (position := shapes.find(half, start)) >= 0:
            row = bisect_right(offsets, offsets[0] + position + len(half) // 2) - 1
            picked.add(row)
            if len(picked) > _PICKED_SHARE_MAX * len(raw):
                return raw
            start = position + 1
    return raw.take(pa.array(picked, pa.int64()))


def _without_schema_ids(values: pa.Array) -> pa.Array:
    has_id = pc.starts_with(values, b"\0")
    if not has_id.true_count:
        return values
    return pc.if_else(has_id, pc.binary_replace_slice(values, 0, _SCHEMA_ID_BYTES, b""), values)


def _doubtful_fractions(values: pa.Array, rows: pa.Table) -> list[str]:
    """Returns the long fractions whose float is in the rows, except those that are its shortest spelling."""
    values = values.cast(pa.large_binary())
    validity, offsets, content = values.buffers()
    numbers = pa.py_buffer(content.to_pybytes().translate(_ONLY_NUMBERS))
    texts = pa.Array.from_buffers(pa.large_string(), len(values), [validity, offsets, numbers], offset=values.offset)
    words = pc.ascii_split_whitespace(texts).values
    words = words.filter(pc.greater_equal(pc.binary_length(words), _LONG))
    fractions = words.filter(pc.match_substring_regex(words, _FRACTION))
    floats = fractions.cast(pa.float64())
    is_doubtful = pc.not_equal(floats.cast(pa.large_string()), fractions)
    if not is_doubtful.true_count:
        return []
    floats = floats.filter(is_doubtful)
    stored = _floats_of(rows)
    is_stored = pc.is_in(floats, stored.filter(pc.is_in(stored, floats)))  # hashes only the few that are in doubt
    return list(fractions.filter(is_doubtful).filter(is_stored).unique().to_pylist())


def _floats_of(rows: pa.Table) -> pa.Array:
    chunks = [floats for column in rows.columns for chunk in column.chunks for floats in _floats_in(chunk)]
    return pa.chunked_array(chunks, pa.float64()).combine_chunks()


def _floats_in(values: pa.Array) -> Iterator[pa.Array]:
    kind = values.type
    if kind == pa.float64():
        yield values
    elif pa.types.is_struct(kind):
        for field in values.flatten():
            yield from _floats_in(field)
    elif pa.types.is_map(kind) or isinstance(kind, LISTS):
        yield from _floats_in(lists_of(values, "$", is_map=False).values)


def _fractions_in(value: bytes) -> Iterator[JsonNumber]:
    waiting: list[Any] = []
    with suppress(ValueError):  # it is not JSON
        waiting.append(parse_json(value))
    while waiting:
        member = waiting.pop()
        if isinstance(member, JsonNumber):
            yield member
        elif isinstance(member, dict | list):
            waiting += member.values() if isinstance(member, dict) else member


def _fits_a_float(number: JsonNumber) -> bool:
    """Returns True if the nearest float is printed like this, as briefly as possible or with this many digits."""
    nearest = float(number)
    if not number.is_finite() or Decimal(repr(nearest)) == number:
        return True
    return Decimal(f"{nearest:.{len(number.as_tuple().digits) - 1}e}") == number
