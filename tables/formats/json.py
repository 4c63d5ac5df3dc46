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
from .casts import cast, family, fields_of, lists_of, require, unpacked
from .json_types import BAD_NAME, DEPTH_MAX, TEXT, Part, are_column_names, json_schema_of, root_part

_EXTRA: Final = "_extra"
"""The field for all properties that an open schema allows but does not name, as JSON text."""
_FAST_RECORDS_MIN: Final = 8
_INFERRED_FIELDS_MAX: Final = 1000
_TEXT_DEPTH_MAX: Final = 400
"""Python's own limit on recursion would refuse different records in each version."""
_NUMBERS: Final = ("integer", "number")
_quote: Final = json.JSONEncoder(ensure_ascii=False).encode


def columns(schema: Schema, message: Sequence[int] = (0,), timezone: str | None = None) -> JsonColumns:
    """Returns the converter for a schema's records.

    :raises InvalidSchemaError: the schema cannot be used
    """
    return JsonColumns(schema, None, timezone)


def columns_of_type(arrow_type: pa.DataType, timezone: str | None = None) -> JsonColumns:
    """Returns the converter for records without a schema.

    :raises InvalidSchemaError: JSON has no such type
    """
    has_views = ": string_view" in str(arrow_type)  # as in polars. Arrow cannot reorder them, so the usual types apply.
    return JsonColumns(schema_for(arrow_type, "$"), None if has_views else arrow_type, timezone)


def schema_for(arrow_type: pa.DataType, name: str) -> Schema:
    """Returns a schema for a type. Its objects are closed, so that a later version can add fields.

    :raises InvalidSchemaError: JSON lacks a type
    """
    head = {"$schema": "http://json-schema.org/draft-07/schema#", "title": name}
    return Schema(SchemaType.JSON, json.dumps(head | json_schema_of(pa.field(name, arrow_type), name)))


def infer(values: pa.BinaryArray) -> pa.DataType | None:
    """Returns a struct if at least half of the values are JSON objects. Fields of mixed or unknown type are text."""
    objects = []
    sample = values.drop_null().to_pylist()
    for data in sample:
        with suppress(InvalidRecordError):
            value = _parse(data, "$")
            if isinstance(value, dict) and not any(map(BAD_NAME.search, value)):
                objects.append(value)
    arrow_type = _inferred("", objects, 0).type
    return arrow_type if pa.types.is_struct(arrow_type) and 2 * len(objects) >= len(sample) else None


