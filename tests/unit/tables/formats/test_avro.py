"""Avro as Arrow arrays, held against fastavro."""

import contextlib
import json
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from io import BytesIO
from random import Random
from typing import Any
from uuid import UUID

import fastavro
import pyarrow as pa
import pytest
from harness.avro_schemas import for_fastavro, pairs, schema_of
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from klamm.proto.records.scan import write_varint
from klamm.schemas import avro
from klamm.schemas.avro.bare_bytes import from_avro
from klamm.schemas.avro.model import Type
from klamm.schemas.avro.parser import parse
from klamm.schemas.schema import InvalidRecordError, InvalidSchemaError, Schema
from klamm.tables.formats import ALIASES, BadRecordsError
from klamm.tables.formats.avro import columns, schema_for

NOON = datetime(2026, 1, 31, 12)
ID = UUID(int=2**127 + 5)
FEW_OR_MANY = [10, pytest.param(150, marks=pytest.mark.job("long"))]


def record(name: str = "R", /, **fields: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": each} for key, each in fields.items()]}


def array(items: Any) -> dict[str, Any]:
    return {"type": "array", "items": items}


def logical(kind: str, name: str, /, **more: Any) -> dict[str, Any]:
    return {"type": kind, "logicalType": name, **more}


def decode(schema: Schema, records: Any) -> pa.Array:
    """The records are a slice, between bytes that must not be read."""
    one = columns(schema)
    decoded = one.decode(pa.array([b"\x02", *records, b"\0" * 9], pa.binary())[1:-1])
    decoded.validate(full=True)
    assert decoded.type == one.type
    return decoded


ENUM = {"type": "enum", "name": "E", "symbols": ["A", "B"]}
MAP = {"type": "map", "values": "int"}
CENTS = logical("bytes", "decimal", precision=4, scale=2)
CHAIN = record(next=["null", "R"])
TYPES = [
    (["int", "null"], pa.int32(), [None, -(2**31), 7], None),
    ("long", pa.int64(), [-(2**63), 2**63 - 1, -113], None),
    (ENUM, pa.string(), ["B", "A"], None),
    (CENTS, pa.decimal128(4, 2), [Decimal("-99.99"), Decimal("1.28")], None),
    (logical("bytes", "decimal", precision=40), pa.string(), [Decimal(10**39)], [str(10**39)]),
    (logical("fixed", "uuid", name="U", size=16), pa.string(), [ID.bytes], [str(ID)]),
    (logical("fixed", "duration", name="D", size=12), pa.binary(12), [b"123456789012"], None),
    (logical("long", "timestamp-millis"), pa.timestamp("ms", "UTC"), [datetime(9999, 1, 1, tzinfo=UTC)], None),
    (logical("long", "local-timestamp-micros"), pa.timestamp("us"), [NOON], None),
    (logical("int", "timestamp-millis"), pa.int32(), [5], None),
    (MAP, pa.map_(pa.string(), pa.int32()), [{}, {"a": 1, "": 2}, {"a": 3}], [[], [("a", 1), ("", 2)], [("a", 3)]]),
    (["null", record()], pa.bool_(), [{}, None], [True, None]),
    (array("null"), pa.list_(pa.null()), [[None] * 3, []], None),
    (
        ["int", "null", ENUM | {"namespace": "shop"}],
        pa.struct({"int": pa.int32(), "E": pa.string()}),
        [1, None, "B"],
        [{"int": 1, "E": None}, None, {"int": None, "E": "B"}],
    ),
    (CHAIN, pa.struct({"next": pa.string()}), [{"next": {"next": None}}], [{"next": '{"next":null}'}]),
]


@pytest.mark.parametrize(("node", "arrow_type", "values", "expected"), TYPES)
def test_types(node: Any, arrow_type: pa.DataType, values: list[Any], expected: list[Any] | None) -> None:
    records = []
    for value in values:
        fastavro.schemaless_writer(stream := BytesIO(), node, value)
        records.append(from_avro(stream.getvalue(), parse(schema_of(node)).root))
    decoded = decode(schema_of(node), records)
    assert (decoded.type, decoded.to_pylist()) == (arrow_type, expected or values)
    assert columns(schema_of(node)).encode(decoded) == records
    assert len(decode(schema_of(node), [])) == 0


def test_a_fixed_of_size_0() -> None:
    """fastavro 1.15 refuses this schema, so it cannot write the record, which has no bytes."""
    schema = schema_of({"type": "fixed", "name": "F", "size": 0})
    decoded = decode(schema, [b""])
    assert (decoded.type, decoded.to_pylist()) == (pa.binary(), [b""])
    assert columns(schema).encode(decoded) == [b""]
    assert len(decode(schema, [])) == 0


def test_categories_of_polars_and_intervals_of_duckdb() -> None:
    categories = pa.DictionaryArray.from_arrays([1, 0, None], pa.array([None, "B"], pa.string_view()))
    intervals = pa.array([(0, -1, 1000)], pa.month_day_nano_interval())
    for values, expected in ((categories, ["B", None, None]), (intervals, [timedelta(-1, 0, 1)])):
        frame = pa.StructArray.from_arrays([values], ["a"])
        schema = schema_for(frame.type, "orders")
        assert decode(schema, columns(schema).encode(frame)).field("a").to_pylist() == expected


def test_blocks_with_sizes() -> None:
    assert decode(schema_of(array("int")), [b"\x03\x04\x02\x04\x02\x06\0"]).to_pylist() == [[1, 2, 3]]


def test_aliases_are_in_the_metadata() -> None:
    node = record() | {"fields": [{"name": "c", "type": "int", "aliases": ["a", "b"]}]}
    assert columns(schema_of(node)).type.field("c").metadata[ALIASES] == b"a,b"


@pytest.mark.parametrize(
    ("node", "data"),
    [
        *(("string", each) for each in (b"", b"\x02\xff", b"\x06\xed\xa0\x80", b"\x04a", b"\x01", b"\0\0")),
        (record(a="bytes"), write_varint(2**63 - 1)),
        *(("long", each) for each in (b"\x80", b"\xff" * 9 + b"\x02", b"\x80" * 10 + b"\0")),
        ("int", write_varint(2**31)),
        ("boolean", b"\x02"),
        ("double", b"1234567"),
        *((node, write_varint(index)) for node in (ENUM, ["null", "int"], []) for index in (-1, 2)),
        *((record(a=CENTS), write_varint(size) + b"\x7f" * size) for size in (2, 17)),
        *((logical("int", "time-millis"), write_varint(each)) for each in (-1, 86_400_000)),
        *((array("null"), write_varint(count) + b"\0\0") for count in (2**40, -(2**63))),
        (array(array(record())), write_varint(3) + (write_varint(50_000) + b"\0") * 3 + b"\0"),
        (MAP, b"\x04\x02a\x02\x02a\x04\0"),
        (CHAIN, b"\x02\x02"),
        pytest.param(CHAIN, b"\x02" * 100_000 + b"\0", id="deep"),
        (record(itself="R"), b""),
    ],
)
def test_a_bad_record_is_refused(node: Any, data: bytes) -> None:
    with pytest.raises(InvalidRecordError):
        decode(schema_of(node), [data])


@pytest.mark.parametrize(
    ("node", "good", "bad"),
    [
        (record(id="int", tags=array("string")), b"\x02\x02\x02a\0", [b"\x02\x02\x02", b"\x02\0\0", b"\xff" * 20, b""]),
        (CHAIN, b"\x02\x02\0", [b"\x02\x02", b"\x02", b"\x02\0\0", b"\x02\x04"]),
        (
            record(tags=array("string"), counts=MAP, note=["null", "string"]),
            b"\x04\0\x04\xc3\xa9\0\0\x02\0",
            [
                b"\x04\x02\xc3\x02\xa9\0\0\0",
                b"\0\x02\x02\xff\0\0\0",
                b"\0\0\x02\x06\xed\xa0\x80",
                b"\x02\x02\xff\0\0\x02\x02\xff",
            ],
        ),
    ],
)
def test_malformed_records_are_named_at_once_with_the_problems_that_they_have_alone(
    node: Any, good: bytes, bad: list[bytes]
) -> None:
    def problems_of(records: list[bytes]) -> Any:
        with pytest.raises(BadRecordsError) as caught:
            decode(schema_of(node), records)
        return caught.value.problems

    expected = {index: problems_of([data])[0] for index, data in enumerate(bad, 1)}
    assert problems_of([good, *bad, good]) == expected


@pytest.mark.job("tables")
def test_a_schema_that_doubles_at_each_level_gets_fewer_levels() -> None:
    node = record("R0")
    for level in range(40):
        node = record(f"R{level + 1}", a=node, b=f"R{level}")
    assert str(columns(schema_of(node)).type).count("string") == 2**12


def test_levels_that_arrow_cannot_pass_on_are_json() -> None:
    node: Any = "int"
    for _ in range(70):
        node = {"type": "map", "values": node}
    decoded = decode(schema_of(node), [data := b"\x02\0" * 70 + b"\0" * 71])
    assert columns(schema_of(node)).encode(pa.Array._import_from_c_capsule(*decoded.__arrow_c_array__())) == [data]


def is_same(value: Any, expected: Any, schema: Type, outer: tuple[Type, ...] = ()) -> bool:
    """Compares a value of Arrow with that of fastavro."""
    if schema in outer and schema.kind == "record":
        codec = avro.records.AvroCodec(schema)
        return repr(codec.decode_python(codec.encode(json.loads(value)))) == repr(expected)
    outer = (*outer, schema)
    if value is None or expected is None:
        return value is expected
    match schema.kind:
        case "union":
            branches = [each for each in schema.members if each.kind != "null"]
            chosen = zip(value.values() if len(branches) > 1 else [value], branches, strict=True)
            [(value, branch)] = [each for each in chosen if each[0] is not None]
            return is_same(value, expected, branch, outer)
        case "record":
            return all(is_same(value[name], expected[name], each.type, outer) for name, each in schema.fields.items())
        case "array":
            return all(is_same(*each, schema.members[0], outer) for each in zip(value, expected, strict=True))
        case "map":
            items = zip(value, expected.items(), strict=True)
            return all(a[0] == b[0] and is_same(a[1], b[1], schema.members[0], outer) for a, b in items)
    return type(value) is type(expected) and (value == expected or repr(value) == repr(expected))


@pytest.mark.parametrize("count", FEW_OR_MANY)
def test_generated_records_are_those_of_fastavro_and_damage_stays_in_its_record(count: int) -> None:
    for pair in pairs(count):
        schema, records, random = pair.writer, pair.records(), Random(pair.writer.text)
        decoded, root = decode(schema, records), parse(schema).root
        assert columns(schema).encode(decoded[1:]) == records[1:], schema
        for data in filter(None, records[:]):
            place = random.randrange(len(data))
            damaged = data[:place] + random.randbytes(random.randrange(3)) + data[place + 1 :]
            try:
                decode(schema, [damaged])
            except InvalidRecordError:
                continue
            with contextlib.suppress(OverflowError, ValueError):  # Python has fewer years than Arrow
                fastavro.schemaless_reader(BytesIO(damaged), for_fastavro(schema))
                records.insert(1, damaged)
        for value, data in zip(decode(schema, records).to_pylist(), records, strict=True):
            assert is_same(value, fastavro.schemaless_reader(BytesIO(data), for_fastavro(schema)), root), schema


SECONDS = st.integers(-(10**9), 10**9).map(lambda seconds: timedelta(seconds=seconds))
UNITS = ("s", "ms", "us", "ns")
TEXTS = st.text("aé😀\0", max_size=20)
LEAVES = [
    (pa.null(), st.none()),
    (pa.bool_(), st.booleans()),
    *((pa.type_for_alias(f"int{n}"), st.integers(-(2 ** (n - 1)), 2 ** (n - 1) - 1)) for n in (8, 16, 32, 64)),
    *((pa.type_for_alias(f"uint{n}"), st.integers(0, 2**n - 1)) for n in (8, 16, 32, 64)),
    *((pa.type_for_alias(f"float{n}"), st.floats(width=n, allow_nan=False)) for n in (16, 32, 64)),
    *((each, TEXTS) for each in (pa.string(), pa.large_string(), pa.string_view())),
    (pa.dictionary(pa.int8(), pa.string()), st.sampled_from("ab")),
    *((each, st.binary()) for each in (pa.binary(), pa.large_binary(), pa.binary_view())),
    (pa.binary(2), st.binary(min_size=2, max_size=2)),
    *((each(9, 2), st.decimals(-999, 999, places=2)) for each in (pa.decimal32, pa.decimal128, pa.decimal256)),
    *((each, st.dates()) for each in (pa.date32(), pa.date64())),
    *((pa.time64(unit), st.times()) for unit in ("us", "ns")),
    (pa.time32("s"), st.just(time(23, 59, 59))),
    *((pa.duration(unit), SECONDS) for unit in UNITS),
    *((pa.timestamp(unit), SECONDS.map(NOON.__add__)) for unit in UNITS),
    *((pa.timestamp(unit, "+01:00"), SECONDS.map(NOON.replace(tzinfo=UTC).__add__)) for unit in UNITS),
]


def nested(kind: str, arrow_type: pa.DataType, values: Any) -> tuple[pa.DataType, Any]:
    values = st.none() | values
    if kind == "struct":
        return pa.struct({"string": arrow_type}), st.fixed_dictionaries({"string": values})
    if kind == "map":
        entries = st.dictionaries(TEXTS, values, max_size=2)
        return pa.map_(pa.string(), arrow_type), entries.map(lambda each: list(each.items()))
    if kind == "pair":
        return pa.list_(arrow_type, 2), st.lists(values, min_size=2, max_size=2)
    return getattr(pa, kind)(arrow_type), st.lists(values, max_size=2)


@pytest.mark.parametrize("count", FEW_OR_MANY)
def test_a_frame_comes_back(count: int) -> None:
    kinds = st.lists(st.sampled_from(["struct", "map", "pair", "list_", "large_list", "list_view"]), max_size=3)

    @settings(max_examples=count * 2, suppress_health_check=[HealthCheck.too_slow])
    @given(st.sampled_from(LEAVES), kinds, st.data())
    def check(column: tuple[pa.DataType, Any], kinds: list[str], data: st.DataObject) -> None:
        for kind in (*kinds, "struct"):
            column = nested(kind, *column)
        rows = data.draw(st.lists(column[1], min_size=2, max_size=5))
        schema = schema_for(column[0], "2026-orders.eu")
        assert not avro.check(schema).hazard
        assert decode(schema, columns(schema).encode(pa.array(rows, column[0])[1:])).to_pylist() == rows[1:]

    check()


@pytest.mark.parametrize(
    "fields",
    [
        *([(name, pa.int32())] for name in ("unit price", "größe", "1st")),
        [("a", pa.int32()), ("a", pa.int32())],
        *([("a", each)] for each in (pa.map_(pa.int32(), pa.int32()), pa.struct([]), pa.sparse_union([]))),
        [("a", pa.decimal128(5, -2))],
        [("a", pa.bool8())],
    ],
)
def test_a_column_that_avro_cannot_hold_is_named(fields: list[tuple[str, pa.DataType]]) -> None:
    with pytest.raises(InvalidSchemaError, match=fields[0][0]):
        schema_for(pa.struct(fields), "orders")


@pytest.mark.parametrize(
    ("node", "values", "expected"),
    [
        ("int", [2.0], 2),
        ("float", [0.5, float("nan")], 0.5),
        ("long", [Decimal("3.00")], 3),
        ("double", [Decimal("0.50")], 0.5),
        (CENTS, [3], Decimal(3)),
        (logical("string", "uuid"), [ID], str(ID)),
        (MAP, [[{"key": "a", "value": 1}], []], [("a", 1)]),
        (MAP, [[]], []),
        (["double", "string", "long"], [1], {"double": None, "string": None, "long": 1}),
        (record(a="int", b=["int", "null"]), [{"a": 1}], {"a": 1, "b": None}),
        (record() | {"fields": [{"name": "a", "type": "int", "default": 4}]}, [{}], {"a": 4}),
    ],
)
def test_another_type_is_taken_if_nothing_is_lost(node: Any, values: Any, expected: Any) -> None:
    assert decode(schema_of(node), columns(schema_of(node)).encode(pa.array(values)))[0].as_py() == expected


@pytest.mark.parametrize(
    ("node", "values"),
    [
        *(("int", [each]) for each in (2**31, 1.5, "1", True, None, date(2026, 1, 1), Decimal("1.5"))),
        *(("float", [each]) for each in (0.1, 1e300, 2**24 + 1)),
        ("double", [2**53 + 1]),
        ("double", [Decimal("0.12345678901234567891")]),
        ("string", [1]),
        ("null", [1]),
        (ENUM, ["secret"]),
        *((CENTS, [Decimal(each)]) for each in ("0.001", "100")),
        ({"type": "fixed", "name": "F", "size": 2}, [b"secret"]),
        (logical("long", "timestamp-millis"), [NOON]),
        (logical("long", "local-timestamp-millis"), [NOON.replace(microsecond=1)]),
        (logical("int", "time-millis"), [time(microsecond=1)]),
        (logical("int", "date"), [NOON]),
        (MAP, [[{"key": "a", "value": 1}] * 2]),
        (array("int"), [[None]]),
        (["int", "string"], [{"int": 1, "string": "secret"}]),
        (["int", "string"], [1, None]),
        *((record("Inner", a="int"), [each]) for each in ({}, {"a": 1, "b": 1}, 1)),
        (record("Inner"), [False]),
        (record("Inner", next=["null", "Inner"]), [{"next": "secret"}]),
    ],
)
def test_a_value_that_would_change_is_refused(node: Any, values: Any) -> None:
    with pytest.raises(InvalidRecordError, match=r"R\.price") as caught:
        columns(schema_of(record(price=node))).encode(pa.StructArray.from_arrays([pa.array(values)], ["price"]))
    assert "secret" not in str(caught.value)
