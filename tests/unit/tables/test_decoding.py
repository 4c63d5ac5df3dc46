"""Records with many schemas, and bad ones, become rows. The registry runs in this process."""

import io
import json
import pickle
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import fastavro
import pyarrow as pa
import pytest
from google.protobuf.descriptor_pb2 import EnumValueDescriptorProto
from harness.registry_api import InlineClient, RegistryApi, record
from klamm.schemas.registry_client import RegistryUnavailableError
from klamm.schemas.wire_format import frame
from klamm.tables import InvalidRecordError, InvalidSchemaError, RegistryError
from klamm.tables.decoding import Decoder, KnownColumns
from klamm.tables.raw import from_lists

V1, V2 = record(id="int"), record(id="long", note=("string", ""))
OWN = ["_partition", "_offset", "_timestamp", "_key", "_headers", "_deleted", "_error", "_value"]
NOON = datetime(2030, 1, 1, 12)
LOCAL, ZONED = '"2030-01-01T12:00:00"', '"2030-01-01T13:00:00+01:00"'


class Registry(InlineClient):
    def __init__(self, api: RegistryApi) -> None:
        super().__init__(api)
        self.is_down = False
        self.requests = 0
        self.refused = "no path"

    def _exchange(self, url: str, method: str, path: str, content: bytes | None) -> tuple[int, str, bytes]:
        self.requests += 1
        if self.is_down:
            raise ConnectionRefusedError
        if path.startswith(self.refused):
            return 403, "", b'{"error_code": 40301, "message": "not allowed"}'
        return super()._exchange(url, method, path, content)

    def add(self, schema: str, subject: str = "t-value", kind: str = "AVRO") -> int:
        return self.api.register(subject, schema, schemaType=kind)[0]

    def avro(self, schema: str, value: Any, subject: str = "t-value") -> bytes:
        return frame(self.add(schema, subject), avro(schema, value))


@pytest.fixture
def registry() -> Iterator[Registry]:
    with RegistryApi() as api:
        api("PUT /config", compatibility="NONE")
        yield Registry(api)


def avro(schema: str, value: Any) -> bytes:
    fastavro.schemaless_writer(data := io.BytesIO(), json.loads(schema), value)
    return data.getvalue()


def raw(*values: bytes | None, keys: Any = None, headers: Any = None) -> pa.RecordBatch:
    count = len(values)
    columns = [7] * count, range(count), [0] * count, keys or [None] * count, headers or [[]] * count, values
    batch = from_lists(*columns)
    return pa.concat_batches([batch, batch])[count:]


def rows(decoder: Decoder, batch: pa.RecordBatch, *names: str) -> list[tuple[Any, ...]]:
    decoded = decoder.decode(batch, "keep").rows
    decoded.validate(full=True)
    return [tuple(row.values()) for row in decoded.select(names).to_pylist()]


def test_each_record_is_read_with_its_writers_schema_and_keeps_its_place(registry: Registry) -> None:
    old, new = registry.avro(V1, {"id": 1}), registry.avro(V2, {"id": 2**40, "note": "x"})
    guid = b"\1" + UUID(registry.api("GET /subjects/t-value/versions/2")["guid"]).bytes
    registry.api("DELETE /subjects/t-value/versions/1")
    name = "__value_schema_id"
    headers = [[], [(name, old[:5]), (name, guid)], [(name, guid)], [(name, None)], [("a", b""), (name, old[:5])]]
    decoder = Decoder("t", registry)
    assert decoder.schema.names == ["id", "note", *OWN]
    assert rows(
        decoder, raw(old, new[5:], None, new, old[5:], headers=headers), "id", "note", "_deleted", "_value"
    ) == [
        (1, "", False, None),
        (2**40, "x", False, None),
        (None, None, True, None),
        (2**40, "x", False, None),
        (1, "", False, None),
    ]


