"""When its source changes, a table stays equal to it, or Klamm says what differs."""

import uuid
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from harness.change_events import PLACEHOLDER, decimal_field, envelope_schema, field, struct, with_schema
from harness.raw_records import Record, raw_batch
from harness.sink_lake import SinkLake
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.tables import InvalidRecordError, SinkError, scan, write
from klamm.tables.iceberg import upkeep

type Copy = Callable[..., dict[str, list[Any]]]
"""Takes lists of records, and returns the columns of the latest rows."""

ID = field("id", "int32")
TENANT = field("tenant", "int32")
DAY = field("id", "int32", name_="io.debezium.time.Date")
INSTANT = field("id", "int64", name_="io.debezium.time.Timestamp")
SPENT = field("spent", "int64", name_="io.debezium.time.MicroTime")
REFUSALS = (SinkError, InvalidRecordError)


def event(operation: str, columns: list[Any], *values: Any, key_length: int = 1, lsn: int = 1, **more: Any) -> Record:
    """Returns an envelope with schemas, whose key has the first columns."""
    pairs = list(zip((column["field"] for column in columns), values, strict=True))
    envelope = {
        "before": None,
        "after": None if operation == "d" else dict(pairs),
        "source": {"lsn": lsn},
        "op": operation,
    }
    key = with_schema(struct(*columns[:key_length]), dict(pairs[:key_length]))
    return Record(with_schema(envelope_schema(*columns), envelope), key, **more)


def plain_event(operation: str, key: Any, after: Any) -> Record:
    return Record({"before": None, "after": after, "source": {"lsn": 1}, "op": operation}, key)


def link_to(cluster: LocalCluster) -> dict[str, Any]:
    return {"bootstrap_servers": cluster.bootstrap_servers, "registry_url": ""}


def new_topic(cluster: LocalCluster, records: list[Record]) -> str:
    topic = f"changes-{uuid.uuid4()}"
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(topic, 1)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for record, raw in zip(records, raw_batch(records).to_pylist(), strict=True):
            producer.send(topic, raw["_value"], raw["_key"], list(record.headers))
    return topic


@pytest.fixture(params=["scan", "one commit", "several commits"])
def copy(request: pytest.FixtureRequest, tmp_path: Path, plain_cluster: LocalCluster) -> Copy:
    def latest(*parts: list[Record], columns: list[str] | None = None, **options: Any) -> dict[str, list[Any]]:
        records = [record for part in parts for record in part]
        if request.param == "scan":
            topic = new_topic(plain_cluster, records)
            with_offset = None if columns is None else [*columns, "_offset"]
            options |= link_to(plain_cluster)
            rows = scan(topic, latest=True, columns=with_offset, **options).reader().read_all()
        else:
            lake = SinkLake(tmp_path / uuid.uuid4().hex, upsert=True, columns=columns, **options)
            for part in [records] if request.param == "one commit" else parts:
                lake.commit(*part)
                lake.catch_up()
            assert not lake.bad_count
            rows = lake.table().scan().to_arrow()
        return dict(rows.sort_by("_offset").to_pydict())

    return latest


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (event("c", [ID, TENANT], 1, 7), event("d", [ID, TENANT], 1, 7, key_length=2)),
        (event("c", [ID, TENANT], 1, 7, key_length=2), event("u", [ID, TENANT], 1, 7)),
        (event("c", [ID], 1), event("u", [TENANT], 1)),
        (event("c", [DAY], 0), event("u", [INSTANT], 0)),
        (plain_event("c", {"id": 'a":1'}, {"n": 1}), plain_event("u", {"code": 'a":1'}, {"n": 2})),
        (plain_event("c", {"id": 1}, {"id": 1}), plain_event("d", {"id": "1"}, None)),
        [Record({"n": 1, "__deleted": "false"}, {name: 1}) for name in ("id", "code")],
        [Record({"n": 1}, {name: 1}, headers=[("__debezium.context.taskId", b"0")]) for name in ("id", "code")],
        [
            Record({"n": 1}, with_schema(struct(column) | {"name": "shop.public.orders.Key"}, {column["field"]: 1}))
            for column in (ID, TENANT)
        ],
    ],
    ids=[
        "wider",
        "narrower",
        "renamed",
        "another form",
        "without schemas",
        "text without schemas",
        "flattened",
        "flattened with headers",
        "flattened with schemas",
    ],
)
def test_another_primary_key_stops_the_copy(copy: Copy, old: Record, new: Record) -> None:
    with pytest.raises(REFUSALS, match="new topic"):
        copy([old], [new])


