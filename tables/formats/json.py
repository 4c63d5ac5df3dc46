"""JSON records of a JSON Schema as Arrow arrays, and back. Reading checks types; writing checks the whole schema."""

import copy
import json
from collections.abc import Sequence
from contextlib import suppress
from functools import reduce
from typing import Any, override

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.json_schema.document import Document
from ...schemas.json_schema.graph import load
from ...schemas.json_schema.records import JsonCodec
from ...schemas.schema import InvalidRecordError, Schema, SchemaType
from .casts import cast, family, fields_of, lists_of, require, unpacked
from .json_choices import Choices, with_choices
from .json_reader import JsonReader
from .json_types import EXTRA, Member, Part, json_schema_of, root_part
from .json_values import array_of, converted, dump, parse, quote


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


class JsonColumns(JsonReader):
    """The `Columns` of a JSON Schema."""

    def __init__(self, schema: Schema, arrow_type: pa.DataType | None, timezone: str | None) -> None:
        document = Document(schema)
        graph = load(document, document.likely_draft)
        self._codec = JsonCodec(graph, document.name)
        root = root_part(graph, document.name, parts_max=3000 + len(schema.text) // 5)
        super().__init__(root)
        parts = root.walk()
        for part in parts:
            part.timezone = timezone
        self._has_rules = any(part.has_rules for part in parts)
        is_open = any(part.is_open for part in parts)
        self._has_extra = is_open and root.kind == "object" and EXTRA.name not in root.children
        self.declared_root = root
        """The parts as the schema has them, before any choices."""
        self.type = self._type_of_root() if arrow_type is None else arrow_type

    def _type_of_root(self) -> pa.DataType:
        return pa.struct([*self._root.type, EXTRA]) if self._has_extra else self._root.type

    def with_choices(self, choices: Choices, outer: tuple[str, ...]) -> JsonColumns:
        """Returns a converter with the chosen types. `outer` is the route to the whole record."""
        chosen = copy.copy(self)
        chosen._root = with_choices(self.declared_root, choices, outer)
        chosen.type = chosen._type_of_root()
        return chosen

    def encode(self, values: pa.Array) -> Sequence[bytes]:
        """Returns the JSON of each value.

        :raises InvalidRecordError: at least one value does not fit, or would change
        """
        if self._has_extra and pa.types.is_struct(values.type) and EXTRA.name in values.type.names:
            fields = dict(zip(values.type.names, values.flatten(), strict=True))
            if fields.pop(EXTRA.name).null_count < len(values):
                raise InvalidRecordError(f"{EXTRA.name} cannot be written. Add its fields to the schema, or drop it")
            values = pa.StructArray.from_arrays([*fields.values()], [*fields], mask=values.is_null())
        texts = _or_null(_texts(values, self._root), self._root)
        records: list[bytes] = texts.cast(pa.binary()).to_pylist()
        if self._has_rules:
            for record in records:
                self._codec.decode_python(record)  # checks it against the whole schema
        return records

    @override
    def _row(self, value: Any) -> Any:
        if value is None and not self._root.is_nullable:
            raise InvalidRecordError(f"{self._root.path} is null")
        extra: dict[Any, Any] = {}
        row = converted(value, self._root, (), extra if self._has_extra else None)
        return row, dump(extra) if extra else None

    @override
    def _from_rows(self, rows: list[Any]) -> pa.Array:
        values = array_of([row for row, _ in rows], self._root)
        return self._with_extras(values, pa.array([extra for _, extra in rows], pa.string()))

    @override
    def _from_fast(self, values: pa.Array) -> pa.Array:
        return self._with_extras(values, pa.nulls(len(values), pa.string()))

    def _with_extras(self, values: pa.Array, extras: pa.Array) -> pa.Array:
        if not self._has_extra:
            return values.cast(self.type)
        return pa.StructArray.from_arrays([*values.flatten(), extras], fields=self.type, mask=values.is_null())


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
        return pa.array([None if text is None else dump(parse(text, part.path)) for text in texts], pa.string())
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
    by_name = {
        name: _texts(fields.get(name, pa.nulls(len(array))), child)
        for name, child in part.children.items()
        if name in fields or name in part.required
    }
    rows_of_members = _rows_of_members(by_name, part.members, len(array))
    properties = []
    for name, texts in by_name.items():
        child = part.children[name]
        if name in part.required or (child.is_nullable and not part.members):
            texts = _or_null(texts, child, array)
        for member, is_member in zip(part.members, rows_of_members, strict=True):
            if name in member.nullable_names:
                texts = pc.if_else(is_member, texts.fill_null("null"), texts)
        properties.append(_join(f",{quote(name)}:", texts).fill_null(""))
    starts = pc.if_else(array.is_valid(), "", None)  # keeps a null object null
    inside = pc.ascii_ltrim(_join(starts, *properties), ",")
    return _join("{", inside, "}")


def _rows_of_members(texts: dict[str, pa.Array], members: list[Member], count: int) -> list[pa.Array]:
    """Returns for each member of a union which rows are of that kind, given the JSON texts of their fields.

    A row is of the first kind whose tags it has, and that names all of its fields that are not null.
    """
    rows = []
    is_left = pa.repeat(True, count)
    for member in members:
        conditions = [values.is_null() for name, values in texts.items() if name not in member.names]
        for name in member.tags.keys() & texts.keys():
            has_tag = pc.is_in(texts[name].cast(pa.binary()), pa.array(member.tags[name], pa.binary()))
            conditions.append(pc.or_(has_tag, texts[name].is_null()))
        rows.append(reduce(pc.and_, conditions, is_left))
        is_left = pc.and_not(is_left, rows[-1])
    return rows


def _scalar_texts(array: pa.Array, part: Part) -> pa.Array:
    arrow_type = part.type
    if family(array.type) == "string" and pa.types.is_temporal(arrow_type):
        with suppress(pa.ArrowInvalid):  # then `cast` refuses the strings
            array = array.cast(pa.string()).cast(arrow_type)
    values = cast(array, arrow_type, part.path)
    texts = (values.cast(pa.timestamp("us")) if pa.types.is_timestamp(arrow_type) else values).cast(pa.string())
    if arrow_type == pa.string():
        if pc.any(pc.match_substring_regex(texts, r'["\\\x00-\x1f]')).as_py():
            return pa.array([None if text is None else quote(text) for text in texts.to_pylist()], arrow_type)
        return _join('"', texts, '"')
    if pa.types.is_temporal(arrow_type):
        require(pc.all(pc.match_substring_regex(texts, r"^\d{4}-")).as_py(), f"{part.path} has a year that JSON lacks")
        return _join('"', pc.replace_substring(texts, " ", "T"), 'Z"' if getattr(arrow_type, "tz", None) else '"')
    if pa.types.is_floating(arrow_type):
        require(pc.all(pc.is_finite(values)).as_py(), f"{part.path} is NaN or infinite, which JSON cannot hold")
        looks_like_integer = pc.ascii_is_decimal(pc.ascii_ltrim(texts, "-"))
        return pc.if_else(looks_like_integer, _join(texts, ".0"), texts)
    return texts
