"""Converts decoded rows to the types that Iceberg has, and chooses the table's column for each field."""

import uuid
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.schema import Schema, make_compatible_name

from ..formats.casts import LISTS, has_repeated_keys, lists_of, type_name, type_suffix
from ..formats.json_types import TEXT, is_json_text
from ..sources import source_of, with_source
from ..versions import LEFTOVERS, widened, widened_exactly

_MICROSECONDS: Final = range(-62_135_596_800 * 10**6, 253_402_300_800 * 10**6)
"""The years 1 to 9999. pyiceberg computes a file's statistics with Python's datetime, which has no others."""
_WIDER: Final = {pa.int32(): pa.int64(), pa.float32(): pa.float64()}
_LARGE: Final = {pa.large_string(): pa.string(), pa.large_binary(): pa.binary()}


class _ConflictError(Exception):
    """The column's type cannot hold the values, and Iceberg cannot widen it to one that can."""


def arrow_columns(schema: Schema) -> pa.Schema:
    """Returns a table's columns with their comments, all nullable, and with the types that decoders give."""
    return pa.schema(map(_usual_field, schema_to_pyarrow(schema, include_field_ids=False)))


def _usual_field(field: pa.Field) -> pa.Field:
    kind = field.type
    if pa.types.is_struct(kind):
        kind = pa.struct(map(_usual_field, kind))
    elif pa.types.is_map(kind):
        kind = pa.map_(_usual_field(kind.key_field).type, _usual_field(kind.item_field).type)
    elif isinstance(kind, LISTS):
        kind = pa.list_(_usual_field(kind.value_field).type)
    return pa.field(field.name, _LARGE.get(kind, kind), metadata=field.metadata)


def conformed(rows: pa.Table, columns: pa.Schema) -> pa.Table:
    """Returns fitted rows with exactly these columns. Those that they lack are null."""
    names = set(rows.column_names)
    arrays = [
        rows[column.name].cast(column.type) if column.name in names else pa.nulls(len(rows), column.type)
        for column in columns
    ]
    return pa.table(arrays, columns)


def storable(rows: pa.Table, values: pa.BinaryArray, own_name: Callable[[str], str], columns: pa.Schema) -> pa.Table:
    """Returns the rows as `fitted` does. One that does not fit gets an error, and its bytes from `values`."""
    try:
        return fitted(rows, columns)
    except pa.ArrowInvalid as error:
        if half := len(rows) // 2:
            parts = [
                storable(rows[:half], values[:half], own_name, columns),
                storable(rows[half:], values[half:], own_name, columns),
            ]
        else:
            empty = fitted(rows[:0], columns)  # adds the columns that the bad row lacks
            parts = [empty, _bad_row(rows, values, own_name, columns, error)]
        return pa.concat_tables(parts, promote_options="permissive")


def _bad_row(
    row: pa.Table, value: pa.BinaryArray, own_name: Callable[[str], str], columns: pa.Schema, error: Exception
) -> pa.Table:
    """Returns a row with the error, the value's bytes, and those of the sink's own columns that Iceberg can store."""
    bad_row = pa.table({own_name("error"): [f"Iceberg cannot store the record: {error}"], own_name("value"): value})
    own_names = {own_name(name) for name in ("partition", "offset", "timestamp", "key", "headers", "deleted")}
    for name in own_names.intersection(row.column_names):
        with suppress(pa.ArrowInvalid):
            own = fitted(row.select([name]), columns)
            bad_row = bad_row.append_column(own.field(0), own[0])
    return bad_row


def fitted(rows: pa.Table, columns: pa.Schema) -> pa.Table:
    """Returns rows that a table with these columns can take once it has added or widened some.

    A field that conflicts with its column gets another one with its type as a suffix, such as `price_double`.

    :raises pa.ArrowInvalid: a value does not fit the column for its type
    """
    fields, arrays = _fitted_fields(rows.schema, [column.combine_chunks() for column in rows.columns], columns)
    return pa.table(arrays, pa.schema(fields))


def split_columns(
    columns: Iterable[pa.Field], placed: Iterable[pa.Field], outer: tuple[str, ...] = ()
) -> Iterator[tuple[tuple[str, ...], pa.Field]]:
    """Yields the path of each column, at any depth, that has the name of a field with several columns.

    A query of such a column would miss values, so it comes with a new name that has its type as a suffix.

    :param placed: the columns of fitted rows, some of which may be new
    """
    columns = list(columns)
    placed_by_name = {field.name: field for field in placed}
    all_columns = placed_by_name | {column.name: column for column in columns}
    counts = Counter(map(source_of, all_columns.values()))
    spellings = set(map(spelling, all_columns))
    for column in columns:
        path = (*outer, column.name)
        source = source_of(column)
        if counts[source] > 1 and column.name == column_name(source) and source not in LEFTOVERS:
            name = column.name
            while spelling(name) in spellings:
                name += type_suffix(column.type)
            spellings.add(spelling(name))
            yield path, with_source(column.with_name(name), source)
        steps, inner_columns = struct_in(column.type)
        _, inner_placed = struct_in(placed_by_name.get(column.name, column).type)
        yield from split_columns(inner_columns, inner_placed, (*path, *steps))


