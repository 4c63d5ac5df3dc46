"""A truncate or a repeated snapshot removes the rows that the database has lost, and no others."""

import uuid
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from harness.iceberg import read_twice
from harness.raw_records import Record, raw_batch
from harness.sink_lake import SinkLake
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.tables import InvalidRecordError, SinkError, scan, sink
from klamm.tables.changes import snapshots
from klamm.tables.changes.latest import Latest
from klamm.tables.changes.reader import ChangeReader
from klamm.tables.decoding import Decoder
from klamm.tables.iceberg import pending

type Copy = Callable[..., list[int]]
"""Takes records, and returns the ids of the rows that stay."""

ORDERS = {"name": "shop", "db": "shop", "schema": "public", "table": "orders", "snapshot": "false"}


def event(operation: str, key: int | None = None, *, partition: int = 0, time_ms: int = 0, **source: Any) -> Record:
    after = None if key is None else {"id": key}
    return Record(
        {"before": None, "after": after, "source": ORDERS | source, "op": operation}, after, partition, time_ms
    )


def binlog(number: int, position: int, server_id: int = 1) -> dict[str, Any]:
    return {"schema": None, "file": f"binlog.{number:06}", "pos": position, "row": 0, "server_id": server_id}


def snapshot(lsn: int | None, marks: dict[int, str], **options: Any) -> list[Record]:
    return [event("r", key, lsn=lsn, snapshot=mark, **options) for key, mark in marks.items()]


INTERRUPTED = snapshot(100, {1: "first", 2: "true", 3: "true"})
REPEATED = snapshot(200, {1: "first", 3: "true", 4: "last"})


def scanned(raw: pa.RecordBatch, ends: dict[int, int], **options: Any) -> list[int]:
    reader = ChangeReader(Decoder("t", None, sample=raw), has_envelopes=True, unwrap=True)
    latest = Latest(reader, lambda: (raw[start : start + 2] for start in range(0, len(raw), 2)), ends, {}, **options)
    return sorted(latest.rows_in(raw, "keep")["id"].drop_null().to_pylist())


def ids_in(lake: SinkLake) -> list[int]:
    return sorted(key for (key,) in lake.read("id"))


@pytest.fixture(params=["scan", "sink", "sink with the last partition first"])
def copy(request: pytest.FixtureRequest, tmp_path: Path) -> Copy:
    """The sink is restarted after every second record."""

    def ids(*records: Record, **options: Any) -> list[int]:
        if request.param == "scan":
            return scanned(raw_batch(records), Counter(record.partition for record in records), **options)
        ordered = sorted(records, key=lambda record: record.partition, reverse=request.param != "sink")
        lake = SinkLake(tmp_path / uuid.uuid4().hex, upsert=True, partition_count=3, **options)
        for start in range(0, len(ordered), 2):
            lake.commit(*ordered[start : start + 2])
        lake.catch_up()
        return ids_in(lake)

    return ids


