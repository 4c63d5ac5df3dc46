"""Generates types of events that grow, and turns them and their values into each kind of model.

A type is described once, as a `Shape`. Its values are plain Python values, with an `Event` for each record.
"""

import dataclasses
import operator
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import StrEnum
from functools import reduce
from typing import Any, Final, Literal, NamedTuple
from uuid import UUID

import msgspec
import pydantic
from google.protobuf import descriptor_pool, message_factory, timestamp_pb2
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from hypothesis import strategies as st


class State(StrEnum):
    OPEN = "open"
    PAID = "paid"


class Scalar(NamedTuple):
    """A type without fields. `avro` and `protobuf` are None if that format lacks it."""

    name: str
    annotation: Any
    values: st.SearchStrategy[Any]
    avro: Any = None
    protobuf: str | None = None

    def __repr__(self) -> str:
        return self.name


class Wrapped(NamedTuple):
    """A list or a map of a shape, or that shape or None."""

    how: Literal["list", "map", "optional"]
    inner: Shape


class Record(NamedTuple):
    """A class. Its optional fields have the default None, and apart from Protobuf it has the tag `kind`."""

    name: str
    fields: dict[str, Shape]


class Either(NamedTuple):
    """A union of two records, or of two scalars."""

    first: Shape
    second: Shape


class Event(NamedTuple):
    """The value of a `Record`."""

    name: str
    fields: dict[str, Any]


type Shape = Scalar | Wrapped | Record | Either


def _logical(kind: str, name: str, **properties: int) -> dict[str, Any]:
    return {"type": kind, "logicalType": name, **properties}


_TEXTS: Final = st.text(st.characters(codec="utf-8"), max_size=4) | st.sampled_from(["1", '"a"', "null", "NaN"])
_NAIVE: Final = st.datetimes(datetime(1, 1, 2), datetime(9999, 12, 30))
_AWARE: Final = st.builds(
    lambda naive, zone: naive.replace(tzinfo=zone), _NAIVE, st.sampled_from([UTC, timezone(timedelta(hours=-5.5))])
)
_DECIMALS: Final = st.decimals(-(10**20), 10**20, places=7) | st.sampled_from([Decimal("19.90"), Decimal("1E+3")])
INTEGER: Final = Scalar("int", int, st.integers(-(2**63), 2**63 - 1), "long", "INT64")
STRING: Final = Scalar("str", str, _TEXTS, "string", "STRING")
BOOLEAN: Final = Scalar("bool", bool, st.booleans(), "boolean", "BOOL")
FLOAT: Final = Scalar("float", float, st.floats(allow_nan=False, allow_infinity=False), "double", "DOUBLE")
AWARE_TIME: Final = Scalar("aware datetime", datetime, _AWARE, _logical("long", "timestamp-micros"), "Timestamp")
NAIVE_TIME: Final = Scalar("naive datetime", datetime, _NAIVE, _logical("long", "local-timestamp-micros"))
HUGE: Final = Scalar("huge int", int, st.sampled_from([1, 2**63, 10**30 + 1]))
MIXED_TIME: Final = Scalar("any datetime", datetime, _NAIVE | _AWARE)
PAIR: Final = Scalar("tuple", tuple[int, str], st.tuples(st.integers(0, 9), _TEXTS))
ANYTHING: Final = Scalar("Any", Any, st.sampled_from([1, 0.5, "a", True, [1, "a"], {"a": {"b": 1}}]))
SCALARS: Final = (
    INTEGER,
    STRING,
    BOOLEAN,
    FLOAT,
    Scalar("Decimal", Decimal, _DECIMALS, _logical("bytes", "decimal", precision=30, scale=7)),
    AWARE_TIME,
    NAIVE_TIME,
    Scalar("date", date, st.dates(), _logical("int", "date")),
    Scalar("time", time, st.times(), _logical("long", "time-micros")),
    Scalar("timedelta", timedelta, st.timedeltas(timedelta(days=-999), timedelta(days=999))),
    Scalar("UUID", UUID, st.uuids(), _logical("string", "uuid")),
    Scalar("bytes", bytes, st.sampled_from([b"", b"ab", b"\0\n"]), "bytes", "BYTES"),
    Scalar("enum", State, st.sampled_from(State), {"type": "enum", "name": "State", "symbols": ["open", "paid"]}),
    HUGE,
    MIXED_TIME,
    PAIR,
    ANYTHING,
)


# --- shapes and their values -----------------------------------------------------------------------------------------


def scalars_of(form: str) -> list[Scalar]:
    """Returns the scalars of "json", "avro" or "protobuf"."""
    return [scalar for scalar in SCALARS if form == "json" or getattr(scalar, form)]


