"""`scan(latest=True)` gives the rows that the database has. No brokers are needed."""

from collections import Counter
from collections.abc import Sequence
from datetime import date
from random import Random
from typing import Any

import pyarrow as pa
import pytest
from harness.change_events import LARGE_COLUMNS, PLACEHOLDER, Database, decimal_field, field, struct, with_schema
from harness.raw_records import Record, raw_batch
from klamm.tables import InvalidRecordError
from klamm.tables.changes.latest import Latest
from klamm.tables.changes.reader import ChangeReader, are_envelopes
from klamm.tables.decoding import Decoder


def latest(
    records: Sequence[Record], *columns: str, unwrap: bool = True, selects: bool = False
) -> list[tuple[Any, ...]]:
    raw = raw_batch(records).sort_by([("_partition", "descending"), ("_offset", "ascending")])
    batches = [raw[start : start + 40] for start in range(0, len(raw), 40)]
    decoder = Decoder("t", None, sample=raw)
    reader = ChangeReader(decoder, has_envelopes=are_envelopes(decoder, raw), unwrap=unwrap)
    if selects:
        reader.select(columns)
    last = Latest(reader, lambda: iter(batches), Counter(record.partition for record in records), {})
    rows = pa.concat_tables(last.rows_in(batch, "raise") for batch in batches)
    return [tuple(row.values()) for row in rows.select(columns).to_pylist()]


def event(operation: str, after: Any = None, lsn: int = 1) -> dict[str, Any]:
    return {"before": None, "after": after, "source": {"lsn": lsn}, "op": operation}


@pytest.mark.parametrize("form", ["schemas", "plain", "flattened"])
@pytest.mark.parametrize("seeds", [1, pytest.param(20, marks=pytest.mark.job("long"))])
def test_the_rows_are_those_of_the_database(form: str, seeds: int, caplog: pytest.LogCaptureFixture) -> None:
    for seed in range(seeds):
        database = Database(form, partition_count=3 - seed % 3, chance=Random(seed))
        for _ in range(100):
            database.change_at_random()
        assert sorted(latest(database.records, "id", "count", *LARGE_COLUMNS)) == database.expected(), seed
    assert not caplog.records


def test_between_partitions_the_time_decides() -> None:
    records = [
        Record({"n": 1}, b"a", partition=0, time_ms=9),
        Record({"n": 2}, b"a", partition=0, time_ms=5),
        Record({"n": 3}, b"a", partition=1, time_ms=4),
        Record({"n": 4}, b"b", partition=1, time_ms=1),
        Record(None, b"b", partition=0, time_ms=2),
    ]
    assert latest(records, "n") == [(2,)]


def test_keys_are_compared_by_their_values() -> None:
    keys = [
        with_schema(struct(field("a", "int32"), decimal_field("b", 5, 1)), {"a": 1, "b": 10}),
        with_schema(struct(decimal_field("b", 9, 3), field("a", "int64")), {"a": 1, "b": 10}),
        with_schema(struct(field("a", "int32"), decimal_field("b", 5, 1)), {"a": 1, "b": 1}),
        with_schema(struct(field("a", "int32"), decimal_field("b", 5, 1)), {"a": 11}),
        with_schema(struct(field("a", "array", items={"type": "string"})), {"a": ["1", "1"]}),
        with_schema(struct(field("a", "array", items={"type": "string"})), {"a": ["11"]}),
    ]
    assert latest([Record({"n": n}, key) for n, key in enumerate(keys)], "n") == [(1,), (2,), (3,), (4,), (5,)]


def test_a_value_that_is_gone_is_null_and_reported(caplog: pytest.LogCaptureFixture) -> None:
    assert latest([Record(event("u", {"id": 1, "text": PLACEHOLDER}), b"1")], "id", "text") == [(1, None)]
    assert "ReselectColumnsPostProcessor" in caplog.text


@pytest.mark.parametrize(
    ("column", "in_key", "in_header"),
    [
        (decimal_field("id", 10, 2), "BNI=", b"12.34"),
        (field("id", "bytes"), "/w==", b'"/w=="'),
        (field("id", "int32", name_="io.debezium.time.Date"), -5, b"-5"),
        (
            field("id", "string", name_="io.debezium.time.ZonedTimestamp"),
            "2026-01-01T00:00:00Z",
            b'"2026-01-01T00:00:00Z"',
        ),
    ],
    ids=["decimal", "bytes", "date", "time"],
)
def test_the_old_key_is_found_by_its_header(column: Any, in_key: Any, in_header: bytes) -> None:
    old_key, new_key = (with_schema(struct(column), {"id": value}) for value in (in_key, None))
    header = [("__debezium.oldkey", b'{"id":%s}' % in_header)]
    records = [
        Record({"text": "long"}, old_key),
        Record(None, old_key),
        Record({"text": PLACEHOLDER}, new_key, 0, 0, header),
    ]
    assert latest(records, "text") == [("long",)]