def test_a_bad_record_changes_no_other_row(registry: Registry) -> None:
    good = registry.avro(V2, {"id": 1, "note": "ab"})
    huge = good[:6] + b"\xfe\xff\xff\xff\xff\x7f"  # a length that the record cannot have
    bad = [good[:-1], good + b"\0", good[:-1] + b"\xff", huge, frame(99, good[5:]), b'{"id": 1}', b"", good[:3]]
    batch = raw(good, *(value for each in bad for value in (each, good)))
    decoded = rows(Decoder("t", registry, sample=batch), batch, "id", "note", "_value", "_error")
    assert decoded[::2] == [(1, "ab", None, None)] * 9
    assert [(*row[:3], bool(row[3])) for row in decoded[1::2]] == [(None, None, value, True) for value in bad]
    with pytest.raises(InvalidRecordError, match="partition 7, offset 1:"):
        Decoder("t", registry).decode(batch)


def test_a_registry_that_does_not_answer_is_no_bad_record(registry: Registry) -> None:
    registry.add(V1)
    decoder = Decoder("t", registry)
    registry.is_down = True
    for fails in (lambda: decoder.decode(raw(frame(9, b"")), "keep"), lambda: Decoder("t", registry)):
        with pytest.raises(RegistryUnavailableError):
            fails()


def test_no_value_changes_and_no_field_is_dropped(registry: Registry) -> None:
    values = [registry.avro(record(id="long"), {"id": number}) for number in (1, 2**53 + 1)]
    registry.add(record(id="double"))
    decoder = Decoder("t", registry)
    batch = raw(*values, registry.avro(V1, {"id": 3}), registry.avro(V2, {"id": 4, "note": "x"}))
    assert rows(decoder, batch, "id") == [(1,), (None,), (3,), (None,)]
    extended = Decoder("t", registry, sample=batch, earlier=decoder)
    assert rows(extended, batch, "id", "note")[2:] == [(3, ""), (4, "x")]
    registry.requests = 0
    assert Decoder("t", registry, sample=batch, earlier=extended).schema == extended.schema
    assert registry.requests == 0
    assert "note" not in decoder.schema.names


def test_keys_are_decoded_if_they_have_a_subject(registry: Registry) -> None:
    value, other = registry.avro(V1, {"id": 1}), registry.avro('"string"', "k", "other-key")
    assert rows(Decoder("t", registry, sample=raw(value, keys=[other])), raw(value, keys=[other]), "_key") == [(other,)]
    batch = raw(value, value, None, value, keys=[registry.avro('"string"', "k", "t-key"), None, other, b"\xab"])
    decoded = rows(Decoder("t", registry), batch, "_key", "id", "_value", "_error")
    assert [row[:3] for row in decoded] == [("k", 1, None), (None, 1, None), ("k", None, None), (None, None, value)]
    assert "0xab" in decoded[3][3]


def test_a_protobuf_message_is_followed_through_versions(registry: Registry) -> None:
    head, fillers = 'syntax = "proto3"; message A { string a = 1; }', "".join(f"message F{n} {{}}" for n in range(70))
    old = registry.add(head + "message B { int32 old = 1; }", kind="PROTOBUF")
    new = registry.add(head + fillers + "message B { int64 new = 1; bool more = 2; }", kind="PROTOBUF")
    first, far = frame(old, b"\2\2\x08\5"), frame(new, b"\2\x8e\1\x08\6")
    decoder = Decoder("t", registry, sample=raw(first))
    assert decoder.schema.names == ["new", "more", "_unknown", *OWN]
    batch = raw(far, frame(old, b"\x08\5"), first, frame(old, b""), frame(old, b"\0\x0a\1z"), frame(old, b"\2\x7e"))
    assert [row[0] for row in rows(decoder, batch, "new")] == [6, None, 5, None, None, None]
    assert rows(Decoder("t", registry, sample=batch), batch, "new", "a")[4] == (None, "z")


def test_unknown_protobuf_fields_of_all_versions_share_one_column(registry: Registry) -> None:
    old = registry.add('syntax = "proto3"; message A { int32 a = 1; }', kind="PROTOBUF")
    new = registry.add('syntax = "proto3"; message A { int64 b = 1; int32 c = 2; }', kind="PROTOBUF")
    batch = raw(frame(old, b"\0\x08\1\x10\2"), frame(new, b"\0\x08\1\x10\2"), frame(new, b"\0\x18\3"))
    assert rows(Decoder("t", registry), batch, "b", "c", "_unknown") == [
        (1, None, b"\x08\1\x10\2"),
        (1, 2, None),
        (0, 0, b"\x18\3"),
    ]


