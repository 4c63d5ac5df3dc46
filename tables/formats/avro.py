"""Avro records as Arrow arrays, and back. docs/reference/tables.md lists the main types.

Each place in a schema is a column, whose values are all converted at once. Only unions deal with nulls: they take them
out before encoding, and put them in after decoding.
"""

import json
import re
import struct
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ...base.exact_json import parse_json
from ...proto.records.scan import write_varint
from ...schemas.avro.bare_bytes import is_bare
from ...schemas.avro.model import NO_DEFAULT, Field, Type
from ...schemas.avro.parser import parse
from ...schemas.avro.records import EMPTY_ITEMS_MAX, AvroCodec
from ...schemas.avro.scalars import expectation, json_of, notation, raw_of, shown
from ...schemas.schema import InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from . import ALIASES, BRANCH, DEFAULT, DEFAULT_FOR, NULLABLE, RECORD, BadRecordsError, Columns
from .avro_bytes import BareBytes
from .avro_reader import Blocks, Branches, Cursor, Longs, Node, Spans, Texts
from .binary import are_utf8, content_and_offsets
from .casts import LISTS, cast, fields_of, has_repeated_keys, lists_of, require, taken, unpacked
from .connect_types import LogicalType, logical_type

_DEPTHS: Final = (50, 12, 6, 2)
"""Deeper levels are JSON text, as Arrow passes at most 64 to other libraries. Named types that use each other can make
millions of columns of a short schema; it then gets the next smaller depth."""
_COLUMNS_MAX: Final = 50_000
_DIGITS_MAX: Final = 38  # polars and DuckDB refuse decimal256
_UNITS: Final = {"s": "seconds", "ms": "millis", "us": "micros", "ns": "nanos"}
_PRIMITIVES: Final = {
    "int": pa.int32(),
    "long": pa.int64(),
    "boolean": pa.bool_(),
    "bytes": pa.binary(),
    "null": pa.null(),
    "float": pa.float32(),
    "double": pa.float64(),
    "string": pa.string(),
}
_TIMES: Final = {
    ("int", "date"): pa.date32(),
    ("int", "time-millis"): pa.time32("ms"),
    ("long", "time-micros"): pa.time64("us"),
    **{("long", f"timestamp-{_UNITS[unit]}"): pa.timestamp(unit, "UTC") for unit in ("ms", "us", "ns")},
    **{("long", f"local-timestamp-{_UNITS[unit]}"): pa.timestamp(unit) for unit in ("ms", "us", "ns")},
    # Avro's own duration has no sign, and nothing below milliseconds. Other readers see these as plain numbers.
    **{("long", f"arrow.duration-{word}"): pa.duration(unit) for unit, word in _UNITS.items()},
}
_CONTAINERS: Final = {"record": Node, "union": Branches, "array": Blocks, "map": Blocks}
_SIZES: Final = {"boolean": 1, "float": 4, "double": 8, "string": -1, "bytes": -1}
"""The size of a value in bytes, or -1 if each value begins with its size."""
_STRUCTS: Final = {"boolean": struct.Struct("<?"), "float": struct.Struct("<f"), "double": struct.Struct("<d")}
_END_OF_BLOCKS: Final = b"\0"
_WIDER: Final = {
    pa.int8(): pa.int32(),
    pa.int16(): pa.int32(),
    pa.uint8(): pa.int32(),
    pa.uint16(): pa.int32(),
    pa.uint32(): pa.int64(),
    pa.uint64(): pa.decimal128(20, 0),
    pa.float16(): pa.float32(),
    pa.large_string(): pa.string(),
    pa.string_view(): pa.string(),
    pa.json_(): pa.string(),
    pa.large_binary(): pa.binary(),
    pa.binary_view(): pa.binary(),
    pa.date64(): pa.date32(),
    pa.time32("s"): pa.time32("ms"),
    pa.time64("ns"): pa.time64("us"),
    pa.month_day_nano_interval(): pa.duration("us"),
}
"""For each type that Avro lacks, the type in which its values are written."""


