"""`klamm consume`, which prints records in a format that the user can choose."""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Annotated, Any, Final, cast

import typer

from ...client.operations.wording import did_you_mean
from ...client.structs import ConsumerRecord
from ...proto.errors import KafkaError, UnknownTopicOrPartitionError
from ...proto.identifiers import TopicPartition
from ..terminal.output import BootstrapServers, Json, client_errors, reachable_servers
from .arguments import Topic, parse_time

if TYPE_CHECKING:
    from ...client.arguments import IsolationLevel
    from ...client.consumer import Consumer

Part = Callable[[ConsumerRecord], bytes]

_POLL_MS: Final = 500
_POLL_RECORDS_MAX: Final = 5000
_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "0": "\0", "\\": "\\"}


@dataclass(frozen=True)
class Start:
    """Where to start: an offset (negative: counted from the end), a time, or "earliest" or "latest"."""

    offset: int | None = None
    timestamp_ms: int | None = None
    name: str = "latest"


@client_errors()
def consume(
    topic: Topic,
    from_beginning: Annotated[
        bool, typer.Option("--from-beginning", "-b", help="Start at the oldest record. The same as --offset earliest.")
    ] = False,
    offset: Annotated[
        str | None,
        typer.Option(
            "--offset",
            "-o",
            help="Where to start: earliest, latest (default), an offset, or -N for the last N records.",
        ),
    ] = None,
    timestamp: Annotated[
        str | None,
        typer.Option("--timestamp", "-t", help="Start at this time: 2026-01-31T12:00:00, or milliseconds since 1970."),
    ] = None,
    partition: Annotated[
        list[int] | None,
        typer.Option("--partition", "-p", min=0, help="Read this partition. Can be repeated. Default: all."),
    ] = None,
    max_messages: Annotated[
        int | None, typer.Option("--max-messages", "-n", min=0, help="Stop after this many records.")
    ] = None,
    exit_at_end: Annotated[
        bool, typer.Option("--exit-at-end", "-e", help="Stop at the last record that exists now.")
    ] = False,
    group: Annotated[
        str | None,
        typer.Option(
            "--group", "-g", help="Read as a member of this consumer group: share its partitions, and commit offsets."
        ),
    ] = None,
    isolation_level: Annotated[
        str,
        typer.Option(
            "--isolation-level",
            help="read_committed leaves out the records of aborted transactions, and waits for the end of open ones. "
            "read_uncommitted prints everything at once.",
        ),
    ] = "read_uncommitted",
    output_format: Annotated[
        str | None,
        typer.Option(
            "--format",
            "-f",
            help="How to print a record: %t topic, %p partition, %o offset, %k key, %s value, %T timestamp (ms), %D "
            "time, %h headers, %K key size, %S value size, %e leader epoch, %% percent sign, \\n, \\t. Default: %s\\n",
        ),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Print the records of a topic as they arrive. Press Ctrl-C to stop."""
    chosen = [
        name
        for name, given in (
            ("--from-beginning", from_beginning),
            ("--offset", offset is not None),
            ("--timestamp", timestamp is not None),
        )
        if given
    ]
    if len(chosen) > 1:
        raise typer.BadParameter(f"{' and '.join(chosen)} cannot be used together")
    if as_json and output_format is not None:
        raise typer.BadParameter("--format and --json cannot be used together")
    if group is not None and (partition or timestamp is not None or offset not in (None, "earliest", "latest")):
        raise typer.BadParameter(
            "--group continues at the committed offsets; it cannot be used with --partition, --timestamp or an offset "
            "number"
        )
    start = parse_start("earliest" if from_beginning else offset, timestamp)
    layout = parse_format(output_format) if not as_json else None
    _consume(bootstrap_servers, topic, partition, start, max_messages, exit_at_end, layout, group, isolation_level)


def parse_start(offset: str | None, timestamp: str | None) -> Start:
    """Reads the options that say where to start. :raises typer.BadParameter: they are not valid"""
    if timestamp is not None:
        return Start(timestamp_ms=parse_time(timestamp))
    if offset in (None, "latest", "end"):
        return Start()
    if offset in ("earliest", "beginning"):
        return Start(name="earliest")
    try:
        return Start(offset=int(str(offset)))
    except ValueError:
        raise typer.BadParameter(f"{offset!r} must be earliest, latest or a number", param_hint="--offset") from None


def parse_format(text: str | None) -> list[Part]:
    """Turns a format into functions that each return a part of the line. :raises typer.BadParameter: unknown field"""
    text = "%s\\n" if text is None else text
    parts: list[Part] = []
    literal = ""
    position = 0
    while position < len(text):
        letter = text[position]
        following = text[position + 1] if position + 1 < len(text) else ""
        position += 2
        if letter == "\\" and following in _ESCAPES:
            literal += _ESCAPES[following]
        elif letter == "%" and following == "%":
            literal += "%"
        elif letter == "%":
            field = _FIELDS.get(following)
            if field is None:
                raise typer.BadParameter(
                    f"unknown field %{following}; see --help for all fields", param_hint="--format"
                )
            parts += [_constant(literal), field] if literal else [field]
            literal = ""
        else:
            literal += letter
            position -= 1
    return [*parts, _constant(literal)] if literal else parts


def _constant(text: str) -> Part:
    encoded = text.encode()
    return lambda record: encoded


def _time(record: ConsumerRecord) -> bytes:
    return datetime.fromtimestamp(record.timestamp / 1000, UTC).isoformat(timespec="milliseconds").encode()


def _headers(record: ConsumerRecord) -> bytes:
    return b",".join(name.encode() + b"=" + (value or b"") for name, value in record.headers)


_FIELDS: Final[dict[str, Part]] = {
    "t": lambda record: record.topic.encode(),
    "p": lambda record: b"%d" % record.partition,
    "o": lambda record: b"%d" % record.offset,
    "k": lambda record: record.key or b"",
    "s": lambda record: record.value or b"",
    "v": lambda record: record.value or b"",
    "T": lambda record: b"%d" % record.timestamp,
    "D": _time,
    "h": _headers,
    "K": lambda record: b"%d" % record.serialized_key_size,
    "S": lambda record: b"%d" % record.serialized_value_size,
    "e": lambda record: b"%d" % (-1 if record.leader_epoch is None else record.leader_epoch),
}


def json_line(record: ConsumerRecord) -> bytes:
    """Returns a record as a line of JSON. Bytes that are not UTF-8 go into `key_base64` and `value_base64`."""
    document: dict[str, Any] = {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "leader_epoch": record.leader_epoch,
        "timestamp": record.timestamp,
        "timestamp_type": "LogAppendTime" if record.timestamp_type else "CreateTime",
        "headers": [
            [name, None if value is None else value.decode(errors="replace")] for name, value in record.headers
        ],
    }
    for name, content in (("key", record.key), ("value", record.value)):
        try:
            document[name] = None if content is None else content.decode()
        except UnicodeDecodeError:
            document[f"{name}_base64"] = base64.b64encode(content).decode()
    return json.dumps(document, ensure_ascii=False).encode() + b"\n"


def _consume(
    bootstrap_servers: str | None,
    topic: str,
    partitions: list[int] | None,
    start: Start,
    max_messages: int | None,
    exit_at_end: bool,
    layout: list[Part] | None,
    group: str | None,
    isolation_level: str,
) -> None:
    """Prints records until Ctrl-C, which is not a failure. With `layout` None it prints JSON.

    In a group, `start` applies only to partitions without a committed offset. Only printed records are committed.
    """
    from ...client.consumer import Consumer

    if max_messages == 0:
        return
    with Consumer(
        bootstrap_servers=reachable_servers(bootstrap_servers),
        client_id="klamm-consume",
        group_id=group,
        auto_offset_reset="earliest" if start.name == "earliest" else "latest",
        default_api_timeout_ms=15_000,
        isolation_level=cast("IsolationLevel", isolation_level),
    ) as consumer:
        if group is None:
            assigned = _assign(consumer, topic, partitions, start)
        else:
            assigned = _known(consumer, topic, None)
            consumer.subscribe([topic])
        ends = consumer.end_offsets(assigned) if exit_at_end else None
        if start == Start() and group is None and ends is None and sys.stdout.isatty():
            print("Waiting for new records. To see older ones, use --from-beginning.", file=sys.stderr)
        try:
            _print_all(consumer, max_messages, ends, layout)
        except KeyboardInterrupt:
            pass
        finally:
            sys.stdout.buffer.flush()


def _known(consumer: Consumer, topic: str, wanted: list[int] | None) -> list[TopicPartition]:
    """Returns the wanted partitions, or all. :raises KafkaError: the topic or a partition does not exist"""
    known = consumer.partitions_for_topic(topic)
    if known is None:
        hint = did_you_mean(topic, consumer.topics())
        raise UnknownTopicOrPartitionError(f"topic {topic!r} does not exist{hint}")
    missing = sorted(set(wanted or ()) - known)
    if missing:
        raise KafkaError(f"topic {topic!r} has no partition {missing[0]}; its partitions are 0 to {max(known)}")
    return [TopicPartition(topic, partition) for partition in sorted(set(wanted) if wanted else known)]


def _assign(consumer: Consumer, topic: str, wanted: list[int] | None, start: Start) -> list[TopicPartition]:
    assigned = _known(consumer, topic, wanted)
    consumer.assign(assigned)
    if start.timestamp_ms is not None:
        found = consumer.offsets_for_times(dict.fromkeys(assigned, start.timestamp_ms))
        for partition in assigned:
            at = found.get(partition)
            if at is None:
                consumer.seek_to_end(partition)
            else:
                consumer.seek(partition, at.offset)
    elif start.offset is not None and start.offset < 0:
        first, last = consumer.beginning_offsets(assigned), consumer.end_offsets(assigned)
        for partition in assigned:
            consumer.seek(partition, max(first[partition], last[partition] + start.offset))
    elif start.offset is not None:
        for partition in assigned:
            consumer.seek(partition, start.offset)
    return assigned


def _print_all(
    consumer: Consumer, max_messages: int | None, ends: dict[TopicPartition, int] | None, layout: list[Part] | None
) -> None:
    remaining = max_messages
    while not _is_at_end(consumer, ends):
        polled = consumer.poll(
            timeout_ms=_POLL_MS if ends is None else 50,
            max_records=_POLL_RECORDS_MAX if remaining is None else min(remaining, _POLL_RECORDS_MAX),
        )
        printed = _print_polled(consumer, polled, ends, layout)
        if remaining is not None:
            remaining -= printed
        if remaining == 0:
            return


def _print_polled(
    consumer: Consumer,
    polled: dict[TopicPartition, list[ConsumerRecord]],
    ends: dict[TopicPartition, int] | None,
    layout: list[Part] | None,
) -> int:
    """Prints records and returns how many. The position goes back to the first record that was not printed."""
    output = sys.stdout.buffer
    printed = 0
    unprinted = {partition: records[0].offset for partition, records in polled.items()}
    try:
        for partition, records in polled.items():
            end = None if ends is None else ends.get(partition)
            for record in records:
                if end is not None and record.offset >= end:
                    break  # written after the command started
                if layout is None:
                    output.write(json_line(record))
                else:
                    for part in layout:
                        output.write(part(record))
                printed += 1
                unprinted[partition] = record.offset + 1
            else:
                del unprinted[partition]
        if polled:
            output.flush()
    finally:
        for partition, offset in unprinted.items():
            if partition in consumer.assignment():
                consumer.seek(partition, offset)
    return printed


def _is_at_end(consumer: Consumer, ends: dict[TopicPartition, int] | None) -> bool:
    if ends is None:
        return False
    if consumer.group_metadata().group_id is None:
        return all(consumer.position(partition) >= end for partition, end in ends.items())
    assigned = consumer.assignment()
    if assigned:
        return all(consumer.position(partition) >= ends.get(partition, 0) for partition in assigned)
    # Not a member yet, or a member without partitions: then wait until the others have committed the end offsets.
    for partition, end in ends.items():
        committed = consumer.committed(partition)
        if end and not (isinstance(committed, int) and committed >= end):
            return False
    return True
