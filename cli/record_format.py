"""The option --format of `klamm consume`. It formats the records of a poll together, one field after the other."""

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import typer

from ..base.units import timestamp_text
from ..client.structs import ConsumerRecord
from .record_decoding import Decoding

type Layout = Callable[[Decoding, Sequence[ConsumerRecord]], list[bytes]]
"""Returns the bytes to print for these records, in pieces."""

_ESCAPES: Final = {"\\n": "\n", "\\t": "\t", "\\r": "\r", "\\0": "\0", "\\\\": "\\", "%%": "%"}
_TOKEN: Final = re.compile(r"%.?|\\[ntr0\\]|.", re.DOTALL)


def parse_format(text: str | None) -> Layout:
    """Reads a format such as "%k=%s".

    :raises typer.BadParameter: unknown field
    """
    pieces: list[bytes | Layout] = []
    for token in _TOKEN.findall("%s\\n" if text is None else text):
        if token in _FIELDS:
            pieces.append(_FIELDS[token])
        elif token.startswith("%") and token not in _ESCAPES:
            raise typer.BadParameter(f"unknown field {token}; see --help for all fields", param_hint="--format")
        else:
            literal = _ESCAPES.get(token, token).encode(errors="surrogateescape")
            if pieces and isinstance(pieces[-1], bytes):
                pieces[-1] += literal
            else:
                pieces.append(literal)
    return partial(_formatted, pieces)


def _formatted(pieces: list[bytes | Layout], decoding: Decoding, records: Sequence[ConsumerRecord]) -> list[bytes]:
    columns = {
        piece: [piece] * len(records) if isinstance(piece, bytes) else piece(decoding, records)
        for piece in dict.fromkeys(pieces)
    }
    cells = [b""] * (len(pieces) * len(records))
    for place, piece in enumerate(pieces):
        cells[place :: len(pieces)] = columns[piece]
    return cells


def _column(field: Callable[[ConsumerRecord], bytes]) -> Layout:
    return lambda decoding, records: list(map(field, records))


def _headers(record: ConsumerRecord) -> bytes:
    return b",".join(name.encode() + b"=" + (value or b"") for name, value in record.headers)


_VALUES: Final[Layout] = partial(Decoding.shown, part="value")
_FIELDS: Final[dict[str, Layout]] = {
    "%t": _column(lambda record: record.topic.encode()),
    "%p": _column(lambda record: b"%d" % record.partition),
    "%o": _column(lambda record: b"%d" % record.offset),
    "%k": partial(Decoding.shown, part="key"),
    "%s": _VALUES,
    "%v": _VALUES,
    "%T": _column(lambda record: b"%d" % record.timestamp),
    "%D": _column(lambda record: timestamp_text(record.timestamp).encode()),
    "%h": _column(_headers),
    "%K": _column(lambda record: b"%d" % record.serialized_key_size),
    "%S": _column(lambda record: b"%d" % record.serialized_value_size),
    "%e": _column(lambda record: b"%d" % (-1 if record.leader_epoch is None else record.leader_epoch)),
}
