"""Converts the values that fastavro leaves raw: defaults, nanoseconds, and the types of Kafka Connect and Debezium.

A model would take such a number for seconds or milliseconds. The work is planned once for a pair of schemas, and the
parts of a record that need none are not visited.
"""

import json
from collections.abc import Callable
from copy import deepcopy
from functools import lru_cache, partial
from io import BytesIO
from typing import Any, Final

import fastavro

from ...client.serialization.models.places import Every, Place, places_in
from ...client.serialization.models.semantic_types import (
    COUNTED,
    ZONED_TIMESTAMP,
    Counted,
    conversion_for,
    converted,
    wants_time,
)
from ..avro.model import INTEGERS, Field, Type, is_default_of
from ..avro.printer import text_of
from ..avro.records import encoded_default
from ..avro.resolution import Branches, sources
from ..avro.scalars import notation
from ..schema import InvalidRecordError, InvalidSchemaError

type Convert = Callable[[Any], Any]

_NANOSECONDS: Final = {
    "timestamp-nanos": Counted("timestamp", "ns"),
    "local-timestamp-nanos": Counted("local-timestamp", "ns"),
}
_RAW_CLASSES: Final = {
    "int": int,
    "long": int,
    "string": str,
    "bytes": bytes,
    "array": list,
    "map": dict,
    "record": dict,
}


def for_fastavro(root: Type) -> Any:
    """Returns the schema in fastavro's form, without the logical types that this module converts instead.

    :raises InvalidSchemaError: fastavro refuses it
    """
    document = json.loads(text_of(root))
    _remove_logical_types(document)
    try:
        return fastavro.parse_schema(document)
    except fastavro.schema.SchemaParseException as error:
        raise InvalidSchemaError(f"fastavro refuses the schema: {error}") from None


def _remove_logical_types(node: Any, *, is_beside_integer: bool = False) -> None:
    """fastavro knows no infinity. But in a union of an int and a long, only it knows which branch a number has."""
    if isinstance(node, list):
        kinds = [item.get("type") if isinstance(item, dict) else item for item in node]
        for item in node:
            _remove_logical_types(item, is_beside_integer="int" in kinds and "long" in kinds)
    elif isinstance(node, dict):
        is_counted = node.get("type") in ("int", "long") and str(node.get("connect.name")) in COUNTED
        if (is_counted and not is_beside_integer) or str(node.get("logicalType")) in _NANOSECONDS:
            node.pop("logicalType", None)
        for inner in node.values():
            _remove_logical_types(inner)


def counted_type(schema: Type) -> Counted | None:
    """Returns what the numbers of a type count, if this module converts them."""
    if schema.kind not in INTEGERS:
        return None
    return COUNTED.get(str(schema.properties.get("connect.name"))) or _NANOSECONDS.get(notation(schema))


@lru_cache(maxsize=1024)
def default_of(field: Field, *, with_names: bool) -> Any:
    """Returns a field's default as fastavro would read it from a record. The caller must not change it."""
    stream = BytesIO(encoded_default(field))
    return fastavro.schemaless_reader(stream, for_fastavro(field.type), None, return_record_name=with_names)


