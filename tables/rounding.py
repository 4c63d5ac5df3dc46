"""Finds the fractions in JSON records that a column of floats has changed.

Every scan pays for this, so each step leaves as little as it can to the next, slower one: a search of all bytes for
long numbers, a comparison of those with their floats in Arrow, and last Python's parser.
"""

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
from .long_fractions import SCHEMA_ID_BYTES, long_fractions

_FRACTION: Final = r"\A-?\d+(?:\.\d+|(?:\.\d+)?[eE][-+]?\d{1,3})\z"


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
    content, offsets = content_and_offsets(raw["_value"])
    records, words = long_fractions(content.to_pybytes(), list(offsets))
    changed = {text.encode() for text in _doubtful_fractions(words, rows) if not _fits_a_float(JsonNumber(text))}
    if not changed:
        return
    # The search has also found numbers within texts, and those of other fields and records.
    suspects = raw.take(list({record for record, word in zip(records, words, strict=True) if word in changed}))
    value_at = {
        (record["_partition"], record["_offset"]): record["_value"]
        for record in suspects.select(["_partition", "_offset", "_value"]).to_pylist()
    }
    for row, (partition, offset) in enumerate(zip(*places.to_pydict().values(), strict=True)):
        if (value := value_at.get((partition, offset))) is None:
            continue
        for number in _fractions_in(value):
            if not _fits_a_float(number) and float(number) in _floats_of(rows.slice(row, 1)).to_pylist():
                where = f"partition {partition}, offset {offset}"
                raise RoundedNumberError(f"{where}: a column of floats would round {number.text[:50]}")


def _doubtful_fractions(words: list[bytes], rows: pa.Table) -> list[str]:
    """Returns the words that are fractions whose float is in the rows, except those that are its shortest spelling."""
    if not words:
        return []
    texts = pa.array(words, pa.large_binary()).view(pa.large_string())
    fractions = texts.filter(pc.match_substring_regex(texts, _FRACTION))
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
        waiting.append(parse_json(value[SCHEMA_ID_BYTES:] if value.startswith(b"\0") else value))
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
