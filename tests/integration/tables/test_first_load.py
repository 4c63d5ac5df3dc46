"""What a sink does with a backlog: how large its commits are, and which files they read."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from harness.change_events import field, struct, with_schema
from harness.iceberg import read_twice
from harness.raw_records import Record
from harness.sink_lake import SinkLake
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.tables import sink
from klamm.tables.iceberg import held, pending, upkeep
from klamm.tables.iceberg.change import Change
from klamm.tables.iceberg.metrics import Progress
from klamm.tables.iceberg.tables import SinkTables
from pyiceberg.exceptions import CommitFailedException

PORTION_RECORDS = 10
SCHEMA_BYTES = 10_000


def row(key: int, count: int | None = 0, **options: Any) -> Record:
    encoded_key = with_schema(struct(field("customer_number", "int32")), {"customer_number": key})
    return Record(None if count is None else {"id": key, "count": count}, encoded_key, **options)


def with_long_schema(**numbers: int) -> bytes:
    schema = struct(*(field(name, "int64") for name in numbers))
    return with_schema(schema | {"doc": "x" * SCHEMA_BYTES}, numbers)


def load(servers: str, folder: Path, values: list[bytes], *, upsert: bool = True) -> Progress:
    """Copies the values into the table `t`. Their keys repeat after 150 records."""
    topic = uuid4().hex
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        admin.create_topics([NewTopic(topic, 1, 1)])
        for number, value in enumerate(values):
            producer.send(topic, value, key=b"%d" % (number % 150)).get()
    connection: Any = {"bootstrap_servers": servers, "max_poll_records": 2, "max_partition_fetch_bytes": SCHEMA_BYTES}
    return sink(topic, folder, table="t", upsert=upsert, until_end=True, **connection)


@pytest.fixture(scope="module")
def servers() -> Iterator[str]:
    with LocalCluster(1, 1, combined=True) as cluster:
        yield cluster.bootstrap_servers


@pytest.fixture(autouse=True)
def small_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending, "COMMIT_BYTES", PORTION_RECORDS * SCHEMA_BYTES)


@pytest.fixture
def files_read(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of rows in each file that was read."""

    def note_and_read(change: Change, tasks: Any, *columns: str) -> Any:
        counts.extend(task.file.record_count for task in tasks)
        return read(change, tasks, *columns)

    counts: list[int] = []
    read = Change.read
    monkeypatch.setattr(Change, "read", note_and_read)
    return counts


@pytest.mark.parametrize("upsert", [False, True])
def test_inline_schemas_do_not_count_towards_a_commit(servers: str, tmp_path: Path, upsert: bool) -> None:
    values = [with_long_schema(n=number) for number in range(200)]
    values[30] = with_schema(struct(field("n", "int64")), {"n": "no number"})
    progress = load(servers, tmp_path, values, upsert=upsert)
    assert (progress.records, progress.bad_records, progress.commits) == (200, 1, 2)
    expected = [(None if number == 30 else number,) for number in range(50 if upsert else 0, 200)]
    assert read_twice(tmp_path / "t", "n") == expected
    if upsert:
        assert read_twice(tmp_path / "t_errors", "_offset") == [(30,)]


