"""Gives the rows that a table already has the values that a scan of their records would now have.

These are the defaults of new Avro fields. Version 2 of Iceberg's format has no defaults, so files must be rewritten.
Earlier versions of the sink also continued a renamed field in a second column, which gets the values of the first.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import reduce
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ..formats.casts import LISTS
from ..versions import Column
from .levels import Level, Path
from .renames import can_merge


class Fill(NamedTuple):
    """Replaces nulls in one column."""

    path: Path
    value: pa.Array | str
    """An array with the default, or the name of a column beside this one that has the values."""
    lacking: Sequence[Sequence[str]] = ((),)
    """For each version that gets the value, the columns that its rows lack. A row does not say its version."""


def fills_of(level: Level, is_new: Callable[[Path], bool]) -> Iterator[Fill]:
    """Yields what the rows need at any depth.

    :param is_new: returns True for a column that no stored row has a value for
    """
    for field in level.fields:
        columns = level.columns_of(field.name)
        if level.followed is None and len(columns) == 1:
            for former in level.former_columns(field):
                if can_merge(former, columns[0]):
                    yield Fill((*level.path, columns[0].name), former.name)
        yield from _defaults(level, field, is_new)
        for column in columns:
            if inner := level.within(field, column):
                yield from fills_of(inner, is_new)


def _defaults(level: Level, field: Column, is_new: Callable[[Path], bool]) -> Iterator[Fill]:
    stored = [key for key in level.struct.versions if level.followed is None or level.has_followed(key)]
    by_giver: dict[Hashable, list[Hashable]] = defaultdict(list)
    for key in stored:
        if key in field.defaults and not level.has_followed(field.defaults[key].first_giver):
            by_giver[field.defaults[key].giver].append(key)
    was_never_stored = level.followed is not None and level.followed_name(field) is None
    for keys in by_giver.values():
        try:
            placed = level.placed(field.name, field.default_for(keys[0]))
        except ValueError:  # no record can have this value in the table either
            continue
        for column in level.columns:
            path = (*level.path, column.name)
            # Otherwise a null may be what its record said.
            if column.name in placed.column_names and (was_never_stored or is_new(path) or not field.may_be_null):
                lacking = [()] if keys == stored else [_lacking_columns(level, key) for key in keys]
                yield Fill(path, placed[0].combine_chunks().cast(column.type), lacking)


def _lacking_columns(level: Level, key: Hashable) -> Sequence[str]:
    present = {field.name for field in level.fields if key in field.sources or key in field.defaults}
    absent = {field.name for field in level.fields} - present
    return [column.name for name in absent for column in level.columns_of(name)]


def filled(rows: pa.Table, fills: Sequence[Fill], has_fields: pa.Array) -> pa.Table | None:
    """Returns the rows with these values, or None if none of them changes.

    :param has_fields: false for each row that is no decoded value, such as a tombstone
    """
    before = rows.to_struct_array().combine_chunks()
    after = _filled(before, fills, has_fields)
    return None if after is before else pa.table(after.flatten(), rows.schema)


def _filled(values: pa.Array, fills: Sequence[Fill], is_wanted: pa.Array | None = None) -> pa.Array:
    """Returns the same object if nothing changes. The paths of `fills` begin within the values."""
    if not fills:
        return values
    if pa.types.is_struct(values.type):
        return _filled_structs(values, fills, values.is_valid() if is_wanted is None else is_wanted)
    lists = pa.concat_arrays([values])  # the items of a slice also have what is outside it
    is_map = pa.types.is_map(lists.type)
    before = lists.items if is_map else lists.values
    after = _filled(before, [fill._replace(path=fill.path[1:]) for fill in fills])
    if after is before:
        return values
    if is_map:
        return pa.MapArray.from_arrays(lists.offsets, lists.keys, after, type=lists.type, mask=lists.is_null())
    return pa.ListArray.from_arrays(lists.offsets, after, type=lists.type, mask=lists.is_null())


def _filled_structs(structs: pa.StructArray, fills: Sequence[Fill], is_wanted: pa.Array) -> pa.Array:
    before = dict(zip(structs.type.names, structs.flatten(), strict=True))
    after = dict(before)
    inner_fills = defaultdict(list)
    for fill in fills:
        name, *rest = fill.path
        if rest:
            inner_fills[name].append(fill._replace(path=tuple(rest)))
            continue
        is_of_version = [
            reduce(pc.and_, (_is_blank(before[other]) for other in names), is_wanted) for names in fill.lacking
        ]
        is_filled = pc.and_(reduce(pc.or_, is_of_version), after[name].is_null())
        if isinstance(fill.value, str):
            is_filled = pc.and_(is_filled, before[fill.value].is_valid())
            values = before[fill.value].cast(after[name].type)
        else:
            values = fill.value.take(pa.repeat(0, len(structs)))
        if is_filled.true_count:
            after[name] = pc.if_else(is_filled, values, after[name])
    for name, inner in inner_fills.items():
        after[name] = _filled(after[name], inner)
    if all(after[name] is before[name] for name in before):
        return structs
    return pa.StructArray.from_arrays(list(after.values()), fields=structs.type, mask=structs.is_null())


def _is_blank(values: pa.Array) -> pa.Array:
    """Returns true for null, and for an empty list, which is how pyiceberg writes a null list of structs."""
    if isinstance(values.type, LISTS):
        return pc.equal(pc.list_value_length(values), 0).fill_null(True)
    return values.is_null()
