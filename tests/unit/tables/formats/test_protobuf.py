"""Protobuf to Arrow and back, with ptars and without it. Google's parser, one record at a time, is the reference."""

import json
import math
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal

import pyarrow as pa
import pytest
from google.protobuf import json_format, message_factory, type_pb2
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from klamm.schemas.protobuf.descriptors import is_map
from klamm.schemas.protobuf.files import load
from klamm.schemas.schema import InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from klamm.tables.formats import NUMBER, BadRecordsError, protobuf, protobuf_types

IMPORTS = "".join(
    f'import "google/protobuf/{each}.proto";' for each in ["timestamp", "duration", "wrappers", "struct", "empty"]
)
SCALARS = [
    "double",
    "float",
    "int32",
    "int64",
    "uint32",
    "uint64",
    "sint32",
    "sint64",
    "fixed32",
    "fixed64",
    "sfixed32",
    "sfixed64",
    "bool",
    "string",
    "bytes",
]
KNOWN = [
    "Timestamp",
    "Duration",
    "Int64Value",
    "StringValue",
    "BoolValue",
    "FloatValue",
    "BytesValue",
    "Struct",
    "Value",
    "Empty",
]
KINDS = [*SCALARS, *(f"google.protobuf.{each}" for each in KNOWN), "google.type.Date", "E", *["M", "A", "B"] * 3]
JSON_TYPES = ("google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue")
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def schema_of(text, syntax="proto3"):
    head = f'syntax = "{syntax}"; {IMPORTS} import "google/type/date.proto"; enum E {{ ZERO = 0; ONE = 1; }}'
    return Schema(SchemaType.PROTOBUF, head + text)


def class_of(schema):
    return message_factory.GetMessageClass(load(schema).pool.FindMessageTypeByName("M"))


def both(schema, indexes=(0,)):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(protobuf, "ptars", None)
        slow = protobuf.columns(schema, indexes)
    return protobuf.columns(schema, indexes), slow


def decoded(columns, records):
    array = columns.decode(pa.array([b"\xff", *records], pa.binary())[1:])
    array.validate(full=True)
    assert array.type.equals(columns.type, check_metadata=True)
    return array


@st.composite
def schemas(draw):
    syntax, text = draw(st.sampled_from(["proto2", "proto3"])), ""
    for name in "MAB":
        fields, members = "", ""
        for number in draw(st.lists(st.integers(1, 300), max_size=6, unique=True)):
            kind, key = draw(st.sampled_from(KINDS)), draw(st.sampled_from(SCALARS[2:-1]))
            form = draw(
                st.sampled_from(
                    [
                        "{}" if syntax == "proto3" else "optional {}",
                        "optional {}",
                        "repeated {}",
                        f"map<{key}, {{}}>",
                        "",
                    ]
                )
            )
            fields += f"{form.format(kind)} f{number} = {number};" if form else ""
            members += "" if form else f"{kind} f{number} = {number};"
        text += f"message {name} {{ {fields} {f'oneof choice {{ {members} }}' if members else ''} }}"
    return schema_of(text, syntax)


def fill(message, dice, depth=0):
    """Sets random fields of a message."""
    name = message.DESCRIPTOR.full_name
    if name in ("google.protobuf.Timestamp", "google.protobuf.Duration"):
        message.FromMicroseconds(dice.choice([0, -1, 253_402_300_799_999_999, dice.randrange(-(10**16), 10**16)]))
    elif name in JSON_TYPES:
        json_format.ParseDict([1.5] if "List" in name else {"b": [1.5, None, "ü"], "a": {}}, message)
    elif depth < 4 and name != "google.protobuf.Any":
        for field in message.DESCRIPTOR.fields:
            for _ in range(dice.randrange(3)):
                value, inner = getattr(message, field.name), field
                if is_map(field):
                    key, inner = scalar(field.message_type.fields[0], dice), field.message_type.fields[1]
                    fill(value[key], dice, depth + 1) if inner.message_type else value.update(
                        {key: scalar(inner, dice)}
                    )
                elif field.is_repeated:
                    fill(value.add(), dice, depth + 1) if field.message_type else value.append(scalar(field, dice))
                elif field.message_type:
                    value.SetInParent()
                    fill(value, dice, depth + 1)
                else:
                    setattr(message, field.name, scalar(field, dice))
    return message


