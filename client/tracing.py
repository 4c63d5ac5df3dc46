"""The client with OpenTelemetry traces. To switch them on, import it from here: `klamm.client.tracing.Producer`.

Each record carries the context of its sender in the header `traceparent` (W3C Trace Context), and the work on the
record continues that trace.

Names and attributes follow OpenTelemetry's conventions for messaging and Kafka, which are still in development and may
change. They are all in this module.

It needs the package opentelemetry-api (the extra `otel`), which does nothing unless your program sets up an
SDK and an exporter.

Example:

    from klamm.client.tracing import Consumer, Producer

    with Producer() as producer:
        producer.send("orders", b"tea")  # in a span of its own

    with Consumer("orders", group_id="tracing") as consumer:
        for record in consumer:
            print(record.value)  # in a child of that span
            break
"""

import inspect
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import datetime, timedelta
from functools import partial, wraps
from typing import Any, Final, Self, override

from opentelemetry import context, propagate, trace
from opentelemetry.propagators.textmap import Getter, Setter
from opentelemetry.trace import Link, Span, SpanKind, StatusCode

from ..proto.errors import KafkaError
from .async_consumer import AsyncConsumer as PlainAsyncConsumer
from .async_consumer import Read
from .consumer import Consumer as PlainConsumer
from .produce.delivery_future import AsyncDeliveryFuture, DeliveryFuture, observe
from .produce.unawaited import must_be_awaited
from .producer import AsyncProducer as PlainAsyncProducer
from .producer import Producer as PlainProducer
from .share_consumer import AsyncShareConsumer as PlainAsyncShareConsumer
from .share_consumer import ShareConsumer as PlainShareConsumer
from .structs import ConsumerRecord, RecordMetadata

__all__ = ["AsyncConsumer", "AsyncProducer", "AsyncShareConsumer", "Consumer", "Producer", "ShareConsumer"]

_RECORD_KEY: Final = context.create_key("klamm-record")
"""In the context of a span `process <topic>`, this is its record."""
_tracer: Final = trace.get_tracer("klamm")

Headers = list[tuple[str, bytes | None]]


class _HeaderSetter(Setter[Headers]):
    @override
    def set(self, carrier: Headers, key: str, value: str) -> None:
        carrier[:] = [header for header in carrier if header[0] != key]  # of a record that is passed on
        carrier.append((key, value.encode()))


class _HeaderGetter(Getter[Headers]):
    @override
    def get(self, carrier: Headers, key: str) -> list[str] | None:
        values = [value.decode(errors="replace") for name, value in carrier if name == key and value is not None]
        return values or None

    @override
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
    elif outcome.partition >= 0:  # a result that a service holds has no place yet
        span.set_attribute("messaging.destination.partition.id", str(outcome.partition))
        if outcome.offset >= 0:
            span.set_attribute("messaging.kafka.offset", outcome.offset)
    span.end()


class Producer[V = Any, K = Any](PlainProducer[V, K]):
    """A `klamm.client.Producer` with a span `send <topic>` for each record, which ends with its acknowledgement."""

    @override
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
        """Sends a record as `klamm.client.Producer.send` does, with the same parameters and errors.

        It adds the header `traceparent` if traces are set up.
        """
        span, headers = _begin_send(self, topic, headers)
        try:
            future = super().send(topic, value, key, headers, partition, timestamp_ms, delay, at)
        except BaseException as error:
            _fail(span, error)
            span.end()
            raise
        observe(future, partial(_end_send, span))
        return future


class AsyncProducer[V = Any, K = Any](PlainAsyncProducer[V, K]):
    """A `klamm.client.AsyncProducer` with the same spans."""

    @must_be_awaited
    @override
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
        """Sends a record as `klamm.client.AsyncProducer.send` does, with the same parameters and errors.

        It adds the header `traceparent` if traces are set up.
        """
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


def _begin_processing(consumer: Any, record: ConsumerRecord) -> context.Context:
    """Starts the span for the work on a record. Returns a context with that span and the sender's baggage."""
    attributes = _attributes(
        "process",
        "process",
        consumer,
        messaging_destination_name=record.topic,
        messaging_destination_partition_id=str(record.partition),
        messaging_kafka_offset=record.offset,
        messaging_consumer_group_name=consumer._config.group_id,
    )
    parent = propagate.extract(record.headers, context.get_current(), _GETTER)
    sender = trace.get_current_span(parent).get_span_context()
    # The conventions ask for the link even if the sender is also the parent.
    links = [Link(sender)] if sender.is_remote else []
    span = _tracer.start_span(f"process {record.topic}", parent, SpanKind.CONSUMER, attributes, links)
    return context.set_value(_RECORD_KEY, record, trace.set_span_in_context(span, parent))


