"""The JSON of Kafka Connect's JsonConverter, in which each record is an object of its `schema` and its `payload`."""

import base64
import binascii
import json
import re
from collections.abc import Callable
from decimal import Decimal
from functools import partial
from typing import Any, Final, NamedTuple, override

import pyarrow as pa

from ...base.exact_json import NUMBER_CLASSES
from ...client.serialization.models.semantic_types import DECIMAL
from ...schemas.schema import InvalidRecordError, InvalidSchemaError
from .casts import has_repeated_keys, map_items, require
from .connect_types import logical_type, unscaled_bytes
from .json_reader import JsonReader
from .json_types import DEPTH_MAX, Part, are_column_names
from .json_values import array_of, converted

START: Final = r'\A\s*\{\s*"schema"\s*:\s*'
"""The pattern for what comes before the schema."""
_START: Final = re.compile(START, re.ASCII)
_BETWEEN: Final = re.compile(r'\s*,\s*"payload"\s*:', re.ASCII)
_SCALARS: Final = {
    "int8": ("integer", pa.int8()),
    "int16": ("integer", pa.int16()),
    "int32": ("integer", pa.int32()),
    "int64": ("integer", pa.int64()),
    "float": ("number", pa.float32()),
    "double": ("number", pa.float64()),
    "boolean": ("boolean", pa.bool_()),
    "string": ("string", pa.string()),
}
_TYPES: Final = (*_SCALARS, "bytes", "array", "map", "struct")
_NOT_FINITE: Final = ("NaN", "Infinity", "-Infinity")


def head_of(record: bytes) -> bytes | None:
    """Returns the bytes before the payload, or None if the record does not begin with a schema of Connect."""
    text = record.decode("latin-1")  # so that each character is one byte
    if not (start := _START.match(text)):
        return None
    try:
        schema, schema_end = json.JSONDecoder().raw_decode(text, start.end())
    except ValueError, RecursionError:
        return None
    between = _BETWEEN.match(text, schema_end)
    is_schema = isinstance(schema, dict) and schema.get("type") in _TYPES
    return record[: between.end()] if between and is_schema else None


class _Place(NamedTuple):
    """How the values at one place in a schema are read."""

    part: Part
    """What JSON has."""
    type: pa.DataType
    convert: Callable[[pa.Array], pa.Array] = lambda values: values


class ConnectJson(JsonReader):
    """Decodes the payloads of one schema.

    :param head: from `head_of`
    :raises InvalidSchemaError: the schema cannot be used
    """

    def __init__(self, head: bytes) -> None:
        try:
            self._place = _place(json.loads(head + b"null}")["schema"], "payload", level=0)
        except (KeyError, TypeError, ValueError, AttributeError, RecursionError) as error:
            if isinstance(error, InvalidSchemaError):
                raise
            raise InvalidSchemaError("it is not a valid schema of Kafka Connect") from None
        super().__init__(self._place.part)
        self.type = self._place.type

    @override
    def _row(self, value: Any) -> Any:
        return converted(value, self._root)

    @override
    def _from_rows(self, rows: list[Any]) -> pa.Array:
        return self._place.convert(array_of(rows, self._root))

    @override
    def _from_fast(self, values: pa.Array) -> pa.Array:
        return self._place.convert(values)


def _place(schema: dict[str, Any], path: str, level: int) -> _Place:
    if level > DEPTH_MAX:
        raise InvalidSchemaError(f"{path} is nested more than {DEPTH_MAX} levels deep")
    wire = _wire_place(schema, path, level)
    logical = logical_type(schema.get("name"), schema.get("parameters"), wire.type)
    if logical is None:
        return wire
    if schema["name"] == DECIMAL:
        wire.part.other_form = partial(_numeric_decimal, scale=int(schema["parameters"]["scale"]))
    return _Place(wire.part, logical.type, lambda values: logical.decode(wire.convert(values), path))