def scalar(field, dice):
    if field.enum_type:
        return dice.choice([*field.enum_type.values_by_number, *([] if field.enum_type.is_closed else [-7])])
    floats, texts = [0.0, -0.0, 1.5, math.inf, math.nan], ["", "a", "ü\0😀", "long " * 40]
    ranges = [[-(2**31), 2**31 - 1], [-(2**63), 2**63 - 1], [2**32 - 1], [2**64 - 1]]
    by_cpp_type = [None, *([0, 1, *each] for each in ranges), floats, floats, [False, True], None, texts]
    value = dice.choice(by_cpp_type[field.cpp_type])
    return value.encode() if field.type == field.TYPE_BYTES else value


def expected(message, outer=()):
    """The value of a message, as its column should have it."""
    descriptor = message.DESCRIPTOR
    if descriptor in outer or descriptor.full_name in JSON_TYPES:
        value = json_format.MessageToDict(message, preserving_proto_field_name=True)
        return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    if descriptor.full_name == "google.protobuf.Timestamp":
        return EPOCH + timedelta(microseconds=message.ToMicroseconds())
    if descriptor.full_name == "google.protobuf.Duration":
        return timedelta(microseconds=message.ToMicroseconds())
    if descriptor.file.name == "google/protobuf/wrappers.proto" and outer:
        return message.value

    def single(field, value):
        if field.enum_type:
            return getattr(field.enum_type.values_by_number.get(value), "name", str(value))
        return expected(value, (*outer, descriptor)) if field.message_type else value

    def column(field):
        value = getattr(message, field.name)
        if is_map(field):
            return {key: single(field.message_type.fields[1], value[key]) for key in value}
        if field.is_repeated:
            return [single(field, each) for each in value]
        return None if field.has_presence and not message.HasField(field.name) else single(field, value)

    row = {field.name: column(field) for field in descriptor.fields}
    return (row or True) if outer else row | {"_unknown": None}


def comparable(value):
    """Tells -0.0 from 0.0, and makes NaN equal to itself."""
    if isinstance(value, dict):
        return {key: comparable(each) for key, each in value.items()}
    if isinstance(value, list):
        return [comparable(each) for each in value]
    return repr(value) if isinstance(value, float) else value


def rows_of(array):
    return comparable(array.to_pylist(maps_as_pydicts="strict"))


def check_against_google(schema, message_class, dice, indexes=(0,)):
    records = [fill(message_class(), dice).SerializePartialToString() for _ in range(5)]
    records += [records[0] + records[1], records[2] * 2, b""]  # joined messages are merged
    messages = [message_class.FromString(each) for each in records]
    results = []
    for columns in both(schema, indexes):
        array = decoded(columns, records)
        assert rows_of(array) == comparable([expected(each) for each in messages])
        results.append(columns.encode(array[1:]))
        assert comparable([expected(message_class.FromString(each)) for each in results[-1]]) == rows_of(array[1:])
        assert len(decoded(columns, [])) == len(columns.encode(array[:0])) == 0
    assert results[0] == results[1]
    return array