def columns(schema: Schema, message: Sequence[int] = (0,)) -> Columns:
    """Returns the converter for a schema's records. Avro has no `message`.

    :raises InvalidSchemaError: the schema cannot be used
    """
    root = parse(schema).root
    for depth in _DEPTHS:
        with suppress(InvalidSchemaError):
            column = _column(root, root.root_path, (), depth, iter(range(1, _COLUMNS_MAX)))
            return BareBytes(root, column) if is_bare(root) else column
    raise InvalidSchemaError(f"the schema has more than {_COLUMNS_MAX} fields")


def schema_for(arrow_type: pa.DataType, name: str) -> Schema:
    """Returns a schema that holds all values of a type.

    :raises InvalidSchemaError: Avro has none
    """
    name = re.sub(r"\W|^(?=\d|$)", "_", name[:1].upper() + name[1:], flags=re.ASCII)
    return Schema(SchemaType.AVRO, json.dumps(_avro_type(arrow_type, name)))


class _Column(NamedTuple):
    """One place in a schema. The column at the root is the schema's `Columns`."""

    schema: Type
    path: str
    kind: str  # that of the schema, or "json"
    type: pa.DataType
    children: Sequence[_Column] = ()  # a map has two: its keys and its values
    branches: Sequence[int] = ()  # the children of a union that are not null
    logical: LogicalType | None = None  # a type of Kafka Connect. The only child has the values that Avro has.

    def decode(self, data: pa.BinaryArray) -> pa.Array:
        if not len(data):
            return pa.nulls(0, self.type)
        content, offsets = content_and_offsets(data)
        cursor = Cursor(content[offsets[0] : offsets[-1]].to_pybytes())
        node = _node(self)
        if problems := cursor.read_all(node, list(offsets), EMPTY_ITEMS_MAX):
            raise BadRecordsError(problems)

        joined = pa.py_buffer(cursor.data)
        try:
            return _array(self, node, joined)
        except InvalidRecordError:
            for position, path in _invalid_strings(self, node, joined):
                index = bisect_right(offsets, offsets[0] + position) - 1
                problems.setdefault(index, f"{path} is not a valid string")
            if problems:
                raise BadRecordsError(problems) from None
            raise

    def encode(self, values: pa.Array) -> list[bytes]:
        values = unpacked(values, self.type)
        if values.null_count == len(values) and (self.kind == "null" or not len(values)):
            return [b""] * len(values)
        if values.null_count and self.kind != "union":
            raise InvalidRecordError(f"{self.path} must not be null")
        try:
            if self.logical:
                return self.children[0].encode(self.logical.encode(values, self.path))
            return _ENCODERS.get(self.kind, _encode_scalars)(self, values)
        except InvalidRecordError:
            raise
        except ValueError, ArithmeticError, pa.ArrowException, RecursionError:  # their messages quote values
            wanted = "JSON text" if self.kind == "json" else expectation(self.schema, is_python=True)
            raise InvalidRecordError(f"{self.path} must be {wanted}, and this {values.type} is not") from None


def _column(schema: Type, path: str, outer: tuple[Type, ...], depth: int, budget: Iterator[int]) -> _Column:
    """Builds the column for a type, as the type of Kafka Connect that it names, or else as `_avro_column` does."""
    column = _avro_column(schema, path, outer, depth, budget)
    wire = column
    if notation(schema):  # Avro's own logical type lacks infinity, and gives a decimal without a precision 64 digits
        wire = _avro_column(replace(schema, properties={}), path, outer, depth, budget)
    logical = logical_type(
        schema.properties.get("connect.name"), schema.properties.get("connect.parameters"), wire.type
    )
    return _Column(schema, path, "logical", logical.type, [wire], logical=logical) if logical else column