def struct_in(kind: pa.DataType, steps: tuple[str, ...] = ()) -> tuple[tuple[str, ...], list[pa.Field]]:
    """Returns Iceberg's names for the lists and maps around a struct, and its fields. A scalar has none."""
    if pa.types.is_map(kind):
        return struct_in(kind.item_type, (*steps, "value"))
    if isinstance(kind, LISTS):
        return struct_in(kind.value_type, (*steps, "element"))
    return steps, list(kind) if pa.types.is_struct(kind) else []


def column_name(field_name: str) -> str:
    """Returns the name without dots, which in Iceberg are for nested fields."""
    return field_name.replace(".", "_")


def wider_columns(rows: pa.Table, columns: pa.Schema) -> dict[str, pa.DataType]:
    """Returns the columns that could hold their field with a type to which Iceberg cannot widen them, and that type."""
    wider_types = {}
    fields = rows.schema
    placed = fitted(fields.empty_table(), columns).schema
    for field in placed:
        source = source_of(field)
        is_second = field.name not in columns.names and source in columns.names
        if is_second and field.type != columns.field(source).type:
            first_name = next(other.name for other in fields if source_of(other) == source)
            own_type = fitted(fields.empty_table().select([first_name]), pa.schema([])).field(0).type
            if own_type == field.type and (wider_type := widened_exactly(columns.field(source).type, field.type)):
                wider_types[source] = wider_type
            elif _needs_doubles(columns.field(source), field, rows):
                wider_types[source] = pa.float64()
    return wider_types


def _needs_doubles(column: pa.Field, new_column: pa.Field, rows: pa.Table) -> bool:
    """Returns True if a column of integers gets fractions, and doubles can hold its integers in these rows."""
    if not (pa.types.is_integer(column.type) and pa.types.is_floating(new_column.type)):
        return False
    try:
        for field in rows.schema:
            if source_of(field) == column.name and pa.types.is_integer(field.type):
                rows[field.name].cast(pa.float64())
    except pa.ArrowInvalid:
        return False
    return True


def lacks_required(rows: pa.Table, schema: Schema) -> pa.Array:
    """Returns true for each fitted row that has a null where the table requires a value."""
    return _struct_lacks_required(rows.to_struct_array().combine_chunks(), schema.as_struct())


def _lacks_required(values: pa.Array, field: Any) -> pa.Array:
    kind = field.field_type
    is_lacking = values.is_null() if field.required else pa.repeat(False, len(values))
    if kind.is_primitive or values.null_count == len(values):
        return is_lacking
    if kind.is_struct:
        return pc.or_(is_lacking, _struct_lacks_required(values, kind))
    is_map = pa.types.is_map(values.type)
    lists = lists_of(values, field.name, is_map=is_map)
    items, item_field = (lists.values.field(1), kind.value_field) if is_map else (lists.values, kind.element_field)
    lacking_rows = pc.list_parent_indices(lists).filter(_lacks_required(items, item_field))
    return pc.or_(is_lacking, pc.is_in(pa.arange(0, len(values)), lacking_rows))


def _struct_lacks_required(values: pa.StructArray, kind: Any) -> pa.Array:
    arrays = dict(zip(values.type.names, values.flatten(), strict=True))
    is_lacking = pa.repeat(False, len(values))
    for field in kind.fields:
        is_lacking = pc.or_(is_lacking, _lacks_required(arrays.get(field.name, pa.nulls(len(values))), field))
    return pc.and_(is_lacking, values.is_valid())