def _wire_place(schema: dict[str, Any], path: str, level: int) -> _Place:
    inner = partial(_place, level=level + 1)
    match schema["type"]:
        case "struct":
            fields = {field["field"]: inner(field, f"{path}.{field['field']}") for field in schema["fields"]}
            if len(fields) < len(schema["fields"]) or (fields and not are_column_names(fields, is_nested=level > 0)):
                raise InvalidSchemaError(f"{path} needs names that differ by more than case")
            return _struct(fields, path)
        case "array":
            return _array(inner(schema["items"], f"{path}[]"), path)
        case "map":
            return _map(inner(schema["keys"], path + "{}"), inner(schema["values"], path + "{}"), schema, path)
        case "bytes":
            return _Place(Part(path, "string"), pa.binary(), partial(_from_base64, path=path))
    kind, arrow_type = _SCALARS[schema["type"]]
    return _Place(Part(path, kind, arrow_type, other_form=_not_finite if kind == "number" else None), arrow_type)


def _struct(fields: dict[str, _Place], path: str) -> _Place:
    if not fields:  # Parquet has no empty struct
        return _Place(Part(path, "boolean", pa.bool_(), other_form=lambda value: value == {} or None), pa.bool_())
    children = {name: place.part for name, place in fields.items()}
    wire_type = pa.struct({name: part.type for name, part in children.items()})
    arrow_type = pa.struct({name: place.type for name, place in fields.items()})

    def convert(values: pa.StructArray) -> pa.Array:
        if values.null_count == len(values):  # as `before` is in most of Debezium's events
            return pa.nulls(len(values), arrow_type)
        arrays = [place.convert(array) for place, array in zip(fields.values(), values.flatten(), strict=True)]
        return pa.StructArray.from_arrays(arrays, type=arrow_type, mask=values.is_null())

    return _Place(Part(path, "object", wire_type, children), arrow_type, convert)


def _array(item: _Place, path: str) -> _Place:
    part = Part(path, "array", pa.list_(item.part.type), {"item": item.part})
    return _Place(part, pa.list_(item.type), lambda lists: map_items(lists, 1, item.convert))


def _map(key: _Place, value: _Place, schema: dict[str, Any], path: str) -> _Place:
    """Returns the place of a map, which is an object if its keys are strings, and otherwise a list of pairs."""
    if pa.types.is_nested(key.type):
        raise InvalidSchemaError(f"{path} must have keys that are scalars")
    if schema["keys"]["type"] == "string":
        part = Part(path, "map", pa.map_(pa.string(), value.part.type), {"item": value.part})
    else:
        pair = _struct({"key": key, "value": value}, path).part
        pair.other_form = partial(_pair, part=pair)
        part = Part(path, "array", pa.list_(pair.type), {"item": pair})

    def convert(maps: pa.ListArray) -> pa.Array:
        keys, values = maps.values.flatten()
        require(not keys.null_count, f"{path} has a key that is null")
        require(not has_repeated_keys(pa.ListArray.from_arrays(maps.offsets, keys), keys), f"{path} has a key twice")
        return pa.MapArray.from_arrays(maps.offsets, key.convert(keys), value.convert(values), mask=maps.is_null())

    return _Place(part, pa.map_(key.type, value.type), convert)


def _pair(entry: Any, part: Part) -> Any:
    if isinstance(entry, list) and len(entry) == 2:
        return converted(dict(zip(("key", "value"), entry, strict=True)), part)
    return None


def _not_finite(value: Any) -> float | None:
    return float(value) if value in _NOT_FINITE else None


def _numeric_decimal(value: Any, scale: int) -> str | None:
    """Returns the usual form of a decimal that was written with `decimal.format=NUMERIC`."""
    return base64.b64encode(unscaled_bytes(Decimal(value), scale)).decode() if type(value) in NUMBER_CLASSES else None


def _from_base64(texts: pa.Array, path: str) -> pa.Array:
    decode = binascii.a2b_base64
    try:
        values = [None if text is None else decode(text, strict_mode=True) for text in texts.to_pylist()]
        return pa.array(values, pa.binary())
    except ValueError:
        raise InvalidRecordError(f"{path} is not valid Base64") from None
