"""Turns lines into records: plain lines, keys with a separator, JSON Lines, and the lines of `consume --json`."""

import time
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from itertools import repeat
from typing import Any

import typer

from ...base.exact_json import dump_json
from ...base.spelling import did_you_mean
from ...base.times import parse_time_ms
from ...operations.record_json import NewRecord, ParsedLine, parse_json_line, parse_object
from ...schemas.record_encoder import key_as_json
from .encoding import Encoding

type Record = tuple[bytes | None, bytes | None, tuple[tuple[str, bytes | None], ...], int | None, int | None]
"""The fields of a `NewRecord`. A plain tuple takes much less time to create."""


@dataclass(frozen=True)
class LineFormat:
    """The options that say what a line is."""

    key: bytes | None = None
    separator: bytes | None = None
    key_field: str | None = None
    time_field: str | None = None
    is_record: bool = False  # as `consume --json` prints it

    @property
    def has_keys(self) -> bool:
        return self.is_record or (self.key, self.separator, self.key_field) != (None, None, None)

    @property
    def has_timestamps(self) -> bool:
        return self.is_record or self.time_field is not None

    @cached_property
    def has_fields(self) -> bool:
        return self.key_field is not None or self.time_field is not None


def line_format(
    key: str | None, separator: str | None, key_field: str | None, time_field: str | None, *, is_record: bool
) -> LineFormat:
    """Checks the options.

    :raises typer.BadParameter: they conflict, or the separator cannot be used
    """
    if (key is not None) + (separator is not None) + (key_field is not None) + is_record > 1:
        raise typer.BadParameter("--key, --key-separator, --key-field and --json cannot be used together")
    if time_field is not None and (separator is not None or is_record):
        raise typer.BadParameter("--time-field cannot be used with --key-separator or --json")
    if separator == "":
        raise typer.BadParameter("the separator cannot be empty", param_hint="--key-separator")
    key_bytes = None if key is None else key.encode()
    return LineFormat(key_bytes, None if separator is None else _unescaped(separator), key_field, time_field, is_record)


class LineParser:
    """Reads lines in one format."""

    def __init__(self, form: LineFormat, encoding: Encoding) -> None:
        self._form = form
        self._encoding = encoding

    def records(self, lines: list[bytes]) -> Iterable[Record | None]:
        """Returns a record for each line, or None for an empty line where lines must have a structure.

        :raises ValueError: when the iteration reaches a line that is not valid
        """
        form = self._form
        if form.is_record:
            return self._encoding.complete(map(self._parse_record, lines))
        if self._json_parts:
            return self._encoding.complete(map(self._parse_for_schemas, lines))
        if form.has_fields:
            return map(self._parse_fields, lines)
        if form.separator is not None:
            return map(self._split, lines)
        return zip(repeat(form.key), lines, repeat(()), repeat(None), repeat(None))

    @cached_property
    def _json_parts(self) -> tuple[str, ...]:
        """Asks the registry which parts of a plain line have a schema."""
        has_key_schema = self._form.has_keys and self._encoding.has_schema("key")
        return ("key",) * has_key_schema + ("value",) * self._encoding.has_schema("value")

    def _parse_record(self, line: bytes) -> ParsedLine | None:
        if not line.strip():
            return None
        encoding = self._encoding
        parsed = parse_json_line(line, can_encode=encoding.can_encode, always=encoding.parts_with_option)
        return encoding.with_strings_to_encode(parsed) if encoding.can_encode else parsed

    def _parse_for_schemas(self, line: bytes) -> ParsedLine | None:
        form = self._form
        record: Record | None
        if form.has_fields:
            record = self._parse_fields(line)
        elif form.separator is not None:
            record = self._split(line)
        else:
            record = None if "value" in self._json_parts and not line.strip() else NewRecord(form.key, line)
        if record is None:
            return None
        key = record[0]
        if key is not None and "key" in self._json_parts and form.key_field is None:
            key = key_as_json(key)
        return ParsedLine(NewRecord(key, *record[1:]), self._json_parts, {})

    def _split(self, line: bytes) -> Record | None:
        separator = self._form.separator or b""
        key, has_separator, value = line.partition(separator)
        if has_separator:
            return key, value, (), None, None
        if line:
            raise ValueError(f"it does not contain the key separator {separator.decode(errors='replace')!r}")
        return None

    def _parse_fields(self, line: bytes) -> Record | None:
        if not line.strip():
            return None
        form = self._form
        document = parse_object(line, '{"id": 7, "item": "tea"}')
        key = form.key
        if form.key_field is not None:
            key = _key_of(_field(document, form.key_field), as_json="key" in self._json_parts)
        timestamp_ms = None if form.time_field is None else _timestamp_ms(document, form.time_field)
        return key, line, (), timestamp_ms, None


def _field(document: dict[str, Any], path: str) -> Any:
    """Returns the field with this name, or else the nested one that a path such as `customer.id` leads to."""
    content: Any = document
    for name in [path] if path in document else path.split("."):
        names = content if isinstance(content, dict) else {}
        if name not in names:
            raise ValueError(f"it has no field {path!r}{did_you_mean(name, names)}")
        content = content[name]
    if content is None:
        raise ValueError(f"its field {path!r} is null")
    return content


def _key_of(field: Any, *, as_json: bool) -> bytes:
    text = field if isinstance(field, str) and not as_json else dump_json(field, compact=True)
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise ValueError("the key has half of a surrogate pair") from None


def _timestamp_ms(document: dict[str, Any], path: str) -> int:
    field = _field(document, path)
    text = (field if isinstance(field, str) else dump_json(field))[:100]
    try:
        timestamp_ms = parse_time_ms(text, int(time.time() * 1000))
    except ValueError as error:
        raise ValueError(f"in its field {path!r}, {error}") from None
    # In an option, -5 is a moment ago, and 1969 is the start of the log. A record would get a wrong time from either.
    if text.startswith("-") or (timestamp_ms == 0 and not text.startswith("1970") and text != "0"):
        raise ValueError(f"in its field {path!r}, {text!r} must be a time in 1970 or later")
    return timestamp_ms


def _unescaped(text: str) -> bytes:
    """Replaces escapes such as \\t.

    :raises typer.BadParameter: an escape is incomplete
    """
    try:
        return text.encode("latin-1", "backslashreplace").decode("unicode_escape").encode()
    except UnicodeError:
        message = f"{text!r} has an invalid escape; use \\t for a tab and \\\\ for a backslash"
        raise typer.BadParameter(message, param_hint="--key-separator") from None
