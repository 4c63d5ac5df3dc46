"""The client with OpenTelemetry traces. To switch them on, import it from here: `klamm.client.tracing.Producer`.

Each record carries the context of its sender in the header `traceparent` (W3C Trace Context), and consumers link to it.
Names and attributes follow OpenTelemetry's conventions for messaging and Kafka, which are still in development and may
change. They are all in this module.

It needs the package opentelemetry-api (`pip install 'klamm[otel]'`), which does nothing unless your program sets up an
SDK and an exporter.

Example:

    from klamm.client.tracing import Consumer, Producer

    with Producer() as producer:
        producer.send("orders", b"tea")  # in a span of its own

    with Consumer("orders", auto_offset_reset="earliest") as consumer:
        print(next(consumer).value)
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from functools import partial
from time import time_ns
from typing import Any, Final

from opentelemetry import context, propagate, trace
from opentelemetry.propagators.textmap import Getter, Setter
from opentelemetry.trace import Link, Span, SpanKind, StatusCode

from ..proto.errors import KafkaError
from ..proto.identifiers import TopicPartition
from .async_consumer import AsyncConsumer as PlainAsyncConsumer
from .async_consumer import Read
from .consume.fetched_records import Polled
from .consumer import Consumer as PlainConsumer
from .consumer_record import K, V
from .produce.delivery_future import AsyncDeliveryFuture, DeliveryFuture, observe
from .produce.unawaited import must_be_awaited
from .producer import AsyncProducer as PlainAsyncProducer
from .producer import Producer as PlainProducer
from .share_consumer import AsyncShareConsumer as PlainAsyncShareConsumer
from .share_consumer import ShareConsumer as PlainShareConsumer
from .structs import ConsumerRecord, GivenOffsets, Partition, RecordMetadata

__all__ = ["AsyncConsumer", "AsyncProducer", "AsyncShareConsumer", "Consumer", "Producer", "ShareConsumer"]

_LINKS_MAX: Final = 128
"""The SDKs keep no more by default."""
_tracer: Final = trace.get_tracer("klamm")

Headers = list[tuple[str, bytes | None]]


class _HeaderSetter(Setter[Headers]):
    def set(self, carrier: Headers, key: str, value: str) -> None:
        carrier[:] = [header for header in carrier if header[0] != key]  # of a record that is passed on
        carrier.append((key, value.encode()))


class _HeaderGetter(Getter[Headers]):
    def get(self, carrier: Headers, key: str) -> list[str] | None:
        values = [value.decode(errors="replace") for name, value in carrier if name == key and value is not None]
        return values or None

    def keys(self, carrier: Headers) -> list[str]:
        return [name for name, _ in carrier]


_SETTER: Final = _HeaderSetter()
_GETTER: Final = _HeaderGetter()


def _attributes(name: str, kind: str, client: Any, **more: str | int | None) -> dict[str, Any]:
    """Returns the attributes of a span. `client` has the configuration with the client id."""
    attributes = {
        "messaging.system": "kafka",
        "messaging.operation.name": name,
        "messaging.operation.type": kind,
        "messaging.client.id": client._config.client_id or None,
        **{key.replace("_", "."): value for key, value in more.items()},
    }
    return {key: value for key, value in attributes.items() if value is not None}


def _fail(span: Span, error: BaseException) -> None:
    span.set_status(StatusCode.ERROR, str(error))
    name = error.error_code.name if isinstance(error, KafkaError) else type(error).__name__
    span.set_attribute("error.type", name)


# --- producers -----------------------------------------------------------------------------------------------------


def _begin_send(producer: Any, topic: str, headers: Iterable[tuple[str, bytes | None]] | None) -> tuple[Span, Headers]:
    """Starts the span of one record. Returns it, and the record's headers with the span's context."""
    span = _tracer.start_span(
        f"send {topic}",
        kind=SpanKind.PRODUCER,
        attributes=_attributes("send", "send", producer, messaging_destination_name=topic),
    )
    carrier: Headers = list(headers or ())
    propagate.inject(carrier, trace.set_span_in_context(span), _SETTER)
    return span, carrier


def _end_send(span: Span, outcome: RecordMetadata | KafkaError) -> None:
    if isinstance(outcome, KafkaError):
        _fail(span, outcome)
    else:
        span.set_attribute("messaging.destination.partition.id", str(outcome.partition))
        span.set_attribute("messaging.kafka.offset", outcome.offset)
    span.end()


class Producer(PlainProducer[V, K]):
    """A `klamm.client.Producer` with a span `send <topic>` for each record, which ends with its acknowledgement."""

    def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: Any = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        delay: float | timedelta | None = None,
        at: datetime | None = None,
    ) -> DeliveryFuture:
        """Sends like the plain producer, and adds the header `traceparent` if traces are set up."""
        span, headers = _begin_send(self, topic, headers)
        try:
            future = super().send(topic, value, key, headers, partition, timestamp_ms, delay, at)
        except BaseException as error:
            _fail(span, error)
            span.end()
            raise
        observe(future, partial(_end_send, span))
        return future


class AsyncProducer(PlainAsyncProducer[V, K]):
    """A `klamm.client.AsyncProducer` with the same spans."""

    @must_be_awaited
    async def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: Any = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        delay: float | timedelta | None = None,
        at: datetime | None = None,
    ) -> AsyncDeliveryFuture:
        """Sends like the plain producer, and adds the header `traceparent` if traces are set up."""
        span, headers = _begin_send(self, topic, headers)
        try:
            future = await super().send(topic, value, key, headers, partition, timestamp_ms, delay, at)
        except BaseException as error:
            _fail(span, error)
            span.end()
            raise
        observe(future, partial(_end_send, span))
        return future


# --- consumers -----------------------------------------------------------------------------------------------------


def _links(records: Iterable[ConsumerRecord]) -> list[Link]:
    """Returns links to the spans that sent these records."""
    links = []
    for record in records:
        sender = trace.get_current_span(propagate.extract(record.headers, context.Context(), _GETTER))
        if sender.get_span_context().is_valid:
            links.append(Link(sender.get_span_context()))
            if len(links) == _LINKS_MAX:
                break
    return links


def _trace_poll(consumer: Any, polled: Polled, began_ns: int) -> None:
    """Records one span for each topic of a poll. Polls that return nothing leave no trace."""
    by_topic: dict[str, list[ConsumerRecord]] = {}
    for partition, records in polled.items():
        by_topic.setdefault(partition.topic, []).extend(records)
    for topic, records in by_topic.items():
        attributes = _consumer_attributes(consumer, "poll", "receive", topic)
        attributes["messaging.batch.message_count"] = len(records)
        _tracer.start_span(
            f"poll {topic}", kind=SpanKind.CLIENT, attributes=attributes, links=_links(records), start_time=began_ns
        ).end()


def _consumer_attributes(consumer: Any, name: str, kind: str, topic: str | None = None) -> dict[str, Any]:
    return _attributes(
        name,
        kind,
        consumer,
        messaging_destination_name=topic,
        messaging_consumer_group_name=consumer._config.group_id,
    )


@contextmanager
def _processing(consumer: Any, record: ConsumerRecord) -> Iterator[Span]:
    attributes = _consumer_attributes(consumer, "process", "process", record.topic)
    attributes["messaging.destination.partition.id"] = str(record.partition)
    attributes["messaging.kafka.offset"] = record.offset
    with _tracer.start_as_current_span(
        f"process {record.topic}",
        kind=SpanKind.CONSUMER,
        attributes=attributes,
        links=_links((record,)),
        set_status_on_exception=False,
    ) as span:
        try:
            yield span
        except GeneratorExit:
            raise
        except BaseException as error:
            _fail(span, error)
            raise


@contextmanager
def _committing(consumer: Any) -> Iterator[None]:
    attributes = _consumer_attributes(consumer, "commit", "settle")
    with _tracer.start_as_current_span("commit", kind=SpanKind.CLIENT, attributes=attributes) as span:
        try:
            yield
        except KafkaError as error:
            _fail(span, error)
            raise


class Consumer(PlainConsumer[V, K]):
    """A `klamm.client.Consumer` with spans `poll <topic>` and `commit`.

    Your own work on a record gets a span `process <topic>` with `with consumer.processing(record):`.
    """

    def poll(self, timeout_ms: float = 0, max_records: int | None = None) -> Polled[V, K]:
        """Polls like the plain consumer, with a span for each topic that has returned records."""
        began_ns = time_ns()
        polled = super().poll(timeout_ms, max_records)
        _trace_poll(self, polled, began_ns)
        return polled

    def processing(self, record: ConsumerRecord) -> Any:
        """Returns a context manager in which all spans belong to the record, including those of other libraries."""
        return _processing(self, record)

    def commit(self, offsets: GivenOffsets | None = None, timeout_ms: float | None = None) -> None:
        """Commits like the plain consumer, in a span."""
        with _committing(self):
            super().commit(offsets, timeout_ms)


class AsyncConsumer(PlainAsyncConsumer[V, K]):
    """A `klamm.client.AsyncConsumer` with the same spans."""

    def getmany(
        self, *partitions: Partition, timeout_ms: float = 0, max_records: int | None = None
    ) -> Read[Polled[V, K]]:
        """Polls like the plain consumer, with a span for each topic that has returned records."""
        return self._trace_many(super().getmany(*partitions, timeout_ms=timeout_ms, max_records=max_records))

    async def _trace_many(self, read: Read[Polled[V, K]]) -> Polled[V, K]:
        began_ns = time_ns()
        polled = await read
        _trace_poll(self, polled, began_ns)
        return polled

    def getone(self, *partitions: Partition) -> Read[ConsumerRecord[V, K]]:
        """Returns the next record like the plain consumer, with a span."""
        return self._trace_one(super().getone(*partitions))

    async def _trace_one(self, read: Read[ConsumerRecord[V, K]]) -> ConsumerRecord[V, K]:
        began_ns = time_ns()
        record = await read
        _trace_poll(self, {TopicPartition(record.topic, record.partition): [record]}, began_ns)
        return record

    def processing(self, record: ConsumerRecord) -> Any:
        """Returns a context manager in which all spans belong to the record, like `Consumer.processing`."""
        return _processing(self, record)

    async def commit(self, offsets: GivenOffsets | None = None, timeout_ms: float | None = None) -> None:
        """Commits like the plain consumer, in a span."""
        with _committing(self):
            await super().commit(offsets, timeout_ms)


class ShareConsumer(PlainShareConsumer[V, K]):
    """A `klamm.client.ShareConsumer` in which each `with job:` is a span `process <topic>`, linked to the sender."""

    def _around_work(self, record: ConsumerRecord) -> Any:
        return _processing(self, record)


class AsyncShareConsumer(PlainAsyncShareConsumer[V, K]):
    """A `klamm.client.AsyncShareConsumer` with the same spans."""

    def _around_work(self, record: ConsumerRecord) -> Any:
        return _processing(self, record)
