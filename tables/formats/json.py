"""JSON records as Arrow arrays, and back.

pyarrow's reader is fast, but refuses some valid records and rounds large integers. So it only gets the first try, and
Python's parser decides about every batch for which that fails. Reading checks types; writing checks the whole schema.
"""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json

from ...schemas.json_schema.document import Document
from ...schemas.json_schema.graph import load
from ...schemas.json_schema.records import JsonCodec
from ...schemas.schema import InvalidRecordError, Schema, SchemaType
from .json_types import BAD_NAME, DEPTH_MAX, LISTS, STRINGS, TEXT, Part, are_column_names, json_schema_of, root_part

_EXTRA: Final = "_extra"
"""The field for all properties that an open schema allows but does not name, as JSON text."""
_FAST_RECORDS_MIN: Final = 8
_INFERRED_FIELDS_MAX: Final = 1000
_NUMBERS: Final = ("integer", "number")
_quote: Final = json.JSONEncoder(ensure_ascii=False).encode


def columns(schema: Schema, message: Sequence[int] = (0,)) -> JsonColumns:
    """:raises InvalidSchemaError: the schema cannot be used"""
    return JsonColumns(schema)


def columns_of_type(arrow_type: pa.DataType) -> JsonColumns:
    """For records without a schema. :raises InvalidSchemaError: JSON has no such type"""
    return JsonColumns(schema_for(arrow_type, "$"), arrow_type)


def schema_for(arrow_type: pa.DataType, name: str) -> Schema:
    """Its objects are closed, so that a later version can add fields. :raises InvalidSchemaError: JSON lacks a type"""
    head = {"$schema": "http://json-schema.org/draft-07/schema#", "title": name}
    return Schema(SchemaType.JSON, json.dumps(head | json_schema_of(pa.field(name, arrow_type), name)))


def infer(values: pa.BinaryArray) -> pa.DataType | None:
    """Returns a struct if at least half of the values are JSON objects. Fields of mixed or unknown type are text."""
    objects = []
    for data in (sample := values.drop_null().to_pylist()):
        with suppress(InvalidRecordError):
            if isinstance(value := _parse(data, "$"), dict) and not any(map(BAD_NAME.search, value)):
                objects.append(value)
    found = _inferred("", objects, 0).type
    return found if pa.types.is_struct(found) and 2 * len(objects) >= len(sample) else None


class JsonColumns:
    """The `Columns` of a JSON Schema."""

    def __init__(self, schema: Schema, arrow_type: pa.DataType | None = None) -> None:
        document = Document(schema)
        graph = load(document, document.likely_draft)
        self._codec = JsonCodec(graph, document.name)
        self._root = root = root_part(graph, document.name, 3000 + len(schema.text) // 5)
        self._has_rules = any(each.has_rules for each in root.walk())
        self._has_extra = root.kind == "object" and _EXTRA not in root.children and any(p.is_open for p in root.walk())
        if self._has_extra:
            arrow_type = pa.struct([*root.type, pa.field(_EXTRA, pa.string(), metadata=TEXT)])
        self.type = root.type if arrow_type is None else arrow_type
        self._fast_type, self._parsed_type = _read_type(root, is_fast=True), _read_type(root, is_fast=False)

    def decode(self, data: pa.BinaryArray) -> pa.Array:
        """:raises InvalidRecordError: at least one record is not JSON, does not fit, or would change"""
        try:
            array, extras = self._read_fast(data), pa.nulls(len(data), pa.string())
            if array is None:
                array, extras = self._read_exactly(data)
            if self._has_extra:
                return pa.StructArray.from_arrays([*array.flatten(), extras], fields=self.type, mask=array.is_null())
            return array.cast(self.type)
        except (pa.ArrowInvalid, UnicodeError, RecursionError):
            problem = "has a value that its column cannot hold, half of a surrogate pair, or too many levels"
            raise InvalidRecordError(f"{self._root.path} {problem}") from None

    def encode(self, values: pa.Array) -> Sequence[bytes]:
        """:raises InvalidRecordError: at least one value does not fit, or would change"""
        if self._has_extra and pa.types.is_struct(values.type) and _EXTRA in values.type.names:
            fields = dict(zip(values.type.names, values.flatten(), strict=True))
            if fields.pop(_EXTRA).null_count < len(values):
                raise InvalidRecordError(f"{_EXTRA} cannot be written. Add its fields to the schema, or drop it")
            values = pa.StructArray.from_arrays([*fields.values()], [*fields], mask=values.is_null())
        records: list[bytes] = _or_null(_texts(values, self._root), self._root).cast(pa.binary()).to_pylist()
        for record in records if self._has_rules else ():
            self._codec.decode(record)
        return records

    def _read_fast(self, data: pa.BinaryArray) -> pa.Array | None:
        if len(data) < _FAST_RECORDS_MIN or self._root.kind != "object":
            return None
        with suppress(pa.ArrowException, InvalidRecordError):
            texts = pc.ascii_trim(data.cast(pa.string()), " \t\r\n")
            # No JSON value contains "}\n{". So each record is at least one row, and the count shows that it is one.
            if pc.all(pc.and_(pc.starts_with(texts, "{"), pc.ends_with(texts, "}"))).as_py():
                lines = pc.binary_join(pa.ListArray.from_arrays([0, len(texts)], texts), "\n")[0].as_buffer()
                table = pyarrow.json.read_json(
                    pa.BufferReader(lines),
                    pyarrow.json.ReadOptions(use_threads=False, block_size=lines.size + 1),
                    pyarrow.json.ParseOptions(pa.schema(self._fast_type), unexpected_field_behavior="error"),
                )
                if table.num_rows == len(data):
                    return _finish(table.to_struct_array().combine_chunks(), self._root, is_fast=True)
        return None

    def _read_exactly(self, data: pa.BinaryArray) -> tuple[pa.Array, pa.Array]:
        rows, extras, root = [], [], self._root
        for record in data.to_pylist():
            extra: dict[Any, Any] = {}
            if (value := _parse(record, root.path)) is None and not root.is_nullable:
                raise InvalidRecordError(f"{root.path} is null")
            rows.append(_convert(value, root, (), extra if self._has_extra else None))
            extras.append(_dump(extra) if extra else None)
        return _finish(pa.array(rows, self._parsed_type), root, is_fast=False), pa.array(extras, pa.string())


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(pairs)) < len(pairs):
        raise KeyError
    return found


