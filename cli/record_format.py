"""The option --format of `klamm consume`: a record as text, with fields such as %k and %s."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import typer

from ..client.operations.units import timestamp_text
from ..client.structs import ConsumerRecord

Part = Callable[[ConsumerRecord], bytes]

_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "0": "\0", "\\": "\\"}


def parse_format(text: str | None) -> list[Part]:
    """Turns a format into functions that each return a part of the line. :raises typer.BadParameter: unknown field"""
    text = "%s\\n" if text is None else text
    parts: list[Part] = []
    literal = ""
    position = 0
    while position < len(text):
        letter = text[position]
        following = text[position + 1] if position + 1 < len(text) else ""
        position += 2
        if letter == "\\" and following in _ESCAPES:
            literal += _ESCAPES[following]
        elif letter == "%" and following == "%":
            literal += "%"
        elif letter == "%":
            field = _FIELDS.get(following)
            if field is None:
                raise typer.BadParameter(
                    f"unknown field %{following}; see --help for all fields", param_hint="--format"
                )
            parts += [_constant(literal), field] if literal else [field]
            literal = ""
        else:
            literal += letter
            position -= 1
    return [*parts, _constant(literal)] if literal else parts


def _constant(text: str) -> Part:
    encoded = text.encode()
    return lambda record: encoded


def _time(record: ConsumerRecord) -> bytes:
    return timestamp_text(record.timestamp).encode()


def _headers(record: ConsumerRecord) -> bytes:
    return b",".join(name.encode() + b"=" + (value or b"") for name, value in record.headers)


_FIELDS: Final[dict[str, Part]] = {
    "t": lambda record: record.topic.encode(),
    "p": lambda record: b"%d" % record.partition,
    "o": lambda record: b"%d" % record.offset,
    "k": lambda record: record.key or b"",
    "s": lambda record: record.value or b"",
    "v": lambda record: record.value or b"",
    "T": lambda record: b"%d" % record.timestamp,
    "D": _time,
    "h": _headers,
    "K": lambda record: b"%d" % record.serialized_key_size,
    "S": lambda record: b"%d" % record.serialized_value_size,
    "e": lambda record: b"%d" % (-1 if record.leader_epoch is None else record.leader_epoch),
}
