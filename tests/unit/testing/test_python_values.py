"""Python's own values are seeded and decoded as serializers do it, and none changes silently."""

import json
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from io import BytesIO
from typing import Any
from uuid import UUID

import fastavro
import pydantic
import pytest
from google.protobuf.duration_pb2 import Duration
from klamm.deploy.machine import registry_extra
from klamm.deploy.machine.errors import DeployError
from klamm.schemas.formats import Codec, format_of
from klamm.schemas.model_schema import schema_of_file
from klamm.schemas.schema import InvalidRecordError
from klamm.schemas.sources import schema_of
from klamm.testing.python_values import plain
from klamm.testing.record import Record, seeds, to_bytes
from klamm.testing.record_schemas import RecordSchemas

AT = datetime(2026, 1, 2, 3, 4, 5, 6000, tzinfo=timezone(timedelta(hours=2)))
ID = UUID(int=7)
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
DAY = {"type": "int", "logicalType": "date"}
PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 8, "scale": 2}


def codec_of(schema: Any) -> Codec:
    parsed = schema_of_file(schema.DESCRIPTOR.file) if isinstance(schema, type) else schema_of(schema)
    return format_of(parsed.type).codec(parsed)


def order_with(kind: Any) -> dict[str, Any]:
    return {"type": "record", "name": "Order", "fields": [{"name": "x", "type": kind}]}


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (MILLIS, AT),
        (MILLIS, datetime(1960, 1, 1, 0, 0, 0, 1000, tzinfo=UTC)),
        ({"type": "long", "logicalType": "local-timestamp-micros"}, datetime(2026, 1, 1, 0, 0, 0, 1)),
        (DAY, date(2026, 1, 1)),
        ({"type": "int", "logicalType": "time-millis"}, time(1, 2, 3, 4000)),
        (PRICE, Decimal("-1.50")),
        ({"type": "string", "logicalType": "uuid"}, ID),
        ("bytes", b"\xff\0"),
        ({"type": "fixed", "name": "Two", "size": 2}, b"ab"),
        ({"type": "map", "values": {"type": "array", "items": ["null", PRICE]}}, {"a": [None, Decimal("2.00")]}),
        (["string", "bytes"], b"abcd"),
        ([MILLIS, "string"], "2026-01-01T00:00:00Z"),
        (["string", {"type": "map", "values": "string"}], {"string": "a"}),
    ],
)
def test_avro_is_written_and_read_as_by_fastavro(kind: Any, value: Any) -> None:
    schema, written = order_with(kind), BytesIO()
    fastavro.schemaless_writer(written, schema, {"x": value})
    assert codec_of(schema).encode_python({"x": value}) == written.getvalue()
    decoded = codec_of(schema).decode_python(written.getvalue())["x"]
    assert (decoded, type(decoded)) == (value, type(value))


@pytest.mark.parametrize(
    ("union", "value", "expected"),
    [
        ([DAY, MILLIS], AT, AT),
        (["double", PRICE], Decimal("0.10"), Decimal("0.10")),
        ([DAY, "long"], 5, 5),
        (["int", "float"], ("float", 1), 1.0),
    ],
)
def test_a_union_takes_the_branch_that_keeps_the_value(union: Any, value: Any, expected: Any) -> None:
    codec = codec_of(order_with(union))
    decoded = codec.decode_python(codec.encode_python({"x": value}))["x"]
    assert (decoded, type(decoded)) == (expected, type(expected))


@pytest.mark.parametrize(
    ("kind", "value", "message"),
    [
        (MILLIS, AT.replace(microsecond=1), "whole milliseconds"),
        (MILLIS, AT.replace(tzinfo=None), "with a time zone"),
        (DAY, AT, "a date"),
        (PRICE, Decimal("1.234"), "2 of them after the point"),
        ("double", Decimal("0.1"), "a double"),
        ("double", 2**53 + 1, "a double"),
        ("bytes", "abcd", "must be bytes$"),
        ("string", b"abcd", "a string"),
        ({"type": "record", "name": "Line", "fields": []}, {1: 1}, "no field"),
    ],
)
def test_avro_refuses_a_value_that_would_change(kind: Any, value: Any, message: str) -> None:
    with pytest.raises(InvalidRecordError, match=message):
        codec_of(order_with(kind)).encode_python({"x": value})


def test_protobuf_has_bytes_integers_and_datetimes() -> None:
    codec = codec_of(
        'syntax = "proto3"; import "google/protobuf/timestamp.proto"; message Order { int64 id = 1; bytes raw = 2;'
        "repeated google.protobuf.Timestamp at = 3; map<int32, Order> parts = 4; string note = 5;"
        "map<bool, bool> flags = 6; double weight = 7; float share = 8; }"
    )
    order = {"id": 2**60 + 1, "at": [AT], "parts": {3: {"raw": b"\xff"}}, "flags": {False: True}}
    assert codec.decode_python(codec.encode_python(order)) == order
    of_other_types = {"raw": "abcd"}, {"note": b"abcd"}, {"at": [AT.replace(tzinfo=None)]}, {"id": Decimal(1)}
    for wrong in (*of_other_types, {"weight": 2**53 + 1}, {"share": 2**24 + 1}):
        with pytest.raises(InvalidRecordError, match=r"Order\.\w+ must be"):
            codec.encode_python(wrong)


def test_a_protobuf_message_must_mean_the_same_in_the_schema() -> None:
    message = Duration(seconds=1)
    assert to_bytes(message) == message.SerializeToString()
    assert codec_of(Duration).encode_python(message) == b"\0" + message.SerializeToString()
    with pytest.raises(InvalidRecordError, match="other fields"):
        codec_of('syntax = "proto3"; message Duration { int64 days = 1; }').encode_python(message)


class State(Enum):
    PAID = "paid"


class Line(pydantic.BaseModel):
    unit_price: Decimal = pydantic.Field(alias="unitPrice")


@dataclass
class Order:
    id: UUID
    day: date
    state: State
    raw: bytes
    lines: list[Line]


def test_dataclasses_and_models_become_dicts() -> None:
    line = Line(unitPrice=Decimal("1.50"))
    order = Order(ID, date(2026, 1, 1), State.PAID, b"\xff", [line])
    assert plain(order) == {**vars(order), "state": "paid", "lines": [{"unitPrice": Decimal("1.50")}]}
    expected = {"id": str(ID), "day": "2026-01-01", "state": "paid", "raw": "/w==", "lines": [{"unitPrice": "1.50"}]}
    assert json.loads(to_bytes(order) or b"") == expected
    assert to_bytes(ID) == str(ID).encode()
    with pytest.raises(TypeError, match="takes a list"):
        seeds(line, key=None, headers=None, partition=None, timestamp=None)


def test_json_of_a_record_with_a_schema_points_to_decoded() -> None:
    with pytest.raises(ValueError, match=r"`\.decoded`"):
        _ = Record(topic="orders", partition=0, offset=0, key=None, value=b"\0\0\0\0\1\2").json


def test_a_missing_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry_extra, "has_registry_extra", lambda: False)
    with pytest.raises(DeployError, match=r"klamm\[registry\]"):
        RecordSchemas(None).encoder("orders-value", '"string"', None)
