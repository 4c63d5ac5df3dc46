"""The samples of docs/use/change-data.md, and sinks of change data beside a real broker."""

import importlib
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
from harness.change_events import LARGE_COLUMNS, Database, decimal_field, envelope_schema, field, with_schema
from harness.iceberg import read_twice
from harness.raw_records import raw_batch
from harness.samples import run_python, run_shell, sample
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.tables import sink, source
from klamm.tables.iceberg import waiting


@pytest.fixture(scope="module")
def servers() -> Iterator[str]:
    with LocalCluster(1, 1, combined=True) as cluster:
        yield cluster.bootstrap_servers


def test_the_samples_give_the_databases_rows(servers: str, tmp_path: Path) -> None:
    variables = {"KLAMM_BOOTSTRAP_SERVERS": servers}
    by_fixtures = {'pip install "/path/to/klamm[iceberg]" polars': "", "klamm up": ""}
    run_shell(sample("cdc-start", by_fixtures), tmp_path, variables)

    schema = envelope_schema(field("id", "int32"), field("item", "string"), decimal_field("price", 10, 2))
    with Producer(bootstrap_servers=servers) as producer:
        for operation, key, item in (("r", 1, "tea"), ("c", 2, "salt"), ("u", 1, "milk"), ("d", 2, None)):
            after = item and {"id": key, "item": item, "price": "BNI="}
            event = {"before": None, "after": after, "source": {"lsn": 1}, "op": operation}
            producer.send("shop.public.orders", with_schema(schema, event), key=b"%d" % key)

    printed = run_python(sample("cdc-scan"), tmp_path, variables)
    assert "(1, 3)" in printed and "milk" in printed and "12.34" in printed
    run_shell(sample("cdc-sink"), tmp_path, variables)
    assert read_twice(tmp_path / "lake" / "shop_public_orders", "id", "item") == [(1, "milk")]


def test_a_sink_whose_commits_are_small_waits_for_the_other_half_of_a_changed_key(
    servers: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    database = Database("schemas", partition_count=3, chance=Random(5))
    for _ in range(150):
        database.change_at_random()
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers, batch_size=4000) as producer:
        admin.create_topics([NewTopic("moves", 3, 1, topic_configs={"retention.ms": "-1"})])
        for record, row in zip(database.records, raw_batch(database.records).to_pylist(), strict=True):
            place = {"partition": record.partition, "timestamp_ms": record.time_ms}
            producer.send("moves", row["_value"], row["_key"], list(record.headers), **place)

    trims = []
    trim_to = waiting.trim_to  # type: ignore[attr-defined]
    monkeypatch.setattr(waiting, "trim_to", lambda *given: trims.append(len(given[-1])) or trim_to(*given))
    for module in ("pending", "sink"):
        monkeypatch.setattr(importlib.import_module(f"klamm.tables.iceberg.{module}"), "COMMIT_BYTES", 60_000)
    monkeypatch.setitem(source._DEFAULTS, "max_poll_records", 10)
    progress = sink("moves", tmp_path, upsert=True, until_end=True, bootstrap_servers=servers)
    assert any(trims)
    assert (progress.records, progress.bad_records, progress.lost_values) == (len(database.records), 0, 0)
    assert sorted(read_twice(tmp_path / "moves", "id", "count", *LARGE_COLUMNS)) == database.expected()
