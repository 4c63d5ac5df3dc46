"""Finds the field in which a value differs from what was read back. Messages quote no value, which may be secret."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, NamedTuple


class Field(NamedTuple):
    """A field of an object."""

    name: str
    written_name: str
    value: Any


def fields_of(value: Any) -> list[Field] | None:
    """Returns the fields of a pydantic model, a Struct or a dataclass, and None for any other value."""
    kind = type(value)
    if hasattr(kind, "__pydantic_fields__"):
        names = {name: field.serialization_alias or name for name, field in kind.__pydantic_fields__.items()}
    elif hasattr(kind, "__struct_fields__"):
        names = dict(zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True))
    elif dataclasses.is_dataclass(kind):
        names = {field.name: field.name for field in dataclasses.fields(kind)}
    else:
        return None
    declared = [Field(name, written_name, getattr(value, name, None)) for name, written_name in names.items()]
    extras = getattr(value, "__pydantic_extra__", None) or {}
    return declared + [Field(name, name, content) for name, content in extras.items()]


def first_change(sent: Any, read: Any, path: str) -> str | None:
    """Describes the first difference. Unlike `==`, it ignores private attributes, and takes NaN as equal to itself."""
    if sent == read or (sent != sent and read != read):
        return None
    if type(sent) is not type(read):
        return f"{path} would change from {type(sent).__name__} to {type(read).__name__}"
    if isinstance(sent, datetime):
        return _changed_time(sent, read, path)
    sent_parts = _parts(sent)
    read_parts = _parts(read)
    if sent_parts is None or read_parts is None or sent_parts.keys() != read_parts.keys():
        return f"{path} would be read back with another value"
    for name, part in sent_parts.items():
        part_path = f"{path}[]" if isinstance(sent, Mapping | list | tuple) else f"{path}.{name}"
        if change := first_change(part, read_parts[name], part_path):
            return change
    return None


def _changed_time(sent: datetime, read: datetime, path: str) -> str | None:
    if sent.tzinfo is None and read.tzinfo is not None:
        return f"{path} needs a time zone"
    if sent.tzinfo is not None and read.tzinfo is None:
        return f"{path} would lose its time zone"
    # In the hour that repeats when summer time ends, Python takes no time as equal to one of another zone.
    if sent.tzinfo is not None and sent.astimezone(UTC) == read.astimezone(UTC):
        return None
    return f"{path} would be read back as another time; the format may lack its microseconds"


def _parts(value: Any) -> Mapping[Any, Any] | None:
    if isinstance(value, Mapping):
        return value
    if isinstance(value, list | tuple):
        return dict(enumerate(value))
    fields = fields_of(value)
    return None if fields is None else {field.name: field.value for field in fields}
