"""Converts decoded rows to the types that Iceberg has, and chooses the table's column for each field."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.schema import make_compatible_name

_MICROSECONDS: Final = range(-62_135_596_800 * 10**6, 253_402_300_800 * 10**6)
"""The years 1 to 9999. pyiceberg computes a file's statistics with Python's datetime, which has no others."""
_WIDER: Final = {pa.int32(): pa.int64(), pa.float32(): pa.float64()}
_LARGE: Final = {pa.large_string(): pa.string(), pa.large_binary(): pa.binary()}


class _ConflictError(Exception):
    """The column's type cannot hold the values, and Iceberg cannot widen it to one that can."""


def storable(rows: pa.RecordBatch, values: pa.BinaryArray, prefix: str) -> pa.Table:
    """Returns the same rows with Iceberg's types. One that does not fit gets an error, and its bytes from `values`."""
    try:
        return fitted(pa.table(rows), pa.schema([]))
    except pa.ArrowInvalid as error:
        if half := len(rows) // 2:
            parts = [storable(rows[:half], values[:half], prefix), storable(rows[half:], values[half:], prefix)]
        else:
            empty = fitted(pa.table(rows[:0]), pa.schema([]))  # adds the columns that the bad row lacks
            parts = [empty, _bad_row(rows, values, prefix, error)]
        return pa.concat_tables(parts, promote_options="default")


def _bad_row(row: pa.RecordBatch, value: pa.BinaryArray, prefix: str, error: Exception) -> pa.Table:
    """Returns a row with the error, the value's bytes, and those of the sink's own columns that Iceberg can store."""
    columns = {f"{prefix}error": [f"Iceberg cannot store the record: {error}"], f"{prefix}value": value}
    for name in ("partition", "offset", "timestamp", "key", "headers", "deleted"):
        with suppress(pa.ArrowInvalid):
            columns[prefix + name] = _fitted(row[prefix + name], None)
    return pa.table(columns)


def fitted(rows: pa.Table, columns: pa.Schema) -> pa.Table:
    """Returns rows that a table with these columns can take once it has added or widened some.

    A field that conflicts with its column gets its type as a suffix, such as `price_double`.
    """
    return pa.Table.from_struct_array(_fitted(rows.to_struct_array().combine_chunks(), pa.struct(columns)))


def _fitted(values: pa.Array, column: pa.DataType | None) -> pa.Array:
    """Converts values for a column of the given type, or for a new column if that is None.

    :raises _ConflictError: they need another column
    """
    kind = values.type
    if not pa.types.is_nested(kind):
        return _fitted_primitive(values, _LARGE.get(column, column))
    if column is not None and _name_of(column) != _name_of(kind):
        raise _ConflictError
    if pa.types.is_struct(kind):
        return _fitted_struct(values, {} if column is None else {field.name: field.type for field in column})
    values = pa.concat_arrays([values])  # `values` and `items` of a slice also have what is outside it
    if pa.types.is_map(kind):
        keys = _fitted(values.keys, None if column is None else column.key_type)
        if column is not None and keys.type == _WIDER.get(column.key_type):  # Iceberg cannot widen keys
            raise _ConflictError
        items = _fitted(values.items, None if column is None else column.item_type)
        return pa.MapArray.from_arrays(values.offsets, keys, items, mask=values.is_null())
    items = _fitted(values.values, None if column is None else column.value_type)
    return pa.ListArray.from_arrays(values.offsets, items, mask=values.is_null())


def _fitted_struct(values: pa.StructArray, columns: dict[str, pa.DataType]) -> pa.StructArray:
    names = values.type.names
    fields: dict[str, pa.Array] = {}
    owners = {make_compatible_name(name): name for name in columns}  # in Parquet files, "a b" is named "a_x20b"
    for own_name, field in zip(names, values.flatten(), strict=True):
        name = own_name.replace(".", "_")  # in Iceberg, dots are for nested fields
        while True:
            is_free = name and name not in fields and (name == own_name or name not in names)
            if is_free and owners.setdefault(make_compatible_name(name), name) == name:
                with suppress(_ConflictError):
                    fields[name] = _fitted(field, columns.get(name))
                    break
            name += f"_{_name_of(field.type)}"
    return pa.StructArray.from_arrays(list(fields.values()), list(fields), mask=values.is_null())


def _fitted_primitive(values: pa.Array, column: pa.DataType | None) -> pa.Array:
    values = _converted(values)
    kind = values.type
    if column is None or kind == column or _WIDER.get(column) == kind or _WIDER.get(kind) == column:
        return values
    # pyiceberg would also accept another scale, after which the old files mean other numbers.
    if pa.types.is_decimal(kind) and pa.types.is_decimal(column) and kind.scale == column.scale:
        return values
    if values.null_count == len(values):  # the type that was inferred for JSON's null is only a guess
        return pa.nulls(len(values), column)
    if pa.types.is_integer(kind) and column == pa.float64():
        with suppress(pa.ArrowInvalid):  # a number would be rounded
            return values.cast(column)
    raise _ConflictError


def _converted(values: pa.Array) -> pa.Array:
    """Converts scalars to the nearest type that Iceberg has.

    :raises pa.ArrowInvalid: a value is out of range
    """
    kind = values.type
    if pa.types.is_timestamp(kind) or pa.types.is_date(kind):
        timezone = "UTC" if getattr(kind, "tz", None) else None
        micros = values.cast(options=pc.CastOptions(pa.timestamp("us", timezone), allow_time_truncate=True))
        extremes = pc.min_max(micros.cast(pa.int64())).as_py().values()
        if any(extreme is not None and extreme not in _MICROSECONDS for extreme in extremes):
            raise pa.ArrowInvalid("a time is outside the years 1 to 9999")
        return values.cast(pa.date32()) if pa.types.is_date(kind) else micros
    if pa.types.is_time(kind):
        return values.cast(options=pc.CastOptions(pa.time64("us"), allow_time_truncate=True))
    if pa.types.is_duration(kind):
        return values.cast(options=pc.CastOptions(pa.duration("us"), allow_time_truncate=True)).cast(pa.int64())
    if pa.types.is_integer(kind) and kind not in (pa.int32(), pa.int64()):
        return values.cast(pa.decimal128(20, 0) if kind == pa.uint64() else pa.int64())
    if pa.types.is_decimal(kind):
        return values.cast(pa.string() if kind.precision > 38 else pa.decimal128(kind.precision, kind.scale))
    return values.cast(pa.string() if pa.types.is_null(kind) else _LARGE.get(kind, kind))


def _name_of(kind: pa.DataType) -> str:
    """Returns a word such as "double", "list" or "timestamp"."""
    return re.split(r"\W|128|256", str(kind).removeprefix("large_"))[0]
