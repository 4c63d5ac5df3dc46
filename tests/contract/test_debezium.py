"""A database's tables from the records of real Debezium: the sink and `scan` must give exactly PostgreSQL's rows.

The tables change at random while the sinks are killed again and again. That happens once, and all tests look at the
result. KLAMM_DEBEZIUM_SEED chooses other changes.
"""

import base64
import math
import os
import re
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from operator import attrgetter, itemgetter
from pathlib import Path
from random import Random
from typing import Any, Final

import polars
import pyarrow as pa
import pytest
from contract.kafka_tools import NoKafkaToolsError
from contract.shop_columns import DECIMAL_COLUMNS, SPECIAL_COLUMNS, WITH_DEFAULT
from contract.shop_database import DATABASE, KEYS, Row, Shop
from harness.debezium import AVRO_CONVERTER, POSTGRES_SETTINGS, WAIT_SECONDS_MAX, Debezium, debezium, worker_command
from harness.iceberg import duckdb_with_iceberg
from harness.klamm_command import KLAMM
from harness.postgres import USER, NoPostgresError, postgres
from harness.samples import sample
from harness.waiting import wait_for
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.node.settings.node_config import parse_properties
from klamm.tables import scan

pytestmark = [pytest.mark.job("java"), pytest.mark.timeout(900)]  # Maven may have to bring the jars

SEED: Final = int(os.environ.get("KLAMM_DEBEZIUM_SEED", "1"))
MICROSECOND: Final = timedelta(microseconds=1)
EPOCH: Final = datetime(1970, 1, 1)

CONNECTOR: Final = sample("cdc-connector")


@dataclass(frozen=True)
class Format:
    """How one connector differs from `CONNECTOR`. Its name begins the names of its topics."""

    name: str
    settings: Mapping[str, str] = field(default_factory=dict)
    excluded_columns: Sequence[str] = ()
    """The connector leaves these out, because the format cannot carry their values."""


ENVELOPES: Final = Format("shop")
FLATTENED: Final = Format(
    "flattened",
    {
        "transforms": "unwrap",
        "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
        "transforms.unwrap.replace.null.with.default": "false",
    },
)
SCHEMALESS: Final = Format(
    "schemaless",
    {
        "key.converter.schemas.enable": "false",
        "value.converter.schemas.enable": "false",
        "decimal.handling.mode": "string",
    },
    excluded_columns=[column.name for column in SPECIAL_COLUMNS],
)
AVRO: Final = Format(
    "avro",
    {"key.converter": AVRO_CONVERTER, "value.converter": AVRO_CONVERTER},
    excluded_columns=[WITH_DEFAULT.name],  # Apicurio's mapping always replaces a NULL with the default
)
FORMATS: Final = (ENVELOPES, FLATTENED, SCHEMALESS, AVRO)


@dataclass(frozen=True)
class Topic:
    """The changes of one table in one format."""

    format: Format
    table: str
    partitions: int

    @property
    def name(self) -> str:
        return f"{self.format.name}.public.{self.table}"


TOPICS: Final = (
    Topic(ENVELOPES, "orders", partitions=3),
    Topic(ENVELOPES, "carts", partitions=3),
    Topic(ENVELOPES, "bookings", partitions=3),
    Topic(FLATTENED, "orders", partitions=1),
    Topic(SCHEMALESS, "orders", partitions=1),
    Topic(AVRO, "orders", partitions=3),
)
"""The types of `orders` are widened, `carts` is truncated, and `bookings` has a composite key."""


class Sink:
    """`klamm sink --upsert` for one topic. Its table and its log are in a folder of its own."""

    def __init__(self, topic: Topic, cluster: LocalCluster, folder: Path) -> None:
        lake = folder / topic.name
        self.table_folder = lake / re.sub(r"\W", "_", topic.name)
        self._log = folder / f"{topic.name}.log"
        self._command = [str(KLAMM), "sink", topic.name, str(lake), "--upsert"]
        self._command += ["--bootstrap-servers", cluster.bootstrap_servers, "--registry-url", cluster.registry_url]
        self._process: subprocess.Popen[bytes] | None = None
        self._earlier_commits = 0

    def start(self, *options: str) -> None:
        with self._log.open("ab") as output:
            self._earlier_commits = self._commits()
            self._process = subprocess.Popen([*self._command, *options], stdout=output, stderr=output)

    def wait_for_commit(self) -> None:
        """Returns when the sink has committed records since its last start."""

        def has_committed() -> bool:
            self.assert_running()
            return self._commits() > self._earlier_commits

        wait_for(has_committed, timeout_s=WAIT_SECONDS_MAX)

    def assert_running(self) -> None:
        assert self._process is not None
        assert self._process.poll() is None, self._output()

    def wait_for_success(self) -> None:
        assert self._process is not None
        assert self._process.wait(WAIT_SECONDS_MAX) == 0, self._output()

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def _commits(self) -> int:
        return self._output().count("Committed ")

    def _output(self) -> str:
        return self._log.read_text(encoding="utf-8")


