"""JSON records as Arrow arrays. `json.loads` is the reference."""

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from klamm.schemas.schema import Import, InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from klamm.tables.formats.json import JsonColumns, columns, columns_of_type, schema_for

INTEGER, NUMBER, STRING = {"type": "integer"}, {"type": "number"}, {"type": "string"}
TIME = STRING | {"format": "date-time"}
MONEY = NUMBER | {"format": "decimal(5,2)"}
NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
EXAMPLES = pytest.mark.parametrize("examples", [5, pytest.param(100, marks=pytest.mark.job("long"))])


def closed(**properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties, "additionalProperties": False}


def of(schema: Any, *imports: Import) -> JsonColumns:
    return columns(Schema(SchemaType.JSON, json.dumps(schema), imports))


def decode(codec: JsonColumns, *records: bytes) -> list[Any]:
    """Small and large batches are read in different ways, which must agree."""
    large = codec.decode(pa.array([b"skipped", *records * 8], pa.binary())[1:])
    large.validate(full=True)
    assert large.type == codec.type
    assert large.to_pylist() == [codec.decode(pa.array([each]))[0].as_py() for each in records] * 8
    return large.to_pylist()[: len(records)]


@pytest.mark.parametrize(
    ("schema", "text", "value"),
    [
        (INTEGER, "1.0", 1),
        (INTEGER, "9007199254740993.0", 2**53 + 1),
        (INTEGER | {"minimum": 0, "maximum": 2**64 - 1}, str(2**64 - 1), 2**64 - 1),
        (INTEGER | {"format": "uint64"}, str(2**63), 2**63),
        (NUMBER, "123456789012345680000", 1.2345678901234568e20),
        (NUMBER, "-Infinity", float("-inf")),
        (MONEY, "1.500", Decimal("1.50")),
        (TIME, '"2026-01-01T13:00:00+01:00"', NOON),
        (TIME, '"2026-01-01t12:00:00.000001999z"', NOON.replace(microsecond=1)),
        (STRING | {"format": "date"}, '"2026-01-01"', NOON.date()),
        ({"enum": ["x", None]}, '\n"x"\r\n', "x"),
        ({"anyOf": [closed(b=INTEGER), {"type": "null"}]}, '{"b":1}', {"b": 1}),
        ({"allOf": [{"properties": {"b": INTEGER}}, closed(b={})]}, '{"b":1}', {"b": 1}),
        ({"anyOf": [INTEGER, STRING]}, '"1"', '"1"'),
        ({"anyOf": [NUMBER, STRING]}, '"19.90"', "19.90"),
        ({"anyOf": [NUMBER, STRING]}, "90071992547409.93", "90071992547409.93"),
        ({"anyOf": [TIME, STRING | {"format": "date"}]}, '"2026-01-01"', "2026-01-01"),
        ({"anyOf": [closed(b=INTEGER), closed(b=NUMBER, c=TIME)]}, '{"b":1}', {"b": 1.0, "c": None}),
        ({"anyOf": [closed(b=INTEGER), closed(b=STRING)]}, '{"b":"1"}', {"b": '"1"'}),
        ({"anyOf": [closed(b=INTEGER), {"type": "object"}]}, '{"c":1}', '{"c":1}'),
        ({"anyOf": [{"type": "array", "items": closed(**{n: INTEGER})} for n in "bc"]}, "[{}]", [dict.fromkeys("bc")]),
        (NUMBER, '"-Infinity"', float("-inf")),
        (MONEY, '"15E-1"', Decimal("1.50")),
        ({"type": "object"}, '{"b": [0.12345678901234567890, "\\ud800"]}', '{"b":[0.12345678901234567890,"\\ud800"]}'),
        ({"type": "object", "additionalProperties": TIME}, '{"k":"2026-01-01T12:00:00Z"}', [("k", NOON)]),
        ({"type": "array", "items": {"$ref": "#"}}, '[{"a":[]}]', ['{"a":[]}']),
        ({"$ref": "other.json"}, "7", 7),
        (closed(b=INTEGER, B=INTEGER), '{"B":1}', '{"B":1}'),
    ],
)
def test_values(schema: Any, text: str, value: Any) -> None:
    codec = of(closed(a=schema), Import("other.json", json.dumps(INTEGER)))
    assert decode(codec, f'{{"a":{text}}}'.encode(), b"{}") == [{"a": value}, {"a": None}]


