"""Finds the JSON numbers that would lose digits on their way into a `Decimal`, because pydantic reads them as floats.

`parse_float=Decimal` would also change fields of other types, and would need the lax rules for Python's objects.
"""

import json
import re
from decimal import Decimal
from typing import Any, Final

from .places import Place, places_in, wants_decimal
from .unions import classes_for

# A float keeps 15 digits. A match inside a string only costs time.
_LONG_NUMBER: Final = re.compile(rb"[:,\[]\s*+-?+(?=\d)(?:(?=[\d.]{17})\d++\.|[\d.]++[eE])")


def with_exact_decimals(data: bytes, root: Place) -> Any:
    """Returns the content of a record with a `Decimal` for each such number, or None if it has none."""
    if not _LONG_NUMBER.search(b":" + data):
        return None
    try:
        content = json.loads(data)
        texts = json.loads(data, parse_float=str)
    except ValueError, RecursionError:
        return None  # pydantic says what is wrong
    replaced: list[Decimal] = []

    def exact(part: Any, text: Any, places: list[Place]) -> Any:
        """Replaces the numbers in one part of the record. `text` is that part with each float as it was written."""
        if not places:
            return part
        if isinstance(part, list):
            return [exact(item, text[index], places_in(places, index)) for index, item in enumerate(part)]
        if isinstance(part, dict):
            classes = [shape for place in places for shape in classes_for(part, place)]
            return {key: exact(item, text[key], places_in(places, key, classes)) for key, item in part.items()}
        if isinstance(part, float) and isinstance(text, str) and wants_decimal(places):
            number = Decimal(text)
            if number != Decimal(repr(part)):
                replaced.append(number)
                return number
        return part

    content = exact(content, texts, [root])
    return content if replaced else None