@dataclass(frozen=True)
class Outcome:
    """The state after the last change, when every sink has reached the end of its topic."""

    cluster: LocalCluster
    shop: Shop
    sinks: Mapping[str, Sink]
    """By the name of the topic."""


@pytest.fixture(scope="module")
def outcome(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Outcome]:
    folder = tmp_path_factory.mktemp("debezium")
    with ExitStack() as stack:
        try:
            command = worker_command()
            server = stack.enter_context(postgres(settings=POSTGRES_SETTINGS))
        except (NoKafkaToolsError, NoPostgresError) as error:
            pytest.skip(str(error))

        settings = {"group.initial.rebalance.delay.ms": 0}
        cluster = stack.enter_context(LocalCluster(1, 1, combined=True, registry=True, settings=settings))
        admin = stack.enter_context(Admin(bootstrap_servers=cluster.bootstrap_servers))
        admin.create_topics([NewTopic(topic.name, topic.partitions) for topic in TOPICS])
        sinks = {topic.name: Sink(topic, cluster, folder) for topic in TOPICS}
        for sink in sinks.values():
            stack.callback(sink.kill)

        shop = Shop(server, Random(SEED))
        shop.insert_special_rows()
        connectors = [connector_settings(format, server.port, cluster.registry_url) for format in FORMATS]
        with debezium(command, cluster.kafka_bootstrap_servers, connectors, folder) as worker:
            change_database(shop, worker, list(sinks.values()), admin)

        for sink in sinks.values():
            sink.start("--exit-at-end")
        for sink in sinks.values():
            sink.wait_for_success()
        yield Outcome(cluster, shop, sinks)


def connector_settings(format: Format, database_port: int, registry_url: str) -> dict[str, object]:
    settings: dict[str, object] = {**parse_properties(CONNECTOR), **format.settings}
    assert settings["database.dbname"] == DATABASE
    settings["database.port"] = database_port
    settings["database.user"] = USER
    settings["publication.autocreate.mode"] = "filtered"  # test_change_data_guide.py has the guide's publication
    settings["table.include.list"] = ",".join(f"public.{topic.table}" for topic in TOPICS if topic.format is format)
    if format is ENVELOPES:
        return settings

    for name in ("name", "topic.prefix", "slot.name", "publication.name"):  # connectors cannot share these
        settings[name] = format.name
    if format.excluded_columns:
        settings["column.exclude.list"] = ",".join(f".*[.]{name}" for name in format.excluded_columns)
    if format is AVRO:
        settings["key.converter.schema.registry.url"] = registry_url
        settings["value.converter.schema.registry.url"] = registry_url
    return settings


def change_database(shop: Shop, worker: Debezium, sinks: Sequence[Sink], admin: Admin) -> None:
    """Kills each sink three times, and returns when the topics have all changes."""
    worker.wait_for_snapshots()
    change_and_kill(shop, sinks, admin)

    shop.truncate("carts")
    shop.insert_special_rows()  # again, because Debezium reads a snapshot and the log with different code
    change_and_kill(shop, sinks, admin)

    # A new schema moves a key to another partition. Its records there must be later than those in the old one.
    worker.wait_for_lsn(shop.mark_log())
    shop.widen("orders")
    change_and_kill(shop, sinks, admin)

    shop.change()
    worker.wait_for_lsn(shop.mark_log())


def change_and_kill(shop: Shop, sinks: Sequence[Sink], admin: Admin) -> None:
    """Starts the sinks, lets each of them commit, and kills them while further changes arrive."""
    for sink in sinks:
        sink.start("--every", "200ms")
    shop.change()
    for sink in sinks:
        sink.wait_for_commit()
        shop.change()
    for sink in sinks:
        shop.change()
        sink.assert_running()
        sink.kill()

    # Otherwise the next sinks would wait 45 seconds for the sessions of the killed ones to end.
    for group in admin.list_consumer_groups():
        admin.remove_members_from_consumer_group(group.group_id)


