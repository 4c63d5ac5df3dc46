"""The Arrow type of a JSON Schema, and the JSON Schema of an Arrow type."""

import json
import re
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, Final, NamedTuple

import pyarrow as pa

from ...base.exact_json import NUMBER_CLASSES
from ...schemas.json_schema.alternatives import Unions
from ...schemas.json_schema.cases import Case, Cases
from ...schemas.json_schema.findings import Budget, TooComplexError
from ...schemas.json_schema.graph import COMBINATIONS, NO_FRACTION, NOTHING, Node
from ...schemas.schema import InvalidSchemaError
from .casts import LISTS, family

TEXT: Final = {b"klamm.json": b"text"}
"""The metadata of a string field that holds any value as JSON text."""
EXTRA: Final = pa.field("_extra", pa.string(), metadata=TEXT)
"""The column for all members of a record that have no column of their own, as JSON text."""
DEPTH_MAX: Final = 20
"""Deeper values are JSON text."""
BAD_NAME: Final = re.compile(r"[\0\ud800-\udfff]")  # Arrow's names are C strings in UTF-8
_STRING: Final = pa.string()
# "date-time-local" is from OpenAPI's registry of formats.
_TIMES: Final = {"date-time": pa.timestamp("us", "UTC"), "date-time-local": pa.timestamp("us"), "date": pa.date32()}
_CONTAINERS: Final = {"properties", "items", "additionalProperties"}
_TYPE_KEYWORDS: Final = {"type", "format", "required", NO_FRACTION, *COMBINATIONS, *_CONTAINERS}
_OBJECT_KEYWORDS: Final = {"properties", "patternProperties", "additionalProperties"}
_USUAL_TYPES: Final = {"string": _STRING, "integer": pa.int64(), "number": pa.float64()}

type Alternatives = list[tuple[Node, ...]]
"""A value fits all nodes of at least one of them."""


class Member(NamedTuple):
    """One kind of object in a union, whose struct has the properties of all kinds."""

    names: set[str]
    nullable_names: set[str]
    tags: dict[str, list[bytes]]
    """For each property whose values the schema lists, their JSON texts."""


@dataclass
class Part:
    """A value in a record. The only child of a list or a map is named "item"."""

    path: str
    kind: str = "text"
    """A type of JSON Schema, "map", "text" for any value as JSON text, or "blank" for null, [] or {}."""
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
    other_form: Callable[[Any], Any] | None = None
    """Converts a scalar that JSON has in another form, such as the text "NaN". It returns None if it cannot."""
    members: list[Member] = field(default_factory=list)
    """The kinds of objects, if there are several."""
    loose_names: set[str] = field(default_factory=set)
    """The properties that one member names, and that another allows with values of other types."""

    @cached_property
    def integers(self) -> range:
        """The values of a type of integers. It is kept, because asking Arrow takes longer than converting a value."""
        return integers_of(self.type)

    def as_field(self, name: str) -> pa.Field:
        return pa.field(name, self.type, metadata=TEXT if self.kind == "text" else None)

    def set_children(self, kind: str, children: dict[str, Part]) -> None:
        """Makes it an "object", a "map" or an "array" with these children."""
        self.kind = kind
        self.children = children
        if kind == "object":
            self.type = pa.struct([child.as_field(name) for name, child in children.items()])
        elif kind == "map":
            self.type = pa.map_(_STRING, children["item"].type)
        else:
            self.type = pa.list_(children["item"].as_field("item"))

    def walk(self) -> list[Part]:
        """Returns this part and all that it contains."""
        return [self, *(part for child in self.children.values() for part in child.walk())]


