"""The table of an upsert, in a folder and without brokers."""

import time
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from decimal import Decimal
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pyarrow.parquet
import pytest
from harness.change_events import LARGE_COLUMNS, PLACEHOLDER, Database, decimal_field, field, struct, with_schema
from harness.raw_records import Record, raw_batch
from harness.sink_lake import SinkLake
from klamm.tables.changes.reader import ChangeReader, are_envelopes
from klamm.tables.decoding import Decoder
from klamm.tables.iceberg import SinkError, upkeep
from klamm.tables.iceberg.pending import Part
from klamm.tables.iceberg.waiting import without_waiting

LATER_MS = 10**9


def row(key: int, count: int | None, **options: Any) -> Record:
    return Record(None if count is None else {"id": key, "count": count}, key=b"%d" % key, **options)


def unfilled_in(raw: pa.RecordBatch) -> pa.Table:
    decoder = Decoder("t", None, sample=raw)
    reader = ChangeReader(decoder, has_envelopes=are_envelopes(decoder, raw), unwrap=True)
    rows, facts, _ = reader.read(raw)
    return facts.filter(reader.has_placeholder(rows))


def event(operation: str, key: int, **after: Any) -> dict[str, Any]:
    return {"before": None, "after": None if operation == "d" else {"id": key, **after}, "source": {}, "op": operation}


def copy_at_random(records: list[Record], lake: SinkLake, partition_count: int, chance: Random) -> None:
    """Commits the records as a sink does that reads the partitions at different speeds."""
    logs = [[record for record in records if record.partition == number] for number in range(partition_count)]
    offsets = dict.fromkeys(range(partition_count), 0)

    def has_read(partitions: Collection[int], time_ms: int, reached: Mapping[int, int]) -> bool:
        return all(record.time_ms > time_ms for number in partitions for record in logs[number][reached[number] :])

    while sum(offsets.values()) < len(records):
        polled = {number: logs[number][offset:][: chance.choice([0, 1, 5, 30])] for number, offset in offsets.items()}
        if not any(polled.values()):
            continue
        counts = Counter(offsets)
        raw = raw_batch([record for part in polled.values() for record in part], counts)
        _, reached = without_waiting(Part(raw, dict(counts)), unfilled_in(raw), LATER_MS, has_read)
        if reached != offsets:
            lake.commit(
                *(record for number, log in enumerate(logs) for record in log[offsets[number] : reached[number]])
            )
            lake.open().maintain()
            offsets = reached


@pytest.mark.parametrize("partition_count", [1, 3])
@pytest.mark.parametrize("form", ["schemas", "plain", "flattened"])
def test_the_rows_are_those_of_the_database(
    tmp_path: Path, form: str, partition_count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upkeep, "_SNAPSHOTS_BETWEEN", 3)
    chance = Random(partition_count)
    database = Database(form, partition_count, chance)
    for _ in range(100):
        database.change_at_random()
    lake = SinkLake(tmp_path, upsert=True, partition_count=partition_count)
    copy_at_random(database.records, lake, partition_count, chance)
    assert sorted(lake.read("id", "count", *LARGE_COLUMNS)) == database.expected()
    assert (lake.bad_count, lake.lost_count) == (0, 0)
    assert set(lake.field_names()) == {"id", "count", *LARGE_COLUMNS}


def test_a_commit_writes_only_what_it_changes_and_the_upkeep_rewrites_worn_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def files() -> list[tuple[int, int]]:
        tasks = lake.table().scan().plan_files()
        return sorted((task.file.record_count, len(task.delete_files)) for task in tasks)

    monkeypatch.setattr(upkeep, "_SNAPSHOTS_BETWEEN", 1)
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(*(row(key, 0) for key in range(100)))
    lake.commit(row(0, 1), row(1, None))
    lake.commit(row(0, 2))
    assert [count for count, _ in files()] == [1, 1, 100]
    expected = sorted([(0, 2), *((key, 0) for key in range(2, 100))])
    assert sorted(lake.read("id", "count")) == expected

    lake.open().maintain()
    assert files() == [(1, 1), (100, 1)]
    assert lake.table().current_snapshot().summary["total-position-deletes"] == "2"
    assert sorted(lake.read("id", "count")) == expected

    lake.commit(*(row(key, None) for key in range(50, 100)))
    lake.open().maintain()
    assert files() == [(1, 0), (48, 0)]
    assert sorted(lake.read("id", "count")) == expected[:49]


