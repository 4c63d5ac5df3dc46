"""Typed events with a real schema registry, and to and from confluent-kafka's serializers."""

import asyncio
import json
import threading
from collections.abc import Iterator
from dataclasses import make_dataclass
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
    prefix_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from google.protobuf.message_factory import GetMessageClass
from harness.samples import run_python, sample
from harness.serialization import raw_record, read, read_async, write
from harness.typed_events import (
    AVRO_CONTENT,
    AVRO_ORDER,
    JSON_CONTENT,
    ORDER_TYPES,
    ModelOrder,
    avro_record,
    order_of,
)
from klamm.client import (
    Admin,
    AsyncConsumer,
    AsyncProducer,
    AsyncShareConsumer,
    BadRecordError,
    Consumer,
    KafkaConfigurationError,
    Producer,
    SchemaRegistryError,
    SchemaRegistryUnavailableError,
    ShareConsumer,
    TopicPartition,
)
from klamm.schemas import Registry, schema
from klamm.schemas.protobuf.files import load
from klamm.schemas.registry_client import RegistryClient, RegistrySettings
from klamm.schemas.sources import SourceOptions, read_source
from klamm.testing import Kit
from pydantic import create_model

pytestmark = pytest.mark.job("schemas")


ORDER = order_of(ModelOrder)
ID_PLACES = [{"schema.id.serializer": place} for place in (prefix_schema_id_serializer, header_schema_id_serializer)]
PROTO_FILES = {
    "currency.proto": "enum Currency { EUR = 0; CHF = 1; }",
    "money.proto": 'import "currency.proto"; message Money { int64 cents = 1; Currency currency = 2; }',
    "shop.proto": """
        import "money.proto";
        import "google/protobuf/timestamp.proto";
        message Refund { Money sum = 1; }
        message Order {
            message Paid { Money sum = 1; google.protobuf.Timestamp at = 2; }
            map<string, int32> counts = 1;
        }
    """,
}


@pytest.fixture
def confluent(klamm: Kit) -> Iterator[SchemaRegistryClient]:
    with SchemaRegistryClient({"url": klamm.registry_url}) as client:
        yield client


def message_class(name: str) -> Any:
    imports = [schema.Import(path, f'syntax = "proto3"; package shop; {text}') for path, text in PROTO_FILES.items()]
    source = 'syntax = "proto3"; import "shop.proto";'
    pool = load(schema.Schema(schema.SchemaType.PROTOBUF, source, tuple(imports))).pool
    return GetMessageClass(pool.FindMessageTypeByName(f"shop.{name}"))


@pytest.mark.parametrize("kind", ORDER_TYPES)
def test_json_schema_goes_to_and_from_confluent(klamm: Kit, confluent: SchemaRegistryClient, kind: Any) -> None:
    typed = {"value_type": kind, "registry": Registry()}
    ours = write(order_of(kind), **typed)
    validating = JSONDeserializer(None, schema_registry_client=confluent)
    assert read(ours, value_deserializer=validating).value == JSON_CONTENT
    text = confluent.get_latest_version("orders-value").schema.schema_str
    for conf in ID_PLACES:
        theirs = write(JSON_CONTENT, value_serializer=JSONSerializer(text, confluent, conf=conf))
        assert read(theirs, **typed).value == order_of(kind)

    [seeded] = klamm.topic("orders").seed([order_of(kind)], schema=kind)
    assert seeded.value == ours.value
    assert json.loads(read_source(f"{kind.__module__}:{kind.__name__}", SourceOptions()).text) == json.loads(text)


@pytest.mark.job("main-paths")
def test_avro_goes_to_and_from_confluent(klamm: Kit, confluent: SchemaRegistryClient) -> None:
    for kind in ORDER_TYPES:
        typed = {"value_type": kind, "registry": Registry()}
        ours = write(order_of(kind), **typed, value_schema=AVRO_ORDER)
        assert read(ours, value_deserializer=AvroDeserializer(confluent)).value == AVRO_CONTENT
        assert klamm.topic("orders").seed([order_of(kind)], schema="latest")[0].value == ours.value
        for conf in ID_PLACES:
            theirs = write(AVRO_CONTENT, value_serializer=AvroSerializer(confluent, json.dumps(AVRO_ORDER), conf=conf))
            assert read(theirs, **typed).value == read_async(theirs, **typed).value == order_of(kind)