@st.composite
def growing_shapes(draw: st.DrawFn, form: str, library: str) -> tuple[Shape, Shape]:
    """Returns the type of a topic's events, and that type with another field, alternative or kind of event."""
    scalars = scalars_of(form)
    names = (f"Record{number}" for number in range(1000))

    def field(depth: int, outer: str = "") -> Shape:
        kinds = ["scalar", "scalar", "record", "list", "map", "optional"] if depth else ["scalar"]
        if outer:  # Protobuf cannot nest these, and Avro has no union within a union
            kinds = [kind for kind in kinds if kind in ("scalar", "record") or (form != "protobuf" and kind != outer)]
        match draw(st.sampled_from(kinds)):
            case "scalar":
                return draw(st.sampled_from(scalars))
            case "record":
                return record(depth - 1)
            case how:
                return Wrapped(how, field(depth - 1, how))  # type: ignore[arg-type]

    def record(depth: int) -> Record:
        field_names = draw(st.lists(st.sampled_from(["one", "two", "three", "four"]), min_size=1, unique=True))
        return Record(next(names), {name: field(depth) for name in field_names})

    def grown(shape: Shape, *, may_be_union: bool) -> Shape:
        """Changes one place, which may be at any depth."""
        if form == "protobuf" and shape in (Wrapped("optional", INTEGER), Wrapped("optional", BOOLEAN)):
            return Either(shape.inner, STRING)
        if isinstance(shape, Wrapped):
            return shape._replace(inner=grown(shape.inner, may_be_union=form != "protobuf"))
        if isinstance(shape, Either):
            return shape._replace(first=grown(shape.first, may_be_union=False))
        if isinstance(shape, Scalar):
            # Protobuf does not write the zero of a plain field, so as part of a `oneof` that field would be unset.
            is_simple = shape in (INTEGER, BOOLEAN) and may_be_union and form != "protobuf"
            return Either(shape, STRING) if is_simple else shape
        changes = ["field", "inner", "inner"]
        if may_be_union and library != "dataclass":  # msgspec allows only one dataclass in a union
            changes += ["union"] * 2
        match draw(st.sampled_from(changes)):
            case "union":
                return Either(shape, record(1))
            case "inner":
                name = draw(st.sampled_from(list(shape.fields)))
                if (inner := grown(shape.fields[name], may_be_union=True)) != shape.fields[name]:
                    return shape._replace(fields=shape.fields | {name: inner})
        return shape._replace(fields=shape.fields | {"added": Wrapped("optional", field(1, "optional"))})

    old: Shape = record(2)
    if library != "dataclass" and draw(st.integers(0, 4)) == 4:
        old = Either(old, record(1))
    return old, grown(old, may_be_union=True)


def values_of(shape: Shape) -> st.SearchStrategy[Any]:
    match shape:
        case Scalar():
            return shape.values
        case Record(name, fields):
            by_name = {field: values_of(inner) for field, inner in fields.items()}
            return st.builds(Event, st.just(name), st.fixed_dictionaries(by_name))
        case Either(first, second):
            return values_of(first) | values_of(second)
        case Wrapped("list", inner):
            return st.lists(values_of(inner), max_size=2)
        case Wrapped("map", inner):
            return st.dictionaries(st.sampled_from(["a", "b"]), values_of(inner))
    return st.none() | values_of(shape.inner)


def branch_of(union: Either, value: Any) -> Shape:
    """Returns the member of a union that a value belongs to."""
    if isinstance(union.first, Record):
        return union.first if value.name == union.first.name else union.second
    return union.second if isinstance(value, str) else union.first


def avro_schema(shape: Shape, defined: set[str]) -> Any:
    """Returns the Avro schema of a shape. `defined` has the named types that came before it."""
    match shape:
        case Scalar(name="enum"):
            is_defined = "State" in defined
            defined.add("State")
            return "State" if is_defined else shape.avro
        case Scalar():
            return shape.avro
        case Record(name, fields):
            listed: list[dict[str, Any]] = [{"name": "kind", "type": "string"}]
            for field, inner in fields.items():
                default = {"default": None} if _is_optional(inner) else {}
                listed.append({"name": field, "type": avro_schema(inner, defined), **default})
            return {"type": "record", "name": name, "fields": listed}
        case Either(first, second):
            return [avro_schema(first, defined), avro_schema(second, defined)]
        case Wrapped("list", inner):
            return {"type": "array", "items": avro_schema(inner, defined)}
        case Wrapped("map", inner):
            return {"type": "map", "values": avro_schema(inner, defined)}
    inner_schema = avro_schema(shape.inner, defined)
    return ["null", *inner_schema] if isinstance(inner_schema, list) else ["null", inner_schema]


def _is_optional(shape: Shape) -> bool:
    return isinstance(shape, Wrapped) and shape.how == "optional"


# --- models ----------------------------------------------------------------------------------------------------------