_DECODER: Final = json.JSONDecoder(object_pairs_hook=_object, parse_float=Decimal, parse_constant=Decimal)


def _parse(data: bytes, path: str) -> Any:
    """Fractions become decimals, so that nothing is rounded yet. It accepts NaN, which Python's producers write."""
    try:
        return _DECODER.decode(data.decode().removeprefix("\ufeff"))
    except json.JSONDecodeError as error:
        raise InvalidRecordError(f"{path} is not valid JSON, from character {error.pos + 1}") from None
    except KeyError:
        raise InvalidRecordError(f"{path} has an object in which a name occurs twice") from None
    except (ValueError, ArithmeticError, RecursionError):
        raise InvalidRecordError(f"{path} is not UTF-8, is nested too deeply, or has a huge number") from None


def _dump(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ",".join([f"{_dump(str(name))}:{_dump(each)}" for name, each in value.items()]) + "}"
    if isinstance(value, list):
        return f"[{','.join(map(_dump, value))}]"
    # Half of a surrogate pair becomes its escape again.
    return str(value) if type(value) in (int, Decimal) else _quote(value).encode(errors="backslashreplace").decode()


def _inferred(name: str, values: list[Any], depth: int) -> pa.Field:
    values = [each for each in values if each is not None]
    kinds = set(map(type, values))
    if kinds == {dict} and depth < DEPTH_MAX:
        fields: dict[str, list[Any]] = {}
        for value in values:
            for key, each in value.items():
                fields.setdefault(key, []).append(each)
        if len(fields) <= _INFERRED_FIELDS_MAX and are_column_names(fields, is_nested=depth > 0):
            return pa.field(name, pa.struct([_inferred(key, each, depth + 1) for key, each in fields.items()]))
    elif kinds == {list} and depth < DEPTH_MAX:
        return pa.field(name, pa.list_(_inferred("item", [each for value in values for each in value], depth + 1)))
    elif kinds in ({str}, {bool}):
        return pa.field(name, pa.string() if str in kinds else pa.bool_())
    elif kinds and kinds <= {int, Decimal}:
        of = pa.int64() if kinds == {int} else pa.float64()
        if all(_number(each, of) is not None for each in values):
            return pa.field(name, of)
    return pa.field(name, pa.string(), metadata=TEXT)


def _number(value: int | Decimal, of: pa.DataType) -> int | float | Decimal | None:
    """Returns None if the type cannot hold the value."""
    if pa.types.is_floating(of):
        number = float(exact := Decimal(value))
        if isinstance(value, int):  # JavaScript writes a large double as its shortest digits, filled up with zeros
            return number if number == value or Decimal(repr(number)) == value else None
        return number if math.isfinite(number) or not exact.is_finite() else None
    if isinstance(value, Decimal) and not (value.is_finite() and (value.is_zero() or abs(value.adjusted()) < 99)):
        return None
    if pa.types.is_decimal(of):
        scaled, rest = divmod((ratio := value.as_integer_ratio())[0] * 10**of.scale, ratio[1])
        return None if rest or abs(scaled) >= 10**of.precision else Decimal(f"{scaled}e-{of.scale}")
    lowest = -(2**63) if pa.types.is_signed_integer(of) else 0
    return int(value) if lowest <= value < lowest + 2**64 and value == int(value) else None


def _convert(value: Any, part: Part, place: tuple[Any, ...], extra: dict[Any, Any] | None) -> Any:
    """Returns what pyarrow takes for a parsed value, and adds the properties that the schema lacks to `extra`."""
    kind = type(value)
    if value is None or (kind is str and part.kind == "string") or (kind is bool and part.kind == "boolean"):
        return value
    if part.kind == "text":
        return _dump(value)
    if kind is dict and part.kind == "object":
        for name in [name for name in value if name not in part.children]:
            if extra is None or not part.is_open:
                raise InvalidRecordError(f"{part.path} has the field {name[:100]!r}, which its schema lacks")
            target = extra
            for step in place:
                target = target.setdefault(step, {})
            target[name] = value.pop(name)
        return {name: _convert(each, part.children[name], (*place, name), extra) for name, each in value.items()}
    if kind is dict and part.kind == "map":
        return [(key, _convert(each, part.children["item"], (*place, key), extra)) for key, each in value.items()]
    if kind is list and part.kind == "array":
        return [_convert(each, part.children["item"], (*place, index), extra) for index, each in enumerate(value)]
    if kind in (int, Decimal) and part.kind in _NUMBERS and (number := _number(value, part.type)) is not None:
        return number
    raise InvalidRecordError(f"{part.path} has a value that does not fit the type {part.type}")


def _read_type(part: Part, *, is_fast: bool) -> pa.DataType:
    """Times are read as strings. pyarrow's reader may find only null where it cannot be trusted."""
    if is_fast and (part.kind in ("text", "map") or pa.types.is_decimal(part.type)):
        return pa.null()
    inner = {name: _read_type(each, is_fast=is_fast) for name, each in part.children.items()}
    if part.kind == "object":
        return pa.struct(inner)
    if inner:
        return pa.map_(pa.string(), inner["item"]) if part.kind == "map" else pa.list_(inner["item"])
    return pa.string() if part.kind == "string" else part.type


def _finish(array: pa.Array, part: Part, *, is_fast: bool) -> pa.Array:
    """Turns a new array of `_read_type` into one of the part's type."""
    if array.null_count == len(array):
        return pa.nulls(len(array), part.type)
    if part.kind == "object":
        fields = [_finish(*each, is_fast=is_fast) for each in zip(array.flatten(), part.children.values(), strict=True)]
        return pa.StructArray.from_arrays(fields, fields=part.type, mask=array.is_null())
    if part.children:
        is_map = part.kind == "map"
        items = _finish(array.items if is_map else array.values, part.children["item"], is_fast=is_fast)
        inner = (array.keys, items) if is_map else (items,)
        return type(array).from_arrays(array.offsets, *inner, type=part.type, mask=array.is_null())
    if is_fast and pa.types.is_floating(part.type) and pc.max(pc.abs(array)).as_py() >= 2**53:
        raise InvalidRecordError(f"{part.path} may have been rounded")
    with suppress(pa.ArrowInvalid):
        return array.cast(part.type)
    try:  # RFC 3339 also allows small letters, and any number of digits
        return pc.replace_substring_regex(pc.ascii_upper(array), r"(\.\d{6})\d+", r"\1").cast(part.type)
    except pa.ArrowInvalid:
        raise InvalidRecordError(f"{part.path} is not a valid {_family(part.type)} in the form of RFC 3339") from None


def _family(of: pa.DataType) -> str:
    """Values are converted only within a family."""
    if pa.types.is_integer(of) or pa.types.is_floating(of) or pa.types.is_decimal(of):
        return "number"
    if pa.types.is_timestamp(of) or pa.types.is_date(of):
        return "time with a zone" if getattr(of, "tz", None) else "date or local time"
    return "string" if of in STRINGS else str(of)


def _join(*pieces: Any) -> pa.Array:
    return pc.binary_join_element_wise(*pieces, "")


def _or_null(texts: pa.Array, part: Part, parents: pa.Array | None = None) -> pa.Array:
    if not part.is_nullable and texts.null_count > (0 if parents is None else parents.null_count):
        raise InvalidRecordError(f"{part.path} is missing or null, which its schema does not allow")
    return texts.fill_null("null")


def _texts(array: pa.Array, part: Part) -> pa.Array:
    """Returns the JSON text of each value, and null for null."""
    if array.null_count == len(array):
        return pa.nulls(len(array), pa.string())
    if pa.types.is_dictionary(array.type):
        entries = array.dictionary.cast(pa.string()) if array.dictionary.type in STRINGS else array.dictionary
        return _texts(entries.take(array.indices), part)
    if part.kind == "text" and array.type in STRINGS:
        texts = array.cast(pa.large_binary()).to_pylist()
        return pa.array([None if each is None else _dump(_parse(each, part.path)) for each in texts], pa.string())
    if part.kind == "object" and pa.types.is_struct(array.type):
        return _object_texts(array, part)
    if part.kind == "array" and isinstance(array.type, LISTS):
        item = part.children["item"]
        return _join("[", _grouped(_or_null(_texts(array.flatten(), item), item), array), "]")
    if part.kind == "map" and pa.types.is_map(array.type):
        array, item = array.cast(pa.list_(array.type.field(0))), part.children["item"]
        keys, values = array.flatten().flatten()
        keys = _texts(keys, Part(part.path, "string"))
        owners = pc.list_parent_indices(pc.if_else(array.is_valid(), array, None)).cast(pa.string())
        if pc.count_distinct(_join(owners, keys)).as_py() < len(keys):
            raise InvalidRecordError(f"{part.path} has a key twice")
        return _join("{", _grouped(_join(keys, ":", _or_null(_texts(values, item), item)), array), "}")
    with suppress(pa.ArrowInvalid, pa.ArrowNotImplementedError):
        if part.kind != "text" and (texts := _scalar_texts(array, part.type)) is not None:
            return texts
    wanted = "a string with JSON text" if part.kind == "text" else part.type
    raise InvalidRecordError(f"{part.path} ({array.type}) has a value that JSON cannot hold as {wanted}")


def _grouped(items: pa.Array, lists: pa.Array) -> pa.Array:
    ends = pc.cumulative_sum(pc.list_value_length(lists).fill_null(0)).cast(pa.int32())
    offsets = pa.concat_arrays([pa.array([0], pa.int32()), ends])
    return pc.binary_join(pa.ListArray.from_arrays(offsets, items, mask=lists.is_null()), ",")


def _object_texts(array: pa.StructArray, part: Part) -> pa.Array:
    """A null is left out if the schema does not allow it."""
    fields, members = dict(zip(array.type.names, array.flatten(), strict=True)), []
    if len(fields) < array.type.num_fields:
        raise InvalidRecordError(f"{part.path} has two fields with the same name")
    for name in fields.keys() - part.children.keys():
        raise InvalidRecordError(f"{part.path} has the field {name!r}, which its schema lacks")
    for name, child in part.children.items():
        if name in fields or name in part.required:
            texts = _texts(fields.get(name, pa.nulls(len(array))), child)
            texts = _or_null(texts, child, array) if name in part.required or child.is_nullable else texts
            members.append(_join(f",{_quote(name)}:", texts).fill_null(""))
    inside = pc.ascii_ltrim(_join(pc.if_else(array.is_valid(), "", None), *members), ",")
    return _join("{", inside, "}")


def _scalar_texts(array: pa.Array, of: pa.DataType) -> pa.Array | None:
    """Returns None if a value would change."""
    if array.type in STRINGS and pa.types.is_temporal(of):
        array = array.cast(pa.string()).cast(of)
    if _family(array.type) != _family(of):
        return None
    converted = array.cast(of)
    if of == pa.string():
        if pc.any(pc.match_substring_regex(converted, r'["\\\x00-\x1f]')).as_py():
            return pa.array([None if each is None else _quote(each) for each in converted.to_pylist()], of)
        return _join('"', converted, '"')
    if pa.types.is_decimal(array.type) and pa.types.is_floating(of):  # the direct cast is not the nearest double
        converted = array.cast(pa.string()).cast(of)
    back = converted.cast(pa.string()) if pa.types.is_decimal(array.type) else converted
    if not back.cast(array.type).equals(array):  # also for NaN
        return None
    if pa.types.is_temporal(of):
        texts = converted.cast(pa.timestamp("us") if pa.types.is_timestamp(of) else of).cast(pa.string())
        if not pc.all(pc.match_substring_regex(texts, r"^\d{4}-")).as_py():
            return None
        return _join('"', pc.replace_substring(texts, " ", "T"), 'Z"' if getattr(of, "tz", None) else '"')
    texts = converted.cast(pa.string())
    if pa.types.is_floating(of):
        texts = pc.if_else(pc.ascii_is_decimal(pc.ascii_ltrim(texts, "-")), _join(texts, ".0"), texts)
        return texts if pc.all(pc.is_finite(converted)).as_py() else None
    return texts