@pytest.mark.parametrize("is_busy", [False, True])
def test_a_single_deleted_row_leaves_its_file_within_a_week(
    tmp_path: Path, is_busy: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stored_ids(paths: Iterable[Path]) -> set[int]:
        files = [pyarrow.parquet.read_table(path) for path in paths if "deletes" not in path.name]
        return {key for file in files for key in file["id"].to_pylist()}

    def current_files() -> list[Path]:
        return [Path(task.file.file_path.removeprefix("file://")) for task in lake.table().scan().plan_files()]

    def pass_days(count: int) -> None:
        for _ in range(count):
            clock.days += 1
            if is_busy:
                lake.commit(row(2, clock.days))
            lake.open().maintain()

    clock = SimpleNamespace(days=0, time=lambda: time.time() + clock.days * 86_400)
    monkeypatch.setattr(upkeep, "time", clock)
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(*(row(key, 0) for key in range(100)))
    lake.table().transaction().set_properties({upkeep.SNAPSHOTS_KEPT: "1"}).commit_transaction()
    lake.commit(row(1, None))
    pass_days(2)
    assert 1 in stored_ids(current_files())  # a large file is not rewritten for each delete
    pass_days(5)
    assert stored_ids(current_files()) == stored_ids((tmp_path / "t").rglob("*.parquet")) == set(range(100)) - {1}
    assert len(lake.read("id")) == 99


@pytest.mark.parametrize("slow_work", ["commit", "upkeep"])
def test_a_faster_writer_loses_no_delete(tmp_path: Path, slow_work: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def let_the_other_go_first(*arguments: Any) -> Any:
        monkeypatch.setattr(lake.catalog, "commit_table", send)
        other.commit(row(1, None, partition=1), row(2, 5, partition=1))
        return send(*arguments)

    monkeypatch.setattr(upkeep, "_SNAPSHOTS_BETWEEN", 1)
    lake = SinkLake(tmp_path, upsert=True)
    other = SinkLake(tmp_path, upsert=True)
    for key in range(3):
        lake.commit(row(key, 0, partition=min(key, 1)))
    send = lake.catalog.commit_table
    monkeypatch.setattr(lake.catalog, "commit_table", let_the_other_go_first)
    if slow_work == "commit":
        lake.commit(row(0, 0))
    else:
        lake.open().maintain()
    assert lake.read("id", "count") == [(0, 0), (2, 5)]


def test_an_older_record_from_another_partition_changes_nothing(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True, partition_count=2)
    lake.commit(row(1, None, partition=1, time_ms=20), row(2, 2, partition=1, time_ms=20))
    lake.commit(row(1, 1, time_ms=10), row(2, 1, time_ms=10))
    assert lake.read("id", "count") == [(2, 2)]
    lake.open().forget_deleted_keys(20)
    assert len(lake.read("_offset", name="t_deleted_keys")) == 1
    lake.open().forget_deleted_keys(21)
    assert lake.read("_offset", name="t_deleted_keys") == []


def test_a_delete_counts_only_once_it_is_committed(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True, partition_count=2)
    lake.commit(row(0, 0))
    before = lake.table().current_snapshot().snapshot_id
    lake.commit(row(1, 1), row(1, None))
    lake.table().manage_snapshots().rollback_to_snapshot(before).commit()
    lake.commit(row(1, 1))
    assert lake.read("id") == [(0,), (1,)]


def test_new_records_replace_the_lost_ones_with_higher_offsets(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(*(row(key, 0) for key in range(5)))
    lake.restore(1)
    lake.commit(row(4, 1))
    lake.commit(row(3, None))
    assert sorted(lake.read("id", "count")) == [(0, 0), (1, 0), (2, 0), (4, 1)]


def test_a_new_truncate_removes_the_rows_of_lost_records(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(*(Record(event("c", key), key={"id": key}) for key in range(3)))
    lake.restore(1)
    lake.commit(Record(event("d", 0) | {"op": "t"}), Record(event("c", 7), key={"id": 7}))
    assert lake.read("id") == [(7,)]


def test_a_restore_forgets_only_the_lost_deletes(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True, partition_count=2)
    lake.commit(row(0, None, time_ms=20), row(1, 0, time_ms=20), row(1, None, time_ms=20))
    lake.restore(1, 0)
    lake.commit(row(1, 5, time_ms=30), row(2, None, time_ms=30))
    lake.open().main.follow_restore()  # a slower sink
    lake.commit(*(row(key, 9, partition=1, time_ms=10) for key in range(3)))
    assert lake.read("id", "count") == [(1, 5)]


def test_a_wider_type_rewrites_its_column_once(tmp_path: Path) -> None:
    def priced(key: int, price: float, precision: int, scale: int) -> Record:
        schema = struct(decimal_field("price", precision, scale), field("id", "int32"))
        return Record(with_schema(schema, {"id": key, "price": price}), key=b"%d" % key)

    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(priced(1, 1.25, 10, 2), priced(2, 2, 10, 2))
    lake.commit(priced(2, 2.5, 10, 2))
    before = lake.table().current_snapshot().snapshot_id
    lake.commit(priced(3, 0.0001, 12, 4))
    lake.commit(priced(4, 4, 10, 2))
    assert lake.field_names() == ["price", "id"]
    assert lake.read("price") == [(Decimal(text),) for text in ("1.25", "2.5", "0.0001", "4")]
    assert (
        sum("deleted-data-files" in snapshot.summary.additional_properties for snapshot in lake.table().snapshots())
        == 1
    )

    lake.table().manage_snapshots().rollback_to_snapshot(before).commit()
    with pytest.raises(SinkError, match="rolled back"):
        lake.commit(priced(3, 0.0001, 12, 4))


def test_a_value_that_is_gone_is_null_and_counted(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(Record({"text": PLACEHOLDER}, key=b"1"))
    assert (lake.read("text"), lake.lost_count) == ([(None,)], 1)
    assert "ReselectColumnsPostProcessor" in caplog.text


def test_a_lost_value_of_a_required_column_does_not_stop_the_sink(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.catalog.create_table("default.t", pa.schema([pa.field("text", pa.string(), nullable=False)]))
    lake.commit(Record({"text": PLACEHOLDER}, key=b"1"), Record({"text": "short"}, key=b"2"))
    assert (lake.read("text"), lake.lost_count) == ([("short",)], 1)


def test_envelopes_need_keys(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    with pytest.raises(SinkError, match="primary key"):
        lake.commit(event("c", 1))
    lake.commit(Record(event("c", 1), key=b"1"))
    lake.commit(event("c", 1), Record({"id": 2}, key=b"2"))
    assert (lake.read("id"), lake.bad_count) == ([(1,)], 2)


@pytest.mark.parametrize(
    "stray",
    [
        Record({"op": 1, "after": "text", "source": 1}, key=b"9"),
        Record(with_schema(struct(field("after", "string"), field("_extra", "string")), {"_extra": "x"}), key=b"9"),
        Record(with_schema(struct(field("m", "map", keys=struct(field("a", "int8")), values=struct())), {}), key=b"9"),
        Record(b"junk", key=b"9", headers=[("__debezium.oldkey", b"[" * 420 + b"]" * 420)]),
    ],
    ids=range(4),
)
def test_a_stray_record_does_not_keep_the_changes_of_its_commit_out(tmp_path: Path, stray: Record) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(stray, *(Record(event("c", key), key=b"%d" % key) for key in (1, 2)))
    lake.commit(stray, Record(event("d", 1), key=b"1"), Record(event("c", 3), key=b"3"))
    assert (lake.read("id"), lake.bad_count) == ([(2,), (3,)], 2)


def test_a_record_with_doubles_changes_no_key_and_no_integer(tmp_path: Path) -> None:
    def typed(kind: str, key: float, number: float) -> Record:
        return Record(*(with_schema(struct(field("n", kind)), {"n": value}) for value in (number, key)))

    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(typed("int64", 12345678901234, 1))
    lake.commit(typed("double", 0.5, 0.5), typed("int64", 12345678901234, 2**53 + 1))
    assert (lake.read("n_long"), lake.bad_count) == ([(None,), (2**53 + 1,)], 0)


def test_records_in_another_form_than_the_tables_are_bad(tmp_path: Path) -> None:
    key = with_schema(struct(field("id", "int32")), {"id": 1})
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(Record({"hello": 1}, key))
    lake.commit(Record(event("d", 1), key))
    lake.commit(Record({"hello": 2}, key=b"no schema"))
    assert (lake.read("hello"), lake.bad_count) == ([(1,)], 2)


def test_a_placeholder_waits_for_the_other_partitions_and_a_new_key_for_its_delete() -> None:
    def offsets(now_ms: int, *, has_read: bool, headers: Any = ()) -> dict[int, int]:
        unfilled = Record({"text": PLACEHOLDER}, b"2", time_ms=LATER_MS, headers=headers)
        raw = raw_batch([row(3, 0), unfilled, row(4, 0), row(5, 0, partition=1)])
        part = without_waiting(Part(raw, {0: 3, 1: 1}), unfilled_in(raw), now_ms, lambda *_: has_read)
        assert len(part.raw) == sum(part.reached.values())
        return part.reached

    header = [("__debezium.oldkey", b'{"id":1}')]
    assert offsets(LATER_MS, has_read=False) == offsets(LATER_MS, has_read=True, headers=header) == {0: 1, 1: 1}
    assert offsets(LATER_MS, has_read=True) == offsets(2 * LATER_MS, has_read=True, headers=header) == {0: 3, 1: 1}
    assert offsets(0, has_read=False) == {0: 3, 1: 1}, "a record from the future must not stop its partition"