def _avro_column(schema: Type, path: str, outer: tuple[Type, ...], depth: int, budget: Iterator[int]) -> _Column:
    """Builds the column for a type, with those of the types inside it.

    :param outer: the types that contain this one
    :param depth: the number of levels that may follow, below which values are JSON text
    :param budget: has one item for each column that may still be built
    :raises InvalidSchemaError: the budget is used up
    """
    if not next(budget, 0):
        raise InvalidSchemaError
    if schema.kind in ("record", "array", "map") and (schema in outer or depth <= 0):
        return _Column(schema, path, "json", pa.string())  # an Arrow type cannot contain itself
    new_column = partial(_Column, schema, path, schema.kind)
    levels = 2 if schema.kind == "map" else 1  # in Arrow, a map is a list of structs
    inner = partial(_column, outer=(*outer, schema), depth=depth - levels, budget=budget)
    match schema.kind:
        case "record":
            children = [inner(field.type, f"{path}.{name}") for name, field in schema.fields.items()]
            pairs = zip(schema.fields.values(), children, strict=True)
            owner = {RECORD: f"{schema.name},{schema.branch_name}"}
            fields = [
                _field(
                    field.name, child.type, field.aliases, owner | _nullable(field) | _default_of(schema, field, child)
                )
                for field, child in pairs
            ]
            return new_column(pa.struct(fields) if fields else pa.bool_(), children)  # Parquet has no empty struct
        case "union":
            children = [inner(member, path) for member in schema.members]
            branches = {index: child for index, child in enumerate(children) if child.kind != "null"}
            fields = [_branch_field(branch, schema) for branch in branches.values()] or [pa.field("", pa.null())]
            return new_column(pa.struct(fields) if len(fields) > 1 else fields[0].type, children, list(branches))
        case "array":
            item = inner(schema.members[0], f"{path}[]")
            return new_column(pa.list_(item.type), [item])
        case "map":
            key = inner(Type("string"), path + "{}")
            value = inner(schema.members[0], path + "{}")
            return new_column(pa.map_(pa.string(), value.type), [key, value])
    return new_column(_scalar_type(schema))


def _scalar_type(schema: Type) -> pa.DataType:
    if notation(schema) == "decimal" and schema.properties["precision"] <= _DIGITS_MAX:
        return pa.decimal128(schema.properties["precision"], schema.properties.get("scale", 0))
    if schema.kind == "enum" or notation(schema) in ("decimal", "uuid"):
        return pa.string()
    plain = _PRIMITIVES.get(schema.kind, pa.binary(schema.size or -1))  # polars refuses the size 0
    return _TIMES.get((schema.kind, schema.logical_type), plain)


def _field(name: str, arrow_type: pa.DataType, aliases: Sequence[str], metadata: dict[bytes, Any]) -> pa.Field:
    return pa.field(name, arrow_type, metadata=metadata | {ALIASES: ",".join(aliases)} if aliases else metadata)


def _nullable(field: Field) -> dict[bytes, Any]:
    members = field.type.members if field.type.kind == "union" else [field.type]
    return {NULLABLE: "true"} if any(member.kind == "null" for member in members) else {}


def _default_of(record: Type, field: Field, column: _Column) -> dict[bytes, Any]:
    """Returns the metadata for a field's default, or none if its column cannot hold that."""
    if field.default is NO_DEFAULT or field.default is None:
        return {}
    try:
        default = column.decode(pa.array([_encoded_default(field, column.path)], pa.binary()))
    except InvalidRecordError:
        return {}
    names = [record.name, *(alias.rpartition(".")[2] for alias in record.aliases)]
    return {DEFAULT: pa.record_batch([default], [""]).serialize().to_pybytes(), DEFAULT_FOR: ",".join(names)}


def _encoded_default(field: Field, path: str) -> bytes:
    return AvroCodec(Type("record", path, fields={field.name: field})).encode({})


def _branch_field(branch: _Column, union: Type) -> pa.Field:
    """Returns the field for a union's branch.

    The name has a namespace only if another branch would have the same name.
    """
    name = branch.schema.name
    aliases = [alias.rpartition(".")[2] for alias in branch.schema.aliases]
    is_unique = sum((member.name or member.kind).lower() == name.lower() for member in union.members) == 1
    return _field(name if is_unique else branch.schema.branch_name, branch.type, aliases, {BRANCH: "true"})


