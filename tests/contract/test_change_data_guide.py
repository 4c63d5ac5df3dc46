"""Follows docs/use/change-data.md with real Debezium, on the oldest and the newest PostgreSQL that it names.

The application's writes must never fail, and a copy may differ only where the guide's query says so. Each version goes
through the guide once, and all tests look at the result. The statements and the connector's settings are the page's
own, apart from the port and the list of tables. Only the installation and the worker's settings are the harness's.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

import pyarrow as pa
import pytest
from contract.guide_tables import (
    LATER,
    LATER_WITHOUT_KEY,
    PREPARATION,
    WHOLE_ROWS,
    Table,
    published_tables,
    refused_tables,
)
from contract.kafka_tools import NoKafkaToolsError
from harness.debezium import Debezium, debezium, worker_command
from harness.iceberg import read_twice
from harness.postgres import NoPostgresError, Postgres, postgres, programs_of_version
from harness.repository import ROOT
from harness.samples import run_python, run_shell, sample
from harness.waiting import wait_for
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.node.settings.node_config import parse_properties
from klamm.tables import scan

pytestmark = [pytest.mark.job("java"), pytest.mark.timeout(900)]  # Maven may have to bring the jars

DATABASE: Final = "shop"
PAGE: Final = ROOT / "docs" / "use" / "change-data.md"
IS_SAME: Final = """
    create function is_same(value anyelement, copied text, kind text) returns boolean language plpgsql as $$
    begin
        execute format('select %L::%s::text', copied, kind) into copied;
        return copied is not distinct from value::text;
    exception when data_exception then
        return false;
    end $$
"""

type Row = dict[str, Any]


@dataclass
class Guide:
    """A database and a cluster, with the steps that a reader of the guide takes."""

    version: int
    server: Postgres
    cluster: LocalCluster
    worker_command: Sequence[str]
    folder: Path

    @property
    def variables(self) -> dict[str, str]:
        return {"KLAMM_BOOTSTRAP_SERVERS": self.cluster.bootstrap_servers}

    def sql(self, statements: str) -> list[list[str]]:
        return self.server.query(DATABASE, statements)

    def prepare_database(self) -> None:
        self.server.create_database(DATABASE)
        self.sql(PREPARATION)
        self.sql(IS_SAME)
        for table in (*published_tables(self.version), *refused_tables(self.version)):
            self.sql(table.creation.format(table.name))

        self.sql(sample("cdc-wal-level"))
        self.server.stop()
        self.server.start()
        self.sql(sample("cdc-publication"))
        for table in published_tables(self.version):
            if table.name != "orders":
                self.sql(f"CALL publish_table('{table.name}')")

    def create_topics(self, prefix: str, tables: Iterable[Table]) -> None:
        settings = {"retention.ms": "-1"}
        with Admin(bootstrap_servers=self.cluster.bootstrap_servers) as admin:
            admin.create_topics(
                [NewTopic(f"{prefix}.public.{each.name}", 3, topic_configs=settings) for each in tables]
            )

    def start_connector(self, stack: ExitStack, tables: Iterable[Table], changed: Mapping[str, str]) -> Debezium:
        """Returns when the snapshot has been sent. The connector runs until the stack is closed."""
        table_list = ",".join(f"public.{table.name}" for table in tables)
        text = sample("cdc-connector", {"5432": self.server.port, "public.orders": table_list})
        connectors = [{**parse_properties(text), **changed}]
        kafka_servers = self.cluster.kafka_bootstrap_servers
        worker = stack.enter_context(debezium(self.worker_command, kafka_servers, connectors, self.folder))
        worker.wait_for_snapshots()
        return worker

    def wait_for_changes(self, worker: Debezium) -> None:
        [[lsn]] = self.sql("select pg_current_wal_insert_lsn() - '0/0'")
        self.sql("insert into orders (id) select max(id) + 1 from orders")
        worker.wait_for_lsn(int(lsn))

    def drop_slot(self) -> None:
        wait_for(lambda: not self.sql("select slot_name from pg_replication_slots where active"))
        self.sql(quoted("SELECT pg_drop_replication_slot('debezium')"))

    def scan(self, topic: str, *, accept_differences: bool = False) -> list[Row]:
        servers = self.cluster.bootstrap_servers
        latest = scan(
            topic, latest=True, accept_differences=accept_differences, progress=False, bootstrap_servers=servers
        )
        return list(pa.table(latest).to_pylist())

    def losses(self, table: str, copy: Sequence[Row]) -> set[str]:
        """Returns the columns in which a copy differs. PostgreSQL parses its values, and compares them to its own."""
        ids = [int(key) for [key] in self.sql(f"select id from {table} order by id")]
        if sorted(row["id"] for row in copy) != ids:
            return {WHOLE_ROWS}

        columns = self.sql(
            "select attname, format_type(atttypid, atttypmod) from pg_attribute "
            f"where attrelid = '{table}'::regclass and attnum > 0 and not attisdropped"
        )
        texts = [{name: as_text(row.get(name), kind) for name, kind in columns} for row in copy]
        comparisons = [
            f"select '{name}' from {table} as source join copy on source.id = (copy.row ->> 'id')::integer "
            f"where not is_same(source.{name}, copy.row ->> '{name}', '{kind}')"
            for name, kind in columns
        ]
        copy_sql = f"with copy (row) as (select json_array_elements($copy${json.dumps(texts)}$copy$))"
        return {name for [name] in self.server.long_query(DATABASE, f"{copy_sql} {' union '.join(comparisons)}")}


def quoted(text: str) -> str:
    """Returns a statement that the guide has within a sentence."""
    assert f"`{text}`" in PAGE.read_text(encoding="utf-8")
    return text


def as_text(value: Any, kind: str) -> str | None:
    """Returns a value of a copy as PostgreSQL's input for that type."""
    match value:
        case None:
            return None
        case bytes():
            return f"\\x{value.hex()}"
        case timedelta():
            return f"{value.total_seconds()} seconds"
        case list() if kind.startswith("vector"):
            return json.dumps(value)
        case list():
            return "{" + ",".join(json.dumps(as_text(item, kind)) for item in value) + "}"
        case _:
            return str(value)


