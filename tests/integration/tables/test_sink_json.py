"""Plain JSON in the sink's table, in a folder and without brokers."""

import json
import tempfile
import uuid
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from harness.change_events import field, struct, with_schema
from harness.json_rows import RECORDS, record_of, same_json, without_blanks
from harness.raw_records import Record
from harness.sink_lake import SinkLake
from hypothesis import given, settings
from hypothesis import strategies as st
from klamm.tables.iceberg import SinkError
from klamm.tables.sources import source_of
from pyiceberg.types import StringType


@settings(max_examples=40, deadline=None)
@given(st.lists(st.lists(RECORDS, min_size=1, max_size=10), min_size=1, max_size=4))
def test_a_record_gives_its_own_values_wherever_commits_and_restarts_fall(commits: list[list[Any]]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        lake = SinkLake(Path(folder))
        for records in commits:
            lake.commit(*records)
        columns = lake.open().main.value_columns()
        rows = lake.table().scan().to_arrow().sort_by("_offset").to_pylist()
    for row, record in zip(rows, (record for records in commits for record in records), strict=True):
        if row["_error"]:
            assert "has another type than its column" in row["_error"]
            assert json.loads(row["_value"]) == record
        else:
            assert same_json(record_of(row, columns), without_blanks(record))
    sources = [source_of(column) for column in columns]
    assert all(sources.count(column.name) <= 1 for column in columns)


def test_a_text_after_nulls_stays_as_it_is(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.commit({"id": 1, "note": None})
    assert lake.field_names() == ["id"]
    lake.commit({"id": 2, "note": "late"})
    assert lake.read("note") == [(None,), ("late",)]


def test_from_the_first_fraction_on_one_column_has_all_prices(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    for prices in ([10], [10.5, 3], [11] * 8, [0.25]):
        lake.commit(*({"price": price} for price in prices))
    assert lake.field_names() == ["price_long", "price_double"]
    assert lake.read(*lake.field_names()) == [(10, None), (None, 10.5), (3, 3), *[(11, 11)] * 8, (None, 0.25)]


def test_a_nested_column_gives_up_its_name_without_a_rewrite(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.commit({"lines": [{"price": 10}]})
    (first_file,) = lake.table().scan().plan_files()
    lake.commit({"lines": [{"price": 9.5}]})
    assert lake.read("lines") == [
        ([{"price_long": 10, "price_double": None}],),
        ([{"price_long": None, "price_double": 9.5}],),
    ]
    assert first_file.file.file_path in [task.file.file_path for task in lake.table().scan().plan_files()]


@pytest.mark.parametrize("upsert", [False, True])
def test_a_stray_value_makes_a_bad_record_and_leaves_its_column_alone(tmp_path: Path, upsert: bool) -> None:
    lake = SinkLake(tmp_path, upsert=upsert)
    lake.commit(Record({"cents": "50"}, b"a"), Record({"cents": 100}, b"b"), Record({"cents": 200}, b"c"))
    lake.commit(Record({"cents": "250"}, b"d"))
    lake.commit(Record({"cents": 300}, b"e"))
    assert (lake.field_names(), lake.bad_count) == (["cents"], 2)
    assert [cents for (cents,) in lake.read("cents") if cents] == [100, 200, 300]


@pytest.mark.parametrize("has_new_records", [False, True])
def test_a_table_that_is_already_split_is_renamed_and_continued(tmp_path: Path, has_new_records: bool) -> None:
    lake = SinkLake(tmp_path)
    lake.commit({"id": 1})
    lake.table().update_schema().add_column("id_string", StringType(), doc='From the field "id".').commit()
    expected: list[Any] = [(1, None)]
    if has_new_records:
        lake.commit({"id": 2}, {"id": "three"})
        expected += [(2, None), (None, "three")]
    else:
        lake.open().main.rename_split_columns()
    assert lake.field_names() == ["id_long", "id_string"]
    assert lake.read("id_long", "id_string") == expected


def test_names_that_are_data_stop_becoming_columns(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    for run in range(3):
        lake.commit(*({"cart": {f"article{run}x{number}": 1}} for number in range(200)))
    lake.commit({"coupon": "new"})
    assert len(lake.table().schema().column_names) < 300
    assert lake.read("coupon", "_extra")[-2:] == [(None, '{"cart":{"article2x199":1}}'), ("new", None)]


def test_fields_with_the_names_of_own_columns_stay_apart(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    for number in range(3):
        lake.commit(Record({"_key": number, "_key_field": "text", "_OFFSET": True}, key=b"k"))
    assert lake.read("_key", *lake.field_names()) == [(b"k", number, "text", True) for number in range(3)]


@pytest.mark.parametrize("upsert", [False, True])
def test_no_name_of_a_field_stops_the_sink(tmp_path: Path, upsert: bool) -> None:
    lake = SinkLake(tmp_path, upsert=upsert)
    lake.commit(Record({"_lsn": 1, "_partition__timestamp_day": 2}, key=b"a"))
    lake.commit(Record({"_LSN": 3, "_lsn_field": 4}, key=b"b"))
    lake.commit(Record(with_schema(struct(field("_lsn", "string")), {"_lsn": "5"}), key=b"c"), Record({"n": 6}, b"d"))
    assert (len(lake.read("_key")), lake.bad_count) == (4, 0)


def test_columns_leaves_the_other_fields_out(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, columns=["id"])
    lake.commit({"id": 1, "secret": "a"}, {"id": 2, "secret": [1, "b"]})
    assert "secret" not in str(lake.table().scan().to_arrow().to_pylist())
    assert lake.read("id") == [(1,), (2,)]


def test_one_record_with_a_schema_id_is_only_bad(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.commit({"id": 1})
    lake.commit(b"\0\0\0\0\7astray")
    assert lake.bad_count == 1


def test_a_table_of_another_sink_needs_its_registry(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.open().main.commit(None, {}, {0: 0}, {"klamm.needs-registry": "true"})
    with pytest.raises(SinkError, match="--registry-url"):
        lake.commit({"id": 1})


@pytest.mark.parametrize("upsert", [False, True])
def test_the_owners_types_partitions_and_constraints_stay(tmp_path: Path, upsert: bool) -> None:
    lake = SinkLake(tmp_path, upsert=upsert)
    tags = pa.list_(pa.field("element", pa.string(), nullable=False))
    columns = {"country": pa.string(), "price": pa.decimal128(10, 2), "at": pa.timestamp("us", "UTC"), "tags": tags}
    schema = pa.schema([pa.field("id", pa.int32(), nullable=False), *columns.items(), ("token", pa.uuid())])
    table = lake.catalog.create_table("default.t", schema)
    table.update_spec().add_identity("country").commit()
    own_columns = table.schema().fields

    token = uuid.uuid4()
    first = {"id": 1, "country": "DE", "price": 1.5, "at": "2026-01-01T12:00:00Z", "tags": ["a"], "token": str(token)}
    lake.commit(Record(first, key=b"1"))
    incomplete = [{"country": "FR"}, {"id": 3, "tags": [None]}, {"id": 4, "token": "no"}, {"id": 5, "at": "never"}]
    lake.commit(Record({"id": 2}, key=b"2"), *(Record(value, key=b"3") for value in incomplete))

    assert lake.table().schema().fields[: len(own_columns)] == own_columns
    noon = datetime(2026, 1, 1, 12, tzinfo=UTC)
    assert lake.read("id", *columns) == [(1, "DE", Decimal("1.50"), noon, ["a"]), (2, None, None, None, None)]
    assert lake.table().scan("id = 1").to_arrow()["token"].to_pylist() == [token]
    assert [json.loads(value) for (value,) in lake.read("_value", name="t_errors")] == incomplete


def test_the_owners_floats_are_not_rounded_and_its_decimals_take_texts(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.catalog.create_table("default.t", pa.schema({"share": pa.float32(), "price": pa.decimal128(10, 2)}))
    lake.commit({"share": 0.5, "price": "2.50"})
    assert lake.open().main.columns().field("share").type == pa.float32()
    lake.commit({"share": 1234567.89})
    assert lake.read("share", "price") == [(0.5, Decimal("2.50")), (1234567.89, None)]


def test_a_table_with_decoded_rows_refuses_raw_ones(tmp_path: Path) -> None:
    SinkLake(tmp_path).commit({"id": 1})
    with pytest.raises(SinkError, match="raw"):
        SinkLake(tmp_path, raw=True).commit({"id": 2})


def test_an_upsert_refuses_a_table_that_has_rows_of_others(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    rows = pa.table({"id": [1]})
    lake.catalog.create_table("default.t", rows.schema).append(rows)
    with pytest.raises(SinkError, match="empty table"):
        lake.open()


@pytest.mark.parametrize("split", [1, 2, 3, 4])
@pytest.mark.parametrize("upsert", [False, True])
def test_json_among_text_gives_the_same_rows_wherever_the_commit_falls(
    tmp_path: Path, upsert: bool, split: int
) -> None:
    values = [b"on", b"off", {"id": 1}, b"on", b"\0\1\2\3\4\5"]
    records = [Record(value, b"%d" % number) for number, value in enumerate(values)]
    lake = SinkLake(tmp_path, upsert=upsert)
    lake.commit(*records[:split])
    lake.commit(*records[split:])
    assert lake.read("id", "_value") == [(None, b"on"), (None, b"off"), (1, None), (None, b"on"), (None, values[4])]
    assert lake.bad_count == 0


def test_damaged_json_is_bad_even_if_the_table_began_with_text(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path)
    lake.commit(b"hello")
    lake.commit({"id": 1}, b'{"id": 2')
    assert lake.bad_count == 1


def test_a_wide_inline_schema_leaves_room_for_plain_fields(tmp_path: Path) -> None:
    wide = struct(*(field(f"f{number}", "int32") for number in range(1000)))
    lake = SinkLake(tmp_path)
    lake.commit(Record(with_schema(wide, {"f0": 1})))
    lake.commit({"id": 7})
    assert "id" in lake.field_names()
