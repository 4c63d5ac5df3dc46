"""The rows that Apache Kafka's own tools measure: three brokers, three replicas, records of 1 KB, acks=all."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from benchmarks.compare import loads, perf_tools
from benchmarks.compare.row import PARTITIONS, Sample, Work
from benchmarks.compare.rows_cost import await_quiet, processor_seconds

FILL_RECORDS: Final = 1_000_000
PRODUCER_RECORDS: Final = 500_000
LATENCY_RECORDS: Final = 10_000
THROUGHPUT: Final = "throughput"
PROCESSOR_TIME: Final = "processor time"
AVERAGE: Final = "average"
PERCENTILE_99: Final = "99th percentile"


def producer(work: Work) -> Iterator[Sample]:
    """kafka-producer-perf-test sends 500,000 records to 6 partitions as fast as it can. By default it is idempotent and
    has acks=all and batches of 16 KB. It has sent 1,000,000 records before, here or for the consumer's row, so that
    Java has compiled the brokers' code for such requests. The processor time is that of all processes of the cluster.
    The topic must have exactly the records that were sent."""
    if not work.is_warm_for_small_batches:
        _fill(work)
        work.delete_topics()
    yield from produce_and_measure(work, work.count(PRODUCER_RECORDS))


def consumer(work: Work) -> Iterator[Sample]:
    """kafka-consumer-perf-test reads 1,000,000 records that the producer tool has just written to 6 partitions. It runs
    twice, and the second run counts. The rate is the tool's `fetch.nMsg.sec`, which leaves out the time to join the
    group. It must get every record."""
    topic, count = _fill(work)
    perf_tools.consume(work.servers, topic, count)
    yield Sample(THROUGHPUT, perf_tools.consume(work.servers, topic, count))


def latency(work: Work) -> Iterator[Sample]:
    """kafka-e2e-latency sends 10,000 records to one partition, each after its consumer has received and compared the
    one before. It runs twice, and the second run counts. The topic must have exactly the records that were sent."""
    count = work.count(LATENCY_RECORDS)
    measure_latency(work, count)
    measured = measure_latency(work, count)
    yield Sample(AVERAGE, measured.average_ms)
    yield Sample(PERCENTILE_99, measured.percentile_99_ms)


def produce_and_measure(work: Work, count: int) -> Iterator[Sample]:
    """One run of the producer tool: its rate, and the cluster's processor seconds for each GB."""
    topic, pids = work.topic(PARTITIONS, 3), work.cluster.pids()
    await_quiet(pids)
    before = processor_seconds(pids)
    rate = perf_tools.produce(work.servers, topic, count)
    seconds = processor_seconds(pids) - before
    loads.check_count(work.servers, topic, PARTITIONS, count)
    yield Sample(THROUGHPUT, rate)
    yield Sample(PROCESSOR_TIME, seconds / (count * perf_tools.RECORD_SIZE / 1e9))


def measure_latency(work: Work, count: int) -> perf_tools.Latency:
    """One run of the latency tool."""
    topic = work.topic(1, 3)
    await_quiet(work.cluster.pids())
    measured = perf_tools.latency(work.servers, topic, count)
    loads.check_count(work.servers, topic, 1, count)
    return measured


def _fill(work: Work) -> tuple[str, int]:
    """A topic that the producer tool has filled, and the number of its records."""
    topic, count = work.topic(PARTITIONS, 3), work.count(FILL_RECORDS)
    work.note(f"filled with {perf_tools.produce(work.servers, topic, count):,.0f} records/s")
    loads.check_count(work.servers, topic, PARTITIONS, count)
    work.is_warm_for_small_batches = True
    return topic, count
