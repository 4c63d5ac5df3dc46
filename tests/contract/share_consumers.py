"""Common steps with share groups and confluent-kafka."""

import asyncio
import time
from collections.abc import Iterable, Mapping
from typing import Any

from confluent_kafka import AcknowledgeType, Message, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from harness.kafka_client import KafkaClient, part
from harness.waiting import PROMPT_S, WAIT_S

_DESCRIBE_CONFIGS = 4  # the version
_GROUP = 32


def configure_group(servers: str, group: str, settings: Mapping[str, str]) -> None:
    """Returns when every broker has the settings."""
    entries = [
        ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in settings.items()
    ]
    admin = AdminClient({"bootstrap.servers": servers})
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(WAIT_S)
    for server in servers.split(","):
        asyncio.run(_wait_until_known(server, group, settings))


async def _wait_until_known(server: str, group: str, settings: Mapping[str, str]) -> None:
    host, _, port = server.rpartition(":")
    wanted = {"resource_type": _GROUP, "resource_name": group, "configuration_keys": tuple(settings)}
    resources = (part("describe_configs", _DESCRIBE_CONFIGS, "DescribeConfigsResource", **wanted),)
    async with asyncio.timeout(WAIT_S), KafkaClient.connect(host, int(port)) as client:
        known = None
        while known != settings:
            (result,) = (await client.call("describe_configs", _DESCRIBE_CONFIGS, resources=resources)).results
            known = {each.name: each.value for each in result.configs}


def send(servers: str, topic: str, numbers: Iterable[int], partition: int = 0, timestamp: int = 0) -> None:
    """Sends the numbers in one batch. The timestamp 0 means now."""
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "linger.ms": 10_000})
    producer.list_topics(topic, WAIT_S)
    errors = []
    for number in numbers:
        producer.produce(
            topic,
            str(number),
            partition=partition,
            timestamp=timestamp,
            on_delivery=lambda error, _: errors.append(error),
        )
    assert producer.flush(WAIT_S) == 0
    assert set(errors) == {None}


def worker(servers: str, name: str, settings: Mapping[str, Any] | None = None) -> ShareConsumer:
    """A member of the group `name` that reads the topic `name`, and acknowledges each record itself."""
    usual = {"share.acknowledgement.mode": "explicit", "fetch.wait.max.ms": 50}
    consumer = ShareConsumer({"bootstrap.servers": servers, "group.id": name, **usual, **(settings or {})})
    consumer.subscribe([name])
    return consumer


def next_records(consumer: ShareConsumer) -> list[Message]:
    """What the first poll brings that brings something."""
    deadline = time.monotonic() + PROMPT_S
    while not (messages := list(consumer.poll(0.2))):
        assert time.monotonic() < deadline, "no record has come"
    assert [message.error() for message in messages] == [None] * len(messages)
    return messages


def decide(
    consumer: ShareConsumer, messages: Iterable[Message], kind: AcknowledgeType = AcknowledgeType.ACCEPT
) -> list[int]:
    """Returns their numbers, when the broker has stored the acknowledgements."""
    numbers = []
    for message in messages:
        consumer.acknowledge(message, kind)
        numbers.append(number_of(message))
    assert set(consumer.commit_sync(WAIT_S).values()) == {None}
    return numbers


def accept(consumer: ShareConsumer, count: int) -> list[int]:
    """Takes and accepts at least this many records, and returns their numbers."""
    numbers: list[int] = []
    while len(numbers) < count:
        numbers += decide(consumer, next_records(consumer))
    return numbers


def number_of(message: Message) -> int:
    return int(message.value() or b"")