def test_schemas_of_other_subjects_are_found_in_the_sample(registry: Registry) -> None:
    batch = raw(registry.avro(V1, {"id": 1}, "Order"), registry.avro('"string"', "x", "Text"))
    assert rows(Decoder("t", registry, sample=batch), batch, "id", "value") == [(1, None), (None, "x")]


def test_keys_that_begin_like_ids_by_chance_are_not_looked_up(registry: Registry) -> None:
    Decoder("t", registry, sample=raw(*[b"{}"] * 20, keys=[frame(number, b"key") for number in range(1, 21)]))
    assert registry.requests == 2  # the versions of both subjects


def json_records(registry: Registry, field: Any, *texts: str) -> pa.RecordBatch:
    """Returns records whose field `a` has this JSON Schema and these values."""
    schema_id = registry.add(json.dumps({"properties": {"a": field}, "additionalProperties": False}), kind="JSON")
    return raw(*(frame(schema_id, f'{{"a":{text}}}'.encode()) for text in texts))


@pytest.mark.parametrize("field", [{"type": "number"}, {"type": ["number", "string"]}])
def test_a_given_decimal_gets_all_digits_of_a_json_schemas_numbers(registry: Registry, field: Any) -> None:
    amounts = ["90071992547409.93", "1.234567890123456789", str(2**53 + 1)]
    batch = json_records(registry, {"type": "array", "items": field}, *(f"[{amount}]" for amount in amounts * 3))
    decoder = Decoder("t", registry, schema=pa.schema({"a": pa.list_(pa.decimal128(38, 18))}), sample=batch)
    assert decoder.schema.names == ["a", *OWN]
    copied = Decoder("t", registry, schema=decoder.value.given, earlier=decoder)
    assert rows(decoder, batch, "a") == rows(copied, batch, "a") == [([Decimal(amount)],) for amount in amounts * 3]


@pytest.mark.parametrize(
    ("in_table", "texts", "expected"),
    [
        (None, [LOCAL, "1"], [NOON, None]),
        (None, [LOCAL, ZONED], [json.loads(LOCAL), json.loads(ZONED)]),
        (pa.timestamp("us", "UTC"), [LOCAL], [NOON]),
        (pa.timestamp("us", "UTC"), [LOCAL, ZONED], [None, NOON.replace(tzinfo=UTC)]),
        (pa.timestamp("us"), [ZONED], [NOON.replace(tzinfo=UTC)]),
        (pa.timestamp("us"), [LOCAL, ZONED], [NOON, None]),
        (pa.string(), [LOCAL], [json.loads(LOCAL)]),
    ],
)
def test_the_records_show_whether_json_times_have_a_zone(
    registry: Registry, in_table: Any, texts: list[str], expected: list[Any]
) -> None:
    batch = json_records(registry, {"type": "string", "format": "date-time"}, *texts)
    known = in_table and KnownColumns(pa.struct([]), pa.struct({"a": in_table}), 0, has_text=False)
    decoded = rows(Decoder("t", registry, sample=batch, known=known), batch, "a", "_error")
    assert [value for value, _ in decoded] == expected
    assert all(value is not None or ".a " in error for value, error in decoded)


def test_an_avro_record_keeps_its_columns_in_a_union(registry: Registry) -> None:
    paid, refund = record("Paid", cents="int", Refund="int"), record("Refund", cents="int")
    batch = raw(
        registry.avro(paid, {"cents": 1, "Refund": 0}),
        registry.avro(f"[{refund},{paid}]", ("Paid", {"cents": 2, "Refund": 0})),
        registry.avro(f"[{refund},{paid}]", ("Refund", {"cents": 3})),
        registry.avro(refund, {"cents": 4}),
    )
    assert rows(Decoder("t", registry), batch, "cents", "Refund_int", "Refund_v2") == [
        (1, 0, None),
        (2, 0, None),
        (None, None, {"cents": 3}),
        (None, None, {"cents": 4}),
    ]


def test_avro_records_that_shared_their_columns_share_them_in_a_union(registry: Registry) -> None:
    paid, refund = record("Paid", cents="int"), record("Refund", cents="int")
    batch = raw(
        registry.avro(paid, {"cents": 1}),
        registry.avro(refund, {"cents": 2}),
        *(registry.avro(f"[{paid},{refund}]", (name, {"cents": 3})) for name in ("Paid", "Refund")),
    )
    assert rows(Decoder("t", registry), batch, "cents") == [(1,), (2,), (3,), (3,)]


