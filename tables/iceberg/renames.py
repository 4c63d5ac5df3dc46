"""Finds the columns of a table whose fields have got another name, by an Avro alias or a Protobuf number."""

from collections import Counter
from collections.abc import Iterator

import pyarrow as pa

from ..formats.casts import type_suffix
from ..sources import source_of, with_source
from ..versions import Column, widened
from .columns import column_name, spelling
from .levels import Level, Path


def renamed_columns(level: Level) -> Iterator[tuple[Path, pa.Field]]:
    """Yields the path of each such column at any depth, and the column with its new name and a note of its field."""
    owners = _owners(level)
    taken = {spelling(column.name) for column in level.columns if column.name not in owners}
    for column in level.columns:
        if field := owners.get(column.name):
            wanted = level.column_named(field.name)
            name = column_name(wanted.name) + _suffix_of(column)
            while spelling(name) in taken:
                name += type_suffix(column.type)
            taken.add(spelling(name))
            yield (*level.path, column.name), with_source(column.with_name(name), source_of(wanted))
    for field in level.fields:
        unchanged = [column for column in level.columns_of(field.name) if column.name not in owners]
        for column in [*unchanged, *(column for column in level.columns if owners.get(column.name) is field)]:
            if inner := level.within(field, column):
                yield from renamed_columns(inner)


def _suffix_of(column: pa.Field) -> str:
    """Returns what tells the columns of a field with several types apart, such as "_long"."""
    name = column_name(source_of(column))
    return str(column.name.removeprefix(name)) if column.name.startswith(name) else ""


def _owners(level: Level) -> dict[str, Column]:
    """Returns the field of each column that has to be renamed, by the column's name."""
    if level.followed is None:
        return _guessed_owners(level)
    old_names = {field: name for field in level.fields if (name := level.followed_name(field))}
    counts = Counter(old_names.values())
    owners: dict[str, Column] = {}
    for field, name in old_names.items():
        if name != field.name:
            columns = level.columns_of(name)
            if counts[name] > 1:  # the field had several types, and only this one continues
                columns = level.holding(name, pa.nulls(0, field.field().type))
            owners |= {column.name: field for column in columns}
    return owners


def _guessed_owners(level: Level) -> dict[str, Column]:
    """Does the same for a table that does not say which version it has followed, and that may have both names."""
    owners = {}
    for field in level.fields:
        current = level.columns_of(field.name)
        for column in level.former_columns(field):
            if not (len(current) == 1 and can_merge(column, current[0])):
                owners[column.name] = field
                current.append(column)
    return owners


def can_merge(column: pa.Field, target: pa.Field) -> bool:
    """Returns True if the values of one column can be copied into another without a change."""
    is_float = pa.types.is_floating
    return bool(is_float(column.type) == is_float(target.type) and widened(target.type, column.type) == target.type)
