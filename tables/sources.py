"""Remembers which field a column has its values from, if their names differ.

The note is the column's comment, so an Iceberg table keeps it, and its users can read it.
"""

import json
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

import pyarrow as pa

FIELD_SUFFIX: Final = "_field"
"""For a field with the name of a column such as `_offset`."""
_COMMENT: Final = b"doc"
_NOTE: Final = re.compile(rb'From the field (".*")\.')


def source_of(column: pa.Field) -> str:
    """Returns the name of the field whose values a column has."""
    if note := _NOTE.fullmatch((column.metadata or {}).get(_COMMENT, b"")):
        with suppress(ValueError):
            return str(json.loads(note[1]))
    return str(column.name)


def is_note(comment: str | None) -> bool:
    """Returns True for a comment that names a column's field."""
    return bool(comment and _NOTE.fullmatch(comment.encode()))


def note_of(column: pa.Field) -> str:
    """Returns the comment of a column whose name is not that of its field."""
    return str(column.metadata[_COMMENT].decode())


def with_source(column: pa.Field, source: str) -> pa.Field:
    """Returns the column with a note of its field, or without one if the field has the column's name."""
    metadata = {key: value for key, value in (column.metadata or {}).items() if key != _COMMENT}
    if source != column.name:
        metadata[_COMMENT] = f"From the field {json.dumps(source)}.".encode()
    return pa.field(column.name, column.type, column.nullable, metadata or None)


def with_free_names(columns: Sequence[pa.Field], reserved: Collection[str]) -> list[pa.Field]:
    """Returns the columns, with a suffix for each one that has a reserved name."""
    taken = {*reserved, *(column.name for column in columns)}
    renamed = []
    for column in columns:
        name = column.name
        while column.name in reserved and name in taken:
            name += FIELD_SUFFIX
        renamed.append(column if name == column.name else with_source(column.with_name(name), source_of(column)))
    return renamed
