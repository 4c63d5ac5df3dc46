"""Reads and writes the JSON in records without changing a digit. A float would turn 90071992547409.93 into ...94."""

import json
from decimal import Decimal
from functools import cache
from typing import Any, Final, NoReturn, override

_quote: Final = json.JSONEncoder(ensure_ascii=False).encode


class JsonNumber(Decimal):
    """A number with a fraction or an exponent. It keeps its spelling, since a `Decimal` prints 0.0000001 as 1E-7."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text

    @override
    def __reduce__(self) -> tuple[type[JsonNumber], tuple[str]]:
        return JsonNumber, (self.text,)


NUMBER_CLASSES: Final = frozenset({int, Decimal, JsonNumber})
"""For a test of `type(value)`, which unlike `isinstance` does not take a boolean for a number."""


class RepeatedNameError(ValueError):
    """An object has the same name twice."""


def parse_json(data: str | bytes, *, unique_names: bool = False, allow_nan: bool = True) -> Any:
    """Parses JSON. A whole number becomes an `int`, and any other a `JsonNumber`. A byte order mark is dropped.

    :param unique_names: refuse an object that has a name twice. Otherwise its last value counts, as in jq.
    :param allow_nan: accept NaN, Infinity and -Infinity, which Python writes although JSON has no such numbers
    :raises ValueError: it is not JSON. The subclasses `json.JSONDecodeError`, `UnicodeDecodeError` and
        `RepeatedNameError` give the reason.
    """
    text = data if isinstance(data, str) else data.decode()
    try:
        return _decoder(unique_names, allow_nan).decode(text.removeprefix("\ufeff"))
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    except ArithmeticError:
        raise ValueError("it has a number that is too large") from None


def dump_json(value: Any, *, compact: bool = False, allow_nan: bool = True) -> str:
    """Returns one line of JSON, with each number as `parse_json` read it. It also takes floats, decimals and tuples.

    Text outside ASCII is not escaped, except half of a surrogate pair, which UTF-8 cannot encode.

    :param compact: leave out the spaces after commas and colons
    :raises ValueError: it is nested too deeply, or has a NaN or an infinity that is not allowed
    :raises TypeError: it has an object that JSON cannot express
    """
    encoder = _encoder(compact, allow_nan)
    try:
        try:
            text = encoder.encode(value)  # in C, but it knows no decimals
        except TypeError:
            text = _dump(value, encoder)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    return text if text.isascii() else text.encode(errors="backslashreplace").decode()


@cache
def _decoder(unique_names: bool, allow_nan: bool) -> json.JSONDecoder:
    return json.JSONDecoder(
        parse_float=JsonNumber,
        parse_constant=JsonNumber if allow_nan else _refuse_constant,
        object_pairs_hook=_without_repeats if unique_names else None,
    )


@cache
def _encoder(compact: bool, allow_nan: bool) -> json.JSONEncoder:
    return json.JSONEncoder(ensure_ascii=False, allow_nan=allow_nan, separators=(",", ":") if compact else None)


def _refuse_constant(text: str) -> NoReturn:
    raise ValueError(f"{text} is not a number in JSON")


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        raise RepeatedNameError("it has a field twice")
    return members


def _dump(value: Any, encoder: json.JSONEncoder) -> str:
    if isinstance(value, Decimal):
        if not value.is_finite():
            return encoder.encode(float(value))
        return value.text if isinstance(value, JsonNumber) else str(value)
    if isinstance(value, dict):
        members = []
        for name, member in value.items():
            quoted = _quote(name if isinstance(name, str) else _quote(name))
            members.append(quoted + encoder.key_separator + _dump(member, encoder))
        return "{" + encoder.item_separator.join(members) + "}"
    if isinstance(value, list | tuple):
        return "[" + encoder.item_separator.join([_dump(item, encoder) for item in value]) + "]"
    return encoder.encode(value)
