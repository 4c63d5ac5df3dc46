"""What `klamm consume` and the console write into files of records.

JSON Lines are exact. CSV is for spreadsheets, so it marks text that they would run as a formula or take
for another number.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from ..base.exact_json import dump_json
from ..base.operating_system import sync_fully
from ..client.structs import ConsumerRecord
from .record_json import json_line

_DIGITS_MAX: Final = 15
"""A spreadsheet keeps this many digits of a number."""
_PLAIN_NUMBER: Final = re.compile(r"0|-?[1-9][0-9]*(\.[0-9]*[1-9])?|-?0\.(?!0000)[0-9]*[1-9]")
"""A number as a spreadsheet shows it. Smaller ones may get an exponent."""
_LIKE_A_NUMBER: Final = re.compile(r" *(?=\.?[0-9])[0-9]*+(,[0-9]{3})*+(\.[0-9]*+)?([eE][+-]?[0-9]+)? *")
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


class CsvNumber(str):
    """The text of a cell that is a number by its type, so a spreadsheet may show it in another notation."""

    __slots__ = ()


def csv_line(cells: Iterable[str | None]) -> bytes:
    """Returns a row. None is an empty cell, and a cell that `needs_apostrophe` gets one before it."""
    return ",".join(map(_csv_cell, cells)).encode(errors="backslashreplace") + b"\n"


def needs_apostrophe(text: str | None) -> bool:
    """Returns True if a spreadsheet would run the cell as a formula, or turn it into a number that reads otherwise."""
    if text is None:
        return False
    if isinstance(text, CsvNumber):
        digits = text.removeprefix("-")
        return digits.isdecimal() and len(digits) > _DIGITS_MAX
    return not _is_kept_as_number(text) and bool(_FORMULA.match(text) or _LIKE_A_NUMBER.fullmatch(text))


def _is_kept_as_number(text: str) -> bool:
    return bool(_PLAIN_NUMBER.fullmatch(text)) and sum(map(str.isdecimal, text)) <= _DIGITS_MAX


def _csv_cell(text: str | None) -> str:
    if text is None:
        return ""
    if needs_apostrophe(text):
        text = f"'{text}"
    elif isinstance(text, CsvNumber) or _is_kept_as_number(text):
        return text
    return '"' + text.replace('"', '""') + '"'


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
