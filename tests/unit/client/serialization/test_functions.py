"""The serializers and deserializers that users pass, and the errors for their failures."""

import asyncio
import json
import pickle
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from harness.serialization import canned_registry, raw_record, read, read_async, write
from kafka.serializer import JsonSerializer
from klamm.client import (
    BadRecordError,
    Consumer,
    ConsumerRecord,
    KafkaConfigurationError,
    KafkaError,
    Producer,
    SchemaRegistryError,
    SchemaRegistryUnavailableError,
    ShareConsumer,
)
from klamm.client.consume.config import consumer_config

type Read = Callable[..., ConsumerRecord]
both_ways = pytest.mark.parametrize("read", [read, read_async])


async def parse_later(content: bytes) -> Any:
    await asyncio.sleep(0)
    return json.loads(content)


@pytest.mark.parametrize("part", ["key", "value"])
@pytest.mark.parametrize(("read", "parse"), [(read, json.loads), (read_async, json.loads), (read_async, parse_later)])
def test_a_bad_record_has_its_address_its_bytes_and_the_cause(read: Read, parse: Any, part: str) -> None:
    record = raw_record(**{"key": b"1", "value": b"2", part: b"tea"})
    with pytest.raises(BadRecordError, match=f"the {part} at offset 137 of orders-1") as raised:
        read(record, key_deserializer=parse, value_deserializer=parse)
    assert isinstance(raised.value.__cause__, json.JSONDecodeError)
    for error in (raised.value, pickle.loads(pickle.dumps(raised.value))):  # noqa: S301
        assert (error.topic, error.partition, error.offset) == ("orders", 1, 137)
        assert error.record == record


@both_ways
def test_a_deserializer_gets_empty_bytes_but_never_none(read: Read) -> None:
    for content, expected in ((None, None), (b"", 0)):
        record = read(raw_record(content, key=content), key_deserializer=len, value_deserializer=len)
        assert record.key == record.value == expected


def test_objects_of_kafka_python_get_the_topic_and_the_headers() -> None:
    class Version2:
        def serialize(self, topic: str, data: str) -> bytes:
            return f"{topic}/{data}".encode()

    class Version3:
        def serialize(self, topic: str, headers: list[Any], data: str) -> bytes:
            headers.append(("encoding", b"utf-16"))
            return data.encode("utf-16")

        def deserialize(self, topic: str, headers: list[Any], data: bytes) -> str:
            return f"{topic}/{data.decode(headers.pop()[1].decode())}"

    given = [("encoding", b"old"), ("trace", b"1")]
    record = write("tea", "ann", given, key_serializer=Version2(), value_serializer=Version3())
    assert read(record, value_deserializer=Version3()).value == "orders/tea"
    assert record.key == b"orders/ann"
    assert record.headers == [("trace", b"1"), ("encoding", b"utf-16")]
    assert given == [("encoding", b"old"), ("trace", b"1")]


def test_the_annotations_of_a_serializer_are_not_evaluated() -> None:
    source = "def serialize(topic: str, headers: OnlyForTypeCheckers, data: str): return data.encode()"
    names: dict[str, Any] = {}
    exec(compile(source, "serializer.py", "exec", dont_inherit=True), names)
    assert write("tea", value_serializer=SimpleNamespace(serialize=names["serialize"])).value == b"tea"


def test_one_object_can_work_in_both_directions() -> None:
    record = write({"item": "tea"}, value_serializer=JsonSerializer())
    assert read(record, value_deserializer=JsonSerializer()).value == {"item": "tea"}


def test_only_bytes_are_sent() -> None:
    assert type(write(bytearray(b"tea")).value) is bytes
    with pytest.raises(KafkaError, match="set value_serializer"):
        write("tea")
    with pytest.raises(KafkaError, match="key_serializer must return bytes"):
        write(b"tea", 1, key_serializer=str)


def test_blocking_clients_refuse_async_functions() -> None:
    with pytest.raises(KafkaConfigurationError, match="AsyncProducer"):
        Producer(value_serializer=parse_later)
    for consumer in (Consumer, ShareConsumer):
        with pytest.raises(KafkaConfigurationError, match=f"Async{consumer.__name__}"):
            consumer(group_id="billing", key_deserializer=parse_later)


@pytest.mark.job("slow")
@pytest.mark.parametrize(
    ("status", "body", "expected"),
    [
        (None, "", SchemaRegistryUnavailableError),
        (503, "", SchemaRegistryUnavailableError),
        (429, "", SchemaRegistryUnavailableError),
        (200, "<html>", SchemaRegistryUnavailableError),
        (401, "", SchemaRegistryError),
        (404, "<html>", SchemaRegistryError),
        (404, '{"error_code": 40403}', BadRecordError),
    ],
)
def test_a_failure_of_confluents_client_is_no_bad_record(status: int | None, body: str, expected: Any) -> None:
    from confluent_kafka.schema_registry import SchemaRegistryClient
    from confluent_kafka.schema_registry.avro import AvroDeserializer

    with (
        canned_registry(status, body) as url,
        SchemaRegistryClient({"url": url, "max.retries": 0}) as client,
        pytest.raises(expected),
    ):
        read(raw_record(b"\0\0\0\0\1\6tea"), value_deserializer=AvroDeserializer(client))


@both_ways
def test_a_refusal_of_the_registry_names_the_record(read: Read) -> None:
    def refuse(_: bytes) -> None:
        raise SchemaRegistryError("forbidden")

    record = raw_record(b"1")
    place = f"offset {record.offset} of {record.topic}-{record.partition}"
    with pytest.raises(SchemaRegistryError, match=f"{place}.*forbidden"):
        read(record, value_deserializer=refuse)


@pytest.mark.job("schemas")
@pytest.mark.parametrize("headers", [None, [("__value_schema_id", b"\1" * 17)]])
@pytest.mark.parametrize(
    ("subject_status", "expected"),
    [(200, BadRecordError), (404, BadRecordError), (403, SchemaRegistryError), (503, SchemaRegistryUnavailableError)],
)
def test_an_id_that_is_refused_to_confluents_client_is_a_bad_record(
    headers: Any, subject_status: int, expected: Any
) -> None:
    from confluent_kafka.schema_registry import AsyncSchemaRegistryClient, SchemaRegistryClient
    from confluent_kafka.schema_registry.avro import AsyncAvroDeserializer, AvroDeserializer

    record = raw_record(b"\0\0\0\0\1\6tea", headers=headers)
    by_topic = {"subject.name.strategy.type": "TOPIC"}

    async def read_with_async_client(settings: dict[str, Any]) -> None:
        async with AsyncSchemaRegistryClient(settings) as client:
            arguments = {"value_deserializer": await AsyncAvroDeserializer(client, conf=by_topic)}
            await consumer_config(arguments).deserializer.deserialize_async(record)

    with canned_registry(403, "{}", {"/subjects/orders-value/versions": (subject_status, "{}")}) as url:
        settings = {"url": url, "max.retries": 0}
        with SchemaRegistryClient(settings) as client:
            deserializer = AvroDeserializer(client, conf=by_topic)
            for function in (deserializer, lambda content: deserializer(content, None)):
                with pytest.raises(expected):
                    read(record, value_deserializer=function)
        with pytest.raises(expected):
            asyncio.run(read_with_async_client(settings))