def _fitted(values: pa.Array, column: pa.DataType | None) -> pa.Array:
    """Converts values for a column of the given type, or for a new column if that is None.

    :raises _ConflictError: they need another column
    """
    kind = values.type
    if pa.types.is_null(kind) and column is not None:
        return pa.nulls(len(values), column)
    if not pa.types.is_nested(kind):
        return _fitted_primitive(values, column)
    if column is not None and type_name(column) != type_name(kind):
        raise _ConflictError
    if pa.types.is_struct(kind):
        fields, arrays = _fitted_fields(kind, values.flatten(), column or ())
        return pa.StructArray.from_arrays(arrays, fields=fields, mask=values.is_null())
    values = pa.concat_arrays([values])  # `values` and `items` of a slice also have what is outside it
    if pa.types.is_map(kind):
        keys = _fitted(values.keys, None if column is None else column.key_type)
        if column is not None and keys.type == _WIDER.get(column.key_type):  # Iceberg cannot widen keys
            raise _ConflictError
        if keys.type != values.keys.type and has_repeated_keys(pa.ListArray.from_arrays(values.offsets, keys), keys):
            raise pa.ArrowInvalid("two keys of a map are the same in Iceberg's type")
        items = _fitted(values.items, None if column is None else column.item_type)
        return pa.MapArray.from_arrays(values.offsets, keys, items, mask=values.is_null())
    items = _fitted(values.values, None if column is None else column.value_type)
    return pa.ListArray.from_arrays(values.offsets, items, mask=values.is_null())


def _fitted_fields(
    fields: Iterable[pa.Field], arrays: list[pa.Array], columns: Iterable[pa.Field]
) -> tuple[list[pa.Field], list[pa.Array]]:
    """Puts each field into the first column that is for this field and holds its type, or else into a new one."""
    fields = list(fields)
    by_source = defaultdict(list)
    spellings = set()
    for column in columns:
        by_source[source_of(column)].append(column)
        spellings.add(spelling(column.name))
    field_names = {field.name for field in fields}

    placed: dict[str, pa.Array] = {}
    sources = {}
    has_text: dict[str, bool] = {}  # to Iceberg, JSON text is a string, but a query must not mix the two
    for field, values in zip(fields, arrays, strict=True):
        source = source_of(field)
        is_text = _has_json_text(field)
        candidates = [column for column in by_source[source] if has_text.get(column.name, is_text) == is_text]
        name = _place(values, sorted(candidates, key=lambda column: column.name != field.name), placed)
        if name is None:
            name = column_name(field.name)
            if by_source[source] and name == column_name(source):  # the earlier rows are in other columns
                name += f"_{type_name(values.type)}"
            while not name or spelling(name) in spellings or (name != field.name and name in field_names):
                name += f"_{type_name(values.type)}"
            spellings.add(spelling(name))
            placed[name] = _fitted(values, None)
        sources[name] = source
        has_text[name] = is_text
    placed_fields = [
        with_source(pa.field(name, values.type, metadata=TEXT if has_text[name] else None), sources[name])
        for name, values in placed.items()
    ]
    return placed_fields, list(placed.values())


def _has_json_text(field: pa.Field) -> bool:
    """Returns True for JSON text, and for lists of it."""
    return is_json_text(field) or (isinstance(field.type, LISTS) and _has_json_text(field.type.value_field))


def _place(values: pa.Array, candidates: list[pa.Field], placed: dict[str, pa.Array]) -> str | None:
    """Adds the values to `placed` for the first column that holds them, and returns its name."""
    for column in candidates:
        with suppress(_ConflictError):
            converted = _fitted(values, column.type)
            other = placed.get(column.name)
            if other is None:
                placed[column.name] = converted
                return str(column.name)
            if other.type == converted.type:  # a scan has two columns for types that are one in Iceberg
                placed[column.name] = pc.coalesce(other, converted)
                return str(column.name)
    return None


def spelling(name: str) -> str:
    """Returns what must differ between the names of columns.

    DuckDB and Spark ignore the case, and in Parquet files, "a b" is named "a_x20b".
    """
    return str(make_compatible_name(name).lower())


def _fitted_primitive(values: pa.Array, column: pa.DataType | None) -> pa.Array:
    values = _converted(values)
    kind = values.type
    if kind == pa.float64() and column == pa.float32() and not pc.not_equal(values.cast(column), values).true_count:
        return values.cast(column)
    if column is None or kind == column or _WIDER.get(column) == kind:
        return values
    # pyiceberg 0.12.0 would also accept another scale, after which the old files mean other numbers.
    has_same_scale = pa.types.is_decimal(kind) and pa.types.is_decimal(column) and kind.scale == column.scale
    if has_same_scale and kind.precision > column.precision:
        return values
    if widened(column, kind) == column and not (pa.types.is_integer(kind) and column == pa.float32()):
        return values.cast(column)
    if kind == pa.string() and column == pa.uuid():
        return _uuids(values)
    raise _ConflictError


def _uuids(texts: pa.StringArray) -> pa.Array:
    try:
        return pa.array([None if text is None else uuid.UUID(text).bytes for text in texts.to_pylist()], pa.uuid())
    except ValueError:
        raise pa.ArrowInvalid("a text for a column of UUIDs is none") from None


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
