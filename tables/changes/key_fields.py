"""Notices that keys have got other fields, as they do when a database's primary key changes.

A row then has a new key, and no record deletes its old one. The fields are described by a text such as "id, tenant".
Tables store that text, so its form must not change.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.schema import InvalidRecordError
from ..contents import Contents
from ..formats.casts import family
from ..formats.json_values import dump, parse
from ..versions import Column
from ..writers import Writer

_TEXT_MEMBER: Final = r'":\s*"(?:[^"\\]|\\.)*"'
_NUMBER_MEMBER: Final = r'":\s*[-\d][-+.\w]*'


def key_fields(contents: Contents, raw: pa.RecordBatch) -> list[str]:
    """Returns the different sets of fields that the keys of these records have. All must have been decoded."""
    if not len(raw):
        return []
    if not contents.type.num_fields:
        descriptions = _fields_in_json(raw["_key"])
    else:
        writers = contents.writers if len(contents.writers) == 1 else contents.writers_in(raw)
        descriptions = [_fields_of_writer(contents.union, writer) for writer in writers]
    return list(dict.fromkeys(filter(None, descriptions)))


def changed_key_problem(topic: str, descriptions: Sequence[str]) -> str:
    """Returns what to tell the user about two or more results of `key_fields`."""
    first, second, *_ = descriptions
    return (
        f"the keys of {topic} have the fields ({first}) and also ({second}), so rows with the old key cannot be "
        "updated or deleted"
    )


def _fields_of_writer(union: Column, writer: Writer) -> str:
    fields = [field for key in union.children for field in key.children if writer in field.sources]
    return ", ".join(sorted(map(_describe, fields)))


def _describe(field: Column) -> str:
    """Returns a field's name, and its type unless that is one of those in which a key keeps its id."""
    kind = family(field.field().type)
    return field.first_name if kind in ("number", "string", "binary") else f"{field.first_name} as {kind}"


def _fields_in_json(keys: pa.BinaryArray) -> list[str]:
    """Describes the keys that are JSON objects.

    They are compared as bytes, so the order of their fields counts, and 1 is not "1".
    """
    objects = keys.filter(pc.starts_with(keys, b"{"))
    without_texts = pc.replace_substring_regex(objects, _TEXT_MEMBER, '":""')  # so that few have to be parsed
    without_values = pc.replace_substring_regex(without_texts, _NUMBER_MEMBER, '":0')
    descriptions = []
    for key in without_values.unique().to_pylist():
        with suppress(InvalidRecordError):
            members = parse(key)
            if None not in members.values():  # a null does not show its type, and no primary key has one
                descriptions.append(", ".join(_describe_member(name, value) for name, value in members.items()))
    return descriptions


def _describe_member(name: str, value: object) -> str:
    escaped_name = dump(name)[1:-1]
    return f"{escaped_name} as text" if isinstance(value, str) else escaped_name
