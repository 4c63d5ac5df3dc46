"""The spans that a real OpenTelemetry SDK gets from producers and consumers."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest
from harness.waiting import WAIT_MS
from klamm.client import KafkaError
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
        consumer.commit()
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
    (polled,) = named(spans, "poll orders")
    assert [link.context.span_id for link in polled.links] == [each.context.span_id for each in sent[: len(records)]]
    (processed,) = named(spans, "process orders")
    assert [link.context.span_id for link in processed.links] == [sent[0].context.span_id]
    assert not processed.status.is_ok and (processed.attributes or {})["error.type"] == "RuntimeError"
    assert (processed.attributes or {})["messaging.consumer.group.name"] == "billing"
    (charge,) = named(spans, "charge")
    assert charge.parent is not None and charge.parent.span_id == processed.context.span_id
    assert len(named(spans, "commit")) == 1


def test_failures_are_recorded(cluster: LocalCluster, spans: InMemorySpanExporter) -> None:
    with (
        Producer(bootstrap_servers=cluster.bootstrap_servers, max_request_size=100) as producer,
        pytest.raises(KafkaError),
    ):
        producer.send("orders", b"x" * 1000)
    (span,) = named(spans, "send orders")
    assert not span.status.is_ok
    assert (span.attributes or {})["error.type"] == "MESSAGE_TOO_LARGE"


def test_asyncio(cluster: LocalCluster, spans: InMemorySpanExporter) -> None:
    async def main() -> None:
        settings = {"bootstrap_servers": cluster.bootstrap_servers}
        async with AsyncProducer(**settings) as producer:
            await producer.send_and_wait("letters", b"dear")
        async with AsyncConsumer("letters", **settings, auto_offset_reset="earliest") as consumer:
            for records in (await consumer.poll(WAIT_MS)).values():
                for record in records:
                    with consumer.processing(record):
                        pass

    asyncio.run(main())
    (sent,), (processed,) = named(spans, "send letters"), named(spans, "process letters")
    assert [link.context.span_id for link in processed.links] == [sent.context.span_id]


def test_the_work_on_a_job_is_a_span_that_links_to_its_sender(
    cluster: LocalCluster, spans: InMemorySpanExporter
) -> None:
    servers = cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers) as producer:
        producer.send("jobs", b"before the group").get()
        with ShareConsumer("jobs", bootstrap_servers=servers, group_id="workers", suppress=OSError) as queue:
            producer.send("jobs", b"one").get()
            with next(queue):
                raise OSError("no disk")
    (work,) = named(spans, "process jobs")
    assert [link.context.span_id for link in work.links] == [named(spans, "send jobs")[1].context.span_id]
    assert work.status.description == "no disk"