def test_an_avro_union_without_the_earlier_record_gets_a_second_column(registry: Registry) -> None:
    first, second, third = (json.loads(record(name, cents="int")) for name in "ABC")
    registry.add(record(event=first))
    registry.add(record(event=[second, third]))
    assert Decoder("t", registry).schema.names == ["event_struct", "event_v2", *OWN]


def test_json_times_without_a_zone_that_the_sample_lacks_need_the_users_word(registry: Registry) -> None:
    times = {"type": "array", "items": {"type": "string", "format": "date-time"}}
    schema_id = registry.add(json.dumps({"properties": {"at": times}}), kind="JSON")
    good = frame(schema_id, b'{"at": ["2030-01-01T13:00:00", "2030-01-01T12:00:00Z"]}')
    with pytest.raises(InvalidRecordError, match="timezone="):
        Decoder("t", registry).decode(raw(good))
    batch = raw(*[good] * 8, frame(schema_id, b'{"at": ["2030-10-27T02:30:00"]}'))  # that hour occurs twice
    decoded = rows(Decoder("t", registry, timezone="Europe/Vienna"), batch, "at")
    assert decoded == [([datetime(2030, 1, 1, 12, tzinfo=UTC)] * 2,)] * 8 + [(None,)]
    with pytest.raises(ValueError, match="Atlantis"):
        Decoder("t", registry, timezone="Atlantis")


@pytest.mark.job("tables")
def test_a_schema_of_polars_describes_json() -> None:
    pl = pytest.importorskip("polars")  # the run with the lowest versions has no DataFrame library
    decoder = Decoder("t", None, schema=pl.Schema({"a": pl.List(pl.String), "b": pl.String}))
    assert rows(decoder, raw(b'{"a": ["x"], "b": "y"}', None), "a", "b") == [(["x"], "y"), (None, None)]
    with pytest.raises(InvalidSchemaError):
        Decoder("t", None, schema={"a": pl.Int64})


def test_bytes_stay_bytes_without_a_request_for_each(registry: Registry) -> None:
    batch = raw(frame(registry.add(V1, "other"), b"\2"), b"\xff", b"text", b"[1]", None)
    decoder = Decoder("t", registry, sample=batch)
    registry.requests = 0
    assert (decoder.schema.names, decoder.decode(batch).rows["_value"], registry.requests) == (OWN, batch["_value"], 0)


@pytest.mark.parametrize(
    ("schema", "value"),
    [
        (None, b'{"number": 0, "name": "abcde"}'),
        (pa.schema({"number": pa.int16(), "name": pa.string()}), b'{"number": 0, "name": "abcde"}'),
        (json.loads(record(number="int", x="string").replace("x", "name")), b"\0\x0aabcde"),  # it begins like an id
        (EnumValueDescriptorProto, EnumValueDescriptorProto(number=0, name="abcde").SerializeToString()),
    ],
    ids=["inferred", "arrow", "avro", "protobuf"],
)
def test_values_without_an_id(schema: Any, value: bytes) -> None:
    decoder = Decoder("t", None, schema=schema, sample=raw(value))
    assert rows(pickle.loads(pickle.dumps(decoder)), raw(value), "number", "name") == [(0, "abcde")]  # noqa: S301


def test_a_record_with_another_type_than_the_sample_is_bad() -> None:
    decoder = Decoder("t", None, sample=raw(b'{"a": 1}'))
    batch = raw(b'{"a": {"c": true}}', b"junk", b'{"a": 1.5}')
    assert rows(decoder, batch, "_value") == [(value,) for value in batch["_value"].to_pylist()]
    with pytest.raises(InvalidRecordError, match=r"\$\.a has another type"):
        decoder.decode(batch)
    with pytest.raises(InvalidRecordError, match=r"\$\.a.*sample_size"):
        decoder.decode(batch[2:])


