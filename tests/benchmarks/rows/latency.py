"""Rows that measure how long a single record takes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from benchmarks import loads, wire
from benchmarks.row import Sample, Work

RECORDS_PER_SECOND: Final = 1000


def steady_latency(work: Work) -> Iterator[Sample]:
    """Three brokers, a topic of one partition with 3 replicas. One confluent-kafka producer (acks=all, linger 0, at
    most 5 requests in flight, as in the Java producer) sends 1,000 records of 100 B per second for 10 s. Each record
    holds the time at which it was handed to the producer. A consumer with default settings, in another process,
    measures how old each record is when it arrives. The first second does not count, and a run of 4 s comes before.
    Every record must arrive. The sample of a round is the percentile over its 10,000 records. More partitions or more
    requests in flight would make Kafka slower: it handles one request of a connection at a time, and the producer could
    not collect the records that wait into larger batches."""
    for seconds in (3, 10):
        topic, count = work.topic(1, 3), work.count(seconds * RECORDS_PER_SECOND)
        arguments = (work.servers, topic, count, RECORDS_PER_SECOND)
        percentiles, _ = loads.run_together(
            loads.program("latency_client", role, *arguments) for role in ("receive", "send")
        )
        loads.check_count(work.servers, topic, 1, count + RECORDS_PER_SECOND)
    for name, value in zip(("median", "99th percentile", "99.9th percentile"), percentiles, strict=True):
        yield Sample(name, value, "ms")


def one_record_requests(work: Work) -> Iterator[Sample]:
    """One broker. Produce requests (version 9, acks=1) with one record of 100 B each, written to plain sockets: 30,000
    requests with 32 in flight over 4 connections, then 6,000 requests with 1 in flight on one connection. The time runs
    from the first request to the last response. Each part runs twice, and the second run counts. At the end the broker
    must have as many records as were sent."""
    for connections, in_flight, requests in ((4, 32, 30_000), (1, 1, 6_000)):
        topic, count = work.topic(connections), work.count(requests)
        leaders = [(work.cluster.addresses[1], partition) for partition in range(connections)]
        for _ in range(2):
            seconds = wire.one_record_requests(leaders, topic, count, in_flight)
        loads.check_count(work.servers, topic, connections, 2 * (count + connections))
        yield Sample(f"{in_flight} in flight", count / seconds, "requests/s")


def commit_to_visible(work: Work) -> Iterator[Sample]:
    """Three brokers, a topic of 3 partitions with 3 replicas. One confluent-kafka producer commits 500 transactions
    with one record each, after 30 that do not count. The time runs from the call that commits until a consumer with
    `isolation.level=read_committed`, which waits in another thread, has the record."""
    arguments = (work.servers, work.topic(3, 3), 3, work.times(500))
    median, percentile_99 = loads.run(loads.program("transactions_client", "latency", *arguments))
    yield Sample("median", median, "ms")
    yield Sample("99th percentile", percentile_99, "ms")
