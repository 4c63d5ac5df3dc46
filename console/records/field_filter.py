"""Selects records by the fields of their JSON values, as in `customer.country = DE and total > 100`. Pure.

It sees a value only after the masks, so it cannot tell anything about a hidden field. It has no patterns or loops: the
time for a record grows only with its size.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

LENGTH_MAX: Final = 300
CONDITIONS_MAX: Final = 5
_CONDITION: Final = re.compile(
    r'\s*(?P<path>[^\s=!<>~"]+)\s*(?:(?P<sign>==?|!=|<=?|>=?|~)\s*(?P<value>"(?:[^"\\]|\\.)*"|[^\s"=<>][^\s"]*))?'
    r"(?:\s+and\s+(?=\S)|\s*$)"
)
_ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


@dataclass(frozen=True, slots=True)
class Condition:
    """One condition of a filter. Without an operator, the field only has to exist. Names and texts are lower case."""

    path: str
    sign: str = ""
    text: str = ""
    number: int | float | None = None  # the text as a number, unless it was in quotes

    def holds(self, data: Any) -> bool:
        """Returns True if the data meet the condition.

        For a list, one of its items must fit; with `!=`, all must differ.
        """
        values = list(_values(data, self.path))
        if self.sign == "!=":
            return bool(values) and not any(map(self._equals, values))
        return any(map(self._fits, values))

    def _equals(self, value: Any) -> bool:
        if self.number is not None and _is_number(value):
            return bool(value == self.number)
        return _text_of(value) == self.text

    def _fits(self, value: Any) -> bool:
        if self.sign in _ORDERS:
            if self.number is not None:
                return _is_number(value) and bool(_ORDERS[self.sign](value, self.number))
            return isinstance(value, str) and bool(_ORDERS[self.sign](value.lower(), self.text))
        if self.sign == "~":
            return (text := _text_of(value)) is not None and self.text in text
        return not self.sign or self._equals(value)


def parse_filter(text: str) -> tuple[Condition, ...]:
    """Returns the conditions that must all hold.

    :raises ValueError: the text has another form, or is too long
    """
    text = text.strip()
    position = 0
    conditions = list[Condition]()
    if len(text) > LENGTH_MAX:
        raise ValueError(f"A filter may have {LENGTH_MAX} characters.")
    while position < len(text):
        match = _CONDITION.match(text, position)
        if match is None:
            raise ValueError(
                f"The filter cannot be read from {text[position:]!r} on. Write it like this: total > 100 and "
                'customer.city = "New York". The operators are = != < <= > >= and ~ (contains).'
            )
        conditions.append(_condition(match["path"], match["sign"] or "", match["value"] or ""))
        position = match.end()
    if len(conditions) > CONDITIONS_MAX:
        raise ValueError(f"A filter may have {CONDITIONS_MAX} conditions.")
    return tuple(conditions)


def _condition(path: str, sign: str, value: str) -> Condition:
    if value.startswith('"'):
        return Condition(path.lower(), sign, re.sub(r"\\(.)", r"\1", value[1:-1]).lower())
    number = None
    if re.fullmatch(r"-?[0-9]+(\.[0-9]+)?", value):
        number = float(value) if "." in value else int(value)
    return Condition(path.lower(), sign, value.lower(), number)


def _values(data: Any, path: str) -> Iterator[Any]:
    """Returns all values at a path, looking into lists. A field name may itself contain dots."""
    waiting: list[tuple[Any, str]] = [(data, f"{path}.")]
    while waiting:
        value, rest = waiting.pop()
        if isinstance(value, list) and value:
            waiting.extend((element, rest) for element in value)
        elif not rest:
            yield value
        elif isinstance(value, dict):
            for name, member in value.items():
                if rest.startswith(step := f"{name.lower()}."):
                    waiting.append((member, rest[len(step) :]))


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _text_of(value: Any) -> str | None:
    """Returns a value as text for comparisons, or None for objects and lists."""
    if isinstance(value, dict | list):
        return None
    return value.lower() if isinstance(value, str) else json.dumps(value)
