"""Real Debezium on a MariaDB whose tables are altered: each copy equals its table, or Klamm says what differs.

Each table begins with the same rows, which a sink copies. Then it is altered, and some of its rows change.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from pathlib import Path
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pytest
from contract.kafka_tools import NoKafkaToolsError
from harness.debezium import debezium, worker_command
from harness.iceberg import duckdb_with_iceberg
from harness.mariadb import MariaDb, NoMariaDbError, mariadb
from harness.samples import sample
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.node.settings.node_config import parse_properties
from klamm.tables import InvalidRecordError, SinkError, scan, sink

pytestmark = [pytest.mark.job("java"), pytest.mark.timeout(900)]  # Maven may have to bring the jars

CONNECTOR: Final = sample("cdc-mariadb-connector")
CREATE: Final = """
    create table {table} (
        id int primary key, tenant int not null default 7, item varchar(20), amount int, price decimal(10, 2),
        day date, spent time, paid boolean
    );
    insert into {table} select seq, 7, 'thé 🙂', seq, 1.25, '2026-01-30', '08:15:00', true from seq_1_to_5;
"""
CHANGE_ROWS: Final = """
    update {table} set tenant = 8 where amount = 1;
    delete from {table} where amount = 2;
    update {table} set tenant = 9 where amount = 3;
"""
LAST_TENANT: Final = b'"tenant":9'


class Alteration(NamedTuple):
    statements: str
    differing: tuple[str, ...] = ()
    """The columns that cannot be equal afterwards."""


ALTERATIONS: Final = {
    "moved": Alteration("update {table} set id = 50 where id = 5"),
    "truncated": Alteration("truncate {table}; insert into {table} (id, amount) values (8, 3)"),
    "widened": Alteration(
        "alter table {table} modify id bigint, modify amount bigint, modify price decimal(14, 4);"
        "update {table} set price = 0.0001, amount = 5000000000 where id = 4"
    ),
    "added": Alteration("alter table {table} add rating int default 5", ("rating",)),
    "dropped": Alteration("alter table {table} drop item", ("item",)),
    "long_time": Alteration("update {table} set spent = if(id = 4, '25:30', '-1:00'), item = 'late'", ("spent",)),
}
REFUSED: Final = {
    "renamed": Alteration("alter table {table} rename column item to article", ("item", "article")),
    "rounded": Alteration("alter table {table} modify price decimal(10, 1)", ("price",)),
}
NEW_KEYS: Final = {
    "wider_key": Alteration("alter table {table} drop primary key, add primary key (id, tenant)"),
    "renamed_key": Alteration("alter table {table} rename column id to number"),
}
NEW_TYPES: Final = {
    "required": Alteration("alter table {table} modify paid boolean not null", ("paid",)),
    "to_text": Alteration("alter table {table} modify amount varchar(10)", ("amount",)),
    "to_datetime": Alteration("alter table {table} modify day datetime", ("day",)),
}
TABLES: Final = ALTERATIONS | REFUSED | NEW_KEYS | NEW_TYPES


@dataclass(frozen=True)
class Shop:
    """The database, and the two ways to copy its tables."""

    database: MariaDb
    link: dict[str, Any]
    lake: Path

    def scan(self, table: str) -> pa.Table:
        return scan(topic_of(table), latest=True, **self.link).reader().read_all()

    def sink(self, table: str) -> pa.Table:
        assert not sink(topic_of(table), self.lake, table=table, upsert=True, until_end=True, **self.link).bad_records
        with duckdb_with_iceberg().cursor() as connection:
            return connection.sql(f"from iceberg_scan('{self.lake / table}')").to_arrow_table()

    def values(self, table: str) -> list[bytes]:
        records = pa.table(scan(topic_of(table), raw=True, **self.link))
        return list(records["_value"].drop_null().to_pylist())

    def has_last_change(self, table: str) -> bool:
        return any(LAST_TENANT in value for value in self.values(table))


def topic_of(table: str) -> str:
    return f"shop.shop.{table}"


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    folder = tmp_path_factory.mktemp("mariadb")
    with ExitStack() as stack:
        try:
            command = worker_command()
            database = stack.enter_context(mariadb())
        except (NoKafkaToolsError, NoMariaDbError) as error:
            pytest.skip(str(error))

        cluster = stack.enter_context(LocalCluster(1, 1, combined=True))
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(topic_of(table), 1) for table in TABLES])
        database.query("create database shop character set utf8mb4")
        for table in TABLES:
            database.query(f"use shop; {CREATE}".format(table=table))

        shop = Shop(database, {"bootstrap_servers": cluster.bootstrap_servers, "registry_url": ""}, folder / "lake")
        connector: dict[str, object] = {**parse_properties(CONNECTOR), "database.port": database.port}
        connector["schema.history.internal.kafka.bootstrap.servers"] = cluster.kafka_bootstrap_servers
        with debezium(command, cluster.kafka_bootstrap_servers, [connector], folder) as worker:
            worker.wait_until(lambda: all(len(shop.values(table)) == 5 for table in TABLES))
            for table, alteration in TABLES.items():
                assert len(shop.sink(table)) == 5
                database.query(f"use shop; {alteration.statements}; {CHANGE_ROWS}".format(table=table))
            worker.wait_until(lambda: all(map(shop.has_last_change, TABLES)))
        yield shop


def comparable(value: Any) -> Decimal | str:
    """Returns the same for a value of the copy and for MariaDB's text of it."""
    text = "NULL" if value is None else str(value)
    try:
        return Decimal(text)
    except InvalidOperation:
        return text


@pytest.mark.parametrize("copy", [Shop.scan, Shop.sink])
@pytest.mark.parametrize("table", ALTERATIONS)
def test_a_column_is_equal_or_a_warning_names_it(
    shop: Shop, table: str, copy: Callable[[Shop, str], pa.Table], caplog: pytest.LogCaptureFixture
) -> None:
    copied = copy(shop, table).sort_by("id").to_pydict()
    rows = shop.database.query(f"select * from shop.{table} order by id")
    differing = ALTERATIONS[table].differing
    for name in rows[0].keys() - differing:
        assert list(map(comparable, copied[name])) == [comparable(row[name]) for row in rows], name
        assert repr(name) not in caplog.text
    for name in differing:
        assert repr(name) in caplog.text


@pytest.mark.parametrize("copy", [Shop.scan, Shop.sink])
@pytest.mark.parametrize("table", REFUSED)
def test_a_change_of_the_earlier_rows_stops_the_copies(
    shop: Shop, table: str, copy: Callable[[Shop, str], pa.Table]
) -> None:
    with pytest.raises((InvalidRecordError, SinkError), match=".*".join(map(repr, REFUSED[table].differing))):
        copy(shop, table)


@pytest.mark.parametrize("table", NEW_TYPES)
def test_another_type_splits_the_column_of_a_scan_and_stops_the_sink(shop: Shop, table: str) -> None:
    (name,) = NEW_TYPES[table].differing
    names = shop.scan(table).column_names
    assert name not in names
    assert sum(other.startswith(f"{name}_") for other in names) == 2
    with pytest.raises(SinkError, match=repr(name)):
        shop.sink(table)


@pytest.mark.parametrize("table", NEW_KEYS)
def test_another_primary_key_stops_the_copies(shop: Shop, table: str) -> None:
    with pytest.raises(InvalidRecordError, match="new topic"):
        shop.scan(table)
    with pytest.raises(SinkError, match="new topic"):
        shop.sink(table)
