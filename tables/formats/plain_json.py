"""Reads JSON that has no schema into the columns that `json_shape.py` learns."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, override

import pyarrow as pa
import pyarrow.compute as pc

from ...base.exact_json import NUMBER_CLASSES
from ...schemas.schema import InvalidRecordError
from .casts import map_items, type_name
from .json_reader import JsonReader, are_usual
from .json_shape import FIELDS_MAX, Column, Fields, Shape, commonest_kinds, is_blank, leaves_of
from .json_types import BAD_NAME, EXTRA, Part
from .json_values import Place, add_extra, array_of, converted, dump, parse

ENVELOPE_FIELDS: Final = frozenset({"before", "after", "source", "op"})
"""A value with these fields is an event of Debezium, which calls it an envelope."""
_FIRST_EXAMPLES: Final = 8
_COUNTED_MAX: Final = 10_000
"""This many records decide which kind of values a field has, if it has several."""


def infer(
    data: pa.BinaryArray, known: pa.StructType, timezone: str | None, inferred_count: int = FIELDS_MAX
) -> PlainJson:
    """Returns a reader that has columns for the fields of those records that are JSON objects.

    :param known: the columns of a table. They keep their types.
    :param inferred_count: the `inferred_count` of the reader that last added to the table
    """
    shape = _learned(Shape(known, timezone, inferred_count, {}), data)
    if shape.has_mixed_kinds:  # a stray value must not decide by coming first
        count = min(len(data), _COUNTED_MAX)
        counted = data.take(pc.divide(pc.multiply(pa.arange(0, count), len(data)), count))
        shape = _learned(Shape(known, timezone, inferred_count, commonest_kinds(_objects_in(counted))), data)
    return PlainJson(shape)


def _learned(shape: Shape, data: pa.BinaryArray) -> Shape:
    while True:
        widenings = shape.widenings
        _learn(shape, data)
        if shape.widenings == widenings:  # otherwise an integer that fitted before may be too large for a double
            return shape


def _learn(shape: Shape, data: pa.BinaryArray) -> None:
    """Learns from a growing number of examples, and skips the records that fit what was learned so far."""
    count = _FIRST_EXAMPLES
    while len(data):
        for record in _objects_in(data[:count]):
            with suppress(RecursionError):
                shape.learn(record)
        data = data[count:]
        data = data.filter(pc.invert(are_usual(data, _fast_object(shape.root))))
        count *= 8


def _objects_in(data: pa.BinaryArray) -> Iterator[dict[str, Any]]:
    """Yields the records that are JSON objects, and after an envelope its rows in each other's place."""
    for text in data.to_pylist():
        try:
            record = parse(text)
        except InvalidRecordError, RecursionError:
            continue
        if isinstance(record, dict):
            yield record
            if record.keys() >= ENVELOPE_FIELDS:  # both have the columns of one table, and a sample may lack `before`
                yield {"before": record["after"], "after": record["before"]}


class PlainJson(JsonReader):
    """Decodes records with the columns of a shape, and puts the fields that have none into `_extra`.

    A record is bad if a field has a column of another type, because a query of that column would miss the value.
    """

    def __init__(self, shape: Shape) -> None:
        super().__init__(_fast_object(shape.root))
        self._fields = shape.root
        self._exact_root = _exact_object(shape.root)
        self.type = pa.struct([*shape.root.type, EXTRA])
        self.blank_names = frozenset(shape.root.blanks)
        self.inferred_count = shape.field_count
        self.is_limited = shape.is_limited

    @override
    def _row(self, value: Any) -> Any:
        if not isinstance(value, dict):
            raise InvalidRecordError("$ is not a JSON object")
        extra: dict[Any, Any] = {}
        row = _placed(value, self._fields, (), extra)
        if extra and self._selected is not None and EXTRA.name not in self._selected:
            raise InvalidRecordError(f"{_first_path(extra, value)} goes into {EXTRA.name}; add that to the columns")
        return row, dump(extra) if extra else None

    @override
    def _from_rows(self, rows: list[Any]) -> pa.Array:
        columns = array_of([row for row, _ in rows], self._exact_root).flatten()
        return self._with_extras(columns, pa.array([extra for _, extra in rows], pa.string()))

    @override
    def _from_fast(self, values: pa.Array) -> pa.Array:
        return self._with_extras(_columns_in(values, self._fields), pa.nulls(len(values), pa.string()))

    def _with_extras(self, columns: list[pa.Array], extras: pa.Array) -> pa.Array:
        return pa.StructArray.from_arrays([*columns, extras], fields=self.type)


def _first_path(extra: dict[Any, Any], record: Any) -> str:
    """Returns where the first value of `extra` is in its record, such as "$.items.0.price"."""
    steps = []
    while extra is not record:
        step = next(iter(extra))
        steps.append(step)
        extra = extra[step]
        record = record[step]
    return _path_of(tuple(steps))


def _path_of(place: Place) -> str:
    return "$" + "".join(f".{dump(str(step)[:100])[1:-1]}" for step in place)


# --- with Python's parser --------------------------------------------------------------------------------------------


