"""Takes a frame's columns apart and casts them, for all formats. It refuses any cast that would change a value."""

import re
from collections.abc import Callable, Container
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.schema import InvalidRecordError

LISTS: Final = (pa.ListType, pa.LargeListType, pa.FixedSizeListType, pa.ListViewType, pa.LargeListViewType)
_ICEBERG_WORDS: Final = {"int32": "int", "int64": "long"}


def unpacked(values: pa.Array, wanted: pa.DataType) -> pa.Array:
    """Returns the same values without a dictionary or an extension type.

    An array of the type null gets the wanted type.
    """
    if isinstance(values, pa.ExtensionArray):
        if values.type == pa.uuid() and wanted == pa.string():
            return pa.array([None if uuid is None else str(uuid) for uuid in values.to_pylist()], wanted)
        return values.storage
    if pa.types.is_dictionary(values.type):
        dictionary = values.dictionary
        if pa.types.is_string_view(values.type.value_type):  # `take` refuses views
            dictionary = dictionary.cast(pa.large_string())
        values = dictionary.take(values.indices)
    return pa.nulls(len(values), wanted) if values.null_count == len(values) else values


def taken(values: pa.Array, rows: pa.Array) -> pa.Array:
    """Returns the values in these rows. Arrow's own `take` refuses the string views that polars uses."""
    return pa.ListViewArray.from_arrays(rows.cast(pa.int32()), pa.repeat(1, len(rows)), values).flatten()


def fields_of(values: pa.Array, known: Container[str], path: str) -> dict[str, pa.Array]:
    """Returns the fields of a struct.

    :raises InvalidRecordError: one is not among the `known` names
    """
    require(pa.types.is_struct(values.type), f"{path} must be a struct, not {values.type}")
    fields = dict(zip(values.type.names, values.flatten(), strict=True))
    require(len(fields) == values.type.num_fields, f"{path} has two fields with the same name")
    for name in fields:
        require(name in known, f"{path}.{name} is not in the schema")
    return fields


def lists_of(values: pa.Array, path: str, *, is_map: bool) -> pa.ListArray:
    """Returns plain lists whose `values` are just their items. A map may be given as a list of structs."""
    if pa.types.is_map(values.type):  # Arrow's cast gives a field of the type null a wrong length
        kind = pa.list_(values.type.field(0))
        validity, bounds, *_ = values.buffers()
        values = pa.Array.from_buffers(
            kind, len(values), [validity, bounds], offset=values.offset, children=[values.values]
        )
    require(isinstance(values.type, LISTS), f"{path} must be a {'map' if is_map else 'list'}, not {values.type}")
    items = values.flatten()
    lengths = pc.list_value_length(values).fill_null(0).cast(pa.int32())
    offsets = pc.cumulative_sum_checked(pa.concat_arrays([pa.array([0], pa.int32()), lengths]))
    if is_map:
        items = items if len(items) else pa.nulls(0, pa.struct({"key": pa.string(), "value": pa.null()}))
        is_pair = pa.types.is_struct(items.type) and items.type.num_fields == 2
        require(is_pair and not items.flatten()[0].null_count, f"{path} must have pairs of a key and a value")
        items = pa.StructArray.from_arrays(items.flatten(), ["key", "value"])
    lists = pa.ListArray.from_arrays(offsets, items, mask=values.is_null())
    require(not (is_map and has_repeated_keys(lists, items.field(0))), f"{path} has a key twice")
    return lists


def map_items(lists: pa.Array, depth: int, convert: Callable[[pa.Array], pa.Array]) -> pa.Array:
    """Converts what is within `depth` levels of lists, which must not be slices."""
    if not depth:
        return convert(lists)
    return pa.ListArray.from_arrays(lists.offsets, map_items(lists.values, depth - 1, convert), mask=lists.is_null())