@pytest.mark.parametrize(
    "records",
    [
        [b'{"i":1}{"i":2}', b'{"o":{}', b'{"i":1}}'],
        [b"{}\n{}", b'{"o":', b"{}}"],
        [b"{}{}", b'{"o":{}'],
        [b"{}{}", b'{"s":"}', b'{"}'],
        [b"{}{}", b""],
        *([each] for each in (b"", b"null", b"[]", b"{}\0", b'{"i":1,"i":2}', b'{"other":null}', b'{"s":"\xff"}')),
        *([b'{"i":%s}' % each] for each in (b"1.5", b"true", b'"1"', b"NaN", b"1e999999999", b"%d" % 2**63)),
        *([b'{"n":%s}' % each] for each in (b"9007199254740993", b"1e999", b"9" * 400, b"9" * 5000)),
        *([b'{"t":"%s"}' % each] for each in (b"2026-01-01T12:00:00", b"2026-02-30T12:00:00Z", b"")),
        *([each] for each in (b'{"m":1.001}', b'{"m":1000}', b'{"s":"\\ud800"}', b'{"s":1}')),
        *([b'{"any":%s}' % (b"[" * depth + b"]" * depth)] for depth in (900, 20_000)),
    ],
    ids=lambda records: repr(records)[:40],
)
def test_bad_records_are_refused_alone_and_among_others(records: list[bytes]) -> None:
    codec = of(closed(i=INTEGER, n=NUMBER, s=STRING, t=TIME, m=MONEY, o=closed(i=INTEGER), any={}))
    for batch in (records[:1], records + [b"{}"] * 8, [b"{}"] * 8 + records):
        with pytest.raises(InvalidRecordError):
            codec.decode(pa.array(batch))


def test_a_byte_order_mark_and_line_breaks_are_accepted() -> None:
    assert decode(of(closed(a=INTEGER)), b'\xef\xbb\xbf{"a":1}', b' {\n"a":2\n}\n') == [{"a": 1}, {"a": 2}]
    assert decode(of(INTEGER), b"1") == [1]


def test_properties_that_an_open_schema_does_not_name_are_kept() -> None:
    codec = of({"properties": {"a": {"type": "array", "items": {"type": "object", "properties": {"b": INTEGER}}}}})
    plain, more = decode(codec, b'{"a":[]}', b'{"a":[{},{"b":1,"c":2}],"d":null}')
    assert plain == {"a": [], "_extra": None}
    assert more == {"a": [{"b": None}, {"b": 1}], "_extra": '{"a":{"1":{"c":2}},"d":null}'}
    assert codec.encode(pa.array([plain], codec.type)) == [b'{"a":[]}']
    with pytest.raises(InvalidRecordError, match="_extra"):
        codec.encode(pa.array([more], codec.type))


def test_a_value_of_another_type_in_an_open_member_of_a_union_is_kept() -> None:
    codec = of({"anyOf": [{"type": "object", "properties": {name: INTEGER}} for name in "ab"]})
    assert decode(codec, b'{"a":1,"b":"x"}') == [{"a": 1, "b": None, "_extra": '{"b":"x"}'}]


def test_each_row_of_a_union_is_written_with_the_fields_of_its_member() -> None:
    optional = {"type": ["string", "null"]}
    paid = closed(kind={"const": "paid"}, cents=INTEGER, note=optional) | {"required": ["cents", "note"]}
    refund = closed(kind={"const": "refund"}, cents=INTEGER, reason=optional)
    codec = of({"oneOf": [paid, refund]})
    records = [b'{"kind":"paid","cents":1,"note":null}', b'{"kind":"refund","cents":1,"reason":null}']
    assert codec.encode(pa.array(decode(codec, *records), codec.type)) == records
    with pytest.raises(InvalidRecordError):
        codec.encode(pa.array([{"kind": "refund", "note": "of the other member"}], codec.type))


