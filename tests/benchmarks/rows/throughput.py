"""Rows that measure records per second, with three brokers, 6 partitions, three replicas, 1 KB and acks=all."""

from collections.abc import Iterator

from benchmarks import loads, perf_tools
from benchmarks.row import KILOBYTE, PARTITIONS, RATE, Sample, Work
from benchmarks.usage import processor_seconds, wait_until_quiet


def large_batches(work: Work) -> Iterator[Sample]:
    """One confluent-kafka producer with default settings sends 400,000 records, in batches of up to 1 MB. It fills one
    partition after another, 20,000 records at a time. The time runs from the first record to the last acknowledgement.
    The cluster has had 1,000,000 such records before. The topic must have all records that were sent."""
    topic = work.topic(PARTITIONS, 3)
    wait_until_quiet(work.pids())
    yield Sample("produce", loads.produce(work.servers, topic, work.count(400_000), PARTITIONS, KILOBYTE), RATE)


def tools(work: Work) -> Iterator[Sample]:
    """kafka-producer-perf-test sends 250,000 records as fast as it can. By default it is idempotent and has batches of
    16 KB. Kafka first gets as many in another topic, so that Java compiles the brokers' code for such requests. The
    processor time is that of all processes of the cluster. Then kafka-consumer-perf-test reads the records twice, and
    the second run counts. Its rate is `fetch.nMsg.sec`, which leaves out the time to join the group. It must get
    exactly the records that were sent."""
    count = work.count(250_000)
    if work.side.is_java:
        perf_tools.produce(work.servers, work.topic(PARTITIONS, 3), count)
    topic = work.topic(PARTITIONS, 3)
    yield from _produce(work, topic, count)
    loads.check_count(work.servers, topic, PARTITIONS, count)
    perf_tools.consume(work.servers, topic, count)
    wait_until_quiet(work.pids())
    yield Sample("consume", perf_tools.consume(work.servers, topic, count), RATE)


def producer_cost(work: Work) -> Iterator[Sample]:
    """The first part of the row "tools" without a warm-up, for comparing builds of Klamm."""
    topic = work.topic(PARTITIONS, 3)
    count = work.count(250_000)
    yield from _produce(work, topic, count)
    loads.check_count(work.servers, topic, PARTITIONS, count)


def _produce(work: Work, topic: str, count: int) -> Iterator[Sample]:
    pids = work.pids()
    wait_until_quiet(pids)
    before = processor_seconds(pids)
    rate = perf_tools.produce(work.servers, topic, count)
    seconds = processor_seconds(pids) - before
    yield Sample("produce", rate, RATE)
    yield Sample("processor time", seconds / (count * perf_tools.RECORD_SIZE / 1e9), "CPU s/GB")
