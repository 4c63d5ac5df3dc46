"""The JSON of Kafka Connect, and the logical types that it shares with Avro."""

import base64
import io
import json
import math
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any

import fastavro
import pyarrow as pa
import pytest
from harness.change_events import decimal_field, field, struct, with_schema
from klamm.schemas.schema import Schema, SchemaType
from klamm.tables.decoding import Decoder
from klamm.tables.formats import avro
from klamm.tables.raw import from_lists

TIME = "io.debezium.time."
DECIMAL = "org.apache.kafka.connect.data.Decimal"
LOGICAL_VALUES = [
    (TIME + "Date", "int32", {}, 19782, date(2024, 2, 29)),
    (TIME + "Date", "int32", {}, 2146033979, date.max),
    (TIME + "Date", "int32", {}, -2147472691, date.min),
    (TIME + "Timestamp", "int64", {}, -9223372036832400000, datetime.min),
    (TIME + "Time", "int32", {}, 86_400_000, time(23, 59, 59, 999_000)),
    (TIME + "MicroTime", "int64", {}, 86_400 * 10**6, time.max),
    (TIME + "MicroTime", "int64", {}, 1, time(0, 0, 0, 1)),
    (TIME + "Timestamp", "int64", {}, 1500, datetime(1970, 1, 1, 0, 0, 1, 500_000)),
    (TIME + "Timestamp", "int64", {}, 2**63 - 1, datetime.max.replace(microsecond=999_000)),
    (TIME + "MicroTimestamp", "int64", {}, 9223372036825200000, datetime.max),
    (TIME + "MicroTimestamp", "int64", {}, -(2**63), datetime.min),
    (
        TIME + "ZonedTimestamp",
        "string",
        {},
        "2026-01-01T13:00:00.5+01:00",
        datetime(2026, 1, 1, 12, 0, 0, 500_000, UTC),
    ),
    (TIME + "ZonedTimestamp", "string", {}, "infinity", datetime.max.replace(tzinfo=UTC)),
    (TIME + "ZonedTimestamp", "string", {}, "+10000-01-01T04:59:59.000000Z", datetime.max.replace(tzinfo=UTC)),
    (TIME + "ZonedTimestamp", "string", {}, "+294276-12-31T23:59:59Z", datetime.max.replace(tzinfo=UTC)),
    (TIME + "ZonedTimestamp", "string", {}, "9999-12-31T23:59:59-05:00", datetime.max.replace(tzinfo=UTC)),
    (TIME + "ZonedTimestamp", "string", {}, "0000-12-31T15:00:00.000000Z", datetime.min.replace(tzinfo=UTC)),
    (TIME + "MicroDuration", "int64", {}, -5, timedelta(microseconds=-5)),
    ("org.apache.kafka.connect.data.Timestamp", "int64", {}, 0, datetime(1970, 1, 1, tzinfo=UTC)),
    (DECIMAL, "bytes", {"scale": "2", "connect.decimal.precision": "10"}, b"\xfe\x89", Decimal("-3.75")),
    (DECIMAL, "bytes", {"scale": "2"}, b"\1", Decimal("0.01")),
    (DECIMAL, "bytes", {"scale": "-2", "connect.decimal.precision": "3"}, b"\7", Decimal(700)),
    (DECIMAL, "bytes", {"scale": "9", "connect.decimal.precision": "50"}, b"\1", "0.000000001"),
    ("io.debezium.data.Uuid", "string", {}, "as it is", "as it is"),
]


def decoded(*values: bytes) -> list[dict[str, Any]]:
    """Small and large batches are read in different ways, which must agree."""
    results = []
    for copies in (1, 8):
        count = copies * len(values)
        raw = from_lists([0] * count, range(count), [0] * count, [None] * count, [[]] * count, values * copies)
        rows = Decoder("t", None, sample=raw).decode(raw, "keep").rows
        rows.validate(full=True)
        results.append(rows[: len(values)].to_pylist())
    assert repr(results[0]) == repr(results[1])
    return list(results[0])


def value_of(column: dict[str, Any], payload: Any) -> Any:
    (row,) = decoded(with_schema(struct(column), {column["field"]: payload}))
    assert row["_error"] is None
    return row[column["field"]]


@pytest.mark.parametrize(("name", "kind", "parameters", "wire", "expected"), LOGICAL_VALUES)
def test_json_and_avro_give_the_same_value(name: str, kind: str, parameters: Any, wire: Any, expected: Any) -> None:
    payload = base64.b64encode(wire).decode() if kind == "bytes" else wire
    assert value_of(field("x", kind, name_=name, parameters=parameters), payload) == expected

    avro_kind = {"int32": "int", "int64": "long"}.get(kind, kind)
    avro_type = {"type": avro_kind, "connect.name": name, "connect.parameters": parameters}
    if name == DECIMAL:
        avro_type |= {"logicalType": "decimal", "precision": 64, "scale": int(parameters["scale"])}
    columns = avro.columns(Schema(SchemaType.AVRO, json.dumps(["null", avro_type])))
    fastavro.schemaless_writer(data := io.BytesIO(), ["null", avro_kind], wire)
    values = columns.decode(pa.array([data.getvalue(), b"\0"]))
    assert values.to_pylist() == [expected, None]
    assert columns.decode(pa.array(columns.encode(values))) == values


