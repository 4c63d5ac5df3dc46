"""`klamm produce`, which writes each line as one record."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, cast, get_args
from uuid import uuid4

import typer

from ..client.operations.archive.schema_log import is_bound_to_offset
from ..client.operations.expiry import AgeLimit
from ..client.operations.key_placement import compaction_of, reason_not_to_write_keys
from ..client.operations.record_json import NewRecord, parse_json_line
from ..client.operations.record_range import parse_time_ms
from ..client.operations.units import parse_duration_ms
from ..client.operations.wording import count_of
from ..client.strategies.partitioner import CRC32_PARTITIONER, PartitionerName
from ..client.structs import SCHEMAS_TOPIC, ConfigResource, ConfigResourceType, NewTopic
from ..proto.client_warnings.typos import meant_topic
from ..proto.errors import (
    KafkaError,
    KafkaTimeoutError,
    MessageSizeTooLargeError,
    TopicAlreadyExistsError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
)
from ..proto.escaping import for_styles
from ..proto.spelling import did_you_mean
from ..proto.suggested_command import klamm_command
from ..schemas.sandbox import BlockingSandbox
from ..schemas.wire_format import Part
from .arguments import Topic
from .chosen_registry import RegistryUrl, known_registry, required_registry
from .record_schemas import (
    Choice,
    Encoding,
    IgnoredEdits,
    KeyMessage,
    KeySchema,
    KeySubject,
    ValueMessage,
    ValueSchema,
    ValueSubject,
)
from .terminal.output import (
    BootstrapServers,
    client_errors,
    confirm,
    connected_admin,
    explained_waits,
    is_interactive,
    parse_pairs,
    reachable_servers,
    say,
)

if TYPE_CHECKING:
    from ..client.arguments import Acks, Compression
    from ..client.producer import Producer

_TOPIC_WAIT_MS = 3000
_BUFFER_BYTES = 32 * 1024 * 1024
_TRANSACTION_TIMEOUT_MS = 300_000
"""The time allowed for all lines. If the command hangs, read_committed consumers wait this long."""
_PROGRESS_EVERY: Final = 500


class _Outcome:
    """Counts written and failed records. Its methods run in the producer's thread."""

    def __init__(self) -> None:
        self.written = 0
        self.failed = 0
        self.first_failure: tuple[int, str] | None = None  # the number of its line, and the error

    def on_success(self, _: Any) -> None:
        self.written += 1

    def on_failure(self, line_number: int, error: KafkaError) -> None:
        self.failed += 1
        failure = (line_number, str(error))
        self.first_failure = min(self.first_failure or failure, failure)


