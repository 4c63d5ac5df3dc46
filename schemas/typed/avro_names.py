"""Attaches their names to the records that fastavro has read, so that they can choose among the user's classes."""

from typing import Any

from ...client.serialization.models.unions import NamedRecord
from ..avro.model import Type


def records_of(union: Type) -> list[Type]:
    """Returns the branches that are records."""
    return [branch for branch in union.members if branch.kind == "record"]


def with_names(content: Any, schemas: list[Type]) -> Any:
    """Returns the content with a `NamedRecord` for each record.

    :param content: read with `return_record_name`, which makes a named branch of the writer's union a pair
    :param schemas: its type for the writer, and then for the reader if that has a schema too
    """
    name = None
    if isinstance(content, tuple):
        name, content = content
    if not isinstance(content, list | dict):
        return content
    branches = [branch for schema in schemas for branch in (schema.members if schema.kind == "union" else [schema])]
    if isinstance(content, list):
        items = [branch.members[0] for branch in branches if branch.kind == "array"]
        return [with_names(item, items) for item in content]
    if name is None and schemas:
        name = schemas[0].full_name
    records = [branch for branch in branches if branch.kind == "record" and name in (branch.full_name, *branch.aliases)]
    if not records:
        values = [branch.members[0] for branch in branches if branch.kind == "map"]
        return {key: with_names(value, values) for key, value in content.items()}
    fields = {
        key: with_names(value, [record.fields[key].type for record in records if key in record.fields])
        for key, value in content.items()
    }
    names = [alias.rpartition(".")[2] for record in records for alias in (record.full_name, *record.aliases)]
    return NamedRecord(fields, names, has_alternatives=any(len(records_of(schema)) > 1 for schema in schemas))