def test_a_truncate_removes_only_the_rows_of_its_source(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    others = [{"table": "orders_2"}, {"schema": "old"}, {"db": "shop_2"}, {"name": "shard_2"}]
    rows = [event("c", key, partition=key % 2, lsn=1, **source) for key, source in enumerate([{}, {}, *others])]
    assert copy(*rows, event("t", lsn=9)) == [2, 3, 4, 5]
    assert not caplog.records


def test_each_source_has_its_own_last_truncate_and_positions(copy: Copy) -> None:
    assert copy(
        event("c", 1, partition=1, name="a", lsn=10),
        event("c", 2, partition=1, name="b", lsn=5000),
        event("t", name="a", lsn=20),
        event("t", name="b", lsn=6000),
        event("c", 3, partition=1, name="a", lsn=30),
        event("c", 4, partition=1, name="b", lsn=7000),
    ) == [3, 4]


@pytest.mark.parametrize("source", [dict.fromkeys(ORDERS), {"table": "ORDERS"}], ids=["none", "other case"])
def test_a_row_that_may_be_from_the_truncated_table_stops_the_copy(
    copy: Copy, source: dict[str, Any], caplog: pytest.LogCaptureFixture
) -> None:
    records = [event("c", 1, **source), event("c", 2), event("t"), event("c", 3, **source)]
    with pytest.raises((SinkError, InvalidRecordError), match=r"TRUNCATE.*new snapshot.*--accept-differences"):
        copy(*records)
    assert copy(*records, accept_differences=True) == [1, 3]
    assert "1 rows" in caplog.text


def test_within_a_millisecond_the_binlog_decides(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    assert copy(
        event("r", 1, partition=1, **binlog(999_999, 900, server_id=0)),
        event("c", 2, partition=1, **binlog(1_000_000, 100) | {"row": 7}),
        event("t", **binlog(1_000_000, 200) | {"row": 7}),
        event("c", 3, partition=1, **binlog(1_000_000, 300)),
        event("c", 4, partition=2, **binlog(1_000_001, 4)),
    ) == [3, 4]
    assert not caplog.records


def test_after_a_failover_the_time_decides(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    assert copy(
        event("c", 1, partition=1, time_ms=1, **binlog(900, 4)),
        event("t", time_ms=2, **binlog(50, 4, server_id=2)),
        event("c", 2, partition=1, time_ms=3, **binlog(1, 4, server_id=3)),
    ) == [2]
    assert not caplog.records


@pytest.mark.parametrize(("time_ms", "file"), [(1, 90), (3, 1)])
def test_a_row_stops_the_copy_if_its_time_contradicts_the_binlog(
    copy: Copy, time_ms: int, file: int, caplog: pytest.LogCaptureFixture
) -> None:
    row = event("c", 1, partition=1, time_ms=time_ms, **binlog(file, 4))
    truncate = event("t", time_ms=2, **binlog(50, 4))
    with pytest.raises((SinkError, InvalidRecordError), match="TRUNCATE"):
        copy(truncate, row)
    assert copy(truncate, row, accept_differences=True) == [1]
    assert "TRUNCATE" in caplog.text


def test_a_repeated_snapshot_replaces_the_unfinished_ones(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    assert copy(
        *INTERRUPTED,
        *snapshot(100, {7: "true"}, partition=1),
        *snapshot(150, {1: "first", 8: "true"}),
        *snapshot(200, {6: "true"}, partition=1),  # several threads can send rows before the start
        *REPEATED,
        event("c", 5, partition=1, time_ms=1, lsn=100),  # its transaction was open during both snapshots
    ) == [1, 3, 4, 5, 6]
    assert not caplog.records


def test_a_repeated_snapshot_of_mysql_replaces_the_unfinished_one(copy: Copy) -> None:
    first = snapshot(None, {1: "first", 2: "true"}, **binlog(1, 900, server_id=0))
    assert copy(*first, *snapshot(None, {1: "first", 3: "last"}, **binlog(2, 4, server_id=0))) == [1, 3]


def test_a_repeated_snapshot_leaves_other_sources_alone(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    shard = [*snapshot(100, {8: "first", 9: "last"}, name="b"), event("c", 7, name="b", lsn=150)]
    assert copy(*shard, *INTERRUPTED, *REPEATED) == [1, 3, 4, 7, 8, 9]
    assert not caplog.records


@pytest.mark.parametrize(
    "sign",
    [
        event("r", 3, partition=1, lsn=100, snapshot="last"),
        event("r", 3, partition=1, lsn=100, snapshot="last_in_data_collection"),
        event("u", 3, partition=1, lsn=150),
        event("u", 3, partition=1, lsn=150, time_ms=9),
        event("u", 3, lsn=150, table="other"),
        event("r", 3, partition=1, snapshot="incremental"),
        Record(b"junk", {"id": 9}, partition=1),
    ],
    ids=["last", "last of table", "streamed", "streamed by a wrong clock", "other table", "incremental", "bad record"],
)
def test_a_snapshot_that_may_have_finished_keeps_its_rows(
    copy: Copy, sign: Record, caplog: pytest.LogCaptureFixture
) -> None:
    assert copy(*INTERRUPTED, sign, *REPEATED) == [1, 2, 3, 4]
    assert "new topic" in caplog.text


def test_a_table_with_one_row_may_have_been_complete(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    assert copy(*snapshot(100, {2: "first"}), *REPEATED) == [1, 2, 3, 4]
    assert "new topic" in caplog.text


def test_a_start_that_is_sent_twice_is_no_new_snapshot(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    assert copy(*INTERRUPTED, *snapshot(100, {1: "first", 4: "last"})) == [1, 2, 3, 4]
    assert not caplog.records


def test_beyond_the_limit_there_is_only_a_warning(
    copy: Copy, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(snapshots, "_NOTES_MAX", 1)
    assert copy(*INTERRUPTED, *REPEATED) == [1, 2, 3, 4]
    assert "new topic" in caplog.text


def test_compaction_may_have_removed_the_end_of_a_snapshot(caplog: pytest.LogCaptureFixture) -> None:
    raw = raw_batch([*snapshot(100, {1: "first", 2: "true", 3: "last"}), *snapshot(200, {3: "first", 4: "last"})])
    assert scanned(raw.take([0, 1, 3, 4]), {0: 5}) == [1, 2, 3, 4]
    assert "new topic" in caplog.text


def test_a_rollback_does_not_bring_the_rows_back_for_good(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(*INTERRUPTED)
    before = lake.table().current_snapshot().snapshot_id
    for _ in range(2):
        lake.commit(*REPEATED)
        lake.catch_up()
        assert ids_in(lake) == [1, 3, 4]
        lake.table().manage_snapshots().rollback_to_snapshot(before).commit()


@pytest.mark.parametrize(("mark", "expected"), [("true", [1, 3, 4]), ("last", [1, 2, 3, 4, *range(10, 41)])])
def test_all_partitions_are_read_before_the_decision(
    plain_cluster: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mark: str, expected: list[int]
) -> None:
    monkeypatch.setattr(pending, "COMMIT_BYTES", 1000)
    backlog = snapshot(100, dict.fromkeys(range(10, 40), "true") | {40: mark}, partition=1)
    topic = uuid.uuid4().hex
    servers = plain_cluster.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        admin.create_topics([NewTopic(topic, 2)])
        for raw in raw_batch([*INTERRUPTED, *backlog, *REPEATED]).to_pylist():
            producer.send(topic, raw["_value"], raw["_key"], partition=raw["_partition"]).get()

    link: dict[str, Any] = {"bootstrap_servers": servers, "registry_url": ""}
    sink(topic, tmp_path, table="t", upsert=True, until_end=True, max_partition_fetch_bytes=500, **link)
    assert sorted(key for (key,) in read_twice(tmp_path / "t", "id")) == expected
    assert sorted(pa.table(scan(topic, latest=True, **link))["id"].to_pylist()) == expected
    assert sorted(pa.table(scan(topic, latest=True, partitions=[0], **link))["id"].to_pylist()) == [1, 2, 3, 4]