class _LineError(KafkaError):
    """A line is not a valid record, or the producer has refused it. The lines after it are not read."""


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
        str | None, typer.Option("--at", help="Deliver the records at this time, such as 2027-01-31T12:00:00.")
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
    ] = 1024 * 1024,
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

    Each line is one record. At a line that is not valid, or whose timestamp is older than the topic's retention, the
    command stops and prints its number.
    If the topic has a schema in a known registry, lines are JSON, and are encoded with it.

    If the topic is missing and another one has nearly the same name, the command asks before it creates the topic.
    If standard input is not a terminal, it stops instead.
    """
    from ..client.producer import Producer  # here, because it imports grpc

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
    when = _when(delay, at)
    headers = tuple((name, value.encode()) for name, value in parse_pairs(header or [], "--header"))
    parse = _line_parser(key, key_separator, json_lines)
    choices: dict[Part, Choice] = {
        "key": Choice(key_schema, key_subject, key_message),
        "value": Choice(value_schema, value_subject, value_message),
    }
    has_keys = key is not None or key_separator is not None or json_lines
    if any(choices["key"]) and not has_keys:
        raise typer.BadParameter("a schema for keys requires --key, --key-separator or --json")
    if encoding := _encoding(context, registry_url, topic, choices, None if json_lines else parse, raw=raw):
        parse = encoding.parse

    age_limit = cache(lambda: _age_limit(bootstrap_servers, topic))  # by its first call, the topic exists

    def record_of(line: bytes) -> NewRecord:
        record = parse(line)
        keeps_timestamp = record.timestamp_ms is not None and not when  # a delayed record gets a new one
        if keeps_timestamp and (problem := age_limit().refusal(record.timestamp_ms, int(time.time() * 1000))):
            raise ValueError(problem)
        if check_tombstone is not None and record.key is not None and record.value is None:
            check_tombstone()
        if topic == SCHEMAS_TOPIC and is_bound_to_offset(record.key):
            raise ValueError(
                "a registry ignores a copy of its record at another offset; move schemas with `klamm schemas export` "
                "and `klamm schemas import`"
            )
        if keep_partitions and record.partition is None:
            raise ValueError('the field "partition" is missing, which --keep-partitions needs')
        chosen = record.partition if keep_partitions else partition
        return NewRecord(record.key, record.value, record.headers + headers, record.timestamp_ms, chosen)

    outcome = _Outcome()
    bootstrap_servers = reachable_servers(bootstrap_servers)
    checks_keys = has_keys and not (partitioner or keep_partitions or partition is not None)
    check_tombstone = _check_keys(bootstrap_servers, topic) if checks_keys else None
    producer = Producer(
        bootstrap_servers=bootstrap_servers,
        client_id="klamm-produce",
        partitioner=cast("PartitionerName | None", partitioner),
        acks=cast("Acks", int(acks) if acks in ("0", "1") else acks),
        compression_type=None if compression == "none" else cast("Compression", compression),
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
        is_new = not when and _create_if_missing(bootstrap_servers, producer, topic, is_wanted=create_topic)
        if file is None and sys.stdin.isatty():
            print("Type one record per line. Press Ctrl-D to finish.", file=sys.stderr)
        source: Any = nullcontext(sys.stdin.buffer) if file is None else file.open("rb")
        transaction: Any = _all_or_none(producer) if transactional else nullcontext()
        try:
            with transaction, source as stream, _FileProgress(file) as advance:
                lines = _lines(stream if encoding is None else encoding.lines(stream), advance)
                _send_all(partial(producer.send, topic, **when), lines, record_of, outcome)
        except _LineError as error:
            if transactional:
                raise
            producer.flush()
            _report(outcome, topic, is_new)
            raise KafkaError(f"{error}; this line and those after it were not written") from None
        producer.flush()
    _report(outcome, topic, is_new)
    if outcome.failed:
        raise typer.Exit(1)


def _check_keys(bootstrap_servers: str | None, topic: str) -> Callable[[], None] | None:
    """Raises a `KafkaError` if keys would miss their earlier records in a compacted topic.

    If a missing permission leaves that open, it returns a function to call before each tombstone. The records are read
    now all the same, because the command's own records would later hide how the others were placed.
    """
    with connected_admin(bootstrap_servers) as admin:
        compacted = compaction_of(admin, topic)
    if compacted is False:
        return None
    from ..client.consumer import Consumer  # here, because it imports grpc

    consumer = Consumer(bootstrap_servers=bootstrap_servers, client_id="klamm-produce", auto_offset_reset="earliest")
    with explained_waits(), consumer:
        try:
            reason = reason_not_to_write_keys(consumer, topic, "--partitioner {}")
        except TopicAuthorizationFailedError:
            warning = (
                "klamm: could not check that tombstones go to the partitions of their keys. Ask for Read and "
                f"DescribeConfigs on the topic {topic!r}, or name its producers' partitioner with --partitioner"
            )
            return cache(lambda: say(warning, sys.stderr))
    if reason is None:
        return None
    if compacted:
        raise KafkaError(f"{reason}. Nothing was written")

    def refuse() -> None:
        raise KafkaError(reason)

    return refuse


def _when(delay: str | None, at: str | None) -> dict[str, Any]:
    """Returns the arguments of `Producer.send` for these options.

    :raises typer.BadParameter: they are not valid
    """
    if delay is not None and at is not None:
        raise typer.BadParameter("--delay and --at cannot be used together")
    try:
        if at is not None:
            return {"at": datetime.fromtimestamp(parse_time_ms(at, int(time.time() * 1000)) / 1000, UTC)}
        return {} if delay is None else {"delay": parse_duration_ms(delay) / 1000}
    except (ValueError, OverflowError, OSError) as error:
        raise typer.BadParameter(str(error), param_hint="--delay" if at is None else "--at") from None


def _encoding(
    context: typer.Context,
    url: str | None,
    topic: str,
    choices: dict[Part, Choice],
    parse_text: Callable[[bytes], NewRecord] | None,
    *,
    raw: bool,
) -> Encoding | None:
    is_asked_for = any(map(any, choices.values()))
    if raw and is_asked_for:
        raise typer.BadParameter("--raw cannot be used with an option for schemas")
    registry = None if raw else required_registry(context, url) if is_asked_for else known_registry(context, url)
    if registry is None:
        return None
    return Encoding(registry, context.with_resource(BlockingSandbox()), topic, choices, parse_text)


def _line_parser(key: str | None, key_separator: str | None, json_lines: bool) -> Callable[[bytes], NewRecord]:
    """Returns the function that turns a line into a record.

    :raises typer.BadParameter: the options conflict, or the separator cannot be used
    """
    if (key is not None) + (key_separator is not None) + json_lines > 1:
        raise typer.BadParameter("--key, --key-separator and --json cannot be used together")
    if json_lines:
        return partial(parse_json_line, on_ignored=IgnoredEdits().report)
    if key_separator is None:
        return partial(NewRecord, None if key is None else key.encode())
    if not key_separator:
        raise typer.BadParameter("the separator cannot be empty", param_hint="--key-separator")
    return partial(_split, _unescaped(key_separator))


def _age_limit(bootstrap_servers: str | None, topic: str) -> AgeLimit:
    """Writing needs no permission to see the topic's settings. Without it, this warns and sets no limit."""
    with suppress(TopicAuthorizationFailedError), connected_admin(bootstrap_servers) as admin:
        (entries,) = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
        return AgeLimit(topic, {entry.name: entry.value for entry in entries})
    say(
        "klamm: could not check whether retention deletes records with these timestamps at once. That needs "
        f"DescribeConfigs on the topic {topic!r}",
        sys.stderr,
    )
    return AgeLimit(topic, {})


