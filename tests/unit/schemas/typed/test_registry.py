"""The arguments of `Registry`, and whom its failures are blamed on."""

import sys
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp
from harness.serialization import canned_registry, raw_record, read, read_async
from harness.typed_events import AVRO_ORDER, Line
from klamm.client import (
    AsyncProducer,
    BadRecordError,
    KafkaConfigurationError,
    SchemaRegistryError,
    SchemaRegistryUnavailableError,
)
from klamm.schemas import Registry
from pydantic import AliasChoices, Field, create_model

FRAMED = raw_record(b"\0\0\0\0\1\6tea")
NOWHERE = "http://127.0.0.1:1"
Renamed = create_model("Renamed", new=(int, Field(validation_alias=AliasChoices("old", "new"))))


@pytest.mark.parametrize("reader", [read, read_async])
@pytest.mark.parametrize(
    ("status", "body", "expected"),
    [
        (None, "", SchemaRegistryUnavailableError),
        (503, "", SchemaRegistryUnavailableError),
        (200, "<html>", SchemaRegistryUnavailableError),
        (200, "{}", SchemaRegistryUnavailableError),
        (403, "", SchemaRegistryError),
        (404, "<html>", SchemaRegistryError),
        (404, '{"error_code": 40403}', BadRecordError),
    ],
)
def test_a_failure_of_the_registry_is_no_bad_record(reader: Any, status: Any, body: str, expected: Any) -> None:
    with canned_registry(status, body) as url, pytest.raises(expected):
        reader(FRAMED, value_type=str, registry=Registry(url))


@pytest.mark.parametrize("reader", [read, read_async])
@pytest.mark.parametrize(
    ("subject_status", "own_schema_status", "expected"),
    [
        (200, 200, BadRecordError),
        (404, 404, BadRecordError),
        (403, 403, SchemaRegistryError),
        (200, 403, SchemaRegistryError),
        (503, 200, SchemaRegistryUnavailableError),
    ],
)
def test_a_refused_id_is_a_bad_record_unless_the_subject_is_refused_too(
    reader: Any, subject_status: int, own_schema_status: int, expected: Any
) -> None:
    responses = {
        "/subjects/orders-value/versions/latest": (subject_status, '{"id": 2}'),
        "/schemas/ids/2": (own_schema_status, '{"schema": "{}"}'),
    }
    with canned_registry(403, "", responses) as url, pytest.raises(expected):
        reader(FRAMED, value_type=str, registry=Registry(url))


def test_neither_a_missing_library_nor_a_missing_token_makes_a_bad_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "fastavro", None)
    with canned_registry(200, r'{"schema": "\"string\""}') as url:
        with pytest.raises(KafkaConfigurationError, match=r"fastavro.*klamm\[typed\]"):
            read(FRAMED, value_type=str, registry=Registry(url))
        with pytest.raises(SchemaRegistryUnavailableError):
            read(FRAMED, value_type=str, registry=Registry(url, token=Path("no-such-token").read_text))


def test_plain_json_needs_no_request_and_plain_protobuf_is_refused() -> None:
    record = raw_record(b'{"item": "tea", "size": [2, 3]}')
    assert read(record, value_type=Line, registry=Registry(NOWHERE)).value == Line("tea", (2, 3))
    with pytest.raises(BadRecordError):
        read(raw_record(b"\x08\1"), value_type=Duration, registry=Registry(NOWHERE))


@pytest.mark.parametrize("annotation", [Line, Duration, str])
def test_a_record_with_a_schema_asks_for_a_registry(annotation: Any) -> None:
    with pytest.raises(BadRecordError, match="registry"):
        read(FRAMED, value_type=annotation)


@pytest.mark.parametrize(
    "arguments",
    [
        {},
        {"url": "localhost:8081"},
        {"url": NOWHERE, "password": "hunter2"},
        {"url": "http://registry.invalid", "user": "ann", "password": "hunter2"},
        {"url": "http://registry.invalid", "token": "hunter2"},
        {"url": "https://ann:hunter2@registry.invalid", "ssl_cafile": "no-such-file"},
    ],
)
def test_bad_arguments_are_refused_without_quoting_a_secret(arguments: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KLAMM_REGISTRY_URL", raising=False)
    with pytest.raises(KafkaConfigurationError) as raised:
        Registry(**arguments)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({}, "value_type"),
        ({"value_type": Duration, "value_schema": AVRO_ORDER}, "Protobuf"),
        ({"value_type": Duration | Timestamp}, "one .proto file"),
        ({"value_type": Line, "value_schema": '{"type": "record"}'}, "value_schema"),
        ({"value_type": Line, "value_schema": "order.avsc"}, "Path"),
        ({"value_type": {"orders": Line}, "value_schema": AVRO_ORDER}, "topics"),
        ({"value_type": Renamed}, "Renamed.new"),
    ],
)
def test_a_producer_that_cannot_work_is_refused_before_any_request(arguments: Any, reason: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=reason):
        AsyncProducer(registry=Registry(NOWHERE), **arguments)
