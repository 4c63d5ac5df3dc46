"""After a schema has changed, the sink's table has the values that a scan has."""

import io
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fastavro
import pytest
from harness.raw_records import Record, raw_batch
from harness.registry_api import InlineClient, RegistryApi
from harness.sink_lake import SinkLake
from klamm.schemas.wire_format import frame
from klamm.tables import SinkError
from klamm.tables.decoding import Decoder
from klamm.tables.iceberg import rows as sink_rows
from klamm.tables.iceberg.rows import RowMaker, RowOptions
from pyiceberg.exceptions import CommitFailedException


def field(name: str, kind: Any = "long", *aliases: str, **more: Any) -> dict[str, Any]:
    return {"name": name, "type": kind, "aliases": aliases, **more}


def record(*fields: dict[str, Any], name: str = "Order") -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": fields}


PRICE = field("price")
CENTS = field("cents", "long", "price")
COUNT = field("count", default=1)


class Topic:
    """Commits each list of records with a new sink, and remembers them for a scan."""

    def __init__(self, folder: Path, api: RegistryApi) -> None:
        self.api = api
        self.registry = InlineClient(api)
        self.folder = folder
        self.lake = self.new_lake()
        self._records: list[Record] = []

    def new_lake(self, **options: Any) -> SinkLake:
        return SinkLake(self.folder, registry=self.registry, **options)

    def avro(self, schema: dict[str, Any], value: Any, subject: str = "t-value") -> bytes:
        fastavro.schemaless_writer(data := io.BytesIO(), json.loads(json.dumps(schema)), value)
        return frame(self.api.register(subject, json.dumps(schema))[0], data.getvalue())

    def commit(self, *values: bytes | None) -> None:
        records = [Record(value, b"%d" % number) for number, value in enumerate(values, len(self._records))]
        self._records += records
        self.lake.commit(*records)

    def read(self, *columns: str) -> list[tuple[Any, ...]]:
        """Returns the rows of the table, if a scan has the same."""
        raw = raw_batch(self._records)
        scanned = Decoder("t", self.registry, sample=raw).decode(raw, "keep").rows.select(columns).to_pylist()
        rows = self.lake.read(*columns)
        assert rows == [tuple(row.values()) for row in scanned]
        return rows


@pytest.fixture
def topic(tmp_path: Path) -> Iterator[Topic]:
    with RegistryApi() as api:
        api("PUT /config", compatibility="NONE")
        yield Topic(tmp_path, api)


@pytest.mark.parametrize("upsert", [False, True])
def test_an_alias_renames_the_column_and_a_default_fills_the_earlier_rows(topic: Topic, upsert: bool) -> None:
    topic.lake = topic.new_lake(upsert=upsert)
    old = topic.avro(record(PRICE), {"price": 400})
    topic.commit(old)
    topic.commit(topic.avro(record(CENTS, COUNT), {"cents": 250, "count": 2}))
    topic.commit(old)
    assert topic.read("cents", "count") == [(400, 1), (250, 2), (400, 1)]
    assert topic.lake.field_names() == ["cents", "count"]


def test_a_rename_rewrites_no_file_and_a_default_only_once(topic: Topic) -> None:
    def files() -> set[str]:
        return {task.file.file_path for task in topic.lake.table().scan().plan_files()}

    topic.commit(topic.avro(record(PRICE), {"price": 1}))
    topic.commit(topic.avro(record(PRICE, COUNT), {"price": 2, "count": 2}))
    before = files()
    topic.commit(topic.avro(record(CENTS, COUNT), {"cents": 3, "count": 3}))
    assert before < files()


def test_tombstones_bad_records_and_real_nulls_get_no_default(topic: Topic) -> None:
    count = field("count", ["long", "null"], default=1)
    topic.commit(topic.avro(record(PRICE), {"price": 1}), None, b"junk")
    topic.commit(topic.avro(record(PRICE, count), {"price": 2, "count": None}))
    topic.commit(
        topic.avro(record(PRICE, count, field("note", "string", default="")), {"price": 3, "count": 3, "note": "a"})
    )
    assert topic.read("count", "note") == [(1, ""), (None, None), (None, None), (None, ""), (3, "a")]


def test_deleted_rows_stay_deleted(topic: Topic) -> None:
    lake = topic.new_lake(upsert=True)
    lake.commit(*(Record(topic.avro(record(PRICE), {"price": key}), b"%d" % key) for key in (1, 2, 3)))
    lake.commit(Record(None, b"1"))
    lake.commit(Record(topic.avro(record(PRICE, COUNT), {"price": 4, "count": 2}), b"2"))
    assert lake.read("price", "count") == [(3, 1), (4, 2)]


def test_fields_at_any_depth_follow(topic: Topic) -> None:
    def order(name: dict[str, Any], *fields: dict[str, Any]) -> dict[str, Any]:
        return record(
            name | {"type": ["null", record(*fields, name="One")]},
            field("many", {"type": "array", "items": "One"}),
            field("named", {"type": "map", "values": "One"}),
        )

    old = {"price": 1}
    first = order(field("one"), PRICE)
    topic.commit(*(topic.avro(first, {"one": one, "many": [old] * 2, "named": {"a": old}}) for one in (old, None)))
    topic.commit(
        topic.avro(order(field("single", "long", "one"), CENTS, COUNT), {"single": None, "many": [], "named": {}})
    )
    new = {"cents": 1, "count": 1}
    assert topic.read("single", "many") == [(new, [new] * 2), (None, [new] * 2), (None, [])]
    assert topic.lake.table().scan().to_arrow().sort_by("_offset")["named"].to_pylist() == [[("a", new)]] * 2 + [[]]


