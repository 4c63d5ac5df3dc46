"""Topics that Confluent's serializers have written are read by polars, pandas and DuckDB, also from Apache Kafka."""

import csv
import json
import pickle
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet
import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[attr-defined]
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from harness.klamm_command import run_klamm
from harness.registry_api import record
from harness.waiting import wait_for
from klamm.client import errors
from klamm.deploy.local import LocalCluster
from klamm.tables import InvalidRecordError, scan, write

pytestmark = pytest.mark.job("tables")


FORMATS: Any = ("avro", "json", "protobuf")
ORDERS = [{"id": number} | ({"note": f"n{number}"} if number % 3 == 2 else {}) for number in range(12)]
ROWS = [{"id": order["id"], "note": order.get("note")} for order in ORDERS]


def serializer(form: str, is_new: bool, registry: SchemaRegistryClient) -> Callable[..., Any]:
    """The new version has a note, and puts its id into a header."""
    conf: Any = {"schema.id.serializer": header_schema_id_serializer} if is_new else {}
    if form == "avro":
        return AvroSerializer(
            registry, record(id="long", note=(["null", "string"], None)) if is_new else record(id="int"), conf=conf
        )
    if form == "json":
        properties = {"id": {"type": "integer"}} | ({"note": {"type": "string"}} if is_new else {})
        schema = {"title": "Order", "type": "object", "properties": properties, "additionalProperties": False}
        return JSONSerializer(json.dumps(schema), registry, conf=conf)
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", syntax="proto3", message_type=[{"name": "First"}])
    fields = file.message_type.add(name="Order").field
    fields.add(name="id", number=1, type="TYPE_INT64", label="LABEL_OPTIONAL")
    if is_new:
        fields.add(name="note", number=2, type="TYPE_STRING", label="LABEL_OPTIONAL")
    (pool := descriptor_pool.DescriptorPool()).Add(file)
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName("Order"))
    encode = ProtobufSerializer(message, registry, conf)
    return lambda order, context: encode(message(**order), context)


def fill(servers: str, url: str, prefix: str, connection: dict[str, Any]) -> None:
    """Each format's topic has the orders, with 4 keys in 2 partitions, and then an aborted transaction."""
    admin = AdminClient({"bootstrap.servers": servers})
    for future in admin.create_topics([NewTopic(prefix + name, 2) for name in (*FORMATS, "bad")]).values():
        future.result()
    producer = Producer({"bootstrap.servers": servers, "transactional.id": "t", "retry.backoff.ms": 10})
    producer.list_topics()
    producer.init_transactions()
    producer.begin_transaction()
    with SchemaRegistryClient({"url": url}) as registry:
        for form in FORMATS:
            encoders = [serializer(form, is_new, registry) for is_new in (False, True)]
            for number, order in enumerate(ORDERS):
                headers: list[Any] = []
                value = encoders["note" in order](
                    order, SerializationContext(prefix + form, MessageField.VALUE, headers)
                )
                producer.produce(prefix + form, value, str(number % 4), partition=number % 2, headers=headers)
    for value in (b'{"a": 1}', b'{"a": 2}', b"junk"):
        producer.produce(prefix + "bad", value, partition=0)
    producer.commit_transaction()
    producer.begin_transaction()
    for form in FORMATS:
        producer.produce(prefix + form, b"aborted", "0", partition=0)
    producer.flush()
    producer.abort_transaction()
    for form in FORMATS:
        wait_for(lambda: [*scan(prefix + form, raw=True, **connection).ranges.values()] == [(0, 9), (0, 7)])  # noqa: B023


@pytest.fixture(scope="module")
def local() -> Iterator[LocalCluster]:
    with LocalCluster(1, 1, combined=True, registry=True, spare=False) as cluster:
        fill(
            cluster.kafka_bootstrap_servers,
            cluster.registry_urls[0],
            "",
            {"bootstrap_servers": cluster.bootstrap_servers},
        )
        yield cluster


@pytest.fixture
def scanned(local: LocalCluster) -> Callable[..., Any]:
    return partial(scan, bootstrap_servers=local.bootstrap_servers, registry_url=local.registry_urls[0])


def rows(*tables: Any) -> list[dict[str, Any]]:
    found: list[Any] = pa.concat_tables(map(pa.table, tables)).sort_by("id").select(["id", "note"]).to_pylist()
    return found


def check_deleted_records(servers: str, topic: str, scanned: Callable[..., Any]) -> None:
    before, admin = scanned(topic), AdminClient({"bootstrap.servers": servers})
    for future in admin.delete_records([TopicPartition(topic, 0, 1)]).values():
        future.result()
    with pytest.raises(errors.OffsetOutOfRangeError):
        before.reader().read_all()
    assert rows(scanned(topic)) == ROWS[1:]


