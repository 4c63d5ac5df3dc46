"""`kafka-console-consumer`. Without --group, it joins no group and commits nothing."""

import argparse
import asyncio
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

import aiokafka

from ....kafka_client.client_settings import ClientSettings
from ....kafka_client.connection import connect
from ....proto.errors import KafkaConfigurationError, KafkaError
from .options import add_connection_options, pairs, settings_from

_DESERIALIZERS: Final = ("StringDeserializer", "ByteArrayDeserializer")
_NEW_TOPICS_MS: Final = 2000  # how soon it notices a topic that is created after its start


def main(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Print the records of topics."""
    add_connection_options(parser, "--consumer.config")
    topics = parser.add_mutually_exclusive_group(required=True)
    topics.add_argument("--topic")
    topics.add_argument("--include", "--whitelist", metavar="PATTERN")
    parser.add_argument("--from-beginning", action="store_true")
    parser.add_argument("--partition", type=int)
    parser.add_argument("--offset", type=_offset, help="with --partition: earliest, latest or a number")
    parser.add_argument("--group")
    parser.add_argument("--max-messages", type=int, default=-1)
    parser.add_argument("--timeout-ms", type=int, help="exit if no record arrives for this long")
    parser.add_argument("--isolation-level", choices=["read_committed", "read_uncommitted"])
    parser.add_argument("--command-property", "--consumer-property", action="append", default=[], metavar="KEY=VALUE")
    parser.add_argument("--formatter-property", "--property", action="append", default=[], metavar="print.key=true")
    parser.add_argument("--key-deserializer", "--value-deserializer", action="append", default=[], dest="classes")
    given = parser.parse_args(arguments)
    if (given.offset is not None and given.partition is None) or (given.partition is not None and given.include):
        parser.error("--offset needs --partition, and that needs --topic")
    settings = settings_from(given, pairs(given.command_property))
    printing = pairs(given.formatter_property)
    classes = [*given.classes, *(value for key, value in printing.items() if key.endswith(".deserializer"))]
    if not all(name.endswith(_DESERIALIZERS) for name in classes):
        raise KafkaConfigurationError(f"the only deserializers are {' and '.join(_DESERIALIZERS)}")
    try:
        with connect(settings):
            asyncio.run(_consume(settings, given, printing))
    except aiokafka.errors.KafkaError as error:
        raise KafkaError(str(error)) from None


def format_record(record: aiokafka.ConsumerRecord, printing: Mapping[str, str]) -> bytes:
    """Returns a record as Kafka's DefaultMessageFormatter prints it with these properties."""

    def text(name: str, default: str) -> bytes:
        return printing.get(name, default).encode()

    def or_null(content: bytes | None) -> bytes:
        return text("null.literal", "null") if content is None else content

    headers = (name.encode() + b":" + or_null(value) for name, value in record.headers)
    parts = {
        "timestamp": b"%s:%d" % (b"LogAppendTime" if record.timestamp_type else b"CreateTime", record.timestamp),
        "partition": b"Partition:%d" % record.partition,
        "offset": b"Offset:%d" % record.offset,
        "headers": text("headers.separator", ",").join(headers) or b"NO_HEADERS",
        "key": or_null(record.key),
        "value": or_null(record.value),
    }
    shown = (
        part for name, part in parts.items() if printing.get(f"print.{name}", str(name == "value")).lower() == "true"
    )
    return text("key.separator", "\t").join(shown) + text("line.separator", "\n")


def _offset(text: str) -> int | str:
    return text if text in ("earliest", "latest") else int(text)


async def _consume(settings: ClientSettings, given: argparse.Namespace, printing: Mapping[str, str]) -> None:
    consumer = _consumer(settings, given)
    timeout_s = None if given.timeout_ms is None else given.timeout_ms / 1000
    count = 0
    try:
        await consumer.start()
        if isinstance(given.offset, int):
            consumer.seek(aiokafka.TopicPartition(given.topic, given.partition), given.offset)
        with suppress(TimeoutError):  # no failure, as in Kafka
            while count != given.max_messages:
                async with asyncio.timeout(timeout_s):
                    record = await consumer.getone()
                sys.stdout.buffer.write(format_record(record, printing))
                sys.stdout.buffer.flush()
                count += 1
    finally:
        await consumer.stop()
        print(f"Processed a total of {count} messages", file=sys.stderr)


def _consumer(settings: ClientSettings, given: argparse.Namespace) -> aiokafka.AIOKafkaConsumer:
    properties = settings.properties
    start = "earliest" if given.from_beginning else properties.get("auto.offset.reset", "latest")
    consumer = aiokafka.AIOKafkaConsumer(
        **settings.for_aiokafka(),
        client_id=properties.get("client.id", "console-consumer"),
        group_id=given.group or properties.get("group.id"),
        enable_auto_commit=properties.get("enable.auto.commit", "true").lower() == "true",
        auto_offset_reset=given.offset if isinstance(given.offset, str) else start,
        isolation_level=given.isolation_level or properties.get("isolation.level", "read_uncommitted"),
        metadata_max_age_ms=_NEW_TOPICS_MS,
    )
    if given.partition is not None:
        consumer.assign([aiokafka.TopicPartition(given.topic, given.partition)])
    elif given.include:
        consumer.subscribe(pattern=f"(?:{given.include})$")
    else:
        consumer.subscribe([given.topic])
    return consumer