def _node(column: _Column) -> Node:
    if column.logical:
        return _node(column.children[0])
    if column.kind == "json":
        return Texts(column.path, AvroCodec(column.schema).decode_at)
    if column.kind in ("int", "long", "enum"):
        return Longs(column.path, [])
    if column.kind in _CONTAINERS:
        return _CONTAINERS[column.kind](column.path, [_node(child) for child in column.children])
    return Spans(column.path, [], _SIZES.get(column.kind, column.schema.size))


def _array(column: _Column, node: Node, data: pa.Buffer) -> pa.Array:
    """Returns the values that a node has found in the data."""
    if not node.count or column.type == pa.null():
        return pa.nulls(node.count, column.type)
    if column.logical:
        return column.logical.decode(_array(column.children[0], node, data), column.path)
    if isinstance(node, Texts):
        return pa.array([json.dumps(value, ensure_ascii=False, separators=(",", ":")) for value in node.values])
    notes = _notes_of(node)
    arrays = [_array(child, child_node, data) for child, child_node in zip(column.children, node.children, strict=True)]
    if column.kind == "record":
        return pa.StructArray.from_arrays(arrays, type=column.type) if arrays else pa.repeat(True, node.count)
    if column.kind == "union":
        return _union_array(column, notes, arrays)
    try:
        if not arrays:
            return _validated(_scalar_array(column, notes, data))
        offsets = pa.concat_arrays([pa.array([0]), notes]).cast(pa.int32())
    except ValueError, IndexError, OverflowError:
        raise InvalidRecordError(f"{column.path} is not a valid {notation(column.schema) or column.kind}") from None
    lists = pa.ListArray.from_arrays(offsets, arrays[0])
    if column.kind == "array":
        return lists
    require(not has_repeated_keys(lists, arrays[0]), f"{column.path} has a key twice")
    return pa.MapArray.from_arrays(offsets, *arrays)