def _send_all(
    send: Callable[..., Any], lines: Iterable[bytes], record_of: Callable[[bytes], NewRecord], outcome: _Outcome
) -> None:
    """Sends a record for each line.

    :raises _LineError: at the first line that cannot be sent
    """
    for number, line in enumerate(lines, start=1):
        try:
            key, value, headers, timestamp_ms, partition = record_of(line)
            future = send(value, key, list(headers) or None, partition, timestamp_ms)
        except MessageSizeTooLargeError:
            raise _LineError(f"line {number}: the record is larger than --max-record-bytes allows") from None
        except (ValueError, KafkaError) as error:
            raise _LineError(f"line {number}: {error}") from None
        future.add_callback(outcome.on_success).add_errback(partial(outcome.on_failure, number))


@contextmanager
def _all_or_none(producer: Producer) -> Iterator[None]:
    """Runs the block in a transaction. Its errors say that nothing was written, unless that is unknown."""
    try:
        with producer.transaction():
            yield
    except KafkaTimeoutError:
        raise
    except KafkaError as error:
        error.args = (f"{error}; no line was written",)
        raise


def _unescaped(text: str) -> bytes:
    """Replaces escapes such as \\t.

    :raises typer.BadParameter: an escape is incomplete
    """
    try:
        return text.encode("latin-1", "backslashreplace").decode("unicode_escape").encode()
    except UnicodeError:
        message = f"{text!r} has an invalid escape; use \\t for a tab and \\\\ for a backslash"
        raise typer.BadParameter(message, param_hint="--key-separator") from None


