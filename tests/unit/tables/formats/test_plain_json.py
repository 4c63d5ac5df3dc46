"""The columns of JSON without a schema."""

import json
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest
from harness.json_rows import RECORDS, record_of, same_json, without_blanks
from hypothesis import given, settings
from hypothesis import strategies as st
from klamm.schemas.schema import InvalidRecordError
from klamm.tables.formats import BadRecordsError, json_reader
from klamm.tables.formats.json_shape import FIELDS_MAX
from klamm.tables.formats.plain_json import PlainJson, infer


def encoded(*records: Any) -> pa.BinaryArray:
    return pa.array([json.dumps(record).encode() for record in records], pa.binary())


def reader_for(*records: Any, known: Any = ()) -> PlainJson:
    return infer(encoded(*records), pa.struct(known), None)


def decode(reader: PlainJson, record: Any) -> dict[str, Any]:
    """Python's parser reads a single record, and pyarrow's tries eight. They must agree."""
    alone = reader.decode(encoded(record))
    many = reader.decode(encoded(*[record] * 8))
    many.validate(full=True)
    assert alone.type == many.type == reader.type
    columns = list(reader.type)
    assert same_json(record_of(many[7].as_py(), columns), record_of(alone[0].as_py(), columns))
    return {name: value for name, value in many[7].as_py().items() if value is not None}


@pytest.mark.parametrize("examples", [20, pytest.param(200, marks=pytest.mark.job("long"))])
def test_a_record_gives_its_own_values_whatever_the_sample_or_is_refused(examples: int) -> None:
    @settings(max_examples=examples, deadline=None)
    @given(st.lists(RECORDS, max_size=12), st.lists(RECORDS, max_size=3))
    def check(sample: list[Any], others: list[Any]) -> None:
        reader = reader_for(*sample)
        for index, record in enumerate(sample + others):
            try:
                row = dict.fromkeys(reader.type.names) | decode(reader, record)
            except InvalidRecordError as error:
                assert "has another type than its column" in str(error)
                assert len(sample) > 1 or index > 0 or "[" in json.dumps(record)  # a list can disagree with itself
            else:
                assert same_json(record_of(row, list(reader.type)), without_blanks(record))

    check()


def test_types_come_from_values_and_blanks_have_none() -> None:
    first = {"i": 1, "n": 1, "day": "2026-01-01", "note": None, "tags": [], "meta": {"a": None}, "o": {"l": []}}
    reader = reader_for(first, {"n": 0.5, "o": {"l": [True]}, "huge": 2**70})
    assert reader.type == pa.struct(
        {
            "i": pa.int64(),
            "n": pa.float64(),
            "day": pa.string(),
            "o": pa.struct({"l": pa.list_(pa.bool_())}),
            "huge": pa.decimal128(38, 0),
            "_extra": pa.string(),
        }
    )
    assert decode(reader, first) == {"i": 1, "n": 1.0, "day": "2026-01-01", "o": {"l": []}}
    for record in ({"note": "late"}, {"tags": [None]}, {"meta": {"a": 1}}, {"o": {"new": 1}}):
        assert json.loads(decode(reader, record)["_extra"]) == record
    for record in ({"i": "1"}, {"i": 0.5}, {"o": {"l": 1}}, {"i": [1, "x"]}):
        with pytest.raises(InvalidRecordError, match="another type"):
            reader.decode(encoded(*[record] * 8))


def test_a_value_of_another_type_than_the_tables_is_bad_unless_it_is_a_fraction() -> None:
    strays = [{"id": "x"}, {"id": "y"}, {"id": [1, "x"]}]
    reader = reader_for(*strays, {"id": 1.5}, known={"id": pa.int64()})
    assert reader.type.names == ["id", "id_double", "_extra"]
    assert decode(reader, {"id": 1.5}) == {"id_double": 1.5}
    assert decode(reader, {"id": 3}) == {"id": 3, "id_double": 3.0}
    with pytest.raises(BadRecordsError) as raised:
        reader.decode(encoded(*strays))
    assert list(raised.value.problems) == [0, 1, 2]


@pytest.mark.parametrize("position", [0, 1, 20])
@pytest.mark.parametrize("stray", ["250", [250], {"value": 250}, True])
def test_a_new_field_gets_the_type_of_most_values_wherever_a_stray_one_is(stray: Any, position: int) -> None:
    records = [{"lines": [{"cents": 100}]}] * 20
    records.insert(position, {"lines": [{"cents": stray}]})
    reader = reader_for(*records)
    assert reader.type.field("lines").type == pa.list_(pa.struct({"cents": pa.int64()}))
    with pytest.raises(BadRecordsError, match=r"\$\.lines\.0\.cents") as raised:
        reader.decode(encoded(*records))
    assert list(raised.value.problems) == [position]


def test_an_integer_is_not_rounded_for_a_later_fraction() -> None:
    records = [*[{"n": 1}] * 20, {"n": 2**53 + 1}, {"n": 0.5}]
    assert decode(reader_for(*records), records[20]) == {"n_int64": 2**53 + 1}