def test_a_bare_numeric_is_exact_text() -> None:
    parts = [field("scale", "int32"), field("value", "bytes")]
    numeric = field("x", "struct", name_="io.debezium.data.VariableScaleDecimal", fields=parts)
    unscaled = base64.b64encode((10**40 + 1).to_bytes(20)).decode()
    assert value_of(numeric, {"scale": 50, "value": unscaled}) == "0.0000000001" + "0" * 39 + "1"
    assert value_of(numeric, {"scale": 149_000, "value": "AQ=="}) == "1E-149000"
    assert value_of(numeric, None) is None


def test_values_in_their_other_forms() -> None:
    assert math.isnan(value_of(field("x", "double"), "NaN"))
    assert value_of(field("x", "float"), "-Infinity") == -math.inf
    assert value_of(decimal_field("x", 10, 2), 1.5) == Decimal("1.50")
    assert value_of(field("x", "array", items=decimal_field("", 5, 1)), ["Aw==", None]) == [Decimal("0.3"), None]
    for key_type, payload, expected in (("string", {"a": "AA=="}, "a"), ("int8", [[1, "AA=="]], 1)):
        column = field("x", "map", keys={"type": key_type}, values={"type": "bytes"})
        assert value_of(column, payload) == [(expected, b"\0")]


def test_schemas_are_united_and_a_null_payload_is_no_value() -> None:
    old = with_schema(struct(decimal_field("price", 10, 2)), {"price": "AQ=="})
    new_schema = struct(decimal_field("price", 12, 4), field("payload", "string"))
    spaced = json.dumps(json.loads(with_schema(new_schema, {"price": "AQ==", "payload": "x"})), indent=1).encode()
    rows = decoded(old, spaced, with_schema(new_schema, None), old)
    assert [(row["price"], row["payload"], row["_deleted"]) for row in rows] == [
        (Decimal("0.0100"), None, False),
        (Decimal("0.0001"), "x", False),
        (None, None, True),
        (Decimal("0.0100"), None, False),
    ]


def test_other_json_with_these_two_names_is_plain() -> None:
    (row,) = decoded(b'{"schema": {"type": "object"}, "payload": {"a": 1}}')
    assert (row["schema"], row["payload"]) == ({"type": "object"}, {"a": 1})


@pytest.mark.parametrize(
    "bad",
    [
        with_schema(struct(field("n", "int8")), {"n": 128}),
        with_schema(struct(field("n", "int8")), {"m": 1}),
        with_schema(struct(field("n", "int8")), {"n": 1})[:-2],
        with_schema(struct(field("b", "bytes")), {"b": "no Base64"}),
        with_schema(struct(decimal_field("d", 1, 0)), {"d": "fw=="}),
        with_schema(struct(field("t", "array", items=field("", "int64", name_=TIME + "MicroTime"))), {"t": [-1]}),
        with_schema(struct(field("n", "unknown")), {}),
        with_schema({"type": "struct"}, {}),
        with_schema(struct(field("\ud800", "struct", fields=[field("a", "int8"), field("A", "int8")])), {}),
        with_schema(struct(*(field(f"n{number}", "int8") for number in range(2500))), {}),
    ],
    ids=range(10),
)
def test_a_bad_record_or_schema_harms_no_other(bad: bytes) -> None:
    good = with_schema(struct(field("n", "int8")), {"n": 1})
    rows = decoded(good, bad, good)
    assert [(row["n"], row["_error"] is None) for row in rows] == [(1, True), (None, False), (1, True)]
    assert len(rows[0]) < 20


@pytest.mark.parametrize("count", [-1, 25 * 3600 * 10**6])
def test_a_time_outside_of_the_day_is_null_in_a_value_and_bad_in_a_key(count: int) -> None:
    column = field("t", "int64", name_=TIME + "MicroTime")
    assert value_of(column, count) is None

    fastavro.schemaless_writer(data := io.BytesIO(), "long", count)
    raw = from_lists([0], [0], [0], [None], [[]], [data.getvalue()])
    from_avro = Decoder("t", None, schema={"type": "long", "connect.name": TIME + "MicroTime"}).decode(raw)
    assert (from_avro.rows["value"].to_pylist(), from_avro.lost_times.total()) == ([None], 1)

    raw = from_lists([0], [0], [0], [with_schema(struct(column), {"t": count})], [[]], [b"{}"])
    assert Decoder("t", None, sample=raw).decode(raw, "keep").rows["_error"][0].is_valid