def read_with_duckdb(outcome: Outcome, topic: Topic) -> list[Row]:
    with duckdb_with_iceberg().cursor() as connection:
        connection.execute("set timezone = 'UTC'")  # in another zone, Python could not hold the first or last instant
        table = connection.sql(f"from iceberg_scan('{outcome.sinks[topic.name].table_folder}')").to_arrow_table()
    return list(table.to_pylist())


def read_with_polars(outcome: Outcome, topic: Topic) -> list[Row]:
    return polars.scan_iceberg(str(outcome.sinks[topic.name].table_folder)).collect().to_dicts()


def read_with_scan(outcome: Outcome, topic: Topic) -> list[Row]:
    cluster = outcome.cluster
    latest = scan(
        topic.name,
        latest=True,
        progress=False,
        bootstrap_servers=cluster.bootstrap_servers,
        registry_url=cluster.registry_url,
    )
    return list(pa.table(latest).to_pylist())


def rows_in_format(shop: Shop, topic: Topic, *, in_iceberg: bool) -> list[Row]:
    """Returns the database's rows, as far as the topic's format and Iceberg can hold them."""
    rows = shop.rows(topic.table)
    for row in rows:
        for name in topic.format.excluded_columns:
            del row[name]
        for name, value in row.items():
            if topic.format is SCHEMALESS:
                row[name] = without_schema(value)
            elif in_iceberg and isinstance(value, timedelta):  # Iceberg has no such type
                row[name] = value // MICROSECOND
    return rows


def without_schema(value: Any) -> Any:
    """Returns what is left of a value in plain JSON."""
    match value:
        case datetime():
            return (value - EPOCH) // MICROSECOND
        case date():
            return (value - EPOCH.date()).days
        case time():
            return (datetime.combine(EPOCH, value) - EPOCH) // MICROSECOND
        case timedelta():
            return value // MICROSECOND
        case bytes():
            return base64.b64encode(value).decode()
        case _:
            return value


def parse_decimals(rows: Sequence[Row]) -> None:
    """As text, a decimal keeps the zeros that it had when it was sent, and PostgreSQL may show others by now."""
    for row in rows:
        for column in DECIMAL_COLUMNS:
            if row[column.name] is not None:
                row[column.name] = Decimal(row[column.name])


def is_same(actual: Any, expected: Any) -> bool:
    """Unlike `==`, it tells 1 from 1.0 and True, and takes NaN as equal to itself."""
    if type(actual) is not type(expected):
        return False
    if isinstance(expected, float) and math.isnan(expected):
        return math.isnan(actual)
    return bool(actual == expected)


def assert_same_rows(topic: Topic, actual_rows: Sequence[Row], expected_rows: Sequence[Row]) -> None:
    """Ignores the order of the rows, and the columns that are not the database's, such as `_offset`."""
    key_of = itemgetter(*(column.name for column in KEYS[topic.table]))
    assert {name for name in actual_rows[0] if not name.startswith("_")} == set(expected_rows[0])
    assert Counter(map(key_of, actual_rows)) == Counter(map(key_of, expected_rows))

    actual_by_key = {key_of(row): row for row in actual_rows}
    differences = []
    for row in expected_rows:
        for name, expected in row.items():
            actual = actual_by_key[key_of(row)][name]
            if not is_same(actual, expected):
                differences.append(f"{name} of {key_of(row)} is {actual!r:.80}, not {expected!r:.80}")
    assert not differences, "\n".join(differences)


@pytest.mark.parametrize("read", [read_with_duckdb, read_with_polars, read_with_scan])
@pytest.mark.parametrize("topic", TOPICS, ids=attrgetter("name"))
def test_a_reader_gets_the_rows_of_the_database(
    outcome: Outcome, topic: Topic, read: Callable[[Outcome, Topic], list[Row]]
) -> None:
    actual_rows = read(outcome, topic)
    expected_rows = rows_in_format(outcome.shop, topic, in_iceberg=read is not read_with_scan)
    if topic.format is SCHEMALESS:
        parse_decimals(actual_rows)
        parse_decimals(expected_rows)
    assert_same_rows(topic, actual_rows, expected_rows)
