"""Typed events with defaults, nanoseconds, and the types and the envelope of Kafka Connect."""

import base64
import json
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from io import BytesIO
from typing import Any
from uuid import UUID

import fastavro
import pyarrow as pa
import pytest
from harness.serialization import raw_record, read
from harness.typed_events import avro_record
from klamm.client import BadRecordError
from klamm.client.serialization.models import model_of
from klamm.client.serialization.models.semantic_types import COUNTED
from klamm.schemas.schema import Schema, SchemaType
from klamm.schemas.typed.codecs import decoder, encoder
from klamm.tables.formats.connect_types import logical_type
from pydantic import BaseModel, create_model

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
TIME = "io.debezium.time."
PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
NANOS = {"type": "long", "logicalType": "timestamp-nanos"}
DAY = {"type": "int", "connect.name": TIME + "Date"}
CONNECT = "org.apache.kafka.connect.data."
CONNECT_DATE = {"type": "int", "logicalType": "date", "connect.name": CONNECT + "Date"}
CONNECT_TIMESTAMP = {"type": "long", "logicalType": "timestamp-millis", "connect.name": CONNECT + "Timestamp"}
Fee = make_dataclass("Fee", [("price", Decimal), ("day", date)])
each_library = pytest.mark.parametrize(
    "make_type",
    [
        lambda annotation: create_model("Event", __config__={"strict": True}, field=(annotation, ...)),
        lambda annotation: make_dataclass("Event", [("field", annotation)]),
    ],
    ids=["pydantic", "msgspec"],
)


def avro(document: Any) -> Schema:
    return Schema(SchemaType.AVRO, json.dumps(document))


def with_default(avro_type: Any, default: Any, name: str = "Event") -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": "field", "type": avro_type, "default": default}]}


def read_avro(content: Any, annotation: Any, writer: Any, reader: Any = None) -> Any:
    stream = BytesIO()
    fastavro.schemaless_writer(stream, writer, content)
    return decoder(model_of(annotation), avro(writer), reader and avro(reader))(stream.getvalue())


def read_envelope(annotation: Any, payload: Any, *fields: dict[str, Any]) -> Any:
    record = {"schema": {"type": "struct", "fields": fields} if fields else None, "payload": payload}
    return read(raw_record(json.dumps(record).encode()), value_type=annotation).value


DEFAULTS = [
    (Decimal, PRICE, "\u0096\u0000", Decimal("-271.36")),
    (Decimal, {**PRICE, "type": "fixed", "name": "Price", "size": 4}, "\0\0\0\1", Decimal("0.01")),
    (time, {"type": "int", "logicalType": "time-millis"}, 60_000, time(0, 1)),
    (time, {"type": "long", "logicalType": "time-micros"}, 1, time(microsecond=1)),
    (datetime, {"type": "long", "logicalType": "timestamp-millis"}, 1000, EPOCH.replace(second=1)),
    (datetime, {"type": "long", "logicalType": "local-timestamp-micros"}, 0, datetime(1970, 1, 1)),
    (datetime, NANOS, 1000, EPOCH.replace(microsecond=1)),
    (UUID, {"type": "string", "logicalType": "uuid"}, str(UUID(int=1)), UUID(int=1)),
    (date | None, [DAY, "null"], 1, date(1970, 1, 2)),
    (list[Decimal], {"type": "array", "items": PRICE}, ["\1"], [Decimal("0.01")]),
    (dict[str, date], {"type": "map", "values": DAY}, {"a": 1}, {"a": date(1970, 1, 2)}),
    (Fee, avro_record("Fee", price=PRICE, day=DAY), {"price": "\1", "day": 0}, Fee(Decimal("0.01"), EPOCH.date())),
]