def _notes_of(node: Node) -> pa.Array:
    return pa.Array.from_buffers(pa.int64(), len(node.notes) // 8, [None, pa.py_buffer(node.notes.getvalue())])


def _spans(notes: pa.Array, data: pa.Buffer) -> pa.Array:
    """Returns the bytes of each value. `notes` has its start and its end in `data`."""
    values_and_gaps = pa.Array.from_buffers(pa.large_binary(), len(notes) - 1, [None, notes.buffers()[1], data])
    return values_and_gaps.take(pa.arange(0, len(notes), 2))


def _invalid_strings(column: _Column, node: Node, data: pa.Buffer) -> Iterator[tuple[int, str]]:
    """Yields the position in `data` and the path of each string that is not UTF-8, at any depth."""
    if column.logical:
        yield from _invalid_strings(column.children[0], node, data)
    elif column.kind == "string" and node.count:
        notes = _notes_of(node)
        starts = notes.take(pa.arange(0, len(notes), 2))
        is_invalid = pc.invert(are_utf8(_spans(notes, data)))
        for start in starts.filter(is_invalid).to_pylist():
            yield start, column.path
    else:
        for child, child_node in zip(column.children, node.children, strict=True):
            yield from _invalid_strings(child, child_node, data)


def _union_array(column: _Column, notes: pa.Array, arrays: list[pa.Array]) -> pa.Array:
    """Builds a union's values. `notes` has the branch of each row, and `arrays` has the values of each branch."""
    spread = []  # for each branch, an array of all rows, with null where a row has another branch
    for index in column.branches:
        is_chosen = pc.equal(notes, index)
        places = pc.subtract(pc.cumulative_sum(is_chosen.cast(pa.int64())), 1)
        spread.append(arrays[index].take(pc.if_else(is_chosen, places, None)))
    if len(spread) == 1:
        return spread[0]
    is_null = pc.invert(pc.is_in(notes, pa.array(column.branches)))
    return pa.StructArray.from_arrays(spread, type=column.type, mask=is_null)


def _scalar_array(column: _Column, notes: pa.Array, data: pa.Buffer) -> pa.Array:
    """Builds scalars. `notes` has the numbers themselves, or the start and the end of each value in `data`."""
    if column.kind == "enum":
        return pa.array(column.schema.symbols, pa.string()).take(notes)
    if column.kind in ("int", "long"):
        return notes.cast(_PRIMITIVES[column.kind]).view(column.type)
    raw = _spans(notes, data)
    if pa.types.is_decimal(column.type):
        items = [
            int.from_bytes(unscaled, signed=True).to_bytes(16, "little", signed=True) for unscaled in raw.to_pylist()
        ]
        return pa.array(items, pa.binary(16)).view(column.type)
    if notation(column.schema):
        return pa.array([shown(value, column.schema) for value in raw.to_pylist()], column.type)
    if column.kind == "boolean":
        return pa.array([False, True]).take(raw.cast(pa.binary(1)).view(pa.uint8()))
    if column.kind in ("float", "double"):
        return raw.cast(pa.binary(column.type.byte_width)).view(column.type)
    return raw.cast(pa.binary()).view(column.type) if column.kind == "string" else raw.cast(column.type)


def _validated(values: pa.Array) -> pa.Array:
    """Checks the values, and returns them.

    :raises ValueError: a text is not UTF-8, a time is not within a day, or a decimal has too many digits
    """
    values.validate(full=True)
    return values


def _encode_scalars(column: _Column, values: pa.Array) -> list[bytes]:
    schema = column.schema
    kind = column.kind
    if notation(schema) in ("decimal", "uuid"):
        raw = [raw_of(json_of(value, schema), schema) for value in values.to_pylist()]
    else:
        values = _validated(cast(values, column.type, column.path))
        if kind == "json":
            return [AvroCodec(schema).encode(parse_json(text)) for text in values.to_pylist()]
        if kind == "enum":
            return [write_varint(schema.symbols.index(symbol)) for symbol in values.to_pylist()]
        if kind in ("int", "long"):
            return list(map(write_varint, values.view(_PRIMITIVES[kind]).to_pylist()))
        if kind in ("boolean", "float", "double"):
            return list(map(_STRUCTS[kind].pack, values.to_pylist()))
        raw = values.cast(pa.binary()).to_pylist()
    if kind == "fixed" and set(map(len, raw)) != {schema.size}:
        raise ValueError
    return raw if kind == "fixed" else [write_varint(len(data)) + data for data in raw]


def _encode_records(column: _Column, values: pa.Array) -> list[bytes]:
    """Encodes an array of structs. A missing field gets its default, or null if it has none."""
    is_empty = values.type == column.type == pa.bool_() and not values.false_count
    given = {} if is_empty else fields_of(values, column.schema.fields, column.path)
    # For each field, its bytes in each row. The first list is for records without fields.
    parts = [[b""] * len(values)]
    for (name, field), child in zip(column.schema.fields.items(), column.children, strict=True):
        if name in given or field.default is NO_DEFAULT:
            parts.append(child.encode(given.get(name, pa.nulls(len(values)))))
        else:
            parts.append([_encoded_default(field, column.path)] * len(values))
    return list(map(b"".join, zip(*parts, strict=True)))


def _encode_lists(column: _Column, values: pa.Array) -> list[bytes]:
    lists = lists_of(values, column.path, is_map=column.kind == "map")
    arrays = lists.values.flatten() if column.kind == "map" else [lists.values]
    parts = [child.encode(array) for child, array in zip(column.children, arrays, strict=True)]
    items = map(b"".join, zip(*parts, strict=True))
    sizes = lists.value_lengths().to_pylist()
    return [
        b"".join((write_varint(size), *islice(items, size), _END_OF_BLOCKS)) if size else _END_OF_BLOCKS
        for size in sizes
    ]


def _encode_unions(column: _Column, values: pa.Array) -> list[bytes]:
    if values.null_count == len(values):
        return _encode_branches(column, {}, len(values))
    if len(column.branches) > 1 and pa.types.is_struct(values.type) and {*values.type.names} <= {*column.type.names}:
        fields = fields_of(values, column.type.names, column.path)
        given = {column.branches[column.type.get_field_index(name)]: array for name, array in fields.items()}
        return _encode_branches(column, given, len(values))
    errors = []  # any other column goes into one branch that takes it, preferably one of the same type
    for index in sorted(column.branches, key=lambda index: column.children[index].type != values.type):
        try:
            return _encode_branches(column, {index: values}, len(values))
        except InvalidRecordError as error:
            errors.append(str(error))
    raise InvalidRecordError(", or ".join(dict.fromkeys(errors))[:1000] or f"{column.path} must be null")


def _encode_branches(column: _Column, given: dict[int, pa.Array], count: int) -> list[bytes]:
    """Encodes `count` unions. `given` has an array for each branch's index, with null in the rows of other branches."""
    null = next((write_varint(index) for index, child in enumerate(column.children) if child.kind == "null"), b"")
    encoded = [null] * count
    for index, array in given.items():
        values = unpacked(array, column.children[index].type)
        rows = pc.indices_nonzero(values.is_valid())
        tag = write_varint(index)
        values = taken(values, rows) if values.null_count else values
        for row, item in zip(rows.to_pylist(), column.children[index].encode(values), strict=True):
            if encoded[row] != null:
                raise InvalidRecordError(f"{column.path} has values for two branches")
            encoded[row] = tag + item
    if not all(encoded):
        raise InvalidRecordError(f"{column.path} must not be null")
    return encoded


_ENCODERS: Final = {"record": _encode_records, "array": _encode_lists, "map": _encode_lists, "union": _encode_unions}


def _avro_type(arrow_type: pa.DataType, path: str) -> Any:
    if pa.types.is_dictionary(arrow_type):
        return _avro_type(arrow_type.value_type, path)
    if pa.types.is_timestamp(arrow_type):
        arrow_type = pa.timestamp("ms" if arrow_type.unit == "s" else arrow_type.unit, arrow_type.tz and "UTC")
    name = f"{path}_type" if "." in path else path  # a column may be called "string", and a type may not
    if pa.types.is_struct(arrow_type) and arrow_type.num_fields:
        return {"type": "record", "name": name, "fields": list(_avro_fields(arrow_type, path))}
    if pa.types.is_map(arrow_type) and _avro_type(arrow_type.key_type, path) == "string":
        return {"type": "map", "values": _optional(arrow_type.item_field, f"{path}.value")}
    if isinstance(arrow_type, LISTS):
        return {"type": "array", "items": _optional(arrow_type.value_field, f"{path}.item")}
    if pa.types.is_fixed_size_binary(arrow_type):
        return {"type": "fixed", "name": name, "size": arrow_type.byte_width}
    if arrow_type == pa.uuid():
        return {"type": "string", "logicalType": "uuid"}
    wider = _WIDER.get(arrow_type, arrow_type)
    if pa.types.is_decimal(wider) and 0 <= wider.scale <= wider.precision:
        return {"type": "bytes", "logicalType": "decimal", "precision": wider.precision, "scale": wider.scale}
    for kind, primitive_type in _PRIMITIVES.items():
        if primitive_type == wider:
            return kind
    for (kind, time_name), time_type in _TIMES.items():
        if time_type == wider:
            return {"type": kind, "logicalType": time_name}
    raise InvalidSchemaError(f"{path} has the type {arrow_type}, which Avro does not have. Cast it, or leave it out")


def _avro_fields(record: pa.StructType, path: str) -> Iterator[dict[str, Any]]:
    for field in record:
        if not (field.name.isascii() and field.name.isidentifier()) or record.get_field_index(field.name) < 0:
            rule = "Avro's names are unique, have only A-Z, a-z, 0-9 and _, and do not begin with a digit"
            raise InvalidSchemaError(f"{path} has the column {field.name!r}. Rename it: {rule}")
        default = {"default": None} if field.nullable else {}
        yield {"name": field.name, "type": _optional(field, f"{path}.{field.name}"), **default}


def _optional(field: pa.Field, path: str) -> Any:
    avro_type = _avro_type(field.type, path)
    return ["null", avro_type] if field.nullable and avro_type != "null" else avro_type