@dataclass(frozen=True)
class Outcome:
    """What was seen while the first connector ran. After it, the guide has taken a new snapshot as `shop2`."""

    guide: Guide
    refusals: Mapping[str, str]
    """The error of `publish_table`, by table."""
    write_errors: Mapping[str, str]
    risks: Sequence[Sequence[str]]
    losses: Mapping[str, set[str]]
    """By table."""


@pytest.fixture(scope="module", params=[15, 18])
def outcome(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Outcome]:
    with ExitStack() as stack:
        try:
            command = worker_command()
            programs = stack.enter_context(programs_of_version(request.param))
        except (NoKafkaToolsError, NoPostgresError) as error:
            pytest.skip(str(error))
        server = stack.enter_context(postgres(programs=programs))
        cluster = stack.enter_context(LocalCluster(1, 1, combined=True))
        guide = Guide(request.param, server, cluster, command, tmp_path_factory.mktemp("guide"))

        guide.prepare_database()
        first_copy = copy_and_change(guide)
        take_new_snapshot(guide)
        yield first_copy


def copy_and_change(guide: Guide) -> Outcome:
    published = published_tables(guide.version)
    refused = refused_tables(guide.version)
    refusals = {each.name: guide.server.error_of(DATABASE, f"CALL publish_table('{each.name}')") for each in refused}

    by_fixtures = {'pip install "/path/to/klamm[iceberg]" polars': "", "klamm up": ""}
    run_shell(sample("cdc-start", by_fixtures), guide.folder, guide.variables)
    guide.create_topics("shop", [table for table in published if table.name != "orders"])

    write_errors = {}
    with ExitStack() as stack:
        worker = guide.start_connector(stack, published, {})
        for table in (LATER, LATER_WITHOUT_KEY):
            guide.sql(table.creation.format(table.name))
        for table in (*published, *refused, LATER, LATER_WITHOUT_KEY):
            if error := guide.server.error_of(DATABASE, table.changes.format(table.name)):
                write_errors[table.name] = error
        guide.wait_for_changes(worker)

    losses = {
        table.name: guide.losses(table.name, guide.scan(f"shop.public.{table.name}", accept_differences=True))
        for table in published
    }
    return Outcome(guide, refusals, write_errors, guide.sql(sample("cdc-risks")), losses)