def test_a_recursive_union_ends_in_json_text() -> None:
    codec = of({"anyOf": [closed(leaf=INTEGER), closed(inner={"$ref": "#"})]})
    assert decode(codec, b'{"inner":{"leaf":1}}') == [{"leaf": None, "inner": '{"leaf":1}'}]


@pytest.mark.job("tables")
def test_references_that_multiply_give_few_columns() -> None:
    levels = {f"l{n}": closed(**{name: {"$ref": f"#/$defs/l{n + 1}"} for name in "abcde"}) for n in range(15)}
    assert len(str(of({"$ref": "#/$defs/l0", "$defs": levels | {"l15": INTEGER}}).type)) < 100_000


def test_a_given_type_is_kept() -> None:
    codec = columns_of_type(pa.struct({"a": pa.int8(), "b": pa.large_list(pa.timestamp("s", "Europe/Vienna"))}))
    assert decode(codec, b'{"a":1,"b":["2026-01-01T12:00:00Z"]}') == [{"a": 1, "b": [NOON]}]
    for record in (b'{"a":128}', b'{"b":["2026-01-01T12:00:00.5Z"]}'):
        with pytest.raises(InvalidRecordError):
            decode(codec, record)


@pytest.mark.parametrize(
    ("schema", "column", "text"),
    [
        (INTEGER, pa.array([1.0]), "1"),
        (NUMBER, pa.array([1]), "1.0"),
        (NUMBER, pa.array([Decimal("0.3")]), "0.3"),
        (TIME, pa.array(["2026-01-01T13:00:00+01:00"], pa.string_view()), '"2026-01-01T12:00:00.000000Z"'),
        ({"type": ["integer", "null"]}, pa.nulls(1), "null"),
        ({"type": "object"}, pa.array(['{"b": 1}']), '{"b":1}'),
        *((INTEGER, pa.array([each]), None) for each in (None, 1.5, True, "1", Decimal("1.5"))),
        *((NUMBER, pa.array([each]), None) for each in (2**53 + 1, float("nan"), float("inf"))),
        (NUMBER, pa.array([Decimal("0.12345678901234567891")]), None),
        (MONEY, pa.array([0.001]), None),
        (TIME, pa.array([datetime(2026, 1, 1)]), None),
        (TIME, pa.array([1], pa.timestamp("ns", "UTC")), None),
        (TIME, pa.array([2**62], pa.timestamp("us", "UTC")), None),
        (STRING | {"enum": ["x"]}, pa.array(["y"]), None),
        (closed(b=INTEGER), pa.array([{"c": 1}]), None),
        *(({"type": "object"}, pa.array([each]), None) for each in ("", "[]", '{},"b":{}', 1)),
        ({"type": "object", "additionalProperties": INTEGER}, pa.array([[("k", 1)] * 2], pa.map_("str", "i8")), None),
    ],
)
def test_writing_converts_or_refuses(schema: Any, column: pa.Array, text: str | None) -> None:
    codec, rows = of(closed(a=schema) | {"required": ["a"]}), pa.StructArray.from_arrays([column], ["a"])
    if text is None:
        with pytest.raises(InvalidRecordError, match=r"\.a"):
            codec.encode(rows)
    else:
        assert codec.encode(rows) == [f'{{"a":{text}}}'.encode()]


@pytest.mark.parametrize("kind", [pa.binary(), pa.duration("s"), pa.time64("us"), pa.map_("i8", "i8"), pa.struct([])])
def test_types_that_json_lacks_are_refused(kind: pa.DataType) -> None:
    with pytest.raises(InvalidSchemaError, match=r"Row\.a"):
        schema_for(pa.struct({"a": kind}), "Row")