def test_the_rows_of_a_commit_have_a_limit(servers: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(held, "COMMIT_BYTES", 4000)
    progress = load(servers, tmp_path, [with_long_schema(n=number) for number in range(150)])
    assert 2 < progress.commits < 150 / PORTION_RECORDS
    assert read_twice(tmp_path / "t", "n") == [(number,) for number in range(150)]


def test_a_new_column_ends_the_commit_of_the_held_rows(servers: str, tmp_path: Path) -> None:
    values = [with_long_schema(n=number) for number in range(45)]
    values += [with_long_schema(n=number, more=1) for number in range(45, 100)]
    assert load(servers, tmp_path, values).records == 100
    assert read_twice(tmp_path / "t", "n", "more") == [(number, 1 if number >= 45 else None) for number in range(100)]


def test_held_integers_stay_in_a_column_that_becomes_one_of_doubles(servers: str, tmp_path: Path) -> None:
    prices = [*range(45), 0.5, *range(20)]
    padding = b" " * SCHEMA_BYTES
    load(servers, tmp_path, [b'{"price": %r%s}' % (price, padding) for price in prices])
    assert read_twice(tmp_path / "t", "price") == [(price,) for price in prices]


def test_the_lost_times_of_held_rows_are_counted(servers: str, tmp_path: Path) -> None:
    schema = struct(field("spent", "int64", name_="io.debezium.time.MicroTime")) | {"doc": "x" * SCHEMA_BYTES}
    progress = load(servers, tmp_path, [with_schema(schema, {"spent": -1})] * 55)
    assert progress.commits == 2
    assert progress.lost_values == 55


@pytest.mark.parametrize("failure", [OSError, CommitFailedException])
@pytest.mark.parametrize("has_landed", [False, True])
def test_held_rows_arrive_once_if_their_commit_fails(
    servers: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failure: type[Exception], has_landed: bool
) -> None:
    def fail_once(tables: SinkTables, rows: Any, *offsets: Any, **options: Any) -> bool:
        if len(rows.rows) < 2 * PORTION_RECORDS:
            return commit(tables, rows, *offsets, **options)
        monkeypatch.setattr(SinkTables, "commit", commit)
        if has_landed:
            commit(tables, rows, *offsets, **options)
        raise failure

    commit = SinkTables.commit
    monkeypatch.setattr(SinkTables, "commit", fail_once)
    assert load(servers, tmp_path, [with_long_schema(n=number) for number in range(55)], upsert=False).failures == 1
    assert read_twice(tmp_path / "t", "n") == [(number,) for number in range(55)]


def test_a_commit_reads_only_the_files_whose_range_has_one_of_its_keys(tmp_path: Path, files_read: list[int]) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    for keys in (range(10, 12), range(20, 23), range(30, 34)):
        lake.commit(*map(row, keys))
    assert files_read == []
    lake.commit(row(10, None), row(33, None))
    assert sorted(files_read) == [2, 4]
    assert lake.read("id") == [(key,) for key in (11, 20, 21, 22, 30, 31, 32)]


def test_merged_files_and_those_of_deleted_keys_are_skipped_too(
    tmp_path: Path, files_read: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upkeep, "_SNAPSHOTS_BETWEEN", 1)
    lake = SinkLake(tmp_path, upsert=True, partition_count=2)
    lake.commit(row(10), row(11, None))
    lake.commit(row(12), row(13, None))
    lake.open().maintain()
    assert files_read == [1, 1, 1, 1]  # the upkeep merges two files of the table, and two of its deleted keys
    lake.commit(row(14))
    assert files_read == [1, 1, 1, 1]


def test_a_truncate_is_found_among_the_deletes_of_other_keys(tmp_path: Path) -> None:
    def event(operation: str, key: int | None, **options: Any) -> Record:
        envelope = {"before": None, "after": {"id": key} if operation == "c" else None, "source": {}, "op": operation}
        return Record(envelope, key, **options)

    lake = SinkLake(tmp_path, upsert=True, partition_count=2)
    lake.commit(event("c", 1, time_ms=20), event("d", 1, time_ms=20), event("t", None, time_ms=20))
    lake.commit(event("c", 5, partition=1, time_ms=10), event("c", 6, partition=1, time_ms=30))
    assert lake.read("id") == [(6,)]


@pytest.mark.parametrize("key", [b"", b"\xff" * 20, b"a" * 5000, b"z" * 5000], ids=["empty", "high", "a", "z"])
def test_an_unusual_key_is_found_in_a_file_with_several_row_groups(tmp_path: Path, key: bytes) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.open().main.iceberg.transaction().set_properties({"write.parquet.row-group-limit": 2}).commit_transaction()
    lake.commit(*(Record({"n": 1}, stored) for stored in (b"k", b"l", b"m", key)))
    lake.commit(Record(None, key))
    assert lake.read("_key") == [(b"k",), (b"l",), (b"m",)]