def integers_of(arrow_type: pa.DataType) -> range:
    """Returns the values of a type of integers, and none for any other type."""
    if not pa.types.is_integer(arrow_type):
        return range(0)
    count = 2**arrow_type.bit_width
    return range(-count // 2, count // 2) if pa.types.is_signed_integer(arrow_type) else range(count)


def is_json_text(column: pa.Field) -> bool:
    """Returns True for a column of strings that are JSON."""
    return bool(TEXT.items() <= (column.metadata or {}).items())


def root_part(root: Node, name: str, parts_max: int) -> Part:
    """Returns the part for a whole record.

    A few `$ref` can describe millions of fields. Such a schema gets fewer levels, with JSON text below them.
    """
    if "properties" in root and "type" not in root:
        root = Node(root, type=["object"])
    for depth in (DEPTH_MAX, 6, 4, 3, 2, 1):
        with suppress(TooComplexError):
            return _part([(root,)], name, (), depth, Budget(parts_max))
    raise InvalidSchemaError(f"{name} has too many properties")


def _part(alternatives: Alternatives, path: str, outer: tuple[set[Node], ...], depth: int, budget: Budget) -> Part:
    """Builds the part for the values of all alternatives. It stays JSON text if no Arrow type describes them.

    :param outer: the nodes of each object or array around this part, by which a recursive schema is recognized
    :param depth: the number of levels below which values are JSON text
    :raises TooComplexError: the budget is spent
    """
    budget.spend()
    try:
        own_budget = Budget(100_000)
        cases = [case for nodes in dict.fromkeys(alternatives) for case in Cases(own_budget, Unions()).of(nodes)]
        not_null = [case for case in cases if case.type != "null"]
        members = _members(not_null, own_budget)
    except TooComplexError, RecursionError:
        return Part(path, is_nullable=False, has_rules=True)
    kinds = {case.type for case in not_null}
    if "number" in kinds:
        kinds.discard("integer")
    containers = {node for case in not_null for node in case.nodes if node.keys() & _CONTAINERS}

    part = Part(path, is_nullable=len(not_null) < len(cases))
    if kinds == {"number", "string"}:  # pydantic describes a Decimal like this
        part.kind = "string"
        part.other_form = _number_as_text
    elif kinds in ({"object"}, {"array"}):
        if len(outer) < depth and containers not in outer:
            child_part = partial(_part, outer=(*outer, containers), depth=depth, budget=budget)
            if kinds == {"object"}:
                _add_properties(part, not_null, child_part, is_nested=bool(outer))
                part.members = members
            elif all(case.rules("items") and not case.rules("prefixItems") for case in not_null):
                part.set_children("array", {"item": child_part([case.item(0) for case in not_null], f"{path}[]")})
    elif len(kinds) == 1:
        part.kind = kinds.pop()
        types = {_scalar_type(Case(case.nodes, part.kind)) for case in not_null}
        part.type = types.pop() if len(types) == 1 else _USUAL_TYPES[part.kind]
        if part.type == pa.float64():
            part.other_form = _named_float
    part.has_rules = (
        any(node.keys() - _TYPE_KEYWORDS for case in cases for node in case.nodes)
        or len({case.type for case in cases}) < len(cases)
        or any(not case.required() <= _property_names(case).keys() for case in not_null)
        or (part.kind == "text" and any(map(any, alternatives)))
    )
    return part


def _number_as_text(value: Any) -> str | None:
    return str(value) if type(value) in NUMBER_CLASSES else None


def _named_float(value: Any) -> float | None:
    """Converts the texts that pydantic and Java write for the floats that JSON lacks."""
    return float(value) if value in ("NaN", "Infinity", "-Infinity") else None


def _property_names(case: Case) -> dict[str, None]:
    return dict.fromkeys(name for node in reversed(case.nodes) for name in node.get("properties", ()))


def _is_open(case: Case) -> bool:
    return bool(case.rules("patternProperties")) or NOTHING not in case.rules("additionalProperties")


def _distinct_objects(cases: list[Case]) -> list[Case]:
    """Returns the cases of objects, without those that differ only in rules such as `required`."""
    objects = [case for case in cases if case.type == "object"]
    by_nodes = {tuple(node for node in case.nodes if node.keys() & _OBJECT_KEYWORDS): case for case in objects}
    return list(by_nodes.values())


def _members(cases: list[Case], budget: Budget) -> list[Member]:
    """Returns the members of a union of objects, and none for other values.

    :raises TooComplexError: the budget is spent
    """
    objects = _distinct_objects(cases)
    return [_member(case, budget) for case in objects] if len(objects) > 1 else []


def _member(case: Case, budget: Budget) -> Member:
    member = Member(set(_property_names(case)), set(), {})
    for name in member.names:
        inner_cases = list(Cases(budget, Unions()).of(case.property(name)))
        if any(inner.type == "null" for inner in inner_cases):
            member.nullable_names.add(name)
        if all(inner.values is not None for inner in inner_cases):
            values = [value for inner in inner_cases for value in inner.values or ()]
            member.tags[name] = [json.dumps(value, ensure_ascii=False).encode(errors="replace") for value in values]
    return member


def _add_properties(
    part: Part, cases: list[Case], child_part: Callable[[Alternatives, str], Part], *, is_nested: bool
) -> None:
    """Makes a part a struct with the properties of all cases, or a map, if one of these can hold its objects."""
    objects = _distinct_objects(cases)
    by_name: dict[str, Alternatives] = defaultdict(list)
    for case in objects:
        for name in _property_names(case):
            by_name[name].append(case.property(name))
    open_names = [set(_property_names(case)) for case in objects if _is_open(case)]
    additional = [tuple(case.rules("additionalProperties")) for case in objects]
    has_patterns = any(case.rules("patternProperties") for case in objects)

    if are_column_names(by_name, is_nested=is_nested) and all(open_names):  # a member without names may be a map
        children = {name: child_part(alternatives, f"{part.path}.{name}") for name, alternatives in by_name.items()}
        part.set_children("object", children)
        part.is_open = bool(open_names)
        part.loose_names = by_name.keys() - set(by_name).intersection(*open_names)
        part.required = set.intersection(*(case.required() for case in cases))
    elif all(additional) and not by_name and not has_patterns:
        item = child_part(additional, f"{part.path}[]")
        if item.kind != "text":
            part.set_children("map", {"item": item})


def are_column_names(names: dict[str, Any], *, is_nested: bool) -> bool:
    """Returns True if these names can be the fields of a struct.

    DuckDB needs the names in a struct to differ by more than case.
    """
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
    """Returns the JSON Schema of a column. Everything may be null, except for a whole record.

    :raises InvalidSchemaError: JSON has no such type
    """
    arrow_type = column.type.value_type if pa.types.is_dictionary(column.type) else column.type
    schema: dict[str, Any]
    if pa.types.is_null(arrow_type) or is_json_text(column):
        return {}
    if pa.types.is_nested(arrow_type) and depth >= DEPTH_MAX:
        raise InvalidSchemaError(f"{path} is nested more than {DEPTH_MAX} levels deep")
    if pa.types.is_struct(arrow_type):
        fields = {child.name: json_schema_of(child, f"{path}.{child.name}", depth + 1) for child in arrow_type}
        if len(fields) < arrow_type.num_fields or not are_column_names(fields, is_nested=depth > 0):
            raise InvalidSchemaError(f"{path} needs at least one field, and names that differ by more than case")
        schema = {"type": "object", "properties": fields, "additionalProperties": False}
    elif pa.types.is_map(arrow_type) and family(arrow_type.key_type) == "string":
        schema = {
            "type": "object",
            "additionalProperties": json_schema_of(arrow_type.item_field, f"{path}[]", depth + 1),
        }
    elif isinstance(arrow_type, LISTS):
        schema = {"type": "array", "items": json_schema_of(arrow_type.value_field, f"{path}[]", depth + 1)}
    else:
        schema = _scalar_schema(arrow_type, path)
    if depth:
        schema["type"] = [schema["type"], "null"]
    return schema


def _scalar_schema(arrow_type: pa.DataType, path: str) -> dict[str, Any]:
    if arrow_type == pa.uint64():
        return {"type": "integer", "minimum": 0, "maximum": 2**64 - 1}
    if pa.types.is_integer(arrow_type):
        return {"type": "integer"}
    if pa.types.is_decimal(arrow_type) and arrow_type.precision <= 38 and arrow_type.scale >= 0:
        return {"type": "number", "format": f"decimal({arrow_type.precision},{arrow_type.scale})"}
    if pa.types.is_date(arrow_type):
        return {"type": "string", "format": "date"}
    if pa.types.is_timestamp(arrow_type):
        return {"type": "string", "format": "date-time" if arrow_type.tz else "date-time-local"}
    if family(arrow_type) == "string" or arrow_type == pa.uuid():
        return {"type": "string"}
    if pa.types.is_floating(arrow_type):
        return {"type": "number"}
    if arrow_type == pa.bool_():
        return {"type": "boolean"}
    raise InvalidSchemaError(f"{path} has the type {arrow_type}, which JSON lacks. Convert it, or use another format")
