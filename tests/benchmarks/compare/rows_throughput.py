"""Rows 1 to 3: records per second that confluent-kafka produces and consumes, and how they change with the number of
partitions and clients."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.row import PARTITIONS, Sample, Work

KILOBYTE: Final = 1000
MANY_PARTITIONS: Final = (1, 10, 100, 1000)
MANY_CLIENTS: Final = (1, 10, 100)
CURVE_RECORDS: Final = 60_000
REPLICATED_CURVE_RECORDS: Final = 40_000


def produce(work: Work) -> Iterator[Sample]:
    """One broker, a topic of 6 partitions. One confluent-kafka producer in its own process, with default settings
    except acks=1, sends 600,000 records of 100 B, then 200,000 of 1 KB. It fills one partition after another, 20,000
    records at a time. The time runs from the first record to the last acknowledgement; one earlier record has opened
    the connection. At the end, the end offsets must add up to at least the number of records sent."""
    for size, records, name in ((100, 600_000, "100 B"), (KILOBYTE, 200_000, "1 KB")):
        topic, count = work.topic(), work.count(records)
        yield Sample(name, loads.produce(work.servers, topic, count, PARTITIONS, size, "1"))


def produce_replicated(work: Work) -> Iterator[Sample]:
    """Three brokers, a topic of 6 partitions with 3 replicas. As row 1, but with acks=all: 400,000 records of 100 B,
    150,000 of 1 KB and 20,000 of 10 KB."""
    for size, records, name in ((100, 400_000, "100 B"), (KILOBYTE, 150_000, "1 KB"), (10 * KILOBYTE, 20_000, "10 KB")):
        topic, count = work.topic(PARTITIONS, 3), work.count(records)
        yield Sample(name, loads.produce(work.servers, topic, count, PARTITIONS, size, "all"))


def consume(work: Work) -> Iterator[Sample]:
    """One broker, a topic of 6 partitions with 300,000 records of 1 KB. They have just been written, so they are in the
    page cache. The confluent-kafka consumers have default settings, except that they fetch again 10 ms after their
    queue was full: with the default of one second, the row would mostly measure how long they sleep, above all with a
    fast broker. They read all partitions from the beginning: first one process, then three processes that start
    together and have two partitions each. The time runs from the first assignment to the last record, and all records
    must arrive. Each round does this three times, because the results vary a lot."""
    topic, count = work.topic(), work.count(300_000)
    loads.produce(work.servers, topic, count, PARTITIONS, KILOBYTE, "1")
    for consumers, name in ((1, "1 consumer"), (3, "3 consumers")) * 3:
        yield Sample(name, loads.consume(work.servers, topic, count + 1, PARTITIONS, processes=consumers))


# --- over TLS --------------------------------------------------------------------------------------------------------


def produce_over_tls(work: Work) -> Iterator[Sample]:
    """As row 1, but clients connect with TLS 1.3. Both systems have the same certificate (EC, P-256)."""
    yield from produce(work)


def produce_replicated_over_tls(work: Work) -> Iterator[Sample]:
    """As row 2, but clients connect with TLS. Nodes talk to each other as in row 2, without it."""
    yield from produce_replicated(work)


def consume_over_tls(work: Work) -> Iterator[Sample]:
    """As row 3, but clients connect with TLS, as in row 1t."""
    yield from consume(work)


# --- curves ----------------------------------------------------------------------------------------------------------


def produce_to_many_partitions(work: Work) -> Iterator[Sample]:
    """As row 1, with 60,000 records of 1 KB to topics of 1, 10, 100 and 1,000 partitions. Where there are fewer than
    20,000 records for each partition, each partition gets an equal share at once. librdkafka, on which confluent-kafka
    is built, puts one partition into each request, so with 1,000 partitions this measures thousands of small requests.
    The Java producer would need far fewer, and Kafka would answer them sooner."""
    yield from _partition_curve(work, 1, "1", CURVE_RECORDS)


def produce_replicated_to_many_partitions(work: Work) -> Iterator[Sample]:
    """As row 2, with 40,000 records of 1 KB to topics of 1, 10, 100 and 1,000 partitions, distributed as in row 1p.
    Here too each request has one partition. The Java producer would need far fewer requests for 1,000 partitions, and
    Kafka would answer them sooner: it starts on the next request of a connection only when the followers have the
    records of the last one."""
    yield from _partition_curve(work, 3, "all", REPLICATED_CURVE_RECORDS)


def consume_from_many_partitions(work: Work) -> Iterator[Sample]:
    """As row 3 with one consumer: 60,000 records of 1 KB from topics of 1, 10, 100 and 1,000 partitions."""
    count = work.count(CURVE_RECORDS)
    for partitions in MANY_PARTITIONS:
        topic = work.topic(partitions)
        loads.produce(work.servers, topic, count, partitions, KILOBYTE, "1")
        yield _point(partitions, "partition", loads.consume(work.servers, topic, count + 1, partitions))
        work.delete_topics()


def produce_over_many_connections(work: Work) -> Iterator[Sample]:
    """As row 1, with 60,000 records of 1 KB from 1, 10 and 100 confluent-kafka producers. They share one process but no
    connections, and take turns of 1,000 records."""
    yield from _connection_curve(work, 1, "1", CURVE_RECORDS)


def produce_replicated_over_many_connections(work: Work) -> Iterator[Sample]:
    """As row 2, with 40,000 records of 1 KB from 1, 10 and 100 producers as in row 1c."""
    yield from _connection_curve(work, 3, "all", REPLICATED_CURVE_RECORDS)


def consume_over_many_connections(work: Work) -> Iterator[Sample]:
    """As row 3, with 60,000 records of 1 KB in 100 partitions, read by 1, 10 and 100 consumers. They share one process
    but no connections, and each has an equal share of the partitions."""
    count, partitions = work.count(CURVE_RECORDS), max(MANY_CLIENTS)
    topic = work.topic(partitions)
    loads.produce(work.servers, topic, count, partitions, KILOBYTE, "1")
    for clients in MANY_CLIENTS:
        rate = loads.consume(work.servers, topic, count + 1, partitions, clients=clients)
        yield _point(clients, "client", rate)


def _partition_curve(work: Work, replication_factor: int, acks: str, records: int) -> Iterable[Sample]:
    count = work.count(records)
    for partitions in MANY_PARTITIONS:
        topic = work.topic(partitions, replication_factor)
        yield _point(partitions, "partition", loads.produce(work.servers, topic, count, partitions, KILOBYTE, acks))
        work.delete_topics()


def _connection_curve(work: Work, replication_factor: int, acks: str, records: int) -> Iterable[Sample]:
    count = work.count(records)
    for clients in MANY_CLIENTS:
        topic = work.topic(PARTITIONS, replication_factor)
        rate = loads.produce(work.servers, topic, count, PARTITIONS, KILOBYTE, acks, clients)
        yield _point(clients, "client", rate)


def _point(x: int, of_what: str, value: float) -> Sample:
    return Sample(f"{x:,} {of_what}{'s' if x > 1 else ''}", value)
