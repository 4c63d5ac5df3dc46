"""Typed events in Avro: a value comes back equal, or is refused."""

import json
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum
from io import BytesIO
from typing import Annotated, Any, Literal

import fastavro
import msgspec
import pytest
from harness.typed_events import avro_record
from hypothesis import given, settings
from hypothesis import strategies as st
from klamm.client.serialization.models import model_of
from klamm.schemas.avro.parser import parse
from klamm.schemas.schema import InvalidRecordError, Schema, SchemaType
from klamm.schemas.typed.avro_fit import exact_fit
from klamm.schemas.typed.codecs import decoder, encoder
from pydantic import AfterValidator, BaseModel, Field, create_model

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
LOCAL_MILLIS = {"type": "long", "logicalType": "local-timestamp-millis"}
PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 8, "scale": 2}
Color = Enum("Color", {"RED": "red"})
Level = IntEnum("Level", "LOW")
Line = make_dataclass("Line", [("count", int), ("note", str, "")])
each_library = pytest.mark.parametrize(
    "make_type",
    [
        lambda annotation: create_model("Event", __config__={"strict": True}, field=(annotation, ...)),
        lambda annotation: make_dataclass("Event", [("field", annotation)]),
    ],
    ids=["pydantic", "msgspec"],
)


class Paid(BaseModel):
    kind: Literal["paid"] = "paid"


class Refund(BaseModel):
    kind: Literal["refund"] = "refund"


def avro(document: Any) -> Schema:
    return Schema(SchemaType.AVRO, json.dumps(document))


def encode(value: Any, annotation: Any, document: Any) -> bytes:
    return encoder(model_of(annotation), avro(document))(value)


def decode(data: bytes, annotation: Any, document: Any) -> Any:
    return decoder(model_of(annotation), avro(document), None)(data)


@each_library
@pytest.mark.parametrize(
    ("annotation", "content", "avro_type"),
    [
        (datetime, NOON, MILLIS),
        (datetime, NOON.replace(tzinfo=None), LOCAL_MILLIS),
        (datetime | None, NOON, ["null", "string"]),
        (date, NOON.date(), {"type": "int", "logicalType": "date"}),
        (Decimal, Decimal("1.234"), "string"),
        (float, float("inf"), "double"),
        (bytes, b"\xff", "bytes"),
        (Color, Color.RED, {"type": "enum", "name": "Color", "symbols": ["red"]}),
        (Level, Level.LOW, "int"),
        (set[int], {1, 2}, {"type": "array", "items": "int"}),
        (dict[int, Color], {1: Color.RED}, {"type": "map", "values": "string"}),
        (tuple[str, str] | int, ("int", "b"), ["int", {"type": "array", "items": "string"}]),
        (dict[str, int] | int, {"a": 1}, ["int", {"type": "map", "values": "int"}]),
        (int | str, 2**40, ["int", "string", "long"]),
    ],
)
def test_fields_come_back_equal(make_type: Any, annotation: Any, content: Any, avro_type: Any) -> None:
    event = make_type(annotation)
    schema = avro_record("Event", field=avro_type)
    assert decode(encode(event(field=content), event, schema), event, schema) == event(field=content)


@each_library
@pytest.mark.parametrize(
    ("content", "avro_type"),
    [
        (NOON.replace(tzinfo=None), MILLIS),
        (NOON, LOCAL_MILLIS),
        (NOON, {"type": "int", "logicalType": "date"}),
        (Decimal("1.234"), PRICE),
        (Decimal("0.1234567890123456789"), "double"),
        (1e300, "float"),
        (1.5, "long"),
        (2**40, "int"),
        (2**53 + 1, "double"),
        (2, "boolean"),
        (Line(1, "not in the schema"), avro_record("Line", count="int")),
    ],
)
def test_a_value_that_would_change_is_refused(make_type: Any, content: Any, avro_type: Any) -> None:
    event = make_type(type(content))
    with pytest.raises(ValueError, match=r"Event\.field"):
        encode(event(field=content), event, avro_record("Event", field=avro_type))

    event = make_type(list[type(content)])
    write = encoder(model_of(event), avro(avro_record("Event", field={"type": "array", "items": avro_type})))
    write(event(field=[]))  # later records are not all read back
    with pytest.raises(ValueError, match=r"Event\.field"):
        write(event(field=[content]))