def test_a_nested_message_with_imports_goes_to_and_from_confluent(klamm: Kit, confluent: SchemaRegistryClient) -> None:
    paid_class = message_class("Order.Paid")
    refund_class = message_class("Refund")
    paid = paid_class(sum={"cents": 150, "currency": "CHF"}, at={"seconds": 7})
    typed = {"value_type": refund_class | paid_class, "registry": Registry()}
    ours = write(paid, **typed)
    assert read(ours, **typed).value == paid
    assert read(write(refund_class(), **typed), **typed).value == refund_class()
    assert klamm.topic("orders").seed([paid], schema=paid_class)[0].value == ours.value
    with SchemaRegistryClient({"url": klamm.registry_url}) as own_client:
        deserializer = ProtobufDeserializer(paid_class, schema_registry_client=own_client)
        assert read(ours, value_deserializer=deserializer).value == paid
    with pytest.raises(BadRecordError, match=r"shop\.Order\.Paid"):
        read(ours, value_type=refund_class, registry=Registry())
    for conf in ID_PLACES:
        theirs = write(paid, value_serializer=ProtobufSerializer(paid_class, confluent, conf))
        assert read(theirs, **typed).value == paid
    assert confluent.get_versions("orders-value") == [1]


def test_avro_references_aliases_and_keys(confluent: SchemaRegistryClient) -> None:
    confluent.register_schema("line", Schema(json.dumps(avro_record("Line", count="int"))))
    references = [SchemaReference("Line", "line", 1)]
    confluent.register_schema("orders-value", Schema(json.dumps(avro_record("Order", line="Line")), "AVRO", references))
    line = make_dataclass("Line", [("count", int)])
    old = make_dataclass("Order", [("line", line)])
    typed = {"registry": Registry(), "key_type": str, "value_schema": "latest"}
    record = write(old(line(2)), "ann", value_type=old, key_schema='"string"', **typed)
    assert read(record, key_deserializer=AvroDeserializer(confluent)).key == "ann"

    renamed = {"type": "record", "name": "Order", "fields": [{"name": "first", "type": "Line", "aliases": ["line"]}]}
    confluent.register_schema("orders-value", Schema(json.dumps(renamed), "AVRO", references))
    new = make_dataclass("Order", [("first", line)])
    result = read(record, value_type=new, **typed)
    assert (result.key, result.value) == ("ann", new(line(2)))


def test_any_unknown_id_is_a_bad_record(confluent: SchemaRegistryClient) -> None:
    records = [raw_record(b"\0" + start * 4 + b"tea") for start in (b"\0", b"\x7f", b"\xff")]
    records.append(raw_record(b"some tea", headers=[("__value_schema_id", b"\1" * 17)]))
    for record in records:
        with pytest.raises(BadRecordError):
            read(record, value_type=ModelOrder, registry=Registry())
        with pytest.raises(BadRecordError):
            read(record, value_deserializer=AvroDeserializer(confluent))


def order_with(*optional_names: str) -> Any:
    optional: dict[str, Any] = dict.fromkeys(optional_names, (str, ""))
    address = create_model("Address", city=(str, ...), **optional)
    return create_model("Order", address=(address, ...), **optional)


def write_version(model: Any) -> Any:
    return write(model(address={"city": "Graz"}), value_type=model, registry=Registry())


def test_a_model_can_gain_fields_and_lose_them_once_its_subject_is_lenient(klamm: Kit) -> None:
    write_version(order_with("note"))
    newer = write_version(order_with("note", "gift"))
    assert read(newer, value_type=order_with("note"), registry=Registry()).value.address.city == "Graz"
    with pytest.raises(SchemaRegistryError, match="orders-value --lenient"):
        write_version(order_with("gift"))
    client = RegistryClient(RegistrySettings(url=klamm.registry_url))
    client.request("PUT", "/config/orders-value", {"compatibilityPolicy": "LENIENT"})
    write_version(order_with("gift"))
    assert client.get("/subjects/orders-value/versions") == [1, 2, 3]


@pytest.mark.parametrize("fields", [{"note": (int, 1)}, {"count": (int, ...)}])
def test_lenient_is_not_advised_where_it_would_not_help(klamm: Kit, fields: Any) -> None:
    write_version(order_with("note"))
    changed = create_model("Order", __base__=order_with("note"), **fields)
    with pytest.raises(SchemaRegistryError) as raised:
        write(changed(address={"city": "Graz"}, count=1), value_type=changed, registry=Registry())
    assert "lenient" not in str(raised.value).lower()


