"""Selects records by the fields of their JSON values, as in `customer.country = DE and total > 100`.

A filter has no patterns or loops, so the time for a record grows only with its size. It works on many records at
once, one step of a path after the other, so that most of its loops run in C.
"""

import operator
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import compress
from typing import Any, Final, NamedTuple

from .comparison import Comparison, Undecided, parse_comparison
from .searched_text import folded, unescaped

LENGTH_MAX: Final = 300
CONDITIONS_MAX: Final = 5
_QUOTED: Final = r""" "(?:[^"\\]|\\.)*" | '(?:[^'\\]|\\.)*' """
_PATH_PART: Final = re.compile(rf"""{_QUOTED} | \. | [^\s=!<>~"'.][^\s=!<>~".]*+""", re.VERBOSE)
_CONDITION: Final = re.compile(
    rf"""\s*(?P<path>(?:{_PATH_PART.pattern})++)\s*
    (?:(?P<sign>==?|!=|<=?|>=?|~)\s*(?P<value>{_QUOTED} | [^\s"'=<>\u2018-\u201e][^\s"]*))?
    (?:\s+and\s+(?=\S)|\s*$)""",
    re.VERBOSE | re.IGNORECASE,
)
_PATH_OF_JQ: Final = re.compile(r"^\$?\.|\[[0-9*]*\]")
_ESCAPES: Final = re.compile(r"(?P<of_json>(?:\\u[0-9a-fA-F]{4}|\\[nrt])+)|\\(?P<character>.)")
_QUOTES: Final = ('"', "'")

type _Column = tuple[Sequence[int], Sequence[Any]]
"""The places of some documents in their list, and a value from each. A place can occur several times."""


class Outcome(NamedTuple):
    """What a condition says of some documents, by their places in the list."""

    fitting: set[int]
    mismatches: dict[int, str]  # why the field cannot be compared
    has_field: bool  # in any of the documents


@dataclass(frozen=True, slots=True)
class Condition:
    """One condition of a filter. Without a comparison, the field only has to exist."""

    field: str  # as it was typed, but without quotes
    comparison: Comparison | None = None

    def test(self, documents: Sequence[Any]) -> Outcome:
        """Finds the documents that meet the condition.

        For a list, one of its items must fit; with `!=`, all must differ.
        """
        present, fitting = set[int](), set[int]()
        mismatches = dict[int, str]()
        for places, values in _columns(documents, f"{folded(self.field)}."):
            present.update(places)
            verdicts = [] if self.comparison is None else list(self.comparison.fit_all(values))
            fitting.update(compress(places, verdicts))
            if Undecided in set(map(type, verdicts)):
                pairs = zip(places, verdicts, strict=True)
                mismatches |= {place: verdict.reason for place, verdict in pairs if isinstance(verdict, Undecided)}
        mismatches = {place: reason for place, reason in mismatches.items() if place not in fitting}
        if self.comparison is None or self.comparison.sign == "!=":
            fitting = present.difference(fitting, mismatches)
        return Outcome(fitting, mismatches, bool(present))


def parse_filter(text: str, now_ms: int, *, is_utc: bool = False) -> tuple[Condition, ...]:
    """Returns the conditions that must all hold.

    :param is_utc: a time without a zone is in UTC, also if the machine's time is not
    :raises ValueError: the text has another form, or is too long
    """
    text = text.strip()
    position = 0
    conditions = list[Condition]()
    if len(text) > LENGTH_MAX:
        raise ValueError(f"A filter may have {LENGTH_MAX} characters.")
    while position < len(text):
        match = _CONDITION.match(text, position)
        if match is None or not (field := _field(match["path"])):
            raise ValueError(
                f"The filter cannot be read from {text[position:]!r} on. Write it like this: total > 100 and "
                '"ship to".city = "New York". The operators are = != < <= > >= and ~ (contains). Only "and" joins '
                "conditions, and a value with a space, such as a time, needs quotes."
            )
        comparison = None
        if value := match["value"]:
            comparison = parse_comparison(
                field, match["sign"], _unquoted(value), now_ms, is_quoted=value.startswith(_QUOTES), is_utc=is_utc
            )
        conditions.append(Condition(field, comparison))
        position = match.end()
    if len(conditions) > CONDITIONS_MAX:
        raise ValueError(f"A filter may have {CONDITIONS_MAX} conditions.")
    return tuple(conditions)


def _field(path: str) -> str:
    parts = _PATH_PART.findall(path)
    if _PATH_OF_JQ.search("".join("name" if part.startswith(_QUOTES) else part for part in parts)):
        raise ValueError(f"A filter names a field like items.name, which looks into all items of a list, not {path!r}.")
    return "".join(map(_unquoted, parts))


def _unquoted(text: str) -> str:
    if not text.startswith(_QUOTES):
        return text
    return _ESCAPES.sub(lambda escape: escape["character"] or unescaped(escape["of_json"]), text[1:-1])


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