TIMES = st.datetimes(datetime(1700, 1, 1), datetime(2200, 1, 1))
LEAVES = [
    (pa.bool_(), st.booleans()),
    (pa.int8(), st.integers(-128, 127)),
    (pa.int64(), st.integers(-(2**63), 2**63 - 1)),
    (pa.uint64(), st.integers(0, 2**64 - 1)),
    (pa.float32(), st.floats(width=32, allow_nan=False, allow_infinity=False)),
    (pa.float64(), st.floats(allow_nan=False, allow_infinity=False)),
    (pa.decimal128(38, 9), st.decimals(-(10**18), 10**18, places=9)),
    *((each, st.text()) for each in (pa.string(), pa.large_string(), pa.string_view(), pa.dictionary("i1", "str"))),
    (pa.date32(), st.dates()),
    (pa.timestamp("ns"), TIMES),
    (pa.timestamp("us", "Europe/Vienna"), TIMES.map(lambda each: each.replace(tzinfo=UTC))),
]


def struct_of(inner: Any) -> Any:
    def build(fields: dict[str, Any]) -> Any:
        values = st.fixed_dictionaries({name: st.none() | each[1] for name, each in fields.items()})
        return pa.struct({name: each[0] for name, each in fields.items()}), values

    return st.dictionaries(st.text('ab "ü', min_size=1, max_size=2), inner, min_size=1, max_size=4).map(build)


def nested(inner: Any) -> Any:
    def lists(item: Any, make: Any) -> Any:
        return make(item[0]), st.lists(st.none() | item[1], max_size=3)

    def maps(item: Any) -> Any:
        values = st.dictionaries(st.text(max_size=2), st.none() | item[1], max_size=3)
        return pa.map_(pa.string(), item[0]), values.map(lambda each: list(each.items()))

    return struct_of(inner) | inner.map(maps) | st.builds(lists, inner, st.sampled_from([pa.list_, pa.large_list]))


def plain(value: Any, kind: pa.DataType) -> Any:
    """What `json.loads` gives for a value."""
    if value is not None and pa.types.is_struct(kind):
        return {each.name: plain(value[each.name], each.type) for each in kind}
    if value is not None and pa.types.is_map(kind):
        return {key: plain(each, kind.item_type) for key, each in value}
    if isinstance(value, datetime):
        return value.replace(tzinfo=None).isoformat(timespec="microseconds") + "Z" * bool(value.tzinfo)
    if isinstance(value, list):
        return [plain(each, kind.value_type) for each in value]
    return value.isoformat() if isinstance(value, date) else float(value) if isinstance(value, Decimal) else value


@EXAMPLES
def test_generated_frames_come_back(examples: int) -> None:
    @settings(max_examples=examples)
    @given(struct_of(st.recursive(st.sampled_from(LEAVES), nested, max_leaves=4)), st.data())
    def check(shape: Any, data: st.DataObject) -> None:
        kind, rows = shape[0], data.draw(st.lists(shape[1], min_size=2, max_size=4))
        codec = columns(schema_for(kind, "Row"))
        records = codec.encode(pa.array(rows, kind)[1:])
        assert [json.loads(each) for each in records] == [plain(each, kind) for each in rows[1:]]
        assert decode(codec, *records) == rows[1:]

    check()


@EXAMPLES
def test_damaged_records_are_refused_or_read_like_the_reference(examples: int) -> None:
    codec = of(closed(i=INTEGER, n=NUMBER, l={"type": "array", "items": STRING}))
    good = b'{"i":12,"n":-0.5e1,"l":["a\\n","\xc3\xbc"]}'
    pieces = st.binary(max_size=1) | st.sampled_from([b"}\n{", b"}", b"{", b"]", b'"', b",", b"null", b"0", b" "])

    @settings(max_examples=examples * 3)
    @given(st.lists(st.tuples(st.integers(0, len(good)), st.integers(0, 4), pieces), min_size=1, max_size=2))
    def check(changes: list[tuple[int, int, bytes]]) -> None:
        records = [good] * 8 + [good[:at] + piece + good[at + removed :] for at, removed, piece in changes]
        try:
            rows = codec.decode(pa.array(records)).to_pylist()
        except InvalidRecordError:
            return
        assert rows == [dict.fromkeys("inl") | json.loads(each) for each in records]

    check()