def test_a_tables_types_are_kept() -> None:
    known = {
        "count": pa.int32(),
        "price": pa.decimal128(10, 2),
        "at": pa.timestamp("us", "UTC"),
        "cart": pa.map_(pa.string(), pa.int64()),
        "photo": pa.binary(),
    }
    record = {"count": 1, "price": 1.5, "at": "2026-01-01T12:00:00Z", "cart": {"tea": 2}}
    strays = [{"photo": "none"}, {"price": 1.234}, {"at": "never"}]
    reader = reader_for(record, *strays, known=known)
    for stray in strays:
        with pytest.raises(InvalidRecordError, match=next(iter(stray))):
            reader.decode(encoded(stray))
    assert reader.type.field("count").type == pa.int32()
    assert reader.decode(encoded(*[record] * 8))[0].as_py() == {
        "count": 1,
        "price": Decimal("1.50"),
        "at": datetime(2026, 1, 1, 12, tzinfo=UTC),
        "cart": [("tea", 2)],
        "_extra": None,
    }
    assert reader_for({"count": 2**40}, known=known).type.field("count").type == pa.int64()


def test_a_name_that_differs_by_case_goes_into_extra() -> None:
    reader = reader_for({"headers": {"accept": "b"}}, known={"headers": pa.struct({"Accept": pa.string()})})
    assert decode(reader, {"headers": {"accept": "b"}})["_extra"] == '{"headers":{"accept":"b"}}'


@pytest.mark.parametrize("is_nested", [False, True])
def test_one_wide_record_leaves_room_for_the_fields_of_others(is_nested: bool) -> None:
    wide: dict[str, Any] = {f"name{number}": 1 for number in range(3 * FIELDS_MAX)}
    wide = {"stock": wide} if is_nested else wide
    reader = reader_for(wide, {"item": "tea"})
    assert decode(reader, {"item": "tea"}) == {"item": "tea"}
    assert str(reader.type).count(":") <= FIELDS_MAX
    assert record_of(reader.decode(encoded(wide))[0].as_py(), list(reader.type)) == wide


def test_records_with_as_many_fields_as_the_limit_need_no_slow_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    wide = {f"name{number}": number for number in range(FIELDS_MAX)}
    reader = reader_for(*[wide] * 16)
    parsed = []
    monkeypatch.setattr(json_reader, "parse", lambda record, _: parsed.append(record) or json.loads(record))
    rows = reader.decode(encoded(*[wide] * 16))
    assert len(parsed) == 0
    assert rows[0].as_py() == wide | {"_extra": None}
    assert "one_more" not in reader_for(*[wide | {"one_more": 1}] * 16).type.names


def test_wide_records_of_texts_are_usual_unless_a_member_has_the_type_of_another():
    wide = {f"näme{number}": "tea" if number % 10 else number for number in range(3 * FIELDS_MAX)}
    reader = reader_for(known={name: pa.scalar(value).type for name, value in wide.items()})
    unescaped = pa.array([json.dumps(wide, ensure_ascii=False).encode()])
    records = pa.concat_arrays([unescaped, encoded(wide, wide | {"näme0": "tea"}, wide | {"näme1": 1}, {"näme": 1})])
    assert json_reader.are_usual(records, reader._root).to_pylist() == [True, True, False, False, False]


@pytest.mark.parametrize(
    ("arrow_type", "lowest", "highest"),
    [(pa.int8(), -128, 127), (pa.int64(), -(2**63), 2**63 - 1), (pa.uint64(), 0, 2**64 - 1)],
)
def test_a_column_of_integers_holds_exactly_the_range_of_its_type(arrow_type, lowest, highest):
    reader = reader_for(known={"n": arrow_type})
    for number in (lowest, highest):
        assert decode(reader, {"n": number}) == {"n": number}
    for value in (lowest - 1, highest + 1, 0.5, True):
        with pytest.raises(InvalidRecordError, match="another type"):
            reader.decode(encoded({"n": value}))


@pytest.mark.parametrize(
    "bad",
    [
        b"junk",
        b'{"n": "1"}',
        b'{"n": 1.5}',
        b'{"n": 1',
        b'{"s": "\xff"}',
        b'{"s": "\xed\xa0\x80"}',
        b'{"n": 1, "n": 1}',
        b'{"in": [{"x": 1,\n"x": 2}]}',
        b'{"n": 1 "s": ""}',
        b'{"n": 1,}',
    ],
)
def test_only_the_bad_records_of_a_batch_reach_pythons_parser(bad: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    good = {"n": 1, "s": "é 🙂", "note": None, "tags": [], "in": [{"x": 0.25}]}
    reader = reader_for(good)
    parsed = []
    parse = json_reader.parse  # type: ignore[attr-defined]
    monkeypatch.setattr(json_reader, "parse", lambda data, path: parsed.append(data) or parse(data, path))
    with pytest.raises(BadRecordsError) as raised:
        reader.decode(pa.concat_arrays([encoded(*[good] * 9), pa.array([bad])] * 2))
    assert (list(raised.value.problems), parsed) == ([9, 19], [bad, bad])


@pytest.mark.parametrize(("name", "expected"), [("a", 1), ("in", {"x": 2})])
def test_fields_that_are_not_selected_cannot_make_a_record_bad(name: str, expected: Any) -> None:
    reader = reader_for({"a": 1, "b": 1, "in": {"x": 1}})
    reader.select([name])
    assert decode(reader, {"a": 1, "b": "text", "in": {"x": 2}, "new": 1}) == {name: expected}
    assert decode(reader, {"a": 1, "b": 2, "in": {"x": 2}}) == {name: expected}


def test_a_selected_value_does_not_vanish_into_an_extra_that_is_not_selected() -> None:
    reader = reader_for({"a": {"n": 1}})
    reader.select(["a"])
    with pytest.raises(InvalidRecordError, match="_extra"):
        reader.decode(encoded({"a": {"new": 1}}))