class Conversions:
    """Plans the functions that convert what fastavro has read. They change their argument.

    :param with_names: fastavro returns each record in a union as a pair of its name and its fields
    """

    def __init__(self, *, with_names: bool) -> None:
        self._with_names = with_names
        self.bad_default: str | None = None
        """What is wrong with a default that the plans need, if anything."""
        self._records: dict[tuple[Type, Type, frozenset[Place]], Convert | None] = {}

    def plan(self, writer: Type, reader: Type, places: list[Place], path: str) -> Convert | None:
        """Returns the function for the values of one type, or None if they need none."""
        if writer.kind == "union":
            return self._union(writer, reader, places, path)
        reader = _branch_for(writer, reader)
        if convert := _scalar_conversion(writer, places):
            return partial(converted, convert, path=path)
        if writer.kind != reader.kind:
            return None
        if writer.kind == "record":
            return self._record(writer, reader, places, path)
        if writer.kind == "array":
            item_places = [inner for place in places for inner in place.contents.values()]  # a tuple has several
            if convert_item := self.plan(writer.members[0], reader.members[0], item_places, f"{path}[]"):
                return lambda items: [convert_item(item) for item in items]
        if writer.kind == "map":
            value_places = places_in(places, Every.VALUE)
            if convert_value := self.plan(writer.members[0], reader.members[0], value_places, path + "{}"):
                return lambda values: {key: convert_value(value) for key, value in values.items()}
        return None

    def _record(self, writer: Type, reader: Type, places: list[Place], path: str) -> Convert | None:
        identity = (writer, reader, frozenset(places))
        if identity in self._records:
            return self._records[identity]
        steps: dict[str, Convert] = {}

        def convert(content: dict[str, Any]) -> dict[str, Any]:
            for name, step in steps.items():
                content[name] = step(content[name])
            return content

        self._records[identity] = convert  # before its fields, because a record can contain itself
        classes = [shape for place in places for shape in place.classes]
        with_name = [shape for shape in classes if shape.name in (writer.name, reader.name)]
        for name, field in reader.fields.items():
            field_places = places_in(places, name, with_name or classes)
            if written := sources(field, writer):
                step = self.plan(written[0].type, field.type, field_places, f"{path}.{name}")
            else:
                step = self._default(field, field_places, f"{path}.{name}")
            if step is not None:
                steps[name] = step
        self._records[identity] = convert if steps else None
        return self._records[identity]

    def _default(self, field: Field, places: list[Place], path: str) -> Convert | None:
        if field.default is None or not is_default_of(field.default, field.type):
            return None
        convert = self.plan(field.type, field.type, places, path)
        try:
            value = deepcopy(default_of(field, with_names=self._with_names))
            if convert is not None:
                value = convert(value)
        except ValueError, ArithmeticError:
            self.bad_default = f"{path} has a default that is not valid for its logical type"
            return _refusal(self.bad_default)
        if isinstance(value, list | dict | tuple):
            return lambda _raw: deepcopy(value)  # a consumer may change what it gets
        return None if value == field.default else lambda _raw: value

    def _union(self, writer: Type, reader: Type, places: list[Place], path: str) -> Convert | None:
        by_name: dict[str, Convert] = {}
        by_class: dict[type, Convert] = {}
        branches = [branch for branch in writer.members if not _is_left_to_fastavro(branch, writer)]
        raw_classes = [_raw_class(branch) for branch in branches]
        for branch, raw_class in zip(branches, raw_classes, strict=True):
            convert = self.plan(branch, reader, places, path)
            if convert is None:
                continue
            if branch.kind == "record" and self._with_names:
                by_name[branch.full_name] = convert
                by_name.setdefault(_branch_for(branch, reader).full_name, convert)
            elif raw_class is int and raw_classes.count(int) > 1:
                by_class[int] = _refusal(f"{path} is {writer}, and fastavro does not say which one a number is")
            else:
                by_class[raw_class] = convert

        def convert_branch(content: Any) -> Any:
            if isinstance(content, tuple):
                name, fields = content
                return (name, by_name[name](fields)) if name in by_name else content
            convert = by_class.get(type(content))
            return content if convert is None else convert(content)

        return convert_branch if by_name or by_class else None


def _scalar_conversion(schema: Type, places: list[Place]) -> Convert | None:
    if counted := counted_type(schema):
        is_converted_by_avro = notation(schema) and counted.unit != "ns"
        return counted.value_of if is_converted_by_avro or wants_time(places) else None
    name = schema.properties.get("connect.name")
    if notation(schema) or schema.kind not in (("string",) if name == ZONED_TIMESTAMP else ("bytes", "record")):
        return None
    return conversion_for(name, schema.properties.get("connect.parameters"), places)


def _branch_for(writer: Type, reader: Type) -> Type:
    """Returns the reader's type for a writer's type that is no union."""
    branches = Branches(reader).for_writer(writer) if reader.kind == "union" else []
    with_full_name = [branch for branch in branches if writer.full_name in (branch.full_name, *branch.aliases)]
    return (with_full_name or branches or [reader])[0]


def _is_left_to_fastavro(branch: Type, union: Type) -> bool:
    """Returns True for a number whose logical type `for_fastavro` has kept."""
    has_both_integers = INTEGERS.keys() <= {member.kind for member in union.members}
    return has_both_integers and branch.kind in INTEGERS and notation(branch) not in ("", *_NANOSECONDS)


def _raw_class(schema: Type) -> type:
    """Returns the class of the values that fastavro reads, as far as it tells the branches of a union apart."""
    if notation(schema) and not counted_type(schema):
        return object
    return _RAW_CLASSES.get(schema.kind, object)


def _refusal(problem: str) -> Convert:
    def refuse(_content: Any) -> Any:
        raise InvalidRecordError(problem)

    return refuse