@pytest.mark.job("main-paths")
def test_all_formats_and_versions_are_read(local: LocalCluster, scanned: Callable[..., Any]) -> None:
    for form in FORMATS:
        assert rows(scanned(form)) == ROWS
    parts = pickle.loads(pickle.dumps(scanned("protobuf", latest=True).split(2)))  # noqa: S301
    assert rows(*parts) == ROWS[8:]
    assert rows(scanned("avro", offset="-1")) == ROWS[10:]
    assert pa.table(scanned("avro", registry_url=""))["_value"].null_count == 0
    admin = AdminClient({"bootstrap.servers": local.kafka_bootstrap_servers})
    assert admin.list_consumer_groups().result().valid == []
    check_deleted_records(local.kafka_bootstrap_servers, "json", scanned)


def test_three_engines_read_a_scan_many_times_and_see_its_errors(scanned: Callable[..., Any]) -> None:
    import duckdb
    import pandas as pd
    import polars as pl

    orders, bad = scanned("avro"), scanned("bad", max_poll_records=1)  # so that good batches come first
    assert pl.DataFrame(orders).sort("id").select("id", "note").to_dicts() == ROWS
    assert pd.DataFrame.from_arrow(orders)["id"].sum() == 66
    with duckdb.connect() as database:
        assert database.sql("select count(*) from orders a join orders b using (id)").fetchall() == [(12,)]
        assert database.sql("select sum(id) from orders").fetchall() == [(66,)]
        with pytest.raises(duckdb.Error, match="partition 0, offset 2"):
            database.sql("from bad").fetchall()
    for read in (pl.DataFrame, pd.DataFrame.from_arrow):
        with pytest.raises(Exception, match="partition 0, offset 2"):
            read(bad)


def test_the_command_writes_a_complete_file_or_none(local: LocalCluster, tmp_path: Path) -> None:
    names = {"KLAMM_BOOTSTRAP_SERVERS": local.bootstrap_servers, "KLAMM_REGISTRY_URL": local.registry_urls[0]}

    def consume(arguments: str) -> int:
        return run_klamm("consume", *arguments.split(), folder=tmp_path, environment=names, is_known=True).returncode

    assert consume("avro --output t.parquet") == 0
    assert (consume("bad --output t.parquet"), consume("bad --output t.csv")) == (1, 1)
    assert [consume(f"avro {each}") for each in ("--output t.txt", "--output t.csv -g g", "--keep-bad")] == [2, 2, 2]
    assert [each.name for each in tmp_path.iterdir()] == ["t.parquet"]
    assert rows(pyarrow.parquet.read_table(tmp_path / "t.parquet")) == ROWS
    assert consume("bad --offset 1 --keep-bad --output t.csv") == 0
    lines = csv.DictReader((tmp_path / "t.csv").read_text().splitlines())
    assert [(line["a"], line["_value"]) for line in lines] == [("2", ""), ("", "junk")]


def test_the_command_rounds_no_amount_unless_it_is_told_to(local: LocalCluster, tmp_path: Path) -> None:
    names = {"KLAMM_BOOTSTRAP_SERVERS": local.bootstrap_servers}
    options = {"folder": tmp_path, "environment": names, "is_known": True}
    run_klamm("produce", "amounts", "--create-topic", answer='{"total": 90071992547409.93}\n', **options)
    refused = run_klamm("consume", "amounts", "--output", "t.parquet", **options)
    assert "90071992547409.93" in refused.stderr
    assert (refused.returncode, list(tmp_path.iterdir())) == (1, [])
    assert run_klamm("consume", "amounts", "--output", "t.parquet", "--round", **options).returncode == 0


@pytest.mark.job("java")
@pytest.mark.timeout(600)
def test_apache_kafka_gives_the_same_rows(local: LocalCluster, kafka: Any, tmp_path: Path) -> None:
    from klamm.tables import sink

    servers, url = kafka.servers, local.registry_urls[0]
    connection: dict[str, Any] = {"kafka": {"bootstrap.servers": servers}, "registry_url": url}
    fill(servers, url, "kafka-", connection)
    for form in FORMATS:
        assert rows(scan(f"kafka-{form}", **connection)) == ROWS
    assert rows(*scan("kafka-avro", latest=True, **connection).split(2)) == ROWS[8:]
    assert rows(scan("kafka-avro", offset="-1", **connection)) == ROWS[10:]
    for count in (len(ROWS), 0):
        assert sink("kafka-avro", tmp_path, until_end=True, **connection).records == count
    assert rows(*map(pyarrow.parquet.read_table, tmp_path.rglob("*.parquet"))) == ROWS
    check_deleted_records(servers, "kafka-json", partial(scan, **connection))

    frame = pa.Table.from_pylist(ROWS)
    for form in FORMATS:
        assert write(f"written-{form}", frame, key="id", format=form, **connection) == len(ROWS)
        assert rows(scan(f"written-{form}", **connection)) == ROWS
    unfit = pa.concat_tables([frame, pa.table({"id": [12], "_error": ["bad"]})], promote_options="default")
    with pytest.raises(InvalidRecordError, match="row 12"):  # after the other rows were acknowledged
        write("written-avro", unfit, transactional_id="w", **connection)
    write("written-avro", frame[:1], transactional_id="w", **connection)
    wait_for(lambda: len(rows(scan("written-avro", **connection))) > len(ROWS))  # the marker follows the commit
    assert rows(scan("written-avro", **connection)) == [ROWS[0], *ROWS]
