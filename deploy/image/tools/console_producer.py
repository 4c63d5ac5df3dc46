"""`kafka-console-producer`. Unlike Kafka's tool, it exits with 1 if a record was not written."""

import argparse
import asyncio
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import aiokafka

from ....kafka_client.client_settings import ClientSettings
from ....kafka_client.connection import connect
from ....proto.errors import KafkaConfigurationError, KafkaError, KafkaTimeoutError
from .options import add_connection_options, pairs, settings_from

_CODECS: Final = ("none", "gzip", "snappy", "lz4", "zstd")
_ACKS: Final = {"all": -1, "-1": -1, "0": 0, "1": 1}
_TUNING: Final = ("batch-size", "timeout", "message-send-max-retries", "retry-backoff-ms", "request-timeout-ms")
_DELIVERY_S: Final = 120  # as delivery.timeout.ms. With idempotence, aiokafka itself would try for ever
_STOP_S: Final = 5
_READ_BYTES: Final = 1 << 20


def main(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Write each line of standard input to a topic."""
    add_connection_options(parser, "--producer.config")
    parser.add_argument("--topic", required=True)
    parser.add_argument("--command-property", "--producer-property", action="append", default=[], metavar="KEY=VALUE")
    parser.add_argument("--reader-property", "--property", action="append", default=[], metavar="parse.key=true")
    parser.add_argument("--compression-codec", nargs="?", const="gzip", choices=_CODECS)
    parser.add_argument("--request-required-acks", choices=_ACKS)
    parser.add_argument("--sync", action="store_true", help="has no effect")
    for name in _TUNING:
        parser.add_argument(f"--{name}", type=int, help="has no effect")
    given = parser.parse_args(arguments)
    settings = settings_from(given, pairs(given.command_property))
    reading = pairs(given.reader_property)
    with connect(settings), asyncio.Runner() as runner:
        producer = runner.run(_producer(settings, given))
        try:
            runner.run(producer.start())
            for lines in _arriving_lines():  # outside of the event loop, where Ctrl-C would not end the wait
                runner.run(_send(producer, given.topic, lines, reading))
        except aiokafka.errors.KafkaError as error:
            raise KafkaError(f"{given.topic}: {error}") from None
        finally:
            with suppress(TimeoutError):  # stopping also waits for the records that have timed out
                runner.run(asyncio.wait_for(producer.stop(), _STOP_S))


def parse_line(line: bytes, reading: Mapping[str, str]) -> dict[str, Any]:
    """Returns the headers, key and value in a line, as Kafka's LineMessageReader finds them with these properties.

    :raises KafkaError: a separator is missing
    """

    def text(name: str, default: str) -> bytes:
        return reading.get(name, default).encode()

    def split_off(content: bytes, name: str, default: str) -> tuple[bytes | None, bytes]:
        before, separator, after = content.partition(text(name, default))
        if not separator and reading.get("ignore.error", "").lower() != "true":
            raise KafkaError(f"a line has no {name}, {reading.get(name, default)!r}")
        return (before, after) if separator else (None, content)

    def unless_null(content: bytes | None) -> bytes | None:
        return None if "null.marker" in reading and content == text("null.marker", "") else content

    headers = None
    key = None
    if reading.get("parse.headers", "").lower() == "true":
        headers, line = split_off(line, "headers.delimiter", "\t")
    if reading.get("parse.key", "").lower() == "true":
        key, line = split_off(line, "key.separator", "\t")
    parts = headers.split(text("headers.separator", ",")) if headers and unless_null(headers) else []
    header_pairs = (split_off(part, "headers.key.separator", ":") for part in parts)
    named = [((name or b"").decode(errors="replace"), unless_null(value)) for name, value in header_pairs]
    return {"headers": named, "key": unless_null(key), "value": unless_null(line)}


async def _producer(settings: ClientSettings, given: argparse.Namespace) -> aiokafka.AIOKafkaProducer:
    acks = given.request_required_acks or settings.properties.get("acks", "all")
    codec = given.compression_codec or settings.properties.get("compression.type", "none")
    if acks not in _ACKS or codec not in _CODECS:
        raise KafkaConfigurationError(f"acks must be all, 1 or 0, and compression.type one of {', '.join(_CODECS)}")
    return aiokafka.AIOKafkaProducer(
        **settings.for_aiokafka(),
        client_id=settings.properties.get("client.id", "console-producer"),
        acks=_ACKS[acks],
        enable_idempotence=_ACKS[acks] == -1,
        compression_type=None if codec == "none" else codec,
        max_request_size=settings.number("max.request.size", 1 << 20),
    )


def _arriving_lines() -> Iterator[list[bytes]]:
    """Yields the complete lines that have arrived since the last time."""
    rest = b""
    while part := os.read(sys.stdin.fileno(), _READ_BYTES):
        *lines, rest = (rest + part).split(b"\n")
        yield lines
    if rest:
        yield [rest]


async def _send(
    producer: aiokafka.AIOKafkaProducer, topic: str, lines: Sequence[bytes], reading: Mapping[str, str]
) -> None:
    try:
        async with asyncio.timeout(_DELIVERY_S):
            sent = [await producer.send(topic, **parse_line(line.removesuffix(b"\r"), reading)) for line in lines]
            await asyncio.gather(*sent)
    except TimeoutError:
        raise KafkaTimeoutError(f"{topic}: records were not acknowledged within {_DELIVERY_S} s") from None