def has_repeated_keys(maps: pa.ListArray, keys: pa.Array) -> bool:
    """Returns True if a map has a key twice.

    `keys` has the keys of all maps, one map after the other. Most readers would drop one of two values with the same
    key, and DuckDB would refuse the whole batch.
    """
    key_numbers = unpacked(keys, pa.string()).dictionary_encode().indices
    map_numbers = pc.list_parent_indices(maps)
    entry_ids = pc.add(pc.multiply(map_numbers, len(keys)), key_numbers)  # equal only for the same key in the same map
    return len(entry_ids.unique()) < len(keys)


def family(kind: pa.DataType) -> str:
    """Returns a name, such as "number", that is the same for all types with the same sort of values.

    Casts stay within a family, because Arrow's own would also parse text, and make times of numbers.
    """
    name = re.sub(r"^large_|^fixed_size_|_view$|\d*([\[(<].*)?$", "", str(kind))
    if name in ("int", "uint", "halffloat", "float", "double", "decimal"):
        return "number"
    if pa.types.is_interval(kind):
        return "duration"
    return "local timestamp" if name == "timestamp" and not kind.tz else name


def type_name(kind: pa.DataType) -> str:
    """Returns a word such as "double", "list" or "timestamp"."""
    return re.split(r"\W|128|256", str(kind).removeprefix("large_"))[0]


def type_suffix(kind: pa.DataType) -> str:
    """Returns a suffix such as "_double" or "_long", for a column that gives up the name of its field."""
    name = type_name(kind)
    return f"_{_ICEBERG_WORDS.get(name, name)}"


def cast(values: pa.Array, kind: pa.DataType, path: str) -> pa.Array:
    """Casts an array of scalars to another type.

    :raises InvalidRecordError: a value would change. The message names the column by `path`.
    """
    if values.type == kind:
        return values
    if pa.types.is_interval(values.type) and pa.types.is_duration(kind):  # DuckDB has no other type for durations
        values = _durations(values, path)
    is_decimal_text = pa.types.is_decimal(values.type) and kind == pa.string()
    is_day = {family(values.type), family(kind)} == {"date", "local timestamp"}  # pandas has dates as timestamps
    is_related = is_decimal_text or is_day or family(values.type) == family(kind)
    require(is_related, f"{path} must be {kind}, not {values.type}")
    try:
        values = values.cast(pa.float32()) if pa.types.is_float16(values.type) else values
        result = _nearest(values, kind)
        if is_day or pa.types.is_floating(kind) or pa.types.is_floating(values.type):  # Arrow's safe cast rounds these
            is_changed = pc.not_equal(_nearest(result, values.type), values)
            require(not pc.and_(is_changed, pc.equal(values, values)).true_count, path)  # NaN differs from itself
    except pa.ArrowException, InvalidRecordError:
        raise InvalidRecordError(f"{path} has a value that would change as {kind}") from None
    return result


def _durations(intervals: pa.Array, path: str) -> pa.Array:
    """Converts intervals of months, days and nanoseconds to durations in microseconds."""
    micros: list[int | None] = []
    for interval in intervals.to_pylist():
        if interval is None:
            micros.append(None)
        elif interval.months or interval.nanoseconds % 1000:
            raise InvalidRecordError(f"{path} has an interval with months or nanoseconds")
        else:
            micros.append(interval.days * 86_400_000_000 + interval.nanoseconds // 1000)
    return cast(pa.array(micros, pa.decimal128(38)), pa.int64(), path).view(pa.duration("us"))


def _nearest(values: pa.Array, kind: pa.DataType) -> pa.Array:
    """Casts values.

    Between decimals and floats it goes through text, because Arrow's direct cast does not give the nearest number.
    """
    pair = (values.type, kind)
    is_inexact = any(map(pa.types.is_decimal, pair)) and any(map(pa.types.is_floating, pair))
    return (values.cast(pa.string()) if is_inexact else values).cast(kind)


def require(condition: object, problem: str) -> None:
    """Raises an `InvalidRecordError` with the problem unless the condition holds."""
    if not condition:
        raise InvalidRecordError(problem)
