"""The options of `klamm produce`, which writes each line as one record."""

import sys
import time
from contextlib import nullcontext
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, cast, get_args
from uuid import uuid4

import typer

from ...base.times import parse_time_ms
from ...base.units import parse_duration_ms
from ...client.strategies.partitioner import CRC32_PARTITIONER, DEFAULT_PARTITIONER, PartitionerName
from ...proto.errors import KafkaError
from ...schemas.sandbox import BlockingSandbox
from ...schemas.wire_format import Part
from ..arguments import Topic
from ..chosen_registry import RegistryUrl, known_registry, required_registry
from ..terminal.output import BootstrapServers, client_errors, explained_waits, parse_pairs, reachable_servers
from .encoding import Choice, Encoding, KeyMessage, KeySchema, KeySubject, ValueMessage, ValueSchema, ValueSubject
from .formats import LineFormat, LineParser, line_format
from .lines import file_progress, read_lines
from .sending import Destination, LineError, Load, LoadInterrupted, all_or_none
from .topic_checks import RecordCheck, check_keys, create_if_missing

if TYPE_CHECKING:
    from ...client.arguments import Acks, Compression

_RECORD_BYTES_DEFAULT: Final = 1024 * 1024
_JSON_BYTES_PER_BYTE: Final = 16
"""JSON is longer than its record: an escape takes six bytes for one, and the names of fields are not stored in Avro."""
_BUFFER_BYTES: Final = 32 * 1024 * 1024
_TRANSACTION_TIMEOUT_MS: Final = 300_000
"""The time allowed for all lines. If the command hangs, read_committed consumers wait this long."""