def test_another_primary_key_can_be_accepted(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    old = event("c", [ID, TENANT], 1, 7)
    assert copy([old], [event("u", [ID, TENANT], 1, 7, key_length=2)], accept_differences=True)["id"] == [1, 1]
    assert "(id, tenant)" in caplog.text


def test_a_null_in_a_key_and_another_order_are_no_new_primary_key(copy: Copy) -> None:
    first = [event("c", [ID, TENANT], 1, tenant, key_length=2) for tenant in (None, 7)]
    assert copy(first, [event("d", [TENANT, ID], 7, 1, key_length=2)])["tenant"] == [None]


@pytest.mark.parametrize("tenant", [7, "seven"])
def test_a_null_in_a_key_without_schemas_is_no_new_primary_key(copy: Copy, tenant: int | str) -> None:
    with_null = plain_event("c", {"id": 1, "tenant": None}, {"n": 1})
    complete = plain_event("c", {"id": 1, "tenant": tenant}, {"n": 2})
    assert copy([with_null], [complete], [with_null])["n"] == [2, 1]


def test_the_key_of_a_rejected_record_does_not_stop_the_sink(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(event("c", [ID], 1))
    lake.commit(plain_event("c", {"code": 2}, {"id": 2}))
    assert lake.read("id") == [(1,)]
    assert lake.bad_count == 1


def snapshot(marks: dict[int, str]) -> list[Record]:
    """Returns the rows of a snapshot by their ids. Debezium marks the first and the last one."""
    return [
        Record({"before": None, "after": {"id": key}, "source": {"snapshot": mark}, "op": "r"}, {"id": key})
        for key, mark in marks.items()
    ]


@pytest.mark.parametrize("first", ["first", "first_in_data_collection"])
def test_a_second_snapshot_in_a_topic_causes_a_warning(
    copy: Copy, first: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Connect was stopped after two rows, and row 2 was deleted before it began again."""
    interrupted = snapshot({1: first, 2: "true"})
    repeated = snapshot({1: first, 3: "true", 4: "last"})
    assert copy(interrupted, repeated)["id"] == [2, 1, 3, 4]
    assert caplog.text.count("new topic") == 1


def test_one_snapshot_causes_no_warning(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    assert copy(snapshot({1: "first", 2: "true"}), snapshot({3: "last", 4: "incremental"}))["id"] == [1, 2, 3, 4]
    assert not caplog.records


def test_other_records_may_mix_their_keys_with_a_warning(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    assert copy([Record({"n": 1}, {"id": 1})], [Record({"n": 2}, {"code": 1})])["n"] == [1, 2]
    assert "(code)" in caplog.text


def test_the_first_fraction_stays_in_its_column(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    records = [Record({"price": price}, b"%d" % key) for key, price in enumerate([10, 9.5, 3, 4])]
    assert copy(records[:1], records[1:3], records[3:])["price"] == [10, 9.5, 3, 4]
    assert not caplog.records


@pytest.mark.parametrize("first_count", [1, 2])
def test_a_fraction_rounds_no_integer(tmp_path: Path, first_count: int, caplog: pytest.LogCaptureFixture) -> None:
    records = [Record({"n": number}, b"%d" % key) for key, number in enumerate([1, 2**53 + 1, 0.5])]
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(*records[:first_count])
    lake.commit(*records[first_count:])
    assert lake.read("n_long", "n_double") == [(1, None), (2**53 + 1, None), (None, 0.5)]
    assert "n_double" in caplog.text


TENANT_TO_TEXT = [event("c", [ID, TENANT], 1, 7), event("u", [ID, field("tenant", "string")], 1, "7")]


def test_a_second_column_is_reported_and_none_has_the_fields_name(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    columns = copy(TENANT_TO_TEXT)
    assert [name for name in columns if name.startswith("tenant")] == ["tenant_int", "tenant_v2"]
    (warning,) = caplog.messages
    assert "'tenant'" in warning


def test_an_incompatible_type_in_the_database_stops_an_upsert_but_a_stray_record_does_not(tmp_path: Path) -> None:
    old, new = TENANT_TO_TEXT
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(old)
    lake.commit(event("no operation", [ID, field("tenant", "string")], 1, "7"))
    assert (lake.field_names(), lake.bad_count) == (["id", "tenant"], 1)
    with pytest.raises(SinkError, match=r"'tenant'.*new snapshot"):
        lake.commit(new)
    assert lake.read("tenant") == [(7,)]
    SinkLake(tmp_path, upsert=True, columns=["id"]).commit(new)


def test_a_second_column_within_a_list_is_reported(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    copy([Record({"items": [{"code": 2**53 + 1}]}, b"1")], [Record({"items": [{"code": 0.5}]}, b"2")])
    assert "items.code_double" in caplog.text


def prices(*scales: int) -> list[list[Record]]:
    return [
        [event("c", [ID, decimal_field("price", 8 + scale, scale)], key, "AQ==")] for key, scale in enumerate(scales)
    ]


@pytest.mark.parametrize("scales", [(4, 2), (4, 2, 4)])
def test_a_type_that_rounds_the_old_rows_stops_the_copy(copy: Copy, scales: tuple[int, ...]) -> None:
    with pytest.raises(REFUSALS, match=r"'price'.*fewer digits.*new snapshot.*--accept-differences"):
        copy(*prices(*scales))


def test_a_type_with_more_digits_is_no_problem(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    assert copy(*prices(2, 4))["id"] == [0, 1]
    assert not caplog.records


@pytest.mark.parametrize("after", [[], [SPENT]], ids=["last", "in the middle"])
def test_a_renamed_column_stops_the_copy_unless_it_is_left_out(copy: Copy, after: list[Any]) -> None:
    old = event("c", [ID, TENANT, *after], 1, 7, *[0] * len(after))
    new = event("c", [ID, field("owner", "int32"), *after], 2, 8, *[0] * len(after))
    with pytest.raises(REFUSALS, match=r"'tenant'.*'owner'.*new snapshot.*--accept-differences"):
        copy([old], [new])
    with pytest.raises(REFUSALS, match="renamed"):
        copy([old], [new], columns=["id", "tenant"])
    assert copy([old], [new], columns=["id"])["id"] == [1, 2]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ([ID, TENANT, SPENT], [ID, SPENT, field("owner", "int32")]),
        ([ID, SPENT, TENANT], [ID, SPENT, field("n", "int64")]),
    ],
    ids=["another place", "another type"],
)
def test_one_column_may_be_dropped_and_another_added(copy: Copy, old: list[Any], new: list[Any]) -> None:
    assert copy([event("c", old, 1, 7, 7)], [event("c", new, 2, 8, 8)])["tenant"] == [7, None]


def test_a_change_does_no_harm_once_all_earlier_rows_are_replaced(copy: Copy) -> None:
    records = [event("c", [ID, TENANT], 1, 7), event("u", [ID, field("owner", "int32")], 1, 7)]
    assert copy(records)["owner"] == [7]


def test_choosing_another_column_is_no_rename(tmp_path: Path) -> None:
    columns = [ID, TENANT, field("owner", "int32")]
    for key, name in enumerate(["tenant", "owner"]):
        lake = SinkLake(tmp_path, upsert=True, columns=["id", name])
        lake.commit(event("c", columns, key, 7, 8))
    assert lake.read("tenant", "owner") == [(7, None), (None, 8)]


def test_a_sink_goes_on_without_the_option_after_it_has_accepted_a_change(tmp_path: Path) -> None:
    (first,), (second,), (third,) = prices(4, 2, 2)
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(first)
    with pytest.raises(SinkError):
        lake.commit(second)
    SinkLake(tmp_path, upsert=True, accept_differences=True).commit(second)
    lake.commit(third)
    assert lake.read("id") == [(0,), (1,), (2,)]


@pytest.mark.parametrize("details", ["", '[{"id": "int32"}, 1]'], ids=["none", "of another layout"])
def test_a_table_without_the_types_of_its_columns_still_notices_a_rename(tmp_path: Path, details: str) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(event("c", [ID, TENANT], 1, 7))
    lake.open().main.set_property("klamm.database-layout-details", details)
    with pytest.raises(SinkError, match="was renamed to 'owner'"):
        lake.commit(event("c", [ID, field("owner", "int32")], 2, 8, lsn=2))


def test_an_event_that_is_sent_again_does_not_look_like_a_narrower_type(copy: Copy) -> None:
    old = event("c", [ID, decimal_field("price", 10, 2)], 1, "AQ==", lsn=1)
    new = event("c", [ID, decimal_field("price", 12, 4)], 2, "AQ==", lsn=2)
    assert copy([old], [new], [old._replace(time_ms=1)])["id"] == [2, 1]


def test_a_partition_that_lags_does_not_look_like_a_narrower_type(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    lake = SinkLake(tmp_path, upsert=True, partition_count=2)
    lake.commit(event("c", [ID, decimal_field("price", 12, 4)], 1, "AQ==", time_ms=9))
    lake.commit(event("c", [ID, decimal_field("price", 10, 2)], 2, "AQ==", time_ms=1, partition=1))
    assert "'price'" not in caplog.text


def test_a_column_that_was_dropped_and_added_again_is_reported(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    copy([event("c", [ID, TENANT, SPENT], 1, 7, 0)], [event("c", [ID, SPENT, TENANT], 2, 0, 8)])
    (warning,) = caplog.messages
    assert "'tenant'" in warning


def test_a_column_that_only_the_snapshot_has_may_be_generated(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    snapshot = [event("r", [ID, TENANT], key, 7) for key in (1, 2)]
    assert copy(snapshot, [event("u", [ID], 2)])["tenant"] == [7, None]
    (warning,) = caplog.messages
    assert "'tenant'" in warning and "generated" in warning


def test_a_new_column_is_not_taken_for_a_generated_one(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    copy([event("r", [ID], 1)], [event("c", [ID, TENANT], 2, 7)])
    (warning,) = caplog.messages
    assert "'tenant'" in warning and "generated" not in warning


def test_a_renamed_column_and_its_lost_large_value_are_reported(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    old = event("c", [ID, field("text", "string")], 1, "long")
    new = event("u", [ID, field("body", "string")], 1, PLACEHOLDER)
    assert copy([old], [new], accept_differences=True)["body"] == [None]
    assert "'text'" in caplog.text
    assert any("'body'" in warning and "ReselectColumnsPostProcessor" in warning for warning in caplog.messages)


@pytest.mark.parametrize(("order", "is_refused"), [((1, 2), True), ((2, 1), False)])
def test_a_key_that_two_rows_have_at_once_stops_the_copy(copy: Copy, order: tuple[int, ...], is_refused: bool) -> None:
    moves = []
    for lsn, key in enumerate(order, start=2):
        moves.append(event("d", [ID], key, lsn=lsn, headers=[("__debezium.newkey", b'{"id":%d}' % (key + 1))]))
        moves.append(event("c", [ID], key + 1, lsn=lsn, headers=[("__debezium.oldkey", b'{"id":%d}' % key)]))
    repeated = moves[-2:]
    with pytest.raises(REFUSALS, match="deferrable") if is_refused else nullcontext():
        assert sorted(copy([event("c", [ID], key) for key in order], moves, repeated)["id"]) == [2, 3]


@pytest.mark.parametrize("source", [{"file": "binlog.000001", "pos": 4}, {}], ids=["MySQL", "no position"])
def test_a_change_of_a_key_that_is_sent_twice_does_not_stop_the_copy(copy: Copy, source: dict[str, Any]) -> None:
    envelope = {"before": None, "after": {"id": 2}, "source": source | {"db": "shop"}, "op": "c"}
    create = Record(envelope, {"id": 2}, headers=[("__debezium.oldkey", b'{"id":1}')])
    assert copy([create], [create])["id"] == [2]


def test_an_index_as_the_replica_identity_stops_the_copy(copy: Copy) -> None:
    """An update of the index's column looks like a change of the primary key from 0."""
    delete = event("d", [ID], 0, lsn=2, headers=[("__debezium.newkey", b'{"id":1}')])
    create = event("c", [ID], 1, lsn=2, headers=[("__debezium.oldkey", b'{"id":0}')])
    with pytest.raises(REFUSALS, match="REPLICA IDENTITY DEFAULT"):
        copy([event("c", [ID], 1), delete, create])


def test_a_long_time_loses_only_its_own_value(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    columns = [ID, SPENT, TENANT]
    rows = copy([event("c", columns, 1, 0, 7)], [event("u", columns, 1, 25 * 3600 * 10**6, 8)])
    assert (rows["spent"], rows["tenant"]) == ([None], [8])
    assert "'spent'" in caplog.text


@pytest.mark.parametrize("upsert", [False, True])
def test_a_sink_counts_a_lost_time_and_says_why_a_record_is_bad(
    tmp_path: Path, upsert: bool, caplog: pytest.LogCaptureFixture
) -> None:
    lake = SinkLake(tmp_path, upsert=upsert)
    lake.commit(event("c", [ID, SPENT], 1, -1), event("c", [ID, SPENT], 2, "text"), event("c", [ID, SPENT], 3, 0))
    assert (lake.lost_count, lake.bad_count) == (1, 1)
    assert any("offset 1" in warning and "spent" in warning for warning in caplog.messages)


def test_a_flattened_document_of_mongodb_is_deleted(copy: Copy) -> None:
    documents = [Record({"_id": name, "__deleted": False}, {"id": name}) for name in "ab"]
    assert copy(documents, [Record({"__deleted": True}, {"id": "a"})])["_id"] == ["b"]


@pytest.mark.parametrize("mark", [True, "true"])
def test_a_flattened_delete_counts_although_its_mark_is_not_chosen(copy: Copy, mark: bool | str) -> None:
    inserts = [Record({"n": 1}, b"1"), Record({"n": 2}, b"2")]
    rows = copy(inserts, [Record({"n": 1, "__deleted": mark}, b"1")], columns=["n"])
    assert rows["n"] == [2]
    assert "__deleted" not in rows


def test_the_envelopes_of_mongodb_are_kept(copy: Copy) -> None:
    delete = plain_event("d", b"1", None)
    first = plain_event("c", b"1", "{}")
    second = plain_event("c", b"2", "{}")
    rows = copy([delete], [first], [delete], [second])
    assert (rows["_key"], rows["after"]) == ([b"2"], ["{}"])


def test_a_column_of_the_database_may_be_called_offset(copy: Copy) -> None:
    rows = copy([event("c", [ID, field("_offset", "int32")], 1, 7)])
    assert (rows["_offset"], rows["_offset_field"]) == ([0], [7])


def test_no_value_is_dropped_because_the_database_has_a_column_called_extra(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True)
    lake.commit(plain_event("c", b"1", {"_extra": 1}), plain_event("c", b"2", {"_extra": 2, "mixed": [1, "a"]}))
    assert lake.read("_extra") == [(1,)]
    assert lake.read("_key", name="t_errors") == [(b"2",)]


def test_fields_beyond_the_limit_are_reported(copy: Copy, caplog: pytest.LogCaptureFixture) -> None:
    copy([Record({"stock": {f"item{number}": 1 for number in range(251)}}, b"1")])
    (warning,) = caplog.messages
    assert "_extra" in warning


def test_a_new_table_has_no_name_that_iceberg_reserves(tmp_path: Path) -> None:
    fields = dict.fromkeys(["_partition", "_deleted", "_file", "_pos", "_spec_id", "_row_id"], 7)
    lake = SinkLake(tmp_path)
    lake.commit(fields)
    lake.commit(fields)
    assert not fields.keys() & lake.table().schema().column_names
    assert lake.read(*(f"{name}_field" for name in fields)) == [tuple(fields.values())] * 2


def test_a_table_that_has_the_reserved_names_keeps_them(tmp_path: Path) -> None:
    lake = SinkLake(tmp_path, upsert=True, partition_count=2)
    lake.catalog.create_table("default.t", pa.schema({"_partition": pa.int32()}))
    lake.commit(Record({"n": 1}, b"1", 1, time_ms=9), Record(None, b"2", 1, time_ms=9), Record({"n": 0}))
    lake.commit(Record({"n": 2}, b"1"), Record({"n": 2}, b"2"))
    assert lake.table().scan().to_arrow().select(["n", "_partition"]).to_pylist() == [{"n": 1, "_partition": 1}]
    for name in ("t", "t_errors", "t_deleted_keys"):
        assert "_topic_partition" not in lake.table(name).schema().column_names


def test_rows_are_written_back_without_the_columns_that_klamm_adds(tmp_path: Path, plain_cluster: LocalCluster) -> None:
    records = [Record({"n": 1}, b"1"), Record(None, b"2")]
    lake = SinkLake(tmp_path)
    lake.commit(*records)
    link = link_to(plain_cluster)
    topic = new_topic(plain_cluster, records)
    write(topic, scan(topic, **link), **link)
    write(topic, lake.table().scan().to_arrow().drop_columns("_timestamp"), **link)
    assert pa.table(scan(topic, raw=True, **link))["_value"].to_pylist() == [b'{"n":1}', None] * 3
    with pytest.raises(InvalidRecordError, match="_extra"):
        write(topic, pa.table({"n": [1], "_extra": ['{"m":2}']}), **link)


@pytest.mark.parametrize(("age_ms", "is_kept"), [(86_400_000, True), (1, False)])
def test_the_upkeep_keeps_the_history_that_a_table_asks_for(
    tmp_path: Path, age_ms: int, is_kept: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upkeep, "_SNAPSHOTS_BETWEEN", 1)
    lake = SinkLake(tmp_path)
    lake.commit({"n": 1})
    first = lake.table().current_snapshot().snapshot_id
    with lake.table().transaction() as transaction:
        transaction.set_properties({upkeep.SNAPSHOTS_KEPT: "1", "history.expire.max-snapshot-age-ms": str(age_ms)})
    lake.commit({"n": 2})
    lake.open().maintain()
    assert (lake.table().snapshot_by_id(first) is not None) == is_kept