class DataModels:
    """The classes of a shape, as models of "pydantic", as Structs of "msgspec", or each as a "dataclass"."""

    def __init__(self, shape: Shape, library: str) -> None:
        self._library = library
        self._classes: dict[str, Any] = {}
        self.annotation = self._annotation(shape)

    def _annotation(self, shape: Shape) -> Any:
        match shape:
            case Scalar():
                return shape.annotation
            case Record():
                self._classes[shape.name] = self._class(shape)
                return self._classes[shape.name]
            case Either(first, second):
                return self._annotation(first) | self._annotation(second)
        inner = self._annotation(shape.inner)
        return {"list": list[inner], "map": dict[str, inner], "optional": inner | None}[shape.how]  # type: ignore[valid-type]

    def _class(self, record: Record) -> Any:
        fields: list[Any] = [
            (name, self._annotation(shape), None) if _is_optional(shape) else (name, self._annotation(shape))
            for name, shape in record.fields.items()
        ]
        if self._library == "msgspec":
            return msgspec.defstruct(record.name, fields, kw_only=True, tag_field="kind", tag=record.name)
        fields.append(("kind", Literal[record.name], record.name))
        if self._library == "dataclass":
            return dataclasses.make_dataclass(record.name, fields, kw_only=True)
        definitions: dict[str, Any] = {name: (kind, *(default or [...])) for name, kind, *default in fields}
        return pydantic.create_model(record.name, **definitions)

    def build(self, value: Any) -> Any:
        """Returns a value with objects of these classes for its events."""
        if isinstance(value, Event):
            return self._classes[value.name](**self.build(value.fields))
        if isinstance(value, dict):
            return {key: self.build(inner) for key, inner in value.items()}
        return [self.build(inner) for inner in value] if isinstance(value, list) else value


class Messages:
    """The Protobuf classes of a shape. A union in a field is a `oneof`, whose second field ends in `_other`."""

    def __init__(self, shape: Shape) -> None:
        self._file = FileDescriptorProto(name="events.proto", package="events", syntax="proto3")
        self._file.dependency.append(timestamp_pb2.DESCRIPTOR.name)
        self._records: dict[str, Record] = {}
        roots: list[Any] = list(shape) if isinstance(shape, Either) else [shape]
        for root in roots:
            self._add_message(root)
        self._pool = descriptor_pool.DescriptorPool()
        self._pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
        self._pool.Add(self._file)
        self.annotation = reduce(operator.or_, [self._class(root.name) for root in roots])

    def _class(self, name: str) -> Any:
        return message_factory.GetMessageClass(self._pool.FindMessageTypeByName(f"events.{name}"))

    def _add_message(self, record: Record) -> None:
        self._records[record.name] = record
        message = self._file.message_type.add(name=record.name)
        for number, (name, shape) in enumerate(record.fields.items(), 1):
            match shape:
                case Either(first, second):
                    message.oneof_decl.add(name=f"{name}_choice")
                    self._add_field(message, name, number, first, oneof_index=0)
                    self._add_field(message, f"{name}_other", 100 + number, second, oneof_index=0)
                case Wrapped("list", inner):
                    self._add_field(message, name, number, inner, label="LABEL_REPEATED")
                case Wrapped("map", inner):
                    entry = message.nested_type.add(name=f"{name.title()}Entry", options={"map_entry": True})
                    self._add_field(entry, "key", 1, STRING)
                    self._add_field(entry, "value", 2, inner)
                    field = message.field.add(name=name, number=number, label="LABEL_REPEATED", type="TYPE_MESSAGE")
                    field.type_name = f".events.{record.name}.{entry.name}"
                case Wrapped("optional", inner):
                    self._add_field(message, name, number, inner, proto3_optional=True)
                case _:
                    self._add_field(message, name, number, shape)
        for field in message.field:  # their own `oneof`s must come last
            if field.proto3_optional:
                field.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=f"_{field.name}")

    def _add_field(self, message: Any, name: str, number: int, shape: Any, **options: Any) -> None:
        field = message.field.add(name=name, number=number, **{"label": "LABEL_OPTIONAL"} | options)
        field.type = FieldDescriptorProto.TYPE_MESSAGE
        if isinstance(shape, Record):
            self._add_message(shape)
            field.type_name = f".events.{shape.name}"
        elif shape.protobuf == "Timestamp":
            field.type_name = ".google.protobuf.Timestamp"
        else:
            field.type = FieldDescriptorProto.Type.Value(f"TYPE_{shape.protobuf}")

    def build(self, value: Any) -> Any:
        """Returns a value with messages for its events."""
        if isinstance(value, Event):
            fields = protobuf_fields(self._records[value.name], value)
            return self._class(value.name)(**{name: self.build(inner) for name, (_, inner) in fields.items()})
        if isinstance(value, datetime):
            seconds, rest = divmod(value - datetime(1970, 1, 1, tzinfo=UTC), timedelta(seconds=1))
            timestamp = message_factory.GetMessageClass(self._pool.FindMessageTypeByName("google.protobuf.Timestamp"))
            return timestamp(seconds=seconds, nanos=rest.microseconds * 1000)
        if isinstance(value, dict):
            return {key: self.build(inner) for key, inner in value.items()}
        return [self.build(inner) for inner in value] if isinstance(value, list) else value


def protobuf_fields(record: Record, event: Event) -> dict[str, tuple[Shape, Any]]:
    """Returns the shape and the value of each field that an event has as a message."""
    fields = {}
    for name, value in event.fields.items():
        shape = record.fields[name]
        branch = branch_of(shape, value) if isinstance(shape, Either) else shape
        is_second = isinstance(shape, Either) and branch is shape.second
        fields[f"{name}_other" if is_second else name] = (branch, value)
    return fields