class JsonColumns:
    """The `Columns` of a JSON Schema."""

    def __init__(self, schema: Schema, arrow_type: pa.DataType | None, timezone: str | None) -> None:
        document = Document(schema)
        graph = load(document, document.likely_draft)
        self._codec = JsonCodec(graph, document.name)
        root = root_part(graph, document.name, parts_max=3000 + len(schema.text) // 5)
        self._root = root
        parts = root.walk()
        for part in parts:
            part.timezone = timezone
        self._has_rules = any(part.has_rules for part in parts)
        self._has_extra = root.kind == "object" and _EXTRA not in root.children and any(part.is_open for part in parts)
        if self._has_extra:
            arrow_type = pa.struct([*root.type, pa.field(_EXTRA, pa.string(), metadata=TEXT)])
        self.type = root.type if arrow_type is None else arrow_type
        self._fast_type = _read_type(root, is_fast=True)
        self._parsed_type = _read_type(root, is_fast=False)

    def decode(self, data: pa.BinaryArray) -> pa.Array:
        """Returns one value of `type` for each record.

        :raises InvalidRecordError: at least one record is not JSON, does not fit, or would change
        """
        try:
            array = self._read_fast(data)
            extras = pa.nulls(len(data), pa.string())
            if array is None:
                array, extras = self._read_exactly(data)
            if self._has_extra:
                return pa.StructArray.from_arrays([*array.flatten(), extras], fields=self.type, mask=array.is_null())
            return array.cast(self.type)
        except (pa.ArrowInvalid, UnicodeError, RecursionError):
            problem = "has a value that its column cannot hold, half of a surrogate pair, or too many levels"
            raise InvalidRecordError(f"{self._root.path} {problem}") from None

    def encode(self, values: pa.Array) -> Sequence[bytes]:
        """Returns the JSON of each value.

        :raises InvalidRecordError: at least one value does not fit, or would change
        """
        if self._has_extra and pa.types.is_struct(values.type) and _EXTRA in values.type.names:
            fields = dict(zip(values.type.names, values.flatten(), strict=True))
            if fields.pop(_EXTRA).null_count < len(values):
                raise InvalidRecordError(f"{_EXTRA} cannot be written. Add its fields to the schema, or drop it")
            values = pa.StructArray.from_arrays([*fields.values()], [*fields], mask=values.is_null())
        texts = _or_null(_texts(values, self._root), self._root)
        records: list[bytes] = texts.cast(pa.binary()).to_pylist()
        if self._has_rules:
            for record in records:
                self._codec.decode(record)  # checks it against the whole schema
        return records

    def _read_fast(self, data: pa.BinaryArray) -> pa.Array | None:
        """Reads the records with pyarrow's reader. Returns None if Python's parser must decide."""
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
        """Reads the records with Python's parser. Returns their values, and the JSON texts for the column `_extra`."""
        root = self._root
        rows = []
        extras = []
        for record in data.to_pylist():
            extra: dict[Any, Any] = {}
            value = _parse(record, root.path)
            if value is None and not root.is_nullable:
                raise InvalidRecordError(f"{root.path} is null")
            rows.append(_convert(value, root, (), extra if self._has_extra else None))
            extras.append(_dump(extra) if extra else None)
        return _finish(pa.array(rows, self._parsed_type), root, is_fast=False), pa.array(extras, pa.string())


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        raise KeyError
    return members


_DECODER: Final = json.JSONDecoder(object_pairs_hook=_object, parse_float=Decimal, parse_constant=Decimal)


def _parse(data: bytes, path: str) -> Any:
    """Parses JSON, with fractions as decimals so that nothing is rounded yet. It accepts NaN, which Python writes."""
    try:
        return _DECODER.decode(data.decode().removeprefix("\ufeff"))
    except json.JSONDecodeError as error:
        raise InvalidRecordError(f"{path} is not valid JSON, from character {error.pos + 1}") from None
    except KeyError:
        raise InvalidRecordError(f"{path} has an object in which a name occurs twice") from None
    except (ValueError, ArithmeticError, RecursionError):
        raise InvalidRecordError(f"{path} is not UTF-8, is nested too deeply, or has a huge number") from None


def _dump(value: Any, depth: int = 0) -> str:
    if depth > _TEXT_DEPTH_MAX:
        raise InvalidRecordError(f"a JSON value has more than {_TEXT_DEPTH_MAX} levels")
    if isinstance(value, dict):
        members = [f"{_dump(str(name))}:{_dump(member, depth + 1)}" for name, member in value.items()]
        return "{" + ",".join(members) + "}"
    if isinstance(value, list):
        return "[" + ",".join([_dump(element, depth + 1) for element in value]) + "]"
    if type(value) in (int, Decimal):
        return str(value)
    return _quote(value).encode(errors="backslashreplace").decode()  # half of a surrogate pair becomes its escape again


def _inferred(name: str, values: list[Any], depth: int) -> pa.Field:
    """Returns a field whose type can hold all of these parsed values."""
    values = [value for value in values if value is not None]
    kinds = set(map(type, values))
    if kinds == {dict} and depth < DEPTH_MAX:
        fields: dict[str, list[Any]] = {}
        for value in values:
            for key, member in value.items():
                fields.setdefault(key, []).append(member)
        if len(fields) <= _INFERRED_FIELDS_MAX and are_column_names(fields, is_nested=depth > 0):
            return pa.field(name, pa.struct([_inferred(key, members, depth + 1) for key, members in fields.items()]))
    elif kinds == {list} and depth < DEPTH_MAX:
        items = [item for value in values for item in value]
        return pa.field(name, pa.list_(_inferred("item", items, depth + 1)))
    elif kinds in ({str}, {bool}):
        return pa.field(name, pa.string() if str in kinds else pa.bool_())
    elif kinds and kinds <= {int, Decimal}:
        arrow_type = pa.int64() if kinds == {int} else pa.float64()
        if all(_number(number, arrow_type) is not None for number in values):
            return pa.field(name, arrow_type)
    return pa.field(name, pa.string(), metadata=TEXT)


def _number(value: int | Decimal, arrow_type: pa.DataType) -> int | float | Decimal | None:
    """Converts a number for an Arrow type. Returns None if the type cannot hold it."""
    if pa.types.is_floating(arrow_type):
        exact = Decimal(value)
        number = float(exact)
        if isinstance(value, int):  # JavaScript writes a large double as its shortest digits, filled up with zeros
            return number if number == value or Decimal(repr(number)) == value else None
        return number if math.isfinite(number) or not exact.is_finite() else None
    if isinstance(value, Decimal) and not (value.is_finite() and (value.is_zero() or abs(value.adjusted()) < 99)):
        return None
    if pa.types.is_decimal(arrow_type):
        numerator, denominator = value.as_integer_ratio()
        scaled, rest = divmod(numerator * 10**arrow_type.scale, denominator)
        return None if rest or abs(scaled) >= 10**arrow_type.precision else Decimal(f"{scaled}e-{arrow_type.scale}")
    lowest = -(2**63) if pa.types.is_signed_integer(arrow_type) else 0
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
        return {name: _convert(member, part.children[name], (*place, name), extra) for name, member in value.items()}
    if kind is dict and part.kind == "map":
        return [(key, _convert(member, part.children["item"], (*place, key), extra)) for key, member in value.items()]
    if kind is list and part.kind == "array":
        return [_convert(item, part.children["item"], (*place, index), extra) for index, item in enumerate(value)]
    if kind in (int, Decimal) and part.kind in _NUMBERS and (number := _number(value, part.type)) is not None:
        return number
    raise InvalidRecordError(f"{part.path} has a value that does not fit the type {part.type}")


def _read_type(part: Part, *, is_fast: bool) -> pa.DataType:
    """Returns the type in which a part is first read.

    Times are read as strings. Where pyarrow's reader cannot be trusted, it gets the type null, and so refuses values.
    """
    if is_fast and (part.kind in ("text", "map") or pa.types.is_decimal(part.type)):
        return pa.null()
    inner = {name: _read_type(child, is_fast=is_fast) for name, child in part.children.items()}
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
        pairs = zip(array.flatten(), part.children.values(), strict=True)
        fields = [_finish(values, child, is_fast=is_fast) for values, child in pairs]
        return pa.StructArray.from_arrays(fields, fields=part.type, mask=array.is_null())
    if part.kind == "map":
        items = _finish(array.items, part.children["item"], is_fast=is_fast)
        return pa.MapArray.from_arrays(array.offsets, array.keys, items, type=part.type, mask=array.is_null())
    if part.kind == "array":
        items = _finish(array.values, part.children["item"], is_fast=is_fast)
        return pa.ListArray.from_arrays(array.offsets, items, type=part.type, mask=array.is_null())
    if is_fast and pa.types.is_floating(part.type) and pc.max(pc.abs(array)).as_py() >= 2**53:
        raise InvalidRecordError(f"{part.path} may have been rounded")
    with suppress(pa.ArrowInvalid):
        return array.cast(part.type)
    return _parse_times(array, part)


def _parse_times(array: pa.StringArray, part: Part) -> pa.Array:
    """Parses the dates or times that Arrow's cast has refused."""
    try:  # RFC 3339 also allows small letters, and any number of digits
        texts = pc.replace_substring_regex(pc.ascii_upper(array), r"(\.\d{6})\d+", r"\1")
        is_local = pc.match_substring_regex(texts, r"[T ][\d:.]+$")  # as pydantic writes a naive datetime
        if not (is_local.true_count and getattr(part.type, "tz", None)):
            return texts.cast(part.type)
        require(part.timezone, f'{part.path} has no time zone; name one, as in timezone="UTC"')
        local = pc.assume_timezone(pc.if_else(is_local, texts, None).cast(pa.timestamp("us")), part.timezone)
        return pc.coalesce(local.cast(part.type), pc.if_else(is_local, None, texts).cast(part.type))
    except pa.ArrowInvalid:
        raise InvalidRecordError(f"{part.path} is not one valid {family(part.type)} in the form of RFC 3339") from None


def _join(*pieces: Any) -> pa.Array:
    """Concatenates strings and arrays of strings, row by row. A row is null if one of its pieces is."""
    return pc.binary_join_element_wise(*pieces, "")


def _or_null(texts: pa.Array, part: Part, parents: pa.Array | None = None) -> pa.Array:
    """Replaces nulls with the text "null". If the part allows none, a text may be null only where its parent is."""
    null_parents = 0 if parents is None else parents.null_count
    if not part.is_nullable and texts.null_count > null_parents:
        raise InvalidRecordError(f"{part.path} is missing or null, which its schema does not allow")
    return texts.fill_null("null")


def _texts(array: pa.Array, part: Part) -> pa.Array:
    """Returns the JSON text of each value, and null for null."""
    array = unpacked(array, part.type)
    if array.null_count == len(array):
        return pa.nulls(len(array), pa.string())
    if part.kind == "text":
        require(family(array.type) == "string", f"{part.path} must be a string with JSON text, not {array.type}")
        texts = array.cast(pa.large_binary()).to_pylist()
        return pa.array([None if text is None else _dump(_parse(text, part.path)) for text in texts], pa.string())
    if part.kind == "object":
        return _object_texts(array, part)
    if not part.children:
        return _scalar_texts(array, part)
    lists = lists_of(array, part.path, is_map=part.kind == "map")
    item = part.children["item"]
    if part.kind == "array":
        item_texts = _or_null(_texts(lists.values, item), item)
        return _join("[", _grouped(item_texts, lists), "]")
    keys, values = lists.values.flatten()
    key_texts = _texts(keys, Part(part.path, "string"))
    value_texts = _or_null(_texts(values, item), item)
    return _join("{", _grouped(_join(key_texts, ":", value_texts), lists), "}")


def _grouped(items: pa.Array, lists: pa.ListArray) -> pa.Array:
    """Joins the texts of each list's items with commas."""
    return pc.binary_join(pa.ListArray.from_arrays(lists.offsets, items, mask=lists.is_null()), ",")


def _object_texts(array: pa.StructArray, part: Part) -> pa.Array:
    """Returns the JSON text of each struct. A null is left out if the schema does not allow it."""
    fields = fields_of(array, part.children, part.path)
    members = []
    for name, child in part.children.items():
        if name in fields or name in part.required:
            texts = _texts(fields.get(name, pa.nulls(len(array))), child)
            if name in part.required or child.is_nullable:
                texts = _or_null(texts, child, array)
            members.append(_join(f",{_quote(name)}:", texts).fill_null(""))
    starts = pc.if_else(array.is_valid(), "", None)  # keeps a null object null
    inside = pc.ascii_ltrim(_join(starts, *members), ",")
    return _join("{", inside, "}")


def _scalar_texts(array: pa.Array, part: Part) -> pa.Array:
    arrow_type = part.type
    if family(array.type) == "string" and pa.types.is_temporal(arrow_type):
        with suppress(pa.ArrowInvalid):  # then `cast` refuses the strings
            array = array.cast(pa.string()).cast(arrow_type)
    values = cast(array, arrow_type, part.path)
    texts = (values.cast(pa.timestamp("us")) if pa.types.is_timestamp(arrow_type) else values).cast(pa.string())
    if arrow_type == pa.string():
        if pc.any(pc.match_substring_regex(texts, r'["\\\x00-\x1f]')).as_py():
            return pa.array([None if text is None else _quote(text) for text in texts.to_pylist()], arrow_type)
        return _join('"', texts, '"')
    if pa.types.is_temporal(arrow_type):
        require(pc.all(pc.match_substring_regex(texts, r"^\d{4}-")).as_py(), f"{part.path} has a year that JSON lacks")
        return _join('"', pc.replace_substring(texts, " ", "T"), 'Z"' if getattr(arrow_type, "tz", None) else '"')
    if pa.types.is_floating(arrow_type):
        require(pc.all(pc.is_finite(values)).as_py(), f"{part.path} is NaN or infinite, which JSON cannot hold")
        looks_like_integer = pc.ascii_is_decimal(pc.ascii_ltrim(texts, "-"))
        return pc.if_else(looks_like_integer, _join(texts, ".0"), texts)
    return texts