@contextmanager
def _processing(consumer: Any, record: ConsumerRecord) -> Iterator[Span]:
    has_span = context.get_value(_RECORD_KEY) is record  # from a loop or from `run`
    token = context.attach(context.get_current() if has_span else _begin_processing(consumer, record))
    span = trace.get_current_span()
    try:
        yield span
    except GeneratorExit:
        raise
    except BaseException as error:
        span.record_exception(error)
        _fail(span, error)
        raise
    finally:
        context.detach(token)
        if not has_span:
            span.end()


def _processing_list(consumer: Any, records: list[ConsumerRecord]) -> AbstractContextManager[Span]:
    """Returns the span for the work on a list. It can have only one parent, so it links to the senders instead."""
    topics = {record.topic for record in records}
    topic = topics.pop() if len(topics) == 1 else None
    attributes = _attributes(
        "process",
        "process",
        consumer,
        messaging_destination_name=topic,
        messaging_consumer_group_name=consumer._config.group_id,
    )
    attributes["messaging.batch.message_count"] = len(records)
    contexts = (propagate.extract(record.headers, context.Context(), _GETTER) for record in records)
    senders = (trace.get_current_span(sent_in).get_span_context() for sent_in in contexts)
    links = [Link(sender) for sender in senders if sender.is_valid]
    name = "process" if topic is None else f"process {topic}"
    return _tracer.start_as_current_span(name, kind=SpanKind.CONSUMER, attributes=attributes, links=links)


class _LoopSpan:
    """The span of a loop's current record. It lasts until the loop asks for another record or drops its iterator.

    A generator with a `with` block would be shorter. But it cannot be continued after a bad record, and after a
    `break`, asyncio closes it later and in another task, so the span would remain the current one.
    """

    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        self._outer = context.get_current()
        self._inner: context.Context | None = None

    def begin(self, record: ConsumerRecord) -> None:
        self._outer = context.get_current()
        self._inner = _begin_processing(self._consumer, record)
        context.attach(self._inner)

    def end(self) -> None:
        if self._inner is None:
            return
        # `detach` would fail if the program has passed the iterator on to another thread or task.
        if context.get_current() is self._inner:
            context.attach(self._outer)
        trace.get_current_span(self._inner).end()
        self._inner = None

    def __del__(self) -> None:
        self.end()


class _Loop[V = Any, K = Any]:
    def __init__(self, consumer: Consumer[V, K], records: Iterator[ConsumerRecord[V, K]]) -> None:
        self._records = records
        self._span = _LoopSpan(consumer)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ConsumerRecord[V, K]:
        self._span.end()
        try:
            record = next(self._records)
        except BaseException:
            del self  # the traceback would keep this iterator alive, and with it the span of a later record
            raise
        self._span.begin(record)
        return record


class _AsyncLoop[V = Any, K = Any]:
    def __init__(self, consumer: AsyncConsumer[V, K]) -> None:
        self._consumer = consumer
        self._span = _LoopSpan(consumer)

    def __aiter__(self) -> Self:
        return self

    def __anext__(self) -> Read[ConsumerRecord[V, K]]:
        # The consumer must see which task asks, although `wait_for` may run the coroutine in another one.
        self._span.end()
        return self._begin_after(anext(self._consumer))

    async def _begin_after(self, read: Read[ConsumerRecord[V, K]]) -> ConsumerRecord[V, K]:
        try:
            record = await read
        except BaseException:
            del self  # as in `_Loop`
            raise
        self._span.begin(record)
        return record


def _may_wrap(handler: object) -> bool:
    """Returns False for a handler that `run` must see as it is, so that it can refuse it."""
    return callable(handler) and not inspect.isgeneratorfunction(handler) and not inspect.isasyncgenfunction(handler)


def _traced(handler: Callable[[Any], object], span_for: Callable[[Any], AbstractContextManager[Span]]) -> Any:
    """Returns a handler for a blocking service that runs in a span."""

    @wraps(handler)
    def traced(work: object) -> object:
        with span_for(work):
            return handler(work)

    return traced if _may_wrap(handler) and not inspect.iscoroutinefunction(handler) else handler


def _traced_async(handler: Callable[[Any], object], span_for: Callable[[Any], AbstractContextManager[Span]]) -> Any:
    """Returns a handler for an asyncio service that runs in a span."""

    @wraps(handler)
    async def traced(work: object) -> None:
        with span_for(work):
            result = handler(work)
            if inspect.isawaitable(result):
                result = await result
            while inspect.iscoroutine(result):  # as after `return producer.send(...)`
                result = await result

    return traced if _may_wrap(handler) else handler