def test_an_open_subject_stays_open(confluent: SchemaRegistryClient) -> None:
    open_schema = Schema(json.dumps(order_with("note").model_json_schema()), "JSON")
    schema_id = confluent.register_schema("orders-value", open_schema)
    assert write_version(order_with("note")).value[1:5] == schema_id.to_bytes(4)


def test_a_consumer_stays_at_its_record_during_an_outage_and_at_a_bad_one(klamm: Kit) -> None:
    klamm.topic("orders", partitions=1)
    typed = {"value_type": ModelOrder, "key_type": str, "registry": Registry()}
    with Producer(**typed) as producer:
        producer.send("orders", ORDER, "ann")
        producer._send_bytes("orders", b"tea", b"bob")
        producer.send("orders", ORDER, "eve")
    klamm.on("GetSchema").error(503)
    with Consumer("orders", auto_offset_reset="earliest", **typed) as consumer:
        with pytest.raises(SchemaRegistryUnavailableError):
            next(consumer)
        assert next(consumer).value == ORDER
        with pytest.raises(BadRecordError) as raised:
            next(consumer)
        assert raised.value.record.value == b"tea"
        consumer.seek(TopicPartition("orders", 0), raised.value.offset + 1)
        assert next(consumer).key == "eve"


async def test_asyncio_looks_up_each_schema_once_and_in_a_thread(klamm: Kit) -> None:
    klamm.topic("orders", partitions=1)
    klamm.queue("packers", "orders")
    lookup_threads = []

    def token() -> str:
        lookup_threads.append(threading.current_thread())
        return "any"

    typed = {"value_type": ModelOrder, "key_type": int, "registry": Registry(token=token)}
    async with AsyncProducer(**typed, value_schema=AVRO_ORDER) as producer:
        await producer.partitions_for("orders")
        await asyncio.gather(*(producer.send("orders", ORDER, number) for number in range(20)))
    async with AsyncConsumer("orders", auto_offset_reset="earliest", **typed) as consumer:
        assert [(await consumer.getone()).key for _ in range(20)] == list(range(20))
    async with AsyncShareConsumer("orders", group_id="packers", **typed) as worker, await anext(worker) as job:
        assert job.value == ORDER
    assert len(lookup_threads) == 4  # the value's schema for each client, and the rules of the key's subject
    assert threading.current_thread() not in lookup_threads


def test_each_topic_gets_the_schema_of_its_own_type(klamm: Kit, confluent: SchemaRegistryClient) -> None:
    events = {
        "orders": ORDER,
        "mails": make_dataclass("Mail", [("to", str)])("ann"),
        "refunds": message_class("Refund")(),
    }
    typed = {"value_type": {topic: type(event) for topic, event in events.items()}, "registry": Registry()}
    for topic in events:
        klamm.topic(topic, partitions=1)
    klamm.queue("mailers", "mails")

    async def send() -> None:
        async with AsyncProducer(**typed, value_schema={"orders": AVRO_ORDER}) as producer:
            for topic, event in events.items():
                await producer.send(topic, event)

    asyncio.run(send())
    formats = [confluent.get_latest_version(f"{topic}-value").schema.schema_type for topic in events]
    assert formats == ["AVRO", "JSON", "PROTOBUF"]
    with Consumer(*events, auto_offset_reset="earliest", **typed) as consumer:
        records = [next(consumer) for _ in events]
    assert {record.topic: record.value for record in records} == events
    with ShareConsumer("mails", group_id="mailers", **typed) as worker, next(worker) as job:
        assert job.value == events["mails"]


@pytest.mark.parametrize("conf", ID_PLACES)
def test_forwarded_headers_do_not_name_the_old_schema(confluent: SchemaRegistryClient, conf: Any) -> None:
    headers = [("trace", b"1"), ("__key_schema_id", b"\1" * 17), ("__value_schema_id", b"\1" * 17)]
    for_key, for_value = (AvroSerializer(confluent, '"string"', conf=conf) for _ in range(2))
    record = write("tea", "ann", headers, key_serializer=for_key, value_serializer=for_value)
    result = read(record, key_type=str, value_type=str, registry=Registry())
    assert (result.key, result.value, result.headers[0]) == ("ann", "tea", ("trace", b"1"))