def take_new_snapshot(guide: Guide) -> None:
    """Also adds a table, and takes the advice for a replica identity and for large values."""
    guide.drop_slot()
    guide.sql(f"CALL publish_table('{LATER.name}')")
    guide.sql(f"ALTER TABLE index_later {quoted('REPLICA IDENTITY DEFAULT')}")
    tables = [*published_tables(guide.version), LATER]
    guide.create_topics("shop2", tables)

    settings = dict.fromkeys(("name", "topic.prefix", "slot.name"), "shop2")
    reselect = sample("cdc-reselect", {"public.documents:embedding": "public.documents:embedding,public.orders:notes"})
    with ExitStack() as stack:
        worker = guide.start_connector(stack, tables, {**settings, **parse_properties(reselect)})
        guide.sql("update orders set item = 'rice' where id = 4")
        guide.sql("update documents set title = 'newer'; delete from index_later where id = 3")
        guide.sql(f"update {LATER.name} set count = 0 where id = 1; delete from {LATER.name} where id = 3")
        guide.wait_for_changes(worker)


def test_no_write_of_the_application_fails(outcome: Outcome) -> None:
    assert outcome.write_errors == {}


def test_a_table_that_is_not_safe_to_publish_is_refused(outcome: Outcome) -> None:
    for table, error in outcome.refusals.items():
        assert f"ERROR:  {table} " in error


def test_the_copies_differ_only_as_the_guide_says(outcome: Outcome) -> None:
    assert outcome.losses == {table.name: table.losses for table in published_tables(outcome.guide.version)}


def test_the_query_finds_each_loss_and_spares_the_safe_tables(outcome: Outcome) -> None:
    expected = {(table.name, risk) for table in published_tables(outcome.guide.version) for risk in table.risks}
    assert {(table, risk) for table, risk, _ in outcome.risks} == expected

    found = {(table, column or WHOLE_ROWS) for table, _, column in outcome.risks}
    lost = {(table, column) for table, columns in outcome.losses.items() for column in columns}
    assert lost <= found


@pytest.mark.parametrize("table", ["orders", "truncated_part", "index_later", "documents", LATER.name])
def test_the_advice_and_a_new_snapshot_give_an_equal_copy(outcome: Outcome, table: str) -> None:
    assert outcome.guide.losses(table, outcome.guide.scan(f"shop2.public.{table}")) == set()


def test_a_connector_that_reads_large_values_again_sends_no_placeholder(outcome: Outcome) -> None:
    servers = outcome.guide.cluster.bootstrap_servers
    events = pa.table(scan("shop2.public.orders", progress=False, bootstrap_servers=servers)).to_pylist()
    [update] = [event for event in events if event["op"] == "u"]
    assert [[update["after"]["notes"]]] == outcome.guide.sql("select notes from orders where id = 4")


def test_a_migration_can_replace_the_primary_key(outcome: Outcome) -> None:
    leave = quoted("ALTER PUBLICATION dbz_publication DROP TABLE ONLY orders")
    migration = f"""
        begin;
        {leave};
        alter table orders drop constraint orders_pkey;
        update orders set item = 'tea';
        alter table orders add primary key (id, item);
        CALL publish_table('orders');
        delete from orders;
        rollback
    """
    assert outcome.guide.server.error_of(DATABASE, migration) == ""


def test_the_sample_of_a_scan_prints_the_table(outcome: Outcome) -> None:
    assert "12.34" in run_python(sample("cdc-scan"), outcome.guide.folder, outcome.guide.variables)


def test_the_sample_of_a_sink_writes_the_rows_that_the_scan_has(outcome: Outcome) -> None:
    guide = outcome.guide
    run_shell(sample("cdc-sink"), guide.folder, guide.variables)
    columns = ["id", "item", "price", "notes", "coupon"]
    scanned = [tuple(row[name] for name in columns) for row in guide.scan("shop.public.orders")]
    assert sorted(read_twice(guide.folder / "lake" / "shop_public_orders", *columns)) == sorted(scanned)


def test_the_warning_about_a_generated_column_names_that_cause(
    outcome: Outcome, caplog: pytest.LogCaptureFixture
) -> None:
    outcome.guide.scan("shop.public.stored" if outcome.guide.version < 18 else "shop.public.virtual")
    [warning] = [message for message in caplog.messages if "'twice'" in message]
    assert "generated" in warning


def test_the_error_about_an_index_as_the_replica_identity_names_that_cause(outcome: Outcome) -> None:
    with pytest.raises(ValueError, match="REPLICA IDENTITY DEFAULT"):
        outcome.guide.scan("shop.public.index_later")
