"""Compares a value of JSON with what a filter names, as in `> 100` or `= DE`.

Numbers, times and text each have their own order, so a value is never compared with one of another kind. A number in a
record can be a time since 1970, but a number in a filter is always a number.
"""

import operator
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from itertools import repeat
from typing import Any, Final

from ..base.exact_json import dump_json
from ..base.times import TIME_EXAMPLES, moment_since_1970, parse_iso, parse_moment, with_zone
from .searched_text import folded

_ORDERS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]{1,6})?")
_DECIMAL: Final = re.compile(r"-?(0|[1-9][0-9]*)\.[0-9]+")
"""A string with a decimal, as decoders print it. Other digits in a string, such as a postal code, equal only text."""
_FORMATTED_NUMBER: Final = re.compile(
    r"(?P<sign>[-+]?)[$€£¥]?(?=[.,]?[0-9])"
    r"(?P<whole>[0-9]*|[0-9]{1,3}(?:[.,_' ][0-9]{2,3})+?)(?:(?P<point>[.,])(?P<fraction>[0-9]+))?[$€£¥%]?"
)
"""A number as people write it, such as 1,000.50 or $5."""
_FORMATTED_TIME: Final = re.compile(r"-[0-9]|[0-9]{4}[-/.][0-9]+[-/.][0-9]|[0-9]{1,2}[-/.][0-9]{1,2}[-/.][0-9]{4}")
"""The beginning of text that is meant as a time, such as 31.01.2026."""
_RELATIVE_TIME: Final = re.compile(r"-[0-9.]+ ?[a-z]+")
_DATE_LENGTH: Final = len("2026-01-31")


@dataclass(frozen=True, slots=True)
class Undecided:
    """The reason why nobody can tell whether a value fits. It is false, so such a value is not selected."""

    reason: str

    def __bool__(self) -> bool:
        return False


type Verdict = bool | Undecided


@dataclass(frozen=True, slots=True)
class Comparison:
    """An operator and its right side. `!=` gives the verdicts of `=`, because it applies to a list as a whole."""

    field: str  # as it was typed, like `spelling`
    sign: str
    spelling: str
    text: str  # `folded`
    number: int | Decimal | None
    moment: datetime | None
    is_utc: bool  # whether a time without a zone is in UTC on any machine

    def fit_all(self, values: Sequence[Any]) -> Iterable[Verdict]:
        """Returns a verdict for each value, or none if all are false. Whole numbers and text have shortcuts."""
        types = set(map(type, values))
        if types == {int} and self.number is not None:
            return map(_ORDERS.get(self.sign, operator.eq), values, repeat(self.number))
        if self.sign in _ORDERS:
            return map(self._is_in_order, values)
        if types == {str} and self.moment is None and not _RELATIVE_TIME.fullmatch(self.text):
            joined = folded("\n".join(values))
            is_numeric = self.number is not None or _FORMATTED_NUMBER.fullmatch(self.text)
            if self.text not in joined and not (is_numeric and "." in joined):
                return ()
        return map(self._contains if self.sign == "~" else self._equals, values)

    def _is_in_order(self, value: Any) -> Verdict:
        if value is None or value == []:
            return False
        order = _ORDERS[self.sign]
        if self.number is not None:
            if (number := _number_of(value, _NUMBER)) is not None:
                return order(number, self.number)
        elif self.moment is not None:
            if (moment := _moment_of(value)) is not None:
                return self._compare_times(order, moment, self.moment)
        elif _kind_of(value) == "text":
            return order(folded(value), self.text)
        return self._mismatch(value)

    def _contains(self, value: Any) -> Verdict:
        if isinstance(value, dict):
            return self._mismatch(value)
        return value != [] and self.text in _text_of(value)

    def _equals(self, value: Any) -> Verdict:
        """Other kinds simply differ, as 200 does from "error", unless the filter seems to mean the value."""
        if isinstance(value, dict | list):
            return value != [] and self._mismatch(value)
        if self.text == _text_of(value):
            return True
        if isinstance(value, bool):
            return self.text not in ("true", "false", "null") and self._mismatch(value)
        if self.moment is not None and (moment := _moment_of(value)) is not None:
            if len(self.text) == _DATE_LENGTH and moment.date() == self.moment.date():
                return Undecided(f"{self.field!r} has a time, but {self.spelling!r} is a whole day; write >= and <")
            return self._compare_times(operator.eq, moment, self.moment)
        if _RELATIVE_TIME.fullmatch(self.text) and _moment_of(value) is not None:
            return Undecided(f"{self.field!r} has a time, and {self.spelling!r} is a single moment; write > or <")
        number = _number_of(value, _DECIMAL)
        if number is None or _NUMBER.fullmatch(self.text):
            return number is not None and number == self.number
        return bool(_FORMATTED_NUMBER.fullmatch(self.text)) and self._mismatch(value)

    def _compare_times(self, order: Callable[[Any, Any], bool], moment: datetime, wanted: datetime) -> Verdict:
        if (moment.tzinfo is None) == (wanted.tzinfo is None):
            return order(moment, wanted)
        try:
            return order(
                with_zone("", moment, is_utc=self.is_utc), with_zone(self.spelling, wanted, is_utc=self.is_utc)
            )
        except ValueError as error:
            if wanted.tzinfo is None:
                return Undecided(str(error))
            return Undecided(f"{self.field!r} has a time without a zone; write one like it, such as 2026-01-31T12:00")

    def _mismatch(self, value: Any) -> Undecided:
        """The reason does not quote the value, which may be large."""
        kind = _kind_of(value)
        wanted = "a number" if self.number is not None else "text" if self.moment is None else "a time"
        advice = f"; write a time such as {TIME_EXAMPLES}" if kind == "a time" else ""
        return Undecided(f"{self.field!r} has {kind}, but {self.spelling!r} is {wanted}{advice}")