def test_a_delayed_job_has_the_schema_of_its_own_topic(klamm: Kit, confluent: SchemaRegistryClient) -> None:
    typed = {"value_type": ModelOrder, "registry": Registry()}
    with Admin() as admin, Producer(**typed) as producer:
        admin.ensure_queue("packers", topics=["orders"])
        admin.ensure_delays("orders")
        producer.send("orders", ORDER, delay=0.1)
    with ShareConsumer("orders", group_id="packers", **typed) as worker, next(worker) as job:
        assert job.value == ORDER
    assert confluent.get_subjects() == ["orders-value"]


def test_the_guide_runs_without_confluent_kafka_and_the_packages_of_the_server(klamm: Kit, tmp_path: Path) -> None:
    klamm.topic("mixed", partitions=1).seed([b"?", {"item": "salt"}])
    klamm.topic("payments").seed([{"cents": 5}])
    absent = ["confluent_kafka", "jsonschema", "referencing", "grpc_tools", "cachetools", "starlette", "httpx"]
    program = [
        f"import sys; sys.modules.update(dict.fromkeys({absent}))",
        sample("typed-first"),
        sample("typed-topics"),
        sample("typed-bad-record"),
        sample("typed-registry", {"http://localhost:8081": klamm.registry_url}),
        sample("typed-avro"),
        sample("typed-second-kind"),
        "with Consumer('payments', value_type=Paid | Refund, auto_offset_reset='earliest') as consumer:",
        "    assert next(consumer).value == Paid(cents=5)",
        "with Consumer('mixed', value_type=Order, auto_offset_reset='earliest') as consumer:",
        "    print(next_order(consumer).item)",
        "from klamm.proto.records_pb2 import Header",
        "with Producer(value_type=Header, registry=registry) as producer:",
        "    producer.send('messages', Header(key='oil'))",
    ]
    assert run_python("\n".join(program), tmp_path).splitlines() == ["tea", "milk", "skipping b'?'", "salt"]
    assert klamm.topic("shop-orders").records()[0].decoded == {"item": "rice", "count": 2}
    assert klamm.topic("messages").records()[0].decoded == {"key": "oil"}


@pytest.mark.klamm(secure=True, brokers=1)
def test_a_registry_with_tls_and_a_login(klamm: Kit, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    login = klamm.client_settings("klamm", "admin")
    user = {"user": login["sasl_plain_username"], "ssl_cafile": login["ssl_cafile"]}
    monkeypatch.delenv("KLAMM_CLIENT_CONFIG", raising=False)
    assert klamm.registry_url.startswith("https:")
    record = write(ORDER, value_type=ModelOrder, registry=Registry(**user, password=login["sasl_plain_password"]))
    with pytest.raises(SchemaRegistryError, match="login"):
        read(record, value_type=ModelOrder, registry=Registry(**user, password="wrong"))

    profile = tmp_path / "profile"
    lines = [f"{name}={value}" for name, value in login.items() if name != "bootstrap_servers"]
    monkeypatch.setenv("KLAMM_CLIENT_CONFIG", str(profile))
    profile.write_text("\n".join(lines))
    with pytest.raises(SchemaRegistryError, match="login"):  # the profile does not name this registry
        read(record, value_type=ModelOrder, registry=Registry())
    profile.write_text("\n".join([*lines, f"registry_url={klamm.registry_url}"]))
    assert read(record, value_type=ModelOrder, registry=Registry()).value == ORDER


@pytest.mark.parametrize(("topic", "error"), [("placed", KafkaConfigurationError), ("stray", BadRecordError)])
def test_a_union_without_a_tag_is_refused_only_for_a_topic_of_json(
    klamm: Kit, topic: str, error: type[Exception]
) -> None:
    placed: Any = create_model("Placed", id=int, item=str)
    cancelled: Any = create_model("Cancelled", id=int)
    registry = Registry(klamm.registry_url)
    with Producer(value_type=placed, registry=registry) as producer:
        producer.send("placed", placed(id=7, item="tea"))
    [record] = klamm.topic("placed").records()
    klamm.topic("stray").seed([record.value])
    consumer = Consumer(topic, value_type=placed | cancelled, registry=registry, auto_offset_reset="earliest")
    with consumer, pytest.raises(error):
        next(consumer)
