"""Finds the fractions in JSON records that a column of floats would change."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from ..proto.exact_json import JsonNumber, RoundedNumberError, parse_json

_MANY_DIGITS: Final = r"[0-9.]{17}"
"""A float holds every number of up to 15 digits."""
_SCHEMA_ID_BYTES: Final = 5  # with the zero byte before it


def refuse_rounding(raw: pa.RecordBatch) -> pa.RecordBatch:
    """Returns the records as they are.

    :raises RoundedNumberError: one has a fraction that a float would change
    """
    suspects = raw.filter(pc.match_substring_regex(raw["_value"], _MANY_DIGITS))
    for place, value in enumerate(suspects["_value"].to_pylist()):
        for number in _fractions_in(value):
            if not _fits_a_float(number):
                where = f"partition {suspects['_partition'][place]}, offset {suspects['_offset'][place]}"
                raise RoundedNumberError(f"{where}: a column of floats would round {number.text[:50]}")
    return raw


def _fractions_in(value: bytes) -> Iterator[JsonNumber]:
    waiting: list[Any] = []
    with suppress(ValueError):  # it is not JSON
        waiting.append(parse_json(value[_SCHEMA_ID_BYTES:] if value.startswith(b"\0") else value))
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