@client_errors()
def produce(
    context: typer.Context,
    topic: Topic,
    file: Annotated[
        Path | None,
        typer.Option(
            "--file",
            "-f",
            exists=True,
            dir_okay=False,
            readable=True,
            help="Read from this file. Default: standard input.",
        ),
    ] = None,
    key: Annotated[str | None, typer.Option("--key", help="Give every record this key.")] = None,
    key_separator: Annotated[
        str | None,
        typer.Option(
            "--key-separator", "-k", help="The text between key and value in each line. Default: records have no key."
        ),
    ] = None,
    key_field: Annotated[
        str | None,
        typer.Option(
            "--key-field",
            metavar="FIELD",
            help="Each line is a JSON object. Take the key from this field, such as id or customer.id.",
        ),
    ] = None,
    time_field: Annotated[
        str | None,
        typer.Option(
            "--time-field",
            metavar="FIELD",
            help="Each line is a JSON object. Take the timestamp from this field: a time such as "
            "2027-01-31T12:00:00Z, or seconds, milliseconds, microseconds or nanoseconds since 1970.",
        ),
    ] = None,
    header: Annotated[
        list[str] | None,
        typer.Option("--header", "-H", metavar="NAME=VALUE", help="Add a header to every record. Can be repeated."),
    ] = None,
    partition: Annotated[
        int | None, typer.Option("--partition", "-p", min=0, help="Send all records to this partition.")
    ] = None,
    keep_partitions: Annotated[
        bool,
        typer.Option(
            "--keep-partitions",
            help="With --json: send each record to the partition that its line names. Default: choose by the key.",
        ),
    ] = False,
    partitioner: Annotated[
        str | None,
        typer.Option(
            "--partitioner",
            help="Place keys as Kafka's Java client does (murmur2_random), or as confluent-kafka does "
            "(consistent_random). Default: as Java does, unless a compacted topic has its keys elsewhere.",
        ),
    ] = None,
    delay: Annotated[
        str | None, typer.Option("--delay", help="Deliver each record after this time, such as 90s or 2d.")
    ] = None,
    at: Annotated[
        str | None, typer.Option("--at", help="Deliver the records at this time, such as 2027-01-31T12:00:00Z.")
    ] = None,
    compression: Annotated[str, typer.Option("--compression", "-z", help="none, gzip, snappy, lz4 or zstd.")] = "none",
    acks: Annotated[
        str,
        typer.Option(
            "--acks",
            help="Which replicas must have a record before it counts as written: all in-sync ones (all), the leader "
            "(1) or none (0).",
        ),
    ] = "all",
    transactional: Annotated[
        bool,
        typer.Option(
            "--transactional",
            help="Write all lines in one transaction: consumers with isolation level read_committed see all of them or "
            "none.",
        ),
    ] = False,
    max_record_bytes: Annotated[
        int, typer.Option("--max-record-bytes", min=1, help="The largest record. The topic must allow it, too.")
    ] = _RECORD_BYTES_DEFAULT,
    create_topic: Annotated[
        bool,
        typer.Option(
            "--create-topic",
            help="Create the topic if it is missing, even if its name looks like a typo or the cluster creates no "
            "topics on first use.",
        ),
    ] = False,
    value_schema: ValueSchema = None,
    key_schema: KeySchema = None,
    value_subject: ValueSubject = None,
    key_subject: KeySubject = None,
    value_message: ValueMessage = None,
    key_message: KeyMessage = None,
    raw: Annotated[bool, typer.Option("--raw", help="Do not encode, even if the topic has a schema.")] = False,
    bootstrap_servers: BootstrapServers = None,
    registry_url: RegistryUrl = None,
    json_lines: Annotated[  # not `as_json`, which is for output, and which `-o json` sets
        bool,
        typer.Option(
            "--json",
            help='Each line is a record as `klamm consume --json` prints it, such as {"key": "ann", "value": "paid"}. '
            "Key, value, headers and timestamp are kept. A value of null is a tombstone.",
        ),
    ] = False,
) -> None:
    """Write the lines of a file or of standard input to a topic.

    Each line is one record. At a line that is not valid, that the topic refuses, or whose timestamp is older than the
    topic's retention, the command stops, names the line, and says which lines are stored.
    If the topic has a schema in a known registry, lines are JSON, and are encoded with it.
    Empty lines are skipped if lines must be JSON or have a key separator.

    If the topic is missing and another one has nearly the same name, the command asks before it creates the topic.
    If standard input is not a terminal, it stops instead.
    """
    from ...client.producer import Producer  # here, because it imports grpc

    if keep_partitions and (partition is not None or not json_lines):
        raise typer.BadParameter("--keep-partitions requires --json, and cannot be used with --partition")
    if partitioner not in (None, *get_args(PartitionerName)):
        raise typer.BadParameter(f"use {' or '.join(get_args(PartitionerName))}", param_hint="--partitioner")
    if partitioner and (keep_partitions or partition is not None):
        raise typer.BadParameter("--partitioner cannot be used with --partition or --keep-partitions")
    if partitioner == CRC32_PARTITIONER and (delay or at):
        raise typer.BadParameter("brokers place delayed records with murmur2_random", param_hint="--partitioner")
    if create_topic and (delay or at):
        raise typer.BadParameter("--create-topic cannot be used with --delay or --at; run `klamm queues setup` first")
    if transactional and acks not in ("all", "-1"):
        raise typer.BadParameter("--transactional requires --acks all")
    if time_field is not None and (delay or at):
        raise typer.BadParameter("--time-field cannot be used with --delay or --at, which give records a new timestamp")
    headers = tuple((name, value.encode()) for name, value in parse_pairs(header or [], "--header"))
    destination = Destination(topic, headers, partition, keep_partitions, *_when(delay, at))
    form = line_format(key, key_separator, key_field, time_field, is_record=json_lines)
    choices: dict[Part, Choice] = {
        "key": Choice(key_schema, key_subject, key_message),
        "value": Choice(value_schema, value_subject, value_message),
    }
    encoding = _encoding(context, registry_url, topic, choices, form, raw=raw)
    line_bytes_max = max_record_bytes + len(form.separator or b"")
    if json_lines or encoding.can_encode:
        line_bytes_max = _JSON_BYTES_PER_BYTE * max(max_record_bytes, _RECORD_BYTES_DEFAULT)

    bootstrap_servers = reachable_servers(bootstrap_servers)
    checks_keys = form.has_keys and not (partitioner or keep_partitions or partition is not None)
    check_tombstone = check_keys(bootstrap_servers, topic) if checks_keys else None
    compression_type = None if compression == "none" else cast("Compression", compression)
    check = RecordCheck(bootstrap_servers, destination, check_tombstone, compression_type)
    producer = Producer(
        bootstrap_servers=bootstrap_servers,
        client_id="klamm-produce",
        partitioner=cast("PartitionerName", partitioner or DEFAULT_PARTITIONER),  # the keys are checked above
        acks=cast("Acks", int(acks) if acks in ("0", "1") else acks),
        compression_type=compression_type,
        # Without idempotence, a broker would write the batches that were sent behind a failed one.
        max_in_flight_requests_per_connection=1 if acks == "1" else 5,
        linger_ms=0 if sys.stdin.isatty() and file is None else 5,
        batch_size=65536,
        max_request_size=max_record_bytes,
        buffer_memory=max(max_record_bytes, _BUFFER_BYTES),
        max_block_ms=60_000,
        # Nobody else has this id, so two commands can run at the same time.
        transactional_id=f"klamm-produce-{uuid4()}" if transactional else None,
        transaction_timeout_ms=_TRANSACTION_TIMEOUT_MS,
    )
    with explained_waits(), producer:
        is_new = not destination.is_delayed and create_if_missing(
            bootstrap_servers, producer, topic, is_wanted=create_topic
        )
        if file is None and sys.stdin.isatty():
            print("Type one record per line. Press Ctrl-D to finish.", file=sys.stderr)
        source: Any = nullcontext(sys.stdin.buffer) if file is None else file.open("rb")
        transaction: Any = all_or_none(producer) if transactional else nullcontext()
        load = Load(producer, destination, is_transactional=transactional)
        try:
            with transaction, source as stream, file_progress(file) as advance:
                chunks = map(LineParser(form, encoding).records, read_lines(stream, line_bytes_max, advance))
                load.send_all(check.checked(chain.from_iterable(chunks)))
        except LoadInterrupted:
            if transactional:
                print("klamm: Interrupted. No line was written.", file=sys.stderr)
            else:
                load.report_interruption()
            raise
        except LineError as error:
            if transactional:
                raise
            load.report_count(is_new_topic=is_new)
            raise KafkaError(f"{str(error).rstrip('.')}. {load.stored_lines()}") from None
    load.report_count(is_new_topic=is_new)


