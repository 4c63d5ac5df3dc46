"""The spans that a real OpenTelemetry SDK gets from producers and consumers."""

import asyncio
from collections.abc import Iterator
from typing import Any
from uuid import uuid4

import pytest
from harness.waiting import WAIT_MS
from klamm.client import BadRecordError, ConsumerRecord, KafkaConfigurationError, KafkaError
from klamm.client.tracing import AsyncConsumer, AsyncProducer, Consumer, Producer, ShareConsumer
from klamm.deploy.local import LocalCluster
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=1, controllers=1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def exporter() -> InMemorySpanExporter:
    exporter = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    return exporter


@pytest.fixture
def spans(exporter: InMemorySpanExporter) -> InMemorySpanExporter:
    exporter.clear()
    return exporter


def named(spans: InMemorySpanExporter, name: str) -> list[ReadableSpan]:
    return [span for span in spans.get_finished_spans() if span.name == name]


@pytest.mark.job("main-paths")
def test_a_record_leads_from_its_sender_to_whoever_processes_it(
    cluster: LocalCluster, spans: InMemorySpanExporter
) -> None:
    servers = cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers, client_id="shop") as producer:
        with trace.get_tracer("test").start_as_current_span("order"):
            producer.send("orders", b"one", headers=[("traceparent", b"old"), ("a", b"b")]).get()
        producer.send("orders", b"two").get()
    with Consumer("orders", bootstrap_servers=servers, group_id="billing", auto_offset_reset="earliest") as consumer:
        records = [record for polled in (consumer.poll(30_000, 2),) for some in polled.values() for record in some]
        with pytest.raises(RuntimeError), consumer.processing(records[0]):
            trace.get_tracer("test").start_span("charge").end()
            raise RuntimeError("no money")
    (order,) = named(spans, "order")
    sent = named(spans, "send orders")
    assert sent[0].parent is not None and sent[0].parent.span_id == order.context.span_id
    assert dict(sent[0].attributes or {}) == {
        "messaging.system": "kafka",
        "messaging.operation.name": "send",
        "messaging.operation.type": "send",
        "messaging.client.id": "shop",
        "messaging.destination.name": "orders",
        "messaging.destination.partition.id": "0",
        "messaging.kafka.offset": 0,
    }
    assert [name for name, _ in records[0].headers] == ["a", "traceparent"]
    (processed,) = named(spans, "process orders")
    assert [link.context.span_id for link in processed.links] == [sent[0].context.span_id]
    assert not processed.status.is_ok and (processed.attributes or {})["error.type"] == "RuntimeError"
    assert (processed.attributes or {})["messaging.consumer.group.name"] == "billing"
    (charge,) = named(spans, "charge")
    assert charge.parent is not None and charge.parent.span_id == processed.context.span_id


def test_failures_are_recorded(cluster: LocalCluster, spans: InMemorySpanExporter) -> None:
    with (
        Producer(bootstrap_servers=cluster.bootstrap_servers, max_request_size=100) as producer,
        pytest.raises(KafkaError),
    ):
        producer.send("orders", b"x" * 1000)
    (span,) = named(spans, "send orders")
    assert not span.status.is_ok
    assert (span.attributes or {})["error.type"] == "MESSAGE_TOO_LARGE"


async def test_asyncio(cluster: LocalCluster, spans: InMemorySpanExporter) -> None:
    settings = {"bootstrap_servers": cluster.bootstrap_servers}
    async with AsyncProducer(**settings) as producer:
        await producer.send_and_wait("letters", b"dear")
    async with AsyncConsumer("letters", **settings, auto_offset_reset="earliest") as consumer:
        for records in (await consumer.poll(WAIT_MS)).values():
            for record in records:
                with consumer.processing(record):
                    pass
    (sent,), (processed,) = named(spans, "send letters"), named(spans, "process letters")
    assert [link.context.span_id for link in processed.links] == [sent.context.span_id]


def test_the_work_on_a_job_is_a_span_that_links_to_its_sender(
    cluster: LocalCluster, spans: InMemorySpanExporter
) -> None:
    servers = cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers) as producer:
        producer.partitions_for("jobs")
        with ShareConsumer("jobs", bootstrap_servers=servers, group_id="workers", suppress=OSError) as queue:
            producer.send("jobs", b"one").get()
            with next(queue):
                raise OSError("no disk")
    (work,) = named(spans, "process jobs")
    assert [link.context.span_id for link in work.links] == [named(spans, "send jobs")[0].context.span_id]
    assert work.status.description == "no disk"


@pytest.fixture
def topic(cluster: LocalCluster, spans: InMemorySpanExporter, monkeypatch: pytest.MonkeyPatch) -> str:
    """A new topic with two records, each in a trace of its own. Clients find its cluster without arguments."""
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", cluster.bootstrap_servers)
    name = uuid4().hex
    with Producer() as producer:
        producer.send(name, b"one").get()
        producer.send(name, b"2").get()
    return name


