"""What `klamm consume` and the console write into files of records.

JSON Lines are exact. CSV is for spreadsheets, so it changes text that they would run as a formula.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from ...proto.exact_json import dump_json
from ...proto.operating_system import sync_fully
from ..structs import ConsumerRecord
from .record_json import json_line

_NUMBER: Final = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?")
_FORMULA: Final = re.compile(r"[\t\r]|\s*[-=+@]")


class Meaning(NamedTuple):
    """The JSON of a key or a value that has a schema, or why there is none. A schema from a file has no id."""

    schema_id: int | str | None
    text: str
    problem: str


def decoded_json_line(record: ConsumerRecord, meanings: Mapping[str, Meaning]) -> bytes:
    """Returns the line with a record's exact bytes, and with the `meanings` of its "key" and its "value"."""
    more = {}
    for part, meaning in meanings.items():
        if meaning.schema_id is not None:
            more[f"{part}_schema_id"] = dump_json(meaning.schema_id)
        if meaning.problem:
            more[f"{part}_error"] = dump_json(meaning.problem)
        else:
            more[f"{part}_decoded"] = meaning.text
    return json_line(record, more)


def csv_line(cells: Iterable[str | None]) -> bytes:
    """Returns a row. None is an empty cell, and text that begins like a formula gets an apostrophe before it."""
    return ",".join(map(_csv_cell, cells)).encode(errors="backslashreplace") + b"\n"


def _csv_cell(text: str | None) -> str:
    if text is None:
        return ""
    if _NUMBER.fullmatch(text):
        return text
    start = "\"'" if _FORMULA.match(text) else '"'
    return start + text.replace('"', '""') + '"'


def escaped_bytes(data: bytes) -> str:
    r"""Decodes bytes as UTF-8.

    A backslash, a NUL and each byte that is not UTF-8 become \xNN, so that the bytes can be restored.
    """
    return data.replace(b"\\", rb"\x5c").replace(b"\0", rb"\x00").decode(errors="backslashreplace")


@contextmanager
def complete_file(path: Path) -> Iterator[BinaryIO]:
    """Opens a file that appears, or replaces an older one, only if the block ends without an exception."""
    unfinished = path.with_name(f".{path.name}.{os.getpid()}.partial")
    try:
        with unfinished.open("xb") as file:
            yield file
            file.flush()
            sync_fully(file.fileno())
        unfinished.replace(path)
    finally:
        unfinished.unlink(missing_ok=True)