@each_library
@pytest.mark.parametrize(("annotation", "avro_type", "default", "expected"), DEFAULTS)
def test_a_default_is_a_value_of_its_logical_type(
    make_type: Any, annotation: Any, avro_type: Any, default: Any, expected: Any
) -> None:
    event = make_type(annotation)
    new = with_default(avro_type, default)
    assert read_avro({}, event, avro_record("Event"), new).field == expected

    without_field = make_dataclass("Event", [])
    data = encoder(model_of(without_field), avro(new))(without_field())
    assert decoder(model_of(event), avro(new), None)(data).field == expected


def test_defaults_are_converted_inside_unions_and_recursive_records() -> None:
    class Paid(BaseModel):
        field: Decimal
        earlier: list[Paid]

    class Refund(BaseModel):
        field: Decimal

    earlier = {"name": "earlier", "type": {"type": "array", "items": "Paid"}}
    old = [{**avro_record("Paid"), "fields": [earlier]}, avro_record("Refund", field=PRICE)]
    new = [with_default(PRICE, "\1", "Paid"), with_default(PRICE, "\2", "Refund")]
    new[0]["fields"].append(earlier)
    paid = read_avro(("Paid", {"earlier": [{"earlier": []}]}), Paid | Refund, old, new)
    assert paid.field == paid.earlier[0].field == Decimal("0.01")
    assert read_avro(("Refund", {"field": Decimal(7)}), Paid | Refund, old, new) == Refund(field=Decimal(7))


def test_records_do_not_share_a_default() -> None:
    new = with_default({"type": "array", "items": "int"}, [1])
    decode = decoder(model_of(dict[str, Any]), avro(avro_record("Event")), avro(new))
    decode(b"")["field"].append(2)
    assert decode(b"") == {"field": [1]}


def test_a_default_that_python_cannot_hold_is_named() -> None:
    new = with_default({"type": "long", "logicalType": "timestamp-millis"}, 2**63 - 1)
    with pytest.raises(ValueError, match=r"Event\.field"):
        read_avro({}, dict[str, Any], avro_record("Event"), new)


@each_library
def test_nanoseconds_are_a_time_or_the_number_that_was_sent(make_type: Any) -> None:
    schema = avro_record("Event", field=["null", NANOS])
    event = make_type(datetime | None)
    assert read_avro({"field": -1}, event, schema).field == EPOCH - timedelta(microseconds=1)
    assert read_avro({"field": None}, event, schema).field is None
    assert read_avro({"field": 1999}, make_type(int), schema).field == 1999

    write = encoder(model_of(event), avro(schema))
    assert write(event(field=EPOCH.replace(microsecond=1))) == b"\2\xd0\x0f"
    with pytest.raises(ValueError, match=r"Event\.field"):
        write(event(field=datetime(2026, 1, 1)))


@pytest.mark.parametrize(
    ("branches", "value"),
    [
        ([CONNECT_DATE, "long"], 2**40),
        ([CONNECT_DATE, "long"], date(2020, 1, 2)),
        (["null", "int", CONNECT_TIMESTAMP], 5),
        ([CONNECT_TIMESTAMP, CONNECT_DATE], EPOCH + timedelta(days=3)),
    ],
)
def test_avros_logical_types_tell_the_numbers_of_a_union_apart(branches: list[Any], value: Any) -> None:
    writer = {"type": "record", "name": "Event", "fields": [{"name": "field", "type": branches}]}
    assert read_avro({"field": value}, dict[str, Any], writer) == {"field": value}
    event = make_dataclass("Event", [("field", type(value))])
    written = encoder(model_of(event), avro(writer))(event(value))
    assert decoder(model_of(event), avro(writer), None)(written) == event(value)


def test_a_number_of_an_unknown_branch_is_not_guessed() -> None:
    with pytest.raises(ValueError, match=r"Event\.field"):
        read_avro({"field": 1}, make_dataclass("Event", [("field", date)]), avro_record("Event", field=[DAY, "long"]))