def assert_results_continue_the_traces(spans: InMemorySpanExporter, topic: str) -> None:
    sent = named(spans, f"send {topic}")
    processed = [span for span in named(spans, f"process {topic}") if span.status.is_ok]
    for parents, children in ((sent, processed), (processed, named(spans, "send results"))):
        assert len(children) == 2
        assert {span.parent and span.parent.span_id for span in children} == {span.context.span_id for span in parents}


def test_each_attempt_of_run_continues_the_trace(spans: InMemorySpanExporter, topic: str) -> None:
    failures = [OSError()]

    def handle(record: ConsumerRecord) -> None:
        if failures:
            raise failures.pop()
        producer.send("results", record.value)
        if record.offset == 1:
            consumer.wakeup()

    with Producer() as producer, Consumer(topic, group_id=topic, auto_offset_reset="earliest") as consumer:
        consumer.run(handle, producer, retry_backoff_ms=0)
    assert [span.status.is_ok for span in named(spans, f"process {topic}")] == [False, True, True]
    assert_results_continue_the_traces(spans, topic)


def test_the_span_of_a_list_links_to_the_senders(spans: InMemorySpanExporter, topic: str) -> None:
    def handle(records: list[ConsumerRecord]) -> None:
        if records[-1].offset == 1:
            consumer.wakeup()

    with Consumer(topic, group_id=topic, auto_offset_reset="earliest") as consumer:
        consumer.run_batches(handle)
    linked = [link.context.span_id for span in named(spans, f"process {topic}") for link in span.links]
    assert linked == [span.context.span_id for span in named(spans, f"send {topic}")]
    assert len(linked) == 2


@pytest.mark.parametrize(("concurrency", "transactional_id"), [(1, None), (2, None), (2, "traced")])
async def test_an_async_run_continues_the_trace(
    spans: InMemorySpanExporter, topic: str, concurrency: int, transactional_id: str | None
) -> None:
    producer = AsyncProducer(transactional_id=transactional_id)
    consumer = AsyncConsumer(topic, group_id=topic, auto_offset_reset="earliest")

    async def handle(record: ConsumerRecord) -> object:
        await asyncio.sleep(0)  # lets the calls overlap
        if record.offset == 0:
            return await producer.send("results", record.value)
        consumer.wakeup()
        return producer.send("results", record.value)

    async with producer, consumer:
        await consumer.run(handle, producer, concurrency=concurrency)
    assert_results_continue_the_traces(spans, topic)


def test_run_still_refuses_a_handler_that_would_do_nothing(topic: str) -> None:
    def generator(_: ConsumerRecord) -> Iterator[None]:
        yield

    handlers: list[Any] = [generator, asyncio.sleep, None]
    with Consumer(topic, group_id=topic) as consumer:
        for handler in handlers:
            with pytest.raises(KafkaConfigurationError, match="handler"):
                consumer.run(handler)


def test_a_loop_continues_the_trace_until_it_is_left(spans: InMemorySpanExporter, topic: str) -> None:
    with Producer() as producer, Consumer(topic, auto_offset_reset="earliest") as consumer:
        for record in consumer:
            producer.send("results", record.value)
            if record.offset == 1:
                break
        assert trace.get_current_span() is trace.INVALID_SPAN
    assert_results_continue_the_traces(spans, topic)


async def test_an_async_loop_continues_the_trace_until_it_is_left(spans: InMemorySpanExporter, topic: str) -> None:
    async with AsyncProducer() as producer, AsyncConsumer(topic, auto_offset_reset="earliest") as consumer:
        with trace.get_tracer("test").start_as_current_span("main") as outer:
            async for record in consumer:
                await producer.send("results", record.value)
                if record.offset == 1:
                    break
            assert trace.get_current_span() is outer
    assert_results_continue_the_traces(spans, topic)


def test_processing_gives_a_record_no_second_span(spans: InMemorySpanExporter, topic: str) -> None:
    with Consumer(topic, auto_offset_reset="earliest") as consumer:
        with consumer.processing(next(consumer)):
            pass
        with pytest.raises(LookupError):
            for record in consumer:
                with consumer.processing(record):
                    raise LookupError
        assert trace.get_current_span() is trace.INVALID_SPAN
    assert [span.status.is_ok for span in named(spans, f"process {topic}")] == [True, False]


def test_an_iterator_can_be_continued_after_a_bad_record(topic: str) -> None:
    with Consumer(topic, auto_offset_reset="earliest", value_deserializer=int) as consumer:
        records = iter(consumer)
        with pytest.raises(BadRecordError):
            next(records)
        consumer.seek((topic, 0), 1)
        assert next(records).value == 2
        del records
        assert trace.get_current_span() is trace.INVALID_SPAN