def test_the_newest_default_of_an_avro_field_fills_the_records_that_are_older(registry: Registry) -> None:
    old_line = json.loads(record("Line", item="string"))
    new_line = json.loads(record("Line", item="string", tags=({"type": "array", "items": "string"}, ["new"])))
    old = record(lines={"type": "array", "items": ["null", old_line]}, dropped=("int", 7))
    new = record(lines={"type": "array", "items": ["null", new_line]}, count=(["long", "null"], 2))
    first = registry.avro(old, {"lines": [{"item": "tea"}, None], "dropped": 0})
    registry.add(record(count=("int", 1)))
    last = registry.avro(new, {"lines": [], "count": None})
    decoder = pickle.loads(pickle.dumps(Decoder("t", registry)))  # noqa: S301
    assert rows(decoder, raw(first, None, b"junk", last), "lines", "count", "dropped") == [
        ([{"item": "tea", "tags": ["new"]}, None], 2, 0),
        (None, None, None),
        (None, None, None),
        ([], None, None),
    ]


def test_a_default_fills_neither_keys_nor_other_branches_nor_a_field_of_another_type(registry: Registry) -> None:
    paid = record("Paid", cents="int")
    refund = record("Refund", reason="string")
    keys = [registry.avro(V1, {"id": 1}, "t-key")] * 3
    registry.add(V2, "t-key")
    batch = raw(
        registry.avro(paid, {"cents": 1}),
        registry.avro(f"[{paid},{refund}]", ("Paid", {"cents": 2})),
        registry.avro(f"[{paid},{refund}]", ("Refund", {"reason": "late"})),
        keys=keys,
    )
    newest = record("Paid", cents=("string", "0"), currency=("string", "EUR"))
    registry.add(f"[{newest},{refund}]")
    key = {"id": 1, "note": None}
    assert rows(Decoder("t", registry), batch, "cents_int", "cents_v3", "currency", "_key") == [
        (1, None, "EUR", key),
        (2, None, "EUR", key),
        (None, None, None, key),
    ]


def test_a_schema_of_another_topic_adds_no_columns(registry: Registry) -> None:
    batch = raw(registry.avro(V1, {"id": 1}), registry.avro(record(salary="int"), {"salary": 2}, "salaries-value"))
    decoder = Decoder("t", registry, sample=batch)
    assert decoder.schema.names == ["id", *OWN]
    assert [error is None for (error,) in rows(decoder, batch, "_error")] == [True, False]


def test_only_a_refusal_of_the_topics_own_subject_stops_the_decoder(registry: Registry) -> None:
    batch = raw(registry.avro(V1, {"id": 1}), registry.avro(V2, {"id": 2, "note": ""}, "salaries-value"))
    registry.refused = "/schemas/ids/2"
    assert rows(Decoder("t", registry, sample=batch), batch, "id") == [(1,), (None,)]
    registry.refused = "/subjects/t-value"
    with pytest.raises(RegistryError):
        Decoder("t", registry, sample=batch)


def test_json_null_is_no_value_unless_the_topic_has_other_bytes() -> None:
    batch = raw(b'{"a": 1}', b"null", b'{"schema":null,"payload":null}', None)
    assert rows(Decoder("t", None, sample=batch), batch, "_deleted", "_error") == [(False, None), *[(True, None)] * 3]
    batch = raw(b"yes", b"no", b"null")
    assert rows(Decoder("t", None, sample=batch), batch, "_deleted") == [(False,)] * 3


def test_a_short_record_cannot_ask_for_a_huge_row(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.tables.decoding.CELLS_MAX", 2000)
    wide = json.dumps({"items": [{f"n{number}": 1 for number in range(100)}]}).encode()
    batch = raw(*[wide] * 20, json.dumps({"items": [{}] * 50}).encode())
    decoder = Decoder("t", None, sample=batch)
    assert decoder.count_within_limit(batch) < 20
    assert [error is None for (error,) in rows(decoder, batch, "_error")] == [True] * 20 + [False]


def test_a_field_with_the_name_of_a_column_gets_a_suffix() -> None:
    batch = raw(b'{"_offset": 7, "_offset_field": 8}')
    assert rows(Decoder("t", None, sample=batch), batch, "_offset", "_offset_field_field", "_offset_field") == [
        (0, 7, 8)
    ]
    assert Decoder("t", None, prefix="k_", sample=raw(b'{"_key": 1}')).schema.names[:3] == [
        "_key",
        "_extra",
        "k_partition",
    ]
