"""Rows that Apache Kafka's own tools measure, with three brokers, three replicas, records of 1 KB and acks=all."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from benchmarks import loads, perf_tools
from benchmarks.row import PARTITIONS, RATE, Sample, Work
from benchmarks.usage import processor_seconds, wait_until_quiet

FILL_RECORDS: Final = 1_000_000


def producer(work: Work) -> Iterator[Sample]:
    """kafka-producer-perf-test sends 500,000 records to 6 partitions as fast as it can. By default it is idempotent and
    has acks=all and batches of 16 KB. It has sent 1,000,000 records before, here or for the row "consumer-tool", so
    that Java has compiled the brokers' code for such requests. The processor time is that of all processes of the
    cluster. The topic must have exactly the records that were sent."""
    if not work.is_warm_for_small_batches:
        _fill(work)
        work.delete_topics()
    yield from _produce(work, work.count(500_000))


def producer_cost(work: Work) -> Iterator[Sample]:
    """A short form of the row "producer-tool", for comparing builds of Klamm: 250,000 records without a warm-up."""
    yield from _produce(work, work.count(250_000))


def consumer(work: Work) -> Iterator[Sample]:
    """kafka-consumer-perf-test reads 1,000,000 records that the producer tool has just written to 6 partitions. It runs
    twice, and the second run counts. The rate is the tool's `fetch.nMsg.sec`, which leaves out the time to join the
    group. It must get every record."""
    topic, count = _fill(work)
    perf_tools.consume(work.servers, topic, count)
    yield Sample("throughput", perf_tools.consume(work.servers, topic, count), RATE)


def latency(work: Work) -> Iterator[Sample]:
    """kafka-e2e-latency sends 10,000 records to one partition, each after its consumer has received and compared the
    one before. It runs twice, and the second run counts. The topic must have exactly the records that were sent."""
    count = work.count(10_000)
    for _ in range(2):
        topic = work.topic(1, 3)
        wait_until_quiet(work.pids())
        measured = perf_tools.latency(work.servers, topic, count)
        loads.check_count(work.servers, topic, 1, count)
    yield Sample("average", measured.average_ms, "ms")
    yield Sample("99th percentile", measured.percentile_99_ms, "ms")


def _produce(work: Work, count: int) -> Iterator[Sample]:
    topic, pids = work.topic(PARTITIONS, 3), work.pids()
    wait_until_quiet(pids)
    before = processor_seconds(pids)
    rate = perf_tools.produce(work.servers, topic, count)
    seconds = processor_seconds(pids) - before
    loads.check_count(work.servers, topic, PARTITIONS, count)
    yield Sample("throughput", rate, RATE)
    yield Sample("processor time", seconds / (count * perf_tools.RECORD_SIZE / 1e9), "CPU s/GB")


def _fill(work: Work) -> tuple[str, int]:
    """Fills a topic with the producer tool. Returns its name and the number of its records."""
    topic, count = work.topic(PARTITIONS, 3), work.count(FILL_RECORDS)
    perf_tools.produce(work.servers, topic, count)
    loads.check_count(work.servers, topic, PARTITIONS, count)
    work.is_warm_for_small_batches = True
    return topic, count