def parse_comparison(field: str, sign: str, value: str, now_ms: int, *, is_quoted: bool, is_utc: bool) -> Comparison:
    """Finds the kind of a filter's value. For equality, quotes keep digits from being a number, and `now` is text.

    :raises ValueError: it is to be ordered, and is a number or a time in a notation that would be ordered as text
    """
    number: int | Decimal | None = None
    moment = None
    is_order = sign in _ORDERS
    if _NUMBER.fullmatch(value):
        if is_order or not (is_quoted or sign == "~"):
            number = Decimal(value)
            with suppress(ValueError):
                number = int(value)  # which is compared faster
    elif sign != "~":
        moment = parse_moment(value, now_ms) if is_order else parse_iso(value)
        if is_order and moment is None and not is_quoted:
            _refuse_other_notation(value)
    return Comparison(field, sign, value, folded(value), number, moment, is_utc)


def _refuse_other_notation(value: str) -> None:
    if _FORMATTED_TIME.match(value) and not (value.startswith("-") and _FORMATTED_NUMBER.fullmatch(value)):
        advice = f"a time such as {TIME_EXAMPLES} or now"
    elif number := _FORMATTED_NUMBER.fullmatch(value):
        advice = f"the number as {_plain_spelling(number)}"
    else:
        return
    raise ValueError(f"The filter cannot compare with {value}. Write {advice}. To compare text, put it in quotes.")


def _plain_spelling(number: re.Match[str]) -> str:
    whole = number["sign"].strip("+") + (re.sub(r"[^0-9]", "", number["whole"]) or "0")
    point, fraction = number["point"], number["fraction"]
    if point is None:
        return whole
    if point in number["whole"]:
        return whole + fraction
    is_ambiguous = point == "," and len(fraction) == 3 and number["whole"].isdecimal()
    return f"{whole}{fraction} or {whole}.{fraction}" if is_ambiguous else f"{whole}.{fraction}"


def _number_of(value: Any, in_text: re.Pattern[str]) -> int | Decimal | None:
    """Decoders print decimals and numbers of 64 bits as strings, so text that fits `in_text` is a number too."""
    if isinstance(value, str):
        return Decimal(value) if in_text.fullmatch(value) else None
    return value if type(value) is int or (isinstance(value, Decimal) and not value.is_nan()) else None


def _moment_of(value: Any) -> datetime | None:
    if (number := _number_of(value, _NUMBER)) is not None:
        return moment_since_1970(number)
    return parse_iso(value) if isinstance(value, str) else None


def _kind_of(value: Any) -> str:
    if _number_of(value, _NUMBER) is not None:
        return "a number"
    if isinstance(value, str):
        return "text" if parse_iso(value) is None else "a time"
    if isinstance(value, bool):
        return "true or false"
    return "an object" if isinstance(value, dict) else "NaN"


def _text_of(value: Any) -> str:
    if isinstance(value, str):
        return folded(value)
    return str(value) if type(value) is int else dump_json(value).lower()
