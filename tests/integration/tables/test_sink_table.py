"""The table of a sink, in a folder and without brokers."""

import datetime
import os
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from harness.folder_contents import contents_of
from harness.iceberg import read_twice
from klamm.tables.iceberg import SinkError, upkeep
from klamm.tables.iceberg.catalog import FolderCatalog
from klamm.tables.iceberg.columns import storable
from klamm.tables.iceberg.table import SinkTable, TableSettings
from klamm.tables.iceberg.tables import SinkTables
from klamm.tables.raw import ICEBERG_NAMES
from pyiceberg.exceptions import CommitStateUnknownException

DAY_MS = 24 * 3600 * 1000
NOON = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)


class Lake:
    """Opens tables as separate processes would, and knows what they must contain."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def open(self, name: str = "orders", *, upsert: bool = False, topic_id: str = "id") -> SinkTable:
        settings = TableSettings("orders", topic_id)
        return SinkTables(FolderCatalog(self.folder), f"default.{name}", settings, upsert=upsert).main

    def read(self, *columns: str) -> list[tuple[Any, ...]]:
        return read_twice(self.folder / "orders", *(columns or ("_topic_partition", "_offset")))

    def files(self, pattern: str = "*") -> set[Path]:
        return {path for path in (self.folder / "orders").rglob(pattern) if path.is_file()}


@pytest.fixture
def lake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lake:
    monkeypatch.setattr(upkeep, "_SNAPSHOTS_BETWEEN", 3)
    return Lake(tmp_path / "a lake")


def own_name(name: str) -> str:
    return ICEBERG_NAMES.get(f"_{name}", f"_{name}")


def rows(partition: int, start: int, count: int = 1, **fields: Any) -> pa.Table:
    own = {
        "_topic_partition": pa.array([partition] * count, pa.int32()),
        "_offset": pa.arange(start, start + count),
        "_timestamp": pa.array([NOON] * count, pa.timestamp("ms", "UTC")),
        **{name: pa.nulls(count, pa.binary()) for name in ("_key", "_headers")},
        "_tombstone": [False] * count,
    }
    return storable(pa.table(own | fields), pa.array([b"bytes"] * count), own_name, pa.schema([]))


def add(table: SinkTable, partition: int = 0, count: int = 1, **fields: Any) -> None:
    start = table.offsets().get(partition, 0)
    assert table.commit(rows(partition, start, count, **fields), {partition: start}, {partition: start + count})


def around_next_commit(table: SinkTable, action: Callable[[Callable[[], Any]], Any], skip: int = 0) -> None:
    """`action` gets a function that sends the request to the catalog."""
    catalog, calls = table.iceberg.catalog, iter(range(skip, -100, -1))
    send = catalog.commit_table
    catalog.commit_table = lambda *given: action(lambda: send(*given)) if next(calls) == 0 else send(*given)


def before_next_commit(table: SinkTable, action: Callable[[], object], skip: int = 0) -> None:
    around_next_commit(table, lambda send: (action(), send())[1], skip)


def keep_snapshots(table: SinkTable, count: int, **more: str) -> None:
    table.iceberg.transaction().set_properties({upkeep.SNAPSHOTS_KEPT: str(count), **more}).commit_transaction()


def test_offsets_survive_when_another_tool_rewrites_and_expires(lake: Lake) -> None:
    add(table := lake.open(), count=2)
    other = lake.open().iceberg
    other.overwrite(other.scan().to_arrow())
    other.maintenance.expire_snapshots().older_than(datetime.datetime.now(datetime.UTC)).commit()
    assert len(other.refresh().snapshots()) == 1
    assert table.offsets() == {0: 2}
    assert other.properties["klamm.offset.id.0"] == "2"


@pytest.mark.parametrize(("partition", "expected"), [(0, [(0, 0)]), (1, [(0, 0), (0, 1), (1, 0)])])
def test_a_faster_writer_refuses_only_those_of_its_partitions(lake: Lake, partition: int, expected: Any) -> None:
    slow, fast = lake.open(), lake.open()
    before_next_commit(slow, lambda: add(fast, partition))
    assert slow.commit(rows(0, 0, 2), {0: 0}, {0: 2}) == (partition == 1)
    assert lake.read() == expected
    assert len(lake.files("*.parquet")) == 2  # the second attempt has used the file of the first


def test_a_commit_without_rows_is_checked_too(lake: Lake) -> None:
    slow, fast = lake.open(), lake.open()
    before_next_commit(slow, lambda: add(fast, count=5))
    assert not slow.commit(None, {0: 0}, {0: 1})
    assert slow.commit(None, {0: 5}, {0: 6})
    assert fast.offsets() == {0: 6}


def test_a_repeated_request_neither_doubles_nor_deletes(lake: Lake) -> None:
    table = lake.open()
    around_next_commit(table, lambda send: (send(), send())[1])
    add(table)
    assert lake.read() == [(0, 0)]


@pytest.mark.parametrize("arrives", ["at once", "never", "during the next attempt"])
def test_a_commit_with_an_unknown_outcome_can_be_repeated(lake: Lake, arrives: str) -> None:
    def lose(send: Callable[[], Any]) -> None:
        if arrives == "at once":
            send()
        elif arrives != "never":
            before_next_commit(table, send)
        raise CommitStateUnknownException

    around_next_commit(table := lake.open(), lose)
    with pytest.raises(CommitStateUnknownException):
        add(table)
    assert table.commit(rows(0, 0), {0: 0}, {0: 1})
    assert lake.read() == [(0, 0)]


def test_a_rollback_takes_the_offsets_back(lake: Lake) -> None:
    table = lake.open()
    table.iceberg.append(rows(9, 0).select(["_topic_partition", "_offset", "_timestamp"]))
    for partition in (0, 0, 1):
        add(table, partition)
    foreign, first = (snapshot.snapshot_id for snapshot in table.iceberg.snapshots()[:2])
    table.iceberg.manage_snapshots().rollback_to_snapshot(first).commit()
    assert table.offsets() == {0: 1}
    add(table)
    assert lake.read() == [(0, 0), (0, 1), (9, 0)]
    assert "klamm.offset.id.1" not in table.iceberg.properties
    table.iceberg.manage_snapshots().rollback_to_snapshot(foreign).commit()
    with pytest.raises(SinkError, match="rolled back"):
        table.offsets()


@pytest.mark.parametrize("other", [{"topic_id": "new"}, {"upsert": True}])
def test_a_table_has_one_topic_and_one_mode(lake: Lake, other: Any) -> None:
    add(lake.open())
    with pytest.raises(SinkError, match="choose another table"):
        lake.open(**other).offsets()


def test_a_value_that_iceberg_cannot_hold_is_a_bad_record(lake: Lake) -> None:
    times = pa.array([0, 2**63 - 1, 5 * 10**14, None], pa.timestamp("ms", "UTC"))
    add(lake.open(), count=4, n=[0, 1, 2, 3], at=times)
    add(lake.open(), n=[4], _timestamp=times[1:2])
    found = [(n, error is not None, value) for n, error, value in lake.read("n", "_error", "_value")]
    bad = (None, True, b"bytes")
    assert found == [(0, False, None), bad, bad, (3, False, None), bad]


def test_columns_are_added_and_widened_and_a_conflict_gets_a_second_one(lake: Lake) -> None:
    table = lake.open()
    small = {"n": pa.array([1], pa.int32()), "x": pa.array([0.5], pa.float32())}
    add(table, **small, price=[Decimal("1.50")], code=["a"], tags=[[{"a": 1}]], size=[1], share=[0.5])
    add(table, n=[2**40], x=[0.1], price=[Decimal("1.505")], code=[b"\xff"], tags=[[{"a": "b"}]], size=[1.5], share=[2])
    add(table, **small)
    tags = [{"a_long": 1, "a_string": None}], [{"a_long": None, "a_string": "b"}]
    expected = [
        (1, 0.5, Decimal("1.50"), None, "a", None, tags[0], 1, None, 0.5),
        (2**40, 0.1, None, Decimal("1.505"), None, b"\xff", tags[1], None, 1.5, 2.0),
        (1, 0.5, *[None] * 4, [], *[None] * 3),  # pyiceberg's bug 3833, which the page mentions
    ]
    prices = "price_decimal_decimal", "price_decimal"
    columns = "n", "x", *prices, "code_string", "code_binary", "tags", "size_long", "size_double", "share"
    assert lake.read(*columns) == expected
    table.maintain()
    assert len(table.iceberg.scan().plan_files()) == 1
    assert lake.read(*columns) == expected


def test_a_map_with_wider_keys_gets_a_second_column(lake: Lake) -> None:
    table = lake.open()
    for kind in (pa.int32(), pa.int64()):
        add(table, m=pa.array([{1: "a"}], pa.map_(kind, pa.string())))
    found = table.iceberg.scan().to_arrow().sort_by("_offset").select(["m_map_map", "m_map"]).to_pydict()
    assert found == {"m_map_map": [[(1, "a")], None], "m_map": [None, [(1, "a")]]}


def test_fields_with_the_same_name_in_parquet_get_two_columns(lake: Lake) -> None:
    add(table := lake.open(), **{"a b": [1], "a_x20b": [2], "in": [{"_1": 3}]})
    add(table, **{"a_x20b": [4], "in": [{"1": 5}]})
    expected = [(1, 2, {"_1": 3, "1_int64": None}), (None, 4, {"_1": None, "1_int64": 5})]
    assert lake.read("a b", "a_x20b_int64", "in") == expected


def test_two_writers_add_columns_at_once(lake: Lake) -> None:
    slow, fast = lake.open(), lake.open()
    before_next_commit(slow, lambda: add(fast, 1, b=["b"]))
    add(slow, a=["a"])
    assert lake.read("a", "b") == [("a", None), (None, "b")]


def test_every_type_has_a_column(lake: Lake) -> None:
    local, big = NOON.replace(tzinfo=None), Decimal("9" * 40)
    cases = {
        "uint32": (2**32 - 1, pa.uint32(), 2**32 - 1),
        "uint64": (2**64 - 1, pa.uint64(), Decimal(2**64 - 1)),
        "decimal256": (big, pa.decimal256(40, 0), str(big)),
        "nanos": (int(NOON.timestamp()) * 10**9 + 999, pa.timestamp("ns", "UTC"), NOON),
        "local": (local, pa.timestamp("ms"), local),
        "date": (NOON.date(), pa.date32(), NOON.date()),
        "time32": (NOON.time(), pa.time32("ms"), NOON.time()),
        "fixed": (b"abc", pa.binary(3), b"abc"),
        "duration": (7, pa.duration("ms"), 7000),
        "a b": (True, pa.bool_(), True),
        "a": ({"b.c": 1, "": 2}, None, {"b_c": 1, "_int64": 2}),
        "nested": ([{"u": [1, None]}], pa.list_(pa.struct({"u": pa.list_(pa.uint64())})), [{"u": [1, None]}]),
        "map": ({"k": 1}, pa.map_(pa.string(), pa.uint32()), {"k": 1}),
    }
    table = lake.open()
    for _ in range(3):
        add(table, count=2, **{name: pa.array([value, None], kind) for name, (value, kind, _) in cases.items()})
    table.maintain()
    first, second = lake.read(*cases)[:2]
    assert dict(zip(cases, first, strict=True)) == {name: case[2] for name, case in cases.items()}
    assert {name for name, value in zip(cases, second, strict=True) if value is not None} <= {"nested"}


def test_rows_of_many_days_become_one_file(lake: Lake) -> None:
    table = lake.open()
    for _ in range(3):
        add(table, count=500, _timestamp=pa.array(range(0, 500 * DAY_MS, DAY_MS), pa.timestamp("ms", "UTC")))
    add(table)
    assert len(lake.files("*.parquet")) == 4
    table.maintain()
    assert len(table.iceberg.scan().plan_files()) == 2
    assert lake.read() == [(0, offset) for offset in range(1501)]
    assert len(table.iceberg.scan("_timestamp < '1970-01-02T00:00:00+00:00'").to_arrow()) == 3


def test_the_sink_goes_on_after_java_has_spelled_the_location_its_way(lake: Lake) -> None:
    add(lake.open())
    with closing(sqlite3.connect(lake.folder / "catalog.db")) as database, database:
        database.execute("update iceberg_tables set metadata_location = replace(metadata_location, ':///', ':/')")
    add(lake.open())
    assert lake.read() == [(0, 0), (0, 1)]


def test_upkeep_bounds_files_and_snapshots(lake: Lake) -> None:
    keep_snapshots(table := lake.open(), 2)
    for number in range(16):
        add(table, _timestamp=pa.array([number // 8 * DAY_MS], pa.timestamp("ms", "UTC")))
        table.maintain()
    assert lake.read() == [(0, offset) for offset in range(16)]
    assert len({path.parent for path in lake.files("*.parquet")}) == 2
    assert len(table.iceberg.snapshots()) <= 4
    assert len(lake.files("*.parquet")) <= 8
    assert len(lake.files("snap-*")) == len(table.iceberg.snapshots())
    assert len(lake.files("*.metadata.json")) == 21


def test_tags_and_branches_keep_their_files_even_if_they_are_made_during_the_expiry(lake: Lake) -> None:
    keep_snapshots(table := lake.open(), 1)
    for _ in range(5):
        add(table)
    other = lake.open().iceberg
    ids = [snapshot.snapshot_id for snapshot in other.snapshots()]
    other.manage_snapshots().create_branch(ids[1], "audit").commit()
    before_next_commit(table, lambda: other.refresh().manage_snapshots().create_tag(ids[3], "tag").commit(), skip=1)
    table.maintain()
    sizes = [len(other.scan(snapshot_id=each.snapshot_id).to_arrow()) for each in other.refresh().snapshots()]
    assert sizes == [1, 2, 4, 5]


@pytest.mark.parametrize("why", ["unknown outcome", "gc.enabled"])
def test_nothing_is_deleted_without_a_confirmed_and_permitted_expiry(lake: Lake, why: str) -> None:
    def lose(_: object) -> None:
        raise CommitStateUnknownException

    keep_snapshots(table := lake.open(), 1, **{"gc.enabled": str(why != "gc.enabled")})
    for _ in range(3):
        add(table)
    before = lake.files()
    if why == "unknown outcome":
        around_next_commit(table, lose, skip=1)
    with suppress(CommitStateUnknownException):
        table.maintain()
    assert before <= lake.files()


def test_only_old_orphans_of_this_table_are_deleted(lake: Lake) -> None:
    def leave_orphans() -> set[Path]:
        before, start = lake.files(), table.offsets().get(0, 0)
        before_next_commit(table, lambda: lake.open().commit(None, {0: start}, {0: start + 1}))
        assert not table.commit(rows(0, start, 2), {0: start}, {0: start + 2})
        return lake.files("*.parquet") - before

    table = lake.open()
    table.iceberg.catalog.create_table("default.guest", table.iceberg.schema(), location=table.iceberg.location())
    add(guest := lake.open("guest"), 5)
    add(table)
    old = leave_orphans()
    for path in lake.files():
        os.utime(path, (0, 0))
    young = leave_orphans()
    table.maintain()
    assert old and young and not old & lake.files() and young <= lake.files()
    assert (len(guest.iceberg.scan().to_arrow()), lake.read()) == (1, [(0, 0)])


@pytest.mark.parametrize(("race", "offsets"), [("append", [0, 1, 2, 3]), ("delete", [0, 2]), ("compact", [0, 1, 2])])
def test_a_compaction_that_races_keeps_the_rows_exact(lake: Lake, race: str, offsets: list[int]) -> None:
    table, other = lake.open(), lake.open()
    for _ in range(3):
        add(table)
    races = {"append": lambda: add(other), "delete": lambda: other.iceberg.refresh().delete("_offset = 1")}
    before_next_commit(table, races.get(race, lambda: (other.offsets(), other.maintain())))
    table.maintain()
    assert lake.read() == [(0, offset) for offset in offsets]
    assert table.offsets() == {0: 4 if race == "append" else 3}
    assert len(table.iceberg.scan().plan_files()) == (1 if race == "compact" else 2)


def test_the_hint_names_the_newest_commit(lake: Lake) -> None:
    slow, fast = lake.open(), lake.open()
    assert slow.commit(None, {}, {0: 0})
    assert lake.read() == []
    around_next_commit(slow, lambda send: (send(), add(fast, 1))[0])
    add(slow)
    assert lake.read() == [(0, 0), (1, 0)]


@pytest.mark.parametrize("action", [shutil.copytree, shutil.move])
def test_a_folder_in_another_place_is_refused(lake: Lake, tmp_path: Path, action: Any) -> None:
    add(lake.open())
    lake.folder = action(lake.folder, tmp_path / "copy")
    with pytest.raises((SinkError, FileNotFoundError), match="was moved"):
        lake.open()


def test_a_table_in_another_format_is_refused_and_left_as_it_is(lake: Lake) -> None:
    table = lake.open()
    add(table)
    table.iceberg.transaction().remove_properties("klamm.format").commit_transaction()
    table.iceberg.refresh()  # updates the version hint, as a sink does after its commits
    before = contents_of(lake.folder)
    with pytest.raises(SinkError, match="another version"):
        lake.open()
    assert contents_of(lake.folder) == before


@pytest.mark.hole("51-table-folders")
def test_other_accounts_cannot_enter_the_folders_of_a_sink(lake: Lake) -> None:
    FolderCatalog(lake.folder).create_table("default.orders", pa.schema({"n": pa.int64()}))
    for folder in (lake.folder, lake.folder / "orders"):
        assert folder.stat().st_mode & 0o777 == 0o700
