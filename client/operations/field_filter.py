"""Selects records by the fields of their JSON values, as in `customer.country = DE and total > 100`. Pure.

A filter has no patterns or loops, so the time for a record grows only with its size.
"""

from __future__ import annotations

import operator
import re
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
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
_ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_LAYOUTS_MAX: Final = 1000

_Step = tuple[str, str]
"""The name of a member, and the rest of the path."""


@dataclass(frozen=True, slots=True)
class Condition:
    """One condition of a filter. Without an operator, the field only has to exist. Names and texts are `folded`."""

    path: str  # with a dot after each name
    sign: str = ""
    text: str = ""
    number: int | Decimal | None = None  # the text as a number, unless it was in quotes
    _steps: dict[tuple[str, ...], list[_Step]] = field(default_factory=dict, compare=False, repr=False)
    """By the rest of the path and the names of an object. Most records of a topic have the same names."""

    def holds(self, data: Any) -> bool:
        """Returns True if the data meet the condition.

        For a list, one of its items must fit; with `!=`, all must differ.
        """
        is_unequal = self.sign == "!="
        has_value = False
        waiting: list[tuple[Any, str]] = [(data, self.path)]
        while waiting:
            value, rest = waiting.pop()
            if type(value) is list and value:
                waiting += [(element, rest) for element in value]
            elif not rest:
                if self._fits(value):
                    return not is_unequal
                has_value = True
            elif type(value) is dict:
                layout = (rest, *value)
                steps = self._steps.get(layout)
                for name, after in self._find_steps(layout) if steps is None else steps:
                    waiting.append((value[name], after))
        return is_unequal and has_value

    def _find_steps(self, layout: tuple[str, ...]) -> list[_Step]:
        """Returns the members with which the path goes on. A name may itself contain dots."""
        rest, *names = layout
        steps = [(name, rest[len(step) :]) for name in names if rest.startswith(step := f"{folded(name)}.")]
        if len(self._steps) < _LAYOUTS_MAX:
            self._steps[layout] = steps
        return steps

    def _fits(self, value: Any) -> bool:
        """Compares one value. For `!=`, it returns True if the value is equal."""
        if order := _ORDERS.get(self.sign):
            if self.number is None:
                return isinstance(value, str) and bool(order(folded(value), self.text))
            if isinstance(value, str) and _NUMBER.fullmatch(value):  # decoders print decimals and 64 bits as strings
                value = Decimal(value)
            return _is_number(value) and bool(order(value, self.number))
        if not self.sign:
            return True
        if self.number is not None and self.sign != "~" and _is_number(value):
            return bool(value == self.number)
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
        return Condition(path, sign, folded(text))
    number: int | Decimal | None = None
    if _NUMBER.fullmatch(value):
        number = Decimal(value)
        with suppress(ValueError):
            number = int(value)  # which is compared faster
    return Condition(path, sign, folded(value), number)


def _is_number(value: Any) -> bool:
    return type(value) is int or (isinstance(value, Decimal) and not value.is_nan())


def _text_of(value: Any) -> str | None:
    """Returns a value as text for comparisons, or None for objects and lists."""
    if isinstance(value, str):
        return folded(value)
    if type(value) is int:
        return str(value)
    return None if isinstance(value, dict | list) else dump_json(value).lower()