def test_a_default_does_not_fill_another_kind_of_event(topic: Topic) -> None:
    refund = record(field("reason", "string"), name="Refund")
    topic.commit(topic.avro(record(field("event", record(PRICE, name="Paid"))), {"event": {"price": 1}}))
    topic.commit(
        topic.avro(record(field("event", [record(PRICE, name="Paid"), refund])), {"event": {"reason": "late"}})
    )
    third = record(field("event", [record(PRICE, COUNT, name="Paid"), refund]))
    topic.commit(topic.avro(third, {"event": {"price": 2, "count": 2}}))
    assert [event["count"] for (event,) in topic.read("event")] == [1, None, 2]


@pytest.mark.parametrize("sees_each_version", [False, True])
def test_a_new_field_may_take_the_name_that_another_gave_up(topic: Topic, sees_each_version: bool) -> None:
    topic.commit(topic.avro(record(PRICE), {"price": 1}))
    second = [topic.avro(record(CENTS), {"cents": 2})]
    if sees_each_version:
        topic.commit(second.pop())
    topic.commit(*second, topic.avro(record(field("cents"), field("price", default=0)), {"cents": 3, "price": 9}))
    topic.commit(topic.avro(record(field("cents"), PRICE, COUNT), {"cents": 4, "price": 8, "count": 1}))
    assert topic.read("cents", "price") == [(1, 0), (2, 0), (3, 9), (4, 8)]


def test_a_field_that_returns_fills_only_the_rows_without_it(topic: Topic) -> None:
    topic.commit(topic.avro(record(PRICE, field("count")), {"price": 1, "count": 7}))
    topic.commit(topic.avro(record(PRICE), {"price": 2}))
    topic.commit(topic.avro(record(PRICE, COUNT), {"price": 3, "count": 3}))
    assert topic.read("count") == [(7,), (1,), (3,)]


def test_a_protobuf_field_keeps_its_column_with_its_number(topic: Topic) -> None:
    for name in ("price", "cents"):
        schema = f'syntax = "proto3"; message Order {{ int64 {name} = 1; }}'
        topic.commit(frame(topic.api.register("t-value", schema, schemaType="PROTOBUF")[0], b"\0\x08\x07"))
    assert topic.read("cents") == [(7,), (7,)]


def test_a_field_of_the_key_follows_its_alias(topic: Topic) -> None:
    for key in (PRICE, CENTS):
        topic.lake.commit(Record({"n": 1}, topic.avro(record(key), {key["name"]: 7}, "t-key")))
    assert topic.lake.read("_key") == [({"cents": 7},)] * 2


def test_a_chosen_column_follows_its_alias_and_no_other_is_added(topic: Topic) -> None:
    topic.lake = topic.new_lake(columns=["price"])
    topic.commit(topic.avro(record(PRICE), {"price": 1}))
    topic.commit(topic.avro(record(CENTS, COUNT), {"cents": 2, "count": 2}))
    assert (topic.read("cents"), topic.lake.field_names()) == ([(1,), (2,)], ["cents"])


def test_a_new_name_that_the_table_uses_gets_a_suffix(topic: Topic) -> None:
    topic.commit(topic.avro(record(PRICE), {"price": 1}))
    topic.commit(topic.avro(record(field("_offset", "long", "price")), {"_offset": 2}))
    assert topic.lake.read("_offset", "_offset_field") == [(0, 1), (1, 2)]


def test_the_table_of_an_earlier_version_is_repaired(topic: Topic, monkeypatch: pytest.MonkeyPatch) -> None:
    second = record(CENTS, COUNT, field("tip", ["long", "null"], default=0))
    with monkeypatch.context() as earlier:
        earlier.setattr(sink_rows.Evolution, "rename_columns", lambda *_: None)
        earlier.setattr(sink_rows.Evolution, "fill_rows", lambda *_: {})
        topic.commit(topic.avro(record(PRICE), {"price": 400}))
        topic.commit(topic.avro(second, {"cents": 250, "count": 2, "tip": None}))
    assert topic.lake.read("cents", "count") == [(None, None), (250, 2)]
    topic.commit(topic.avro(second, {"cents": 1, "count": 3, "tip": 5}))
    assert topic.read("cents", "count") == [(400, 1), (250, 2), (1, 3)]
    assert topic.lake.read("tip")[1] == (None,)


def test_a_sink_that_knows_only_the_old_schema_does_not_bring_its_name_back(topic: Topic) -> None:
    old = topic.avro(record(PRICE), {"price": 1})
    topic.commit(old)
    slow = topic.lake.open()
    maker = RowMaker("t", topic.registry, RowOptions(schema=None, columns=None, raw=False, unwrap=True, timezone=None))
    raw = raw_batch([Record(old, partition=1)])

    def rows() -> Any:
        return maker.rows_of(raw, maker.reader_for(raw, slow.main), slow.main)

    outdated = rows()
    topic.commit(topic.avro(record(CENTS, COUNT), {"cents": 2, "count": 2}))
    with pytest.raises(CommitFailedException):
        slow.commit(outdated, {}, {1: 1}, partition_count=2)
    assert slow.commit(rows(), {}, {1: 1}, partition_count=2)
    assert topic.lake.read("cents", "count") == [(1, 1), (2, 2), (1, 1)]
    assert topic.lake.field_names() == ["cents", "count"]


def test_a_rollback_to_rows_without_their_default_is_refused(topic: Topic) -> None:
    topic.commit(topic.avro(record(PRICE), {"price": 1}))
    before = topic.lake.table().current_snapshot().snapshot_id
    topic.commit(topic.avro(record(PRICE, COUNT), {"price": 2, "count": 2}))
    topic.lake.table().manage_snapshots().rollback_to_snapshot(before).commit()
    with pytest.raises(SinkError, match="rolled back"):
        topic.lake.open().main.offsets()
