"""Selects records by the fields of their JSON values, as in `customer.country = DE and total > 100`. Pure.

A filter has no patterns or loops, so the time for a record grows only with its size. It works on many records at
once, one step of a path after the other, so that most of its loops run in C.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from itertools import compress, repeat
from typing import Any, Final

from ...proto.exact_json import dump_json
from .searched_text import folded, unescaped

LENGTH_MAX: Final = 300
CONDITIONS_MAX: Final = 5
_CONDITION: Final = re.compile(
    r"""\s*(?P<path>[^\s=!<>~"'][^\s=!<>~"]*)\s*
    (?:(?P<sign>==?|!=|<=?|>=?|~)\s*(?P<value>
        "(?:[^"\\]|\\.)*" | '(?:[^'\\]|\\.)*' | [^\s"'=<>\u2018-\u201e][^\s"]*
    ))?
    (?:\s+and\s+(?=\S)|\s*$)""",
    re.VERBOSE | re.IGNORECASE,
)
_PATH_OF_JQ: Final = re.compile(r"^\$?\.|\[[0-9*]*\]")
_ESCAPES: Final = re.compile(r"(?P<of_json>(?:\\u[0-9a-fA-F]{4}|\\[nrt])+)|\\(?P<character>.)")
_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]{1,6})?")
_DECIMAL: Final = re.compile(r"-?(0|[1-9][0-9]*)\.[0-9]+")
"""A string with a decimal, as decoders print it. Other digits in a string, such as a postal code, equal only text."""
_DECIMAL_COMMA: Final = re.compile(r"-?[0-9]+,[0-9]+")
_ZONED_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d[t ][\d:.]+(z|[-+][\d:]+)", re.ASCII | re.IGNORECASE)
_ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}

_Column = tuple[Sequence[int], Sequence[Any]]
"""The places of some documents in their list, and a value from each. A place can occur several times."""


@dataclass(frozen=True, slots=True)
class Condition:
    """One condition of a filter. Without an operator, the field only has to exist. Names and texts are `folded`."""

    path: str  # with a dot after each name
    sign: str = ""
    text: str = ""
    number: int | Decimal | None = None  # the text as a number, unless it was in quotes
    moment: datetime | None = None  # the text as a time, if it has a zone

    def matches(self, documents: Sequence[Any]) -> set[int]:
        """Returns the places of the documents that meet the condition.

        For a list, one of its items must fit; with `!=`, all must differ.
        """
        fitting = set[int]()
        present = set[int]()
        for places, values in _columns(documents, self.path):
            fitting.update(compress(places, self._fit_all(values)))
            if self.sign == "!=":
                present.update(places)
        return present - fitting if self.sign == "!=" else fitting

    def _fit_all(self, values: Sequence[Any]) -> Iterable[bool]:
        """Does what `_fits` does for each value, with shortcuts for whole numbers and for text."""
        types = set(map(type, values))
        if types == {int} and self.number is not None and self.sign != "~":
            return map(_ORDERS.get(self.sign, operator.eq), values, repeat(self.number))
        if types == {str} and self.sign not in _ORDERS and self.moment is None:
            joined = folded("\n".join(values))
            if self.text not in joined and (self.number is None or "." not in joined):
                return ()
        return map(self._fits, values)

    def _fits(self, value: Any) -> bool:
        """Compares one value. For `!=`, it returns True if the value is equal."""
        if self.moment is not None and isinstance(value, str) and (moment := _moment_of(value)):
            return bool(_ORDERS.get(self.sign, operator.eq)(moment, self.moment))
        if order := _ORDERS.get(self.sign):
            if self.number is None:
                return isinstance(value, str) and bool(order(folded(value), self.text))
            if isinstance(value, str) and _NUMBER.fullmatch(value):  # decoders print decimals and 64 bits as strings
                value = Decimal(value)
            return _is_number(value) and bool(order(value, self.number))
        if not self.sign:
            return True
        if self.number is not None and self.sign != "~":
            if _is_number(value):
                return bool(value == self.number)
            if isinstance(value, str) and _DECIMAL.fullmatch(value):
                return Decimal(value) == self.number
        text = _text_of(value)
        return text is not None and (self.text in text if self.sign == "~" else self.text == text)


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
    if _PATH_OF_JQ.search(path):
        raise ValueError(f"A filter names a field like items.name, which looks into all items of a list, not {path!r}.")
    path = f"{folded(path)}."
    if value.startswith(('"', "'")):
        text = _ESCAPES.sub(lambda escape: escape["character"] or unescaped(escape["of_json"]), value[1:-1])
        return Condition(path, sign, folded(text), moment=None if sign == "~" else _moment_of(text))
    if sign in _ORDERS and _DECIMAL_COMMA.fullmatch(value):
        raise ValueError(f"Write a number without a comma, such as {value.replace(',', '.')}.")
    number: int | Decimal | None = None
    if _NUMBER.fullmatch(value):
        number = Decimal(value)
        with suppress(ValueError):
            number = int(value)  # which is compared faster
    return Condition(path, sign, folded(value), number, None if sign == "~" else _moment_of(value))


def _moment_of(text: str) -> datetime | None:
    """Returns None unless the text is a time of ISO 8601 with a zone."""
    if _ZONED_TIME.fullmatch(text):
        with suppress(ValueError):
            return datetime.fromisoformat(text.upper())
    return None


def _columns(documents: Sequence[Any], path: str) -> Iterator[_Column]:
    """Yields all values at a path, looking into lists. A field name may itself contain dots."""
    waiting: list[tuple[_Column, str]] = [((range(len(documents)), documents), path)]
    while waiting:
        column, rest = waiting.pop()
        types = set(map(type, column[1]))
        if list in types:
            has_items = [type(value) is list and bool(value) for value in column[1]]
            waiting.append((_items(_only(column, has_items)), rest))
            column = _only(column, list(map(operator.not_, has_items)))
        if not rest:
            yield column
        elif dict in types:
            if types != {dict}:
                column = _only(column, [type(value) is dict for value in column[1]])
            steps = {name: f"{folded(name)}." for name in set[str]().union(*column[1])}
            waiting += [
                (_members(column, name), rest[len(step) :]) for name, step in steps.items() if rest.startswith(step)
            ]


def _only(column: _Column, is_kept: Sequence[bool]) -> _Column:
    places, values = column
    return list(compress(places, is_kept)), list(compress(values, is_kept))


def _items(lists: _Column) -> _Column:
    places = [place for place, items in zip(*lists, strict=True) for _ in items]
    return places, [item for items in lists[1] for item in items]


def _members(objects: _Column, name: str) -> _Column:
    member = operator.itemgetter(name)
    with suppress(KeyError):
        return objects[0], list(map(member, objects[1]))
    places, values = _only(objects, [name in value for value in objects[1]])
    return places, list(map(member, values))


def _is_number(value: Any) -> bool:
    return type(value) is int or (isinstance(value, Decimal) and not value.is_nan())


def _text_of(value: Any) -> str | None:
    """Returns a value as text for comparisons, or None for objects and lists."""
    if isinstance(value, str):
        return folded(value)
    if type(value) is int:
        return str(value)
    return None if isinstance(value, dict | list) else dump_json(value).lower()