@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("examples", [5, 100])
def test_generated_schemas_and_records_agree_with_googles_parser(examples):
    @settings(max_examples=examples, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
    @given(schemas(), st.randoms(use_true_random=True))
    def check(schema, dice):
        check_against_google(schema, class_of(schema), dice)

    check()


SMALL = schema_of("""
    message M { int32 id = 2; string name = 1; repeated int32 counts = 3; google.protobuf.Timestamp at = 4;
    M next = 5; map<string, A> parts = 6; oneof choice { float x = 7; E e = 8; } } message A { int32 size = 1; }""")


def known_part(message):
    known = type(message).FromString(message.SerializeToString())
    known.DiscardUnknownFields()
    return known


def check_record_with_unknown_fields(row, message):
    """The row has the known fields of the message, and `_unknown` has all of it."""
    assert row | {"_unknown": None} == comparable(expected(known_part(message)))
    assert type(message).FromString(row["_unknown"]) == message


def test_a_record_with_a_changed_byte_is_refused_or_read_as_google_reads_it():
    message_class = class_of(SMALL)
    message = message_class(id=1, name="ü", counts=[1, 2], at={"seconds": 5}, next={"id": 3}, e=1)
    message.parts["a"].size = 1
    intact = message.SerializeToString()
    damaged = [
        intact[:at] + each + intact[at + 1 :] for at in range(len(intact)) for each in (b"", b"\0", b"\x08", b"\xff")
    ]
    for columns in both(SMALL):
        for record in damaged:
            try:
                array = decoded(columns, [record, intact])
            except InvalidRecordError:
                continue
            row, next_row = rows_of(array)
            assert next_row == comparable(expected(message))
            parsed = message_class.FromString(record)
            if parsed == known_part(parsed):
                assert row == comparable(expected(parsed))
                continue
            if not parsed.parts:  # see the test of an unknown field in a map's entry
                row["parts"] = {}
            check_record_with_unknown_fields(row, parsed)


UNKNOWN_FIELDS = {
    "top level": b"\x48\x01",
    "group": b"\x4b\x08\x01\x4c",
    "other wire type": b"\x12\x00",
    "timestamp": b"\x22\x04\x08\x05\x48\x01",
    "JSON text": b"\x2a\x04\x10\x03\x48\x01",
    "map value": b"\x32\x09\x0a\x01a\x12\x04\x08\x02\x48\x01",
}


@pytest.mark.parametrize("place", UNKNOWN_FIELDS)
def test_a_record_with_an_unknown_field_has_its_known_fields_and_is_written_back(place):
    plain = class_of(SMALL)(name="a", id=7).SerializeToString()
    message = class_of(SMALL).FromString(plain + UNKNOWN_FIELDS[place])
    for columns in both(SMALL):
        array = decoded(columns, [plain, plain + UNKNOWN_FIELDS[place], plain])
        check_record_with_unknown_fields(rows_of(array)[1], message)
        assert array.field("_unknown").is_valid().to_pylist() == [False, True, False]
        assert columns.encode(array[1:]) == [message.SerializeToString(), plain]


def test_an_unknown_field_in_a_maps_entry_does_not_remove_the_entry():
    """Google's parsers disagree. The one in pure Python keeps the entry, and upb treats all of it as unknown."""
    record = b"\x32\x09\x0a\x01a\x12\x02\x08\x02\x48\x01"
    for columns in both(SMALL):
        (row,) = rows_of(decoded(columns, [record]))
        assert (row["parts"], row["_unknown"]) == ({"a": {"size": 2}}, record)


def test_a_class_with_the_extension_reads_it_from_the_items_of_a_list():
    text = "message M { repeated A items = 1; } message A { optional int32 size = 1; extensions 1000 to 1999; }"
    extended_class = class_of(schema_of(text + "extend A { optional string track = 1001; }", "proto2"))
    track = extended_class.DESCRIPTOR.file.extensions_by_name["track"]
    message = extended_class(items=[{"size": 1}, {"size": 2}])
    message.items[1].Extensions[track] = "B2"
    for columns in both(schema_of(text, "proto2")):
        last_row = rows_of(decoded(columns, [b""] * 600 + [message.SerializeToString()]))[600]
        assert last_row["items"] == [{"size": 1}, {"size": 2}]
        assert extended_class.FromString(last_row["_unknown"]).items[1].Extensions[track] == "B2"


def test_equal_messages_with_unknown_fields_give_equal_rows():
    records = [b"\x0a\x01a\x10\x07\x48\x01", b"\x48\x01\x10\x07\x0a\x01a", b"\x0a\x01a\x10\x07\x48\x02"]
    row, reordered, other = rows_of(decoded(protobuf.columns(SMALL), records))
    assert row == reordered != other


@pytest.mark.parametrize(
    ("fields", "row"),
    [("", {"_unknown": b"\x48\x01"}), ("bytes _unknown = 1;", {"_unknown": b"", "_unknown_": b"\x48\x01"})],
)
def test_every_message_has_a_column_for_unknown_fields(fields, row):
    for columns in both(schema_of(f"message M {{ {fields} }}")):
        array = decoded(columns, [b"\x48\x01", b""])
        assert rows_of(array)[0] == row
        assert columns.encode(array) == [b"\x48\x01", b""]


@pytest.mark.parametrize("row", [{"id": 8, "_unknown": b"\x10\x07\x48\x01"}, {"id": 7, "_unknown": b"\xff"}])
def test_unknown_fields_are_not_written_back_with_other_values(row):
    with pytest.raises(InvalidRecordError, match="_unknown"):
        protobuf.columns(SMALL).encode(pa.array([row]))


def test_malformed_records_are_named_at_once_with_the_problems_that_they_have_alone():
    def problems_of(columns, records):
        with pytest.raises(BadRecordsError) as caught:
            decoded(columns, records)
        return caught.value.problems

    good = b"\x0a\x01a\x48\x01"
    overwritten = b"\x0a\x01\xff" + good  # it is accepted alone, so bad neighbors must not change that
    bad = [good[:2], good + b"\0", b"\xff" * 20, b"\x0a\x01\xff"]
    for columns in both(SMALL):
        assert len(decoded(columns, [overwritten])) == 1
        alone = {index: problems_of(columns, [record])[0] for index, record in enumerate(bad, 600)}
        assert problems_of(columns, [good] * 600 + [*bad, overwritten]) == alone


@pytest.mark.parametrize(
    ("record", "field"),
    [
        (b"\x2a\x01\x48", "M.next"),
        (b"\x32\x03\x12\x01\x08", "M.parts"),
        (b"\x0a\x01\xff", "M.name"),
        (b"\x22\x07\x08\x80\x80\x80\x80\x80\x20", "M.at"),  # after the year 9999
    ],
)
def test_invalid_values_are_errors_that_name_the_field(record, field):
    for columns in both(SMALL):
        with pytest.raises(InvalidRecordError, match=field):
            decoded(columns, [record])


def test_a_large_batch_keeps_its_order():
    for columns in both(SMALL):
        records = columns.encode(pa.array([{"id": number, "counts": [number]} for number in range(1200)]))
        assert decoded(columns, records).field("counts").flatten().to_pylist() == list(range(1200))


def test_fields_keep_their_order_and_have_their_numbers():
    assert [(field.name, field.metadata[NUMBER]) for field in protobuf.columns(SMALL).type.fields[:2]] == [
        ("id", b"2"),
        ("name", b"1"),
    ]


def test_groups_extensions_and_required_fields_of_proto2():
    text = """message M { required int32 id = 1; repeated group Part = 2 { optional int32 size = 3 [default = 5]; }
        extensions 100 to max; } extend M { optional E extra = 536870911; }"""
    columns, row = (
        protobuf.columns(schema_of(text, "proto2")),
        {"id": 0, "part": [{"size": None}, {"size": 2}], "extra": "ONE", "_unknown": None},
    )
    assert decoded(columns, columns.encode(pa.array([row]))).to_pylist() == [row]
    with pytest.raises(BadRecordsError, match="required"):
        decoded(columns, [b"\x08\x01", b"\x48\x01"])  # the unknown field is not the problem
    with pytest.raises(InvalidRecordError, match="required"):
        columns.encode(pa.array([{"extra": "ONE"}]))


def test_encoded_bytes_are_those_of_googles_serializer():
    row = {"id": 0, "name": "a", "counts": [1, 0], "x": 0.0}
    for columns in both(SMALL):
        assert columns.encode(pa.array([row])) == [class_of(SMALL)(**row).SerializeToString()]


@pytest.mark.parametrize(
    "row",
    [
        {"other": 1},
        {"id": 2**31},
        {"id": 1.5},
        {"id": "1"},
        {"id": None},
        {"name": 1},
        {"counts": [1, None]},
        {"counts": None},
        {"counts": 1},
        {"x": 0.1},
        {"x": 1.0, "e": "ONE"},
        {"e": "TWO"},
        {"at": datetime(2026, 1, 1)},
        {"at": pa.scalar(1, pa.timestamp("ns", "UTC"))},
        {"next": "{"},
        {"next": '{"other": 1}'},
        {"parts": [{"key": "a", "value": {"size": 1}}] * 2},
    ],
    ids=lambda row: next(iter(row)),
)
def test_a_value_that_would_change_is_not_encoded(row):
    values = pa.StructArray.from_arrays([pa.array([each]) for each in row.values()], list(row))
    with pytest.raises(InvalidRecordError):
        protobuf.columns(SMALL).encode(values)


def test_a_frame_comes_back_with_its_nulls():
    samples = [
        *((kind, 0) for kind in ("int8", "uint16", "int64", "float16", "float32")),
        *((kind, "") for kind in ("string", "large_string", "string_view", pa.dictionary("int8", "string"))),
        *((kind, b"ab") for kind in ("binary", "large_binary", "binary_view", pa.binary(2))),
        *(
            (kind(pa.int64()), [1, 0])
            for kind in (pa.list_, pa.large_list, pa.list_view, lambda item: pa.list_(item, 2))
        ),
        ("uint64", 2**64 - 1),
        ("bool", False),
        ("null", None),
        ("date32", date(1, 1, 1)),
        ("time64[ns]", time(1, 2, 3, 4)),
        ("duration[ms]", timedelta(milliseconds=-1500)),
        ("timestamp[ns]", datetime(1969, 1, 1, 1, 1, 1, 1)),
        (pa.timestamp("ms", "Europe/Vienna"), EPOCH - timedelta(milliseconds=1)),
        (pa.decimal128(38, 30), Decimal("-1E-30")),
        (pa.list_(pa.list_(pa.string_view())), [[], ["a"]]),
        (pa.map_(pa.string(), pa.list_(pa.int8())), [("b", []), ("a", [1]), ("c", [2])]),
        (pa.struct({"a": "int8", "b": pa.list_(pa.struct({"c": "date32"}))}), {"a": None, "b": [{"c": None}]}),
    ]
    arrays = [pa.array([value, value, None], kind) for kind, value in samples]
    frame = pa.StructArray.from_arrays(arrays, [f"c{number}" for number in range(len(arrays))])[1:]
    for columns in both(protobuf.schema_for(frame.type, "my-topic")):
        rows = decoded(columns, columns.encode(frame)).to_pylist()
        assert rows == [row | {"_unknown": None} for row in frame.to_pylist()]


@pytest.mark.parametrize(
    "kind",
    [
        pa.int8(),
        pa.struct({"a b": "int8"}),
        pa.struct({"a": pa.map_(pa.float64(), pa.int8())}),
        pa.struct({"a": pa.dense_union([pa.field("b", "int8")])}),
    ],
)
def test_a_type_that_protobuf_cannot_hold_gets_no_schema(kind):
    with pytest.raises(InvalidSchemaError):
        protobuf.schema_for(kind, "Order")


def test_an_interval_of_duckdb_is_a_duration_unless_it_has_months():
    frame = pa.array([{"a": (0, 1, -1000)}, {"a": (1, 0, 0)}], pa.struct({"a": pa.month_day_nano_interval()}))
    columns = protobuf.columns(protobuf.schema_for(frame.type, "Order"))
    assert decoded(columns, columns.encode(frame[:1])).field("a").to_pylist() == [timedelta(days=1, microseconds=-1)]
    with pytest.raises(InvalidRecordError):
        columns.encode(frame)


def test_messages_that_would_expand_to_too_many_columns_become_json_text_deeper_down(monkeypatch):
    monkeypatch.setattr(protobuf_types, "FIELDS_MAX", 100)
    levels = "".join(f"message L{at} {{ L{at + 1} a = 1; L{at + 1} b = 2; }}" for at in range(30))
    columns = protobuf.columns(schema_of(f"message M {{ L0 a = 1; }} {levels} message L30 {{}}"))
    row = {"a": {"a": {"a": '{"b":{}}', "b": None}, "b": None}, "_unknown": None}
    assert decoded(columns, columns.encode(pa.array([row]))).to_pylist() == [row]


def test_a_generated_class_gives_its_schema_and_indexes():
    columns = protobuf.columns(*protobuf.schema_of_message(type_pb2.EnumValue))
    record = type_pb2.EnumValue(name="a", options=[{"value": {"type_url": "b", "value": b"c"}}]).SerializeToString()
    options = [{"name": "", "value": {"type_url": "b", "value": b"c"}}]
    assert decoded(columns, [record]).to_pylist() == [{"name": "a", "number": 0, "options": options, "_unknown": None}]
    with pytest.raises(InvalidSchemaError):
        protobuf.columns(SMALL, (5,))
