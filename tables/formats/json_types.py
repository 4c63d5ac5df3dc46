"""The Arrow type of a JSON Schema, and the JSON Schema of an Arrow type."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

import pyarrow as pa

from ...schemas.json_schema.cases import Case, Cases
from ...schemas.json_schema.findings import Budget, TooComplexError
from ...schemas.json_schema.graph import COMBINATIONS, NO_FRACTION, NOTHING, Node
from ...schemas.schema import InvalidSchemaError
from .casts import LISTS, family

TEXT: Final = {b"klamm.json": b"text"}
"""The metadata of a string field that holds any value as JSON text."""
DEPTH_MAX: Final = 20
"""Deeper values are JSON text."""
BAD_NAME: Final = re.compile(r"[\0\ud800-\udfff]")  # Arrow's names are C strings in UTF-8
_STRING: Final = pa.string()
# "date-time-local" is from OpenAPI's registry of formats.
_TIMES: Final = {"date-time": pa.timestamp("us", "UTC"), "date-time-local": pa.timestamp("us"), "date": pa.date32()}
_CONTAINERS: Final = {"properties", "items", "additionalProperties"}
_TYPE_KEYWORDS: Final = {"type", "format", "required", NO_FRACTION, *COMBINATIONS, *_CONTAINERS}


@dataclass
class Part:
    """A value in a record. The only child of a list or a map is named "item"."""

    path: str
    kind: str = "text"
    """A type of JSON Schema, "map", or "text" for any value as JSON text."""
    type: pa.DataType = _STRING
    children: dict[str, Part] = field(default_factory=dict)
    is_nullable: bool = True
    required: set[str] = field(default_factory=set)
    is_open: bool = False
    """The schema allows properties that it does not name."""
    has_rules: bool = False
    """A value of the right type may still be invalid."""
    timezone: str | None = None
    """For a `date-time` that has none."""

    def as_field(self, name: str) -> pa.Field:
        return pa.field(name, self.type, metadata=TEXT if self.kind == "text" else None)

    def walk(self) -> list[Part]:
        """This part and all that it contains."""
        return [self, *(each for child in self.children.values() for each in child.walk())]


def root_part(root: Node, name: str, parts_max: int) -> Part:
    """A few `$ref` can describe millions of fields. Such a schema gets fewer levels, with JSON text below them."""
    if "properties" in root and "type" not in root:
        root = Node(root, type=["object"])
    for depth in (DEPTH_MAX, 6, 4, 3, 2, 1):
        with suppress(TooComplexError):
            return _part((root,), name, (), depth, Budget(parts_max))
    raise InvalidSchemaError(f"{name} has too many properties")


def _part(nodes: tuple[Node, ...], path: str, outer: tuple[set[Node], ...], depth: int, budget: Budget) -> Part:
    budget.spend()
    try:
        cases = list(Cases(Budget(100_000)).of(nodes))
    except (TooComplexError, RecursionError):
        return Part(path, is_nullable=False, has_rules=True)
    filled = [each for each in cases if each.type != "null"]
    kinds = {each.type for each in filled}
    kind = "number" if kinds == {"integer", "number"} else kinds.pop() if len(kinds) == 1 else ""
    # Only what all alternatives have in common decides the type.
    shared = [node for node in filled[0].nodes if all(node in each.nodes for each in filled)] if filled else []
    case, containers = Case(tuple(shared), kind), {node for node in shared if node.keys() & _CONTAINERS}
    names = dict.fromkeys(name for node in reversed(shared) for name in node.get("properties", ()))
    part, rest = Part(path, is_nullable=len(filled) < len(cases)), tuple(case.rules("additionalProperties"))
    inner, has_patterns = ((*outer, containers), depth, budget), bool(case.rules("patternProperties"))
    if kind not in ("", "object", "array"):
        part.kind, part.type = kind, _scalar_type(case)
    elif len(outer) >= depth or containers in outer:
        pass
    elif kind == "object" and are_column_names(names, is_nested=bool(outer)):
        part.children = {name: _part(case.property(name), f"{path}.{name}", *inner) for name in names}
        part.kind, part.type = kind, pa.struct([each.as_field(name) for name, each in part.children.items()])
        part.is_open, part.required = has_patterns or NOTHING not in rest, case.required()
    elif kind == "object" and rest and not names and not has_patterns:
        if (item := _part(rest, f"{path}[]", *inner)).kind != "text":
            part.kind, part.type, part.children = "map", pa.map_(_STRING, item.type), {"item": item}
    elif kind == "array" and case.rules("items") and not case.rules("prefixItems"):
        item = _part(case.item(0), f"{path}[]", *inner)
        part.kind, part.type, part.children = kind, pa.list_(item.as_field("item")), {"item": item}
    part.has_rules = (
        any(node.keys() - _TYPE_KEYWORDS for each in cases for node in each.nodes)
        or len({each.type for each in cases}) < len(cases)
        or not case.required() <= names.keys()
        or (part.kind == "text" and any(nodes))
    )
    return part


def are_column_names(names: dict[str, Any], *, is_nested: bool) -> bool:
    """DuckDB needs the names in a struct to differ by more than case."""
    is_distinct = len({name.lower() for name in names if name}) == len(names)
    return bool(names) and not any(map(BAD_NAME.search, names)) and (is_distinct or not is_nested)


def _scalar_type(case: Case) -> pa.DataType:
    form = next(iter(case.rules("format")), "")
    if case.type == "string":
        return _TIMES.get(form, pa.string())
    if case.type == "integer":
        is_unsigned = max(case.rules("minimum"), default=-1) >= 0 and min(case.rules("maximum"), default=0) > 10**19
        return pa.uint64() if is_unsigned or form == "uint64" else pa.int64()
    if case.type == "number":
        digits = re.fullmatch(r"decimal\(([1-9]|[12][0-9]|3[0-8]),([0-9]{1,2})\)", form)
        return pa.decimal128(int(digits[1]), int(digits[2])) if digits else pa.float64()
    return pa.bool_()


def json_schema_of(column: pa.Field, path: str, depth: int = 0) -> dict[str, Any]:
    """Everything may be null, except for a whole record.

    :raises InvalidSchemaError: JSON has no such type
    """
    of = column.type.value_type if pa.types.is_dictionary(column.type) else column.type
    found: dict[str, Any]
    if pa.types.is_null(of) or TEXT.items() <= (column.metadata or {}).items():
        return {}
    if pa.types.is_nested(of) and depth >= DEPTH_MAX:
        raise InvalidSchemaError(f"{path} is nested more than {DEPTH_MAX} levels deep")
    if pa.types.is_struct(of):
        fields = {each.name: json_schema_of(each, f"{path}.{each.name}", depth + 1) for each in of}
        if len(fields) < of.num_fields or not are_column_names(fields, is_nested=depth > 0):
            raise InvalidSchemaError(f"{path} needs at least one field, and names that differ by more than case")
        found = {"type": "object", "properties": fields, "additionalProperties": False}
    elif pa.types.is_map(of) and family(of.key_type) == "string":
        found = {"type": "object", "additionalProperties": json_schema_of(of.item_field, f"{path}[]", depth + 1)}
    elif isinstance(of, LISTS):
        found = {"type": "array", "items": json_schema_of(of.value_field, f"{path}[]", depth + 1)}
    elif pa.types.is_integer(of):
        found = {"type": "integer"} | ({"minimum": 0, "maximum": 2**64 - 1} if of == pa.uint64() else {})
    elif pa.types.is_decimal(of) and of.precision <= 38 and of.scale >= 0:
        found = {"type": "number", "format": f"decimal({of.precision},{of.scale})"}
    elif pa.types.is_timestamp(of) or pa.types.is_date(of):
        form = "date" if pa.types.is_date(of) else "date-time" if of.tz else "date-time-local"
        found = {"type": "string", "format": form}
    elif family(of) == "string" or of == pa.uuid():
        found = {"type": "string"}
    elif pa.types.is_floating(of) or of == pa.bool_():
        found = {"type": "boolean" if of == pa.bool_() else "number"}
    else:
        raise InvalidSchemaError(f"{path} has the type {of}, which JSON lacks. Convert it, or use another format")
    return found | {"type": [found["type"], "null"]} if depth else found