def _placed(members: dict[str, Any], fields: Fields, place: Place, extra: dict[Any, Any]) -> dict[str, Any]:
    """Returns the value of each column by its name, and adds the members that have no column to `extra`."""
    row = {}
    for source, value in members.items():
        columns = fields.holding(source, *leaves_of(value))
        for column in columns:
            row[column.name] = _placed_value(value, column.leaf, (*place, source), extra)
        if not columns and not is_blank(value):
            if fields.has_column_for(source):
                raise InvalidRecordError(f"{_path_of((*place, source))} {_misfit(fields, source, value)}")
            add_extra(extra, (*place, source), value)
    return row


def _misfit(fields: Fields, source: str, value: Any) -> str:
    """Says why no column of a field holds its value."""
    columns = fields.by_source.get(source)
    if not columns:
        return "has a column of a type that JSON lacks"
    kind = columns[0].field().type
    problem = f"has another type than its column of {type_name(kind)}"
    may_widen = columns[0].is_new and kind == pa.int64() and type(value) in NUMBER_CLASSES
    return f"{problem}; infer from a larger sample_size" if may_widen else problem


def _placed_value(value: Any, leaf: Part | Fields, place: Place, extra: dict[Any, Any]) -> Any:
    if type(value) is list:
        return [_placed_value(item, leaf, (*place, index), extra) for index, item in enumerate(value)]
    if isinstance(leaf, Fields):
        return None if value is None else _placed(value, leaf, place, extra)
    return converted(value, leaf)


def _exact_object(fields: Fields) -> Part:
    """Returns the part for the rows of `_placed`."""
    children = {}
    for column in fields.columns:
        leaf = _exact_object(column.leaf) if isinstance(column.leaf, Fields) else column.leaf
        children[column.name] = _in_lists(leaf, column.depth)
    return Part(fields.path, "object", fields.type, children)


def _in_lists(part: Part, depth: int) -> Part:
    for _ in range(depth):
        part = Part(part.path, "array", pa.list_(part.type), {"item": part})
    return part


# --- with pyarrow's reader -------------------------------------------------------------------------------------------


def _fast_object(fields: Fields) -> Part:
    """Returns the part for the objects that pyarrow's reader can read, which takes one type for each name."""
    children = {source: _blank_part(blank) for source, blank in fields.blanks.items() if not BAD_NAME.search(source)}
    for source, columns in fields.by_source.items():
        column = _read_column(columns)
        if column is None:
            children[source] = _blank_part(None)
        else:
            leaf = _fast_object(column.leaf) if isinstance(column.leaf, Fields) else column.leaf
            children[source] = _in_lists(leaf, column.depth)
    return _object_part(fields.path, children)


def _object_part(path: str, children: dict[str, Part]) -> Part:
    arrow_type = pa.struct({name: child.type for name, child in children.items()})
    return Part(path, "object" if children else "blank", arrow_type, children)


def _blank_part(blank: Any) -> Part:
    if isinstance(blank, dict):
        children = {name: _blank_part(member) for name, member in blank.items() if not BAD_NAME.search(name)}
        return _object_part("", children)
    return Part("", "blank", pa.null() if blank is None else pa.list_(pa.null()))


def _read_column(columns: list[Column]) -> Column | None:
    """Returns the column of a field in whose type it is read, or None if only Python's parser can place its values."""
    first = columns[0]
    if not first.is_numeric:
        return first
    numeric = [column for column in columns if column.is_numeric and column.depth == first.depth]
    if len(numeric) == 1:
        return first
    is_integer_and_double = len(numeric) == 2 and pa.types.is_integer(first.leaf.type)
    return numeric[1] if is_integer_and_double and numeric[1].field().type == pa.float64() else None


def _columns_in(values: pa.StructArray, fields: Fields) -> list[pa.Array]:
    """Returns an array for each column, from an array of the type of `_fast_object`."""
    by_source = dict(zip(values.type.names, values.flatten(), strict=True))
    arrays = []
    for column in fields.columns:
        siblings = fields.by_source[column.source]
        read_column = _read_column(siblings)
        read = by_source[column.source]
        if column is read_column:
            arrays.append(_column_values(read, column))
        elif column is siblings[0] and read_column is not None:
            arrays.append(_whole_numbers(read, column.leaf.type))
        else:
            arrays.append(pa.nulls(len(values), column.field().type))
    return arrays


def _column_values(read: pa.Array, column: Column) -> pa.Array:
    leaf = column.leaf
    if not isinstance(leaf, Fields):
        return read

    def objects_of(values: pa.StructArray) -> pa.Array:
        return pa.StructArray.from_arrays(_columns_in(values, leaf), fields=leaf.type, mask=values.is_null())

    return map_items(read, column.depth, objects_of)


def _whole_numbers(doubles: pa.Array, integer_type: pa.DataType) -> pa.Array:
    """Returns the doubles that a type of integers holds, and null for the others."""
    limit = float(2 ** (integer_type.bit_width - 1))
    is_in_range = pc.and_(pc.greater_equal(doubles, -limit), pc.less(doubles, limit))
    is_held = pc.and_(is_in_range, pc.equal(pc.floor(doubles), doubles))
    return pc.if_else(is_held, doubles, None).cast(integer_type)
