"""Records as JSON for people: the bytes are fastavro's, and errors name the field but no value."""

from datetime import UTC, date, datetime, time
from decimal import Decimal
from io import BytesIO
from typing import Any
from uuid import UUID

import fastavro
import pytest
from harness.avro_schemas import schema_of
from klamm.schemas.avro import codec
from klamm.schemas.schema import InvalidRecordError

MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}
AT = {"type": "long", "logicalType": "timestamp-millis"}
NULLS = {"type": "array", "items": "null"}


def order(kind: Any, **more: Any) -> dict[str, Any]:
    return {"type": "record", "name": "Order", "fields": [{"name": "a", "type": kind, **more}]}


@pytest.mark.parametrize(
    ("kind", "python", "shown"),
    [
        ("bytes", b"\xff\0", "/wA="),
        ("float", 0.1, 0.1),
        ("double", float("nan"), "NaN"),
        (MONEY, Decimal("-12.30"), "-12.30"),
        ({"type": "int", "logicalType": "date"}, date(2026, 1, 31), "2026-01-31"),
        ({"type": "long", "logicalType": "time-micros"}, time(1, 2, 3, 4), "01:02:03.000004"),
        (AT, datetime(2026, 1, 31, 12, 30, tzinfo=UTC), "2026-01-31T12:30:00Z"),
        (AT, 2**62, 2**62),
        ({"type": "long", "logicalType": "timestamp-nanos"}, -1, "1969-12-31T23:59:59.999999999Z"),
        ({"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"}, bytes(16), str(UUID(int=0))),
        (["null", "string"], "a", "a"),
        (["int", "long"], 2**40, 2**40),
        (["int", "long"], ("long", 7), {"long": 7}),
        (["bytes", "string"], b"abc", {"bytes": "YWJj"}),
        (["int", {"type": "map", "values": "int"}], {"int": 1}, {"map": {"int": 1}}),
    ],
)
def test_both_ways(kind: Any, python: Any, shown: Any) -> None:
    data = BytesIO()
    fastavro.schemaless_writer(data, order(kind), {"a": python})
    one = codec(schema_of(order(kind)))
    assert one.decode(data.getvalue()) == {"a": shown}
    assert one.encode({"a": shown}) == data.getvalue()


@pytest.mark.parametrize(
    ("schema", "given", "shown"),
    [
        (order(MONEY), {"a": 12.3}, "12.30"),
        (order(AT), {"a": 1}, "1970-01-01T00:00:00.001Z"),
        (order(AT), {"a": "2026-01-31T13:30+01:00"}, "2026-01-31T12:30:00Z"),
        (order(["null", "bytes"], default="\xff\0"), {}, "/wA="),
    ],
)
def test_other_input(schema: Any, given: Any, shown: Any) -> None:
    one = codec(schema_of(schema))
    assert one.decode(one.encode(given)) == {"a": shown}


@pytest.mark.parametrize(
    ("kind", "value", "message"),
    [
        ("int", {}, "Order.a is missing, and has no default"),
        ("int", {"a": 1, "b": 2}, "Order has no field 'b'"),
        ("int", {"a": True}, "Order.a must be an int"),
        ("float", {"a": 1e300}, "Order.a must be a float"),
        ("string", {"a": "\ud800"}, "Order.a must be a string"),
        (MONEY, {"a": "1.234"}, "Order.a must be a decimal with at most 6 digits, 2 of them after the point"),
        (AT, {"a": "2026-01-31T12:30"}, 'Order.a must be a timestamp-millis such as "2026-01-31T12:30:00Z"'),
        (["null", order("int") | {"name": "Line"}], {"a": {"a": "secret"}}, "Order.a.a must be an int"),
    ],
)
def test_values_that_do_not_fit(kind: Any, value: Any, message: str) -> None:
    with pytest.raises(InvalidRecordError) as caught:
        codec(schema_of(order(kind))).encode(value)
    assert str(caught.value) == message


@pytest.mark.parametrize(
    ("kind", "data", "message"),
    [
        ("string", b"\x08ab", "Order.a is truncated, or is not a valid string"),
        ("long", b"\x80", "Order.a is truncated, or is not a valid long"),
        ("int", b"\0\0", "it has more bytes than its schema says"),
        (["null", "int"], b"\1", "Order.a has a branch that its schema does not have"),
        (NULLS, b"\xfe\xff\xff\xff\x7f\0", "Order.a claims too many items"),
        ("Order", b"", "it is nested too deeply"),
    ],
)
def test_bytes_that_do_not_fit(kind: Any, data: bytes, message: str) -> None:
    with pytest.raises(InvalidRecordError) as caught:
        codec(schema_of(order(kind))).decode(data)
    assert str(caught.value) == message