@each_library
@pytest.mark.parametrize(
    ("content", "avro_type", "expected"),
    [
        (NOON.replace(microsecond=1999), MILLIS, NOON.replace(microsecond=1000)),
        (NOON.replace(microsecond=1, tzinfo=None), LOCAL_MILLIS, NOON.replace(tzinfo=None)),
        (time(12, microsecond=1), {"type": "int", "logicalType": "time-millis"}, time(12)),
        (21.7, ["null", "float"], 21.700000762939453),
    ],
)
def test_a_value_gets_the_precision_of_its_schema(make_type: Any, content: Any, avro_type: Any, expected: Any) -> None:
    event = make_type(type(content))
    schema = avro_record("Event", field=avro_type)
    assert decode(encode(event(field=content), event, schema), event, schema).field == expected


def test_a_value_that_fits_the_schema_is_still_refused_if_its_type_would_change_it() -> None:
    event = create_model("Event", field=(Annotated[int, AfterValidator(lambda euros: euros * 100)], ...))
    write = encoder(model_of(event), avro(avro_record("Event", field="int")))
    write(event(field=0))
    with pytest.raises(ValueError, match=r"Event\.field"):
        write(event(field=1))


INSTANTS = st.datetimes(timezones=st.sampled_from([UTC, timezone(timedelta(hours=5.5))]))


@pytest.mark.parametrize(
    ("avro_type", "values"),
    [
        ("long", st.integers()),
        (["null", "double"], st.floats(allow_nan=False) | st.integers()),
        (MILLIS, INSTANTS.map(lambda moment: moment.replace(microsecond=moment.microsecond // 500 * 500))),
        ({"type": "long", "logicalType": "timestamp-micros"}, INSTANTS),
        ({"type": "int", "logicalType": "date"}, st.dates()),
        (PRICE, st.decimals(-99_999, 99_999, places=2) | st.sampled_from([Decimal("-0"), Decimal("1E+3")])),
    ],
)
@settings(deadline=None)
@given(data=st.data())
def test_fastavro_keeps_every_value_that_fits_exactly(avro_type: Any, values: Any, data: st.DataObject) -> None:
    value = data.draw(values.filter(exact_fit(parse(avro(avro_type)).root)))
    stream = BytesIO()
    fastavro.schemaless_writer(stream, avro_type, value)
    assert fastavro.schemaless_reader(BytesIO(stream.getvalue()), avro_type, None) == value


def test_the_class_chooses_among_records_with_the_same_fields() -> None:
    union = [avro_record("shop.Paid", kind="string"), avro_record("shop.Refund", kind="string")]
    second_branch = b"\2\x0crefund"
    assert encode(Refund(), Paid | Refund, union) == second_branch

    day = create_model("Day", all_events=(list[Paid | Refund], Field(alias="events")))
    schema = avro_record("Day", events={"type": "array", "items": union})
    assert encode(day(events=[Refund()]), day, schema) == b"\2" + second_branch + b"\0"

    paid, refund = (msgspec.defstruct(name, [], tag=str.lower, tag_field="kind") for name in ("Paid", "Refund"))
    assert encode(refund(), paid | refund, union) == second_branch

    with pytest.raises(InvalidRecordError, match="name"):
        encode(Refund(), Refund, [avro_record("One", kind="string"), avro_record("Other", kind="string")])


@pytest.mark.parametrize(
    ("schema", "data"),
    [
        ("int", b"\2\2"),
        ({"type": "array", "items": "null"}, b"\x80\x80\x40\0"),
        (avro_record("Node", next=["null", "Node"]), b"\2" * 2000 + b"\0"),
    ],
    ids=["more bytes", "many empty items", "deep nesting"],
)
def test_records_have_limits(schema: Any, data: bytes) -> None:
    with pytest.raises(InvalidRecordError):
        decode(data, Any, schema)