class Consumer[V = Any, K = Any](PlainConsumer[V, K]):
    """A `klamm.client.Consumer` with a span `process <topic>` for each record of `run` or of a `for` loop.

    Its parent is the span that sent the record. After `poll` or `next`, use `with consumer.processing(record):`.
    """

    @override
    def run(
        self, handler: Callable[[ConsumerRecord[V, K]], object], producer: PlainProducer | None = None, **options: Any
    ) -> None:
        """Runs a service as `klamm.client.Consumer.run` does, with a span for each call of the handler.

        :param options: the keyword arguments of that method, such as `dead_letter_topic`
        """
        super().run(_traced(handler, self.processing), producer, **options)

    @override
    def run_batches(
        self,
        handler: Callable[[list[ConsumerRecord[V, K]]], object],
        producer: PlainProducer | None = None,
        **options: Any,
    ) -> None:
        """Runs a service as `klamm.client.Consumer.run_batches` does, with a span for each call of the handler.

        The span links to the spans that sent its records.

        :param handler: does the work for a list of records, and raises an exception if that fails
        :param producer: sends the handler's results and the dead letters; with a `transactional_id`, exactly once
        :param options: the keyword arguments of that method, such as `max_records`
        """
        super().run_batches(_traced(handler, partial(_processing_list, self)), producer, **options)

    def processing(self, record: ConsumerRecord) -> AbstractContextManager[Span]:
        """Returns a context manager in which all spans belong to the record, including those of other libraries.

        An exception marks the span as failed. Inside a loop, it uses the span that the record already has.

        :param record: the record that the block works on. Its header `traceparent` names the parent of the span.
        """
        return _processing(self, record)

    @override
    def __iter__(self) -> Iterator[ConsumerRecord[V, K]]:
        return _Loop(self, super().__iter__())

    @override
    def __next__(self) -> ConsumerRecord[V, K]:
        # There is no span here, because nothing would tell when the work on the record ends.
        for record in super().__iter__():
            return record
        raise StopIteration


class AsyncConsumer[V = Any, K = Any](PlainAsyncConsumer[V, K]):
    """A `klamm.client.AsyncConsumer` with the same spans."""

    @override
    async def run(
        self,
        handler: Callable[[ConsumerRecord[V, K]], object],
        producer: PlainAsyncProducer | None = None,
        **options: Any,
    ) -> None:
        """Runs a service as `klamm.client.AsyncConsumer.run` does, with a span for each call of the handler.

        :param handler: does the work for one record, and raises an exception if that fails
        :param producer: sends the handler's results and the dead letters; with a `transactional_id`, exactly once
        :param options: the keyword arguments of that method, such as `dead_letter_topic` and `concurrency`
        """
        await super().run(_traced_async(handler, self.processing), producer, **options)

    @override
    async def run_batches(
        self,
        handler: Callable[[list[ConsumerRecord[V, K]]], object],
        producer: PlainAsyncProducer | None = None,
        **options: Any,
    ) -> None:
        """Runs a service as `klamm.client.AsyncConsumer.run_batches` does, with a span for each call of the handler.

        The span links to the spans that sent its records.

        :param handler: does the work for a list of records, and raises an exception if that fails
        :param producer: sends the handler's results and the dead letters; with a `transactional_id`, exactly once
        :param options: the keyword arguments of that method, such as `max_records`
        """
        await super().run_batches(_traced_async(handler, partial(_processing_list, self)), producer, **options)

    def processing(self, record: ConsumerRecord) -> AbstractContextManager[Span]:
        """Returns a context manager in which all spans belong to the record, including those of other libraries.

        An exception marks the span as failed. Inside a loop, it uses the span that the record already has.

        :param record: the record that the block works on. Its header `traceparent` names the parent of the span.
        """
        return _processing(self, record)

    @override
    def __aiter__(self) -> _AsyncLoop[V, K]:  # type: ignore[override]  # each loop needs a span of its own
        return _AsyncLoop(super().__aiter__())


class ShareConsumer[V = Any, K = Any](PlainShareConsumer[V, K]):
    """A `klamm.client.ShareConsumer` in which each `with job:` is a span `process <topic>`, below its sender."""

    @override
    def _around_work(self, record: ConsumerRecord) -> Any:
        return _processing(self, record)


class AsyncShareConsumer[V = Any, K = Any](PlainAsyncShareConsumer[V, K]):
    """A `klamm.client.AsyncShareConsumer` with the same spans."""

    @override
    def _around_work(self, record: ConsumerRecord) -> Any:
        return _processing(self, record)