def test_a_list_of_dates_has_a_placeholder_too() -> None:
    schema = struct(field("days", "array", items={"type": "int32", "name_": "io.debezium.time.Date"}))
    records = [Record(with_schema(schema, {"days": days}), b"k") for days in ([0], list(PLACEHOLDER.encode()))]
    assert latest(records, "days") == [([date(1970, 1, 1)],)]


def test_envelopes_can_be_kept() -> None:
    records = [Record(event("c", {"id": 1}), b"1"), Record(event("c", {"id": 2}), b"2"), Record(event("d"), b"2")]
    assert latest(records, "op", "after", unwrap=False) == [("c", {"id": 1})]


def test_envelopes_without_keys_are_refused() -> None:
    with pytest.raises(InvalidRecordError, match="primary key"):
        latest([Record(event("c", {"id": 1}))], "id")


def test_one_envelope_among_other_records_is_just_a_record() -> None:
    records = [Record({"id": 1}, b"1"), Record({"id": 2}, b"2"), Record(event("t", {"id": 3}), b"3")]
    assert latest(records, "id") == [(1,), (2,), (None,)]


def test_a_flattened_row_that_is_marked_as_deleted_is_a_delete() -> None:
    new_key = [("__debezium.newkey", b"2")]
    records = [
        Record({"text": "long", "__deleted": "false"}, b"1"),
        Record({"text": None, "__deleted": "true"}, b"1", headers=new_key),
        Record(None, b"1", headers=new_key),
        Record({"text": PLACEHOLDER, "__deleted": "false"}, b"2", headers=[("__debezium.oldkey", b"1")]),
        Record({"text": "other", "__deleted": "true"}, b"3"),
    ]
    assert latest(records, "_key", "text") == [(b"2", "long")]


def test_an_envelope_whose_row_is_a_text_can_only_be_kept() -> None:
    records = [Record(event("c", '{"_id": 1}'), b"1")]
    assert latest(records, "after", unwrap=False) == [('{"_id": 1}',)]
    with pytest.raises(InvalidRecordError, match="unwrap"):
        latest(records, "_key")


@pytest.mark.parametrize(("unwrap", "fitting", "mixed"), [(True, "id", "tags"), (False, "op", "after")])
def test_a_chosen_value_without_a_column_is_not_dropped(unwrap: bool, fitting: str, mixed: str) -> None:
    records = [
        Record(event("c", {"id": 1, "tags": {"a": 1}}), b"1"),
        Record(event("c", {"id": 2, "tags": {"b": [1, "a"]}}), b"2"),
    ]
    assert len(latest(records, fitting, unwrap=unwrap, selects=True)) == 2
    with pytest.raises(InvalidRecordError, match="_extra"):
        latest(records, mixed, unwrap=unwrap, selects=True)


@pytest.mark.parametrize("is_flattened", [False, True])
def test_a_placeholder_without_a_column_is_not_taken_for_a_value(is_flattened: bool) -> None:
    row = {"text": "short", "TEXT": PLACEHOLDER}
    with pytest.raises(InvalidRecordError, match="ReselectColumnsPostProcessor"):
        latest([Record(row if is_flattened else event("u", row), b"1")], "text")


def test_events_that_are_repeated_after_a_change_of_key_lose_no_value() -> None:
    new_key = [("__debezium.newkey", b'{"id":2}')]
    old_key = [("__debezium.oldkey", b'{"id":1}')]
    repeated = [
        Record(event("u", {"id": 1, "text": PLACEHOLDER}, lsn=2), b'{"id":1}'),
        Record(event("d", lsn=3), b'{"id":1}', headers=new_key),
        Record(None, b'{"id":1}', headers=new_key),
        Record(event("c", {"id": 2, "text": PLACEHOLDER}, lsn=3), b'{"id":2}', headers=old_key),
    ]
    first = Record(event("c", {"id": 1, "text": "long"}), b'{"id":1}')
    assert latest([first, *repeated, *repeated], "id", "text") == [(2, "long")]