def _create_if_missing(bootstrap_servers: str | None, producer: Producer, topic: str, *, is_wanted: bool) -> bool:
    """Returns True if the topic was created now. If the user has not asked for that and the cluster does not create
    topics on first use, this fails at once and not only after `max_block_ms`.
    """
    with connected_admin(bootstrap_servers) as admin:
        try:
            admin.describe_topics([topic])
            return False
        except UnknownTopicOrPartitionError:
            known = admin.list_topics()
        if is_wanted or _is_confirmed_despite_typo(bootstrap_servers, topic, known):
            with suppress(TopicAlreadyExistsError):  # somebody else was quicker
                admin.create_topics([NewTopic(topic)])
            return True
    try:
        producer.partitions_for(topic, timeout_ms=_TOPIC_WAIT_MS)  # the cluster may create the topic on first use
    except KafkaTimeoutError:
        command = klamm_command("topics create", topic)
        raise UnknownTopicOrPartitionError(
            f"topic {topic!r} does not exist{did_you_mean(topic, known)}; create it with: {command}"
        ) from None
    return True


def _is_confirmed_despite_typo(bootstrap_servers: str | None, topic: str, known: Iterable[str]) -> bool:
    """Asks whether to create a topic whose name looks like a typo. Returns False if it does not look like one.

    :raises UnknownTopicOrPartitionError: nobody can be asked, because standard input is not a terminal
    :raises typer.Abort: the answer is no
    """
    meant = meant_topic(topic, known)
    if meant is None:
        return False
    missing = f"{topic!r} does not exist (did you mean {meant!r}?)"
    if not is_interactive():
        raise UnknownTopicOrPartitionError(f"topic {missing}; nothing was written. To create it, add --create-topic")
    confirm(f"Create topic {topic}", bootstrap_servers, yes=False, details=[f"Topic {missing}."])
    return True


def _lines(stream: Iterable[bytes], advance: Callable[[int], None]) -> Iterator[bytes]:
    for line in stream:
        yield line.removesuffix(b"\n").removesuffix(b"\r")
        advance(len(line))


def _split(separator: bytes, line: bytes) -> NewRecord:
    key, has_separator, value = line.partition(separator)
    if not has_separator:
        raise ValueError(f"it does not contain the key separator {separator.decode(errors='replace')!r}")
    return NewRecord(key, value)


def _report(outcome: _Outcome, topic: str, is_new: bool) -> None:
    remark = " (new topic)" if is_new else ""
    print(f"Wrote {count_of(outcome.written, 'record')} to {topic}{remark}.", file=sys.stderr)
    if outcome.first_failure is not None:
        number, error = outcome.first_failure
        say(f"klamm: {count_of(outcome.failed, 'record')} failed, the first in line {number}: {error}", sys.stderr)


class _FileProgress:
    """Shows a progress bar on a terminal if the size of the input is known, otherwise nothing."""

    def __init__(self, file: Path | None) -> None:
        self._total = file.stat().st_size if file is not None and sys.stderr.isatty() else None
        self._bar: Any = None
        self._task: Any = None
        self._lines = 0
        self._bytes = 0

    def __enter__(self) -> Any:
        if self._total is not None:
            from rich.console import Console
            from rich.progress import BarColumn, DownloadColumn, Progress, TimeRemainingColumn, TransferSpeedColumn

            self._bar = Progress(
                BarColumn(),
                DownloadColumn(),
                TransferSpeedColumn(),
                TimeRemainingColumn(),
                console=Console(file=for_styles(sys.stderr)),
            )
            self._task = self._bar.add_task("produce", total=self._total)
            self._bar.start()
        return self.advance

    def advance(self, size_bytes: int) -> None:
        if self._bar is not None:
            self._lines += 1
            self._bytes += size_bytes
            if self._lines % _PROGRESS_EVERY == 0:
                self._bar.update(self._task, completed=self._bytes)

    def __exit__(self, *_: object) -> None:
        if self._bar is not None:
            self._bar.update(self._task, completed=self._total)
            self._bar.stop()