@pytest.mark.parametrize("name", COUNTED)
def test_a_consumer_reads_the_times_of_debezium_as_a_scan_does(name: str) -> None:
    counted = COUNTED[name]
    bits = 32 if counted.kind == "date" or counted == ("time", "ms") else 64
    counts = [0, 19_000]
    if counted.has_infinity:
        counts += [-19_000, -(2 ** (bits - 1)), 2 ** (bits - 1) - 1]
    if counted.kind == "time" and counted.unit != "ns":
        counts.append(counted.count_of(time.max) + 1)
    wire = pa.array(counts, f"int{bits}")
    logical = logical_type(name, None, wire.type)
    assert logical is not None
    schema = avro_record("Event", field={"type": "int" if bits == 32 else "long", "connect.name": name})
    classes = {"date": date, "time": time, "duration": timedelta}
    event = create_model("Event", field=(classes.get(counted.kind, datetime), ...))

    for count, expected in zip(counts, logical.decode(wire, "field").to_pylist(), strict=True):
        assert read_avro({"field": count}, event, schema).field == expected
        column = {"field": "field", "type": f"int{bits}", "name": name}
        assert read_envelope(event, {"field": count}, column).field == expected
        data = encoder(model_of(event), avro(schema))(event(field=expected))
        assert decoder(model_of(event), avro(schema), None)(data).field == expected


@each_library
def test_the_other_types_of_debezium(make_type: Any) -> None:
    number = avro_record("Number", scale="int", value="bytes")
    number["connect.name"] = "io.debezium.data.VariableScaleDecimal"
    schema = avro_record("Event", field=["null", number])
    assert read_avro({"field": {"scale": 1, "value": b"\xff"}}, make_type(Decimal), schema).field == Decimal("-0.1")

    schema = avro_record("Event", field={"type": "string", "connect.name": TIME + "ZonedTimestamp"})
    last = datetime.max.replace(tzinfo=UTC)
    for text, expected in {
        "1970-01-01T01:00:00+01:00": EPOCH,
        "infinity": last,
        "+10000-01-01T04:59:59Z": last,
    }.items():
        assert read_avro({"field": text}, make_type(datetime), schema).field == expected


@each_library
def test_a_class_is_read_from_the_payload_of_connect(make_type: Any) -> None:
    price = {"field": "field", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal"}
    price_of_scale = {**price, "parameters": {"scale": "2"}}
    for sent in (base64.b64encode(b"\x7d").decode(), 1.25):
        assert read_envelope(make_type(Decimal), {"field": sent}, price_of_scale).field == Decimal("1.25")
    assert read_envelope(make_type(bytes), {"field": "/w=="}, {"field": "field", "type": "bytes"}).field == b"\xff"
    pairs = {"field": "field", "type": "map", "values": {"type": "double"}}
    assert read_envelope(make_type(dict[str, float]), {"field": [["a", 0.5]]}, pairs).field == {"a": 0.5}
    assert type(read_envelope(make_type(Any), {"field": 0.5}).field) is float


def test_the_envelope_is_not_read_as_the_defaults_of_a_class() -> None:
    class Outbox(BaseModel):
        id: int = 0
        payload: str = ""

    assert read_envelope(Outbox, {"id": 7, "payload": "tea"}) == Outbox(id=7, payload="tea")
    assert read_envelope(create_model("Row", id=(int, 0)), {"id": 7}).id == 7
    assert read_envelope(create_model("Row", id=(int, 0)) | None, None) is None
    with pytest.raises(BadRecordError, match="tombstone"):
        read_envelope(create_model("Row", id=(int, 0)), None)


def test_a_type_that_describes_the_envelope_gets_it() -> None:
    assert read_envelope(dict[str, Any], {"id": 7}) == {"schema": None, "payload": {"id": 7}}
    envelope = create_model("Envelope", payload=(dict[str, int], ...), note=(str, ""))
    assert read_envelope(envelope, {"id": 7}).payload == {"id": 7}