def _when(delay: str | None, at: str | None) -> tuple[float | None, datetime | None]:
    """Returns the arguments `delay` and `at` of `Producer.send` for these options.

    :raises typer.BadParameter: they are not valid
    """
    if delay is not None and at is not None:
        raise typer.BadParameter("--delay and --at cannot be used together")
    try:
        if at is not None:
            return None, datetime.fromtimestamp(parse_time_ms(at, int(time.time() * 1000)) / 1000, UTC)
        return None if delay is None else parse_duration_ms(delay) / 1000, None
    except (ValueError, OverflowError, OSError) as error:
        raise typer.BadParameter(str(error), param_hint="--delay" if at is None else "--at") from None


def _encoding(
    context: typer.Context, url: str | None, topic: str, choices: dict[Part, Choice], form: LineFormat, *, raw: bool
) -> Encoding:
    if any(choices["key"]) and not form.has_keys:
        raise typer.BadParameter("a schema for keys requires --key, --key-separator, --key-field or --json")
    is_asked_for = any(map(any, choices.values()))
    if raw and is_asked_for:
        raise typer.BadParameter("--raw cannot be used with an option for schemas")
    registry = None
    if form.is_record or not raw:
        registry = required_registry(context, url) if is_asked_for else known_registry(context, url)
    return Encoding(registry, context.with_resource(BlockingSandbox()), topic, choices, is_raw=raw)
