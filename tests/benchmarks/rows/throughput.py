"""Rows that measure how many records per second Python clients produce and consume."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from benchmarks import loads
from benchmarks.row import KILOBYTE, PARTITIONS, RATE, Sample, Work


def produce(work: Work) -> Iterator[Sample]:
    """One broker, a topic of 6 partitions. One confluent-kafka producer in its own process, with default settings
    except acks=1, sends 600,000 records of 100 B, then 200,000 of 1 KB. It fills one partition after another, 20,000
    records at a time. The time runs from the first record to the last acknowledgement; one earlier record has opened
    the connection. At the end, the end offsets must add up to at least the number of records sent."""
    for size, records, name in ((100, 600_000, "100 B"), (KILOBYTE, 200_000, "1 KB")):
        yield Sample(name, loads.produce(work.servers, work.topic(), work.count(records), PARTITIONS, size, "1"), RATE)


def produce_replicated(work: Work) -> Iterator[Sample]:
    """Three brokers, a topic of 6 partitions with 3 replicas. As the row "produce", but with acks=all: 400,000 records
    of 100 B, 150,000 of 1 KB and 20,000 of 10 KB."""
    for size, records, name in ((100, 400_000, "100 B"), (KILOBYTE, 150_000, "1 KB"), (10 * KILOBYTE, 20_000, "10 KB")):
        topic, count = work.topic(PARTITIONS, 3), work.count(records)
        yield Sample(name, loads.produce(work.servers, topic, count, PARTITIONS, size, "all"), RATE)


def produce_over_tls(work: Work) -> Iterator[Sample]:
    """As the row "produce-replicated", but clients connect with TLS 1.3. Both systems have the same kind of certificate
    (EC, P-256). The nodes talk to each other without TLS."""
    yield from produce_replicated(work)


def consume(work: Work) -> Iterator[Sample]:
    """One broker, a topic of 6 partitions with 300,000 records of 1 KB. They have just been written, so they are in the
    page cache. The confluent-kafka consumers have default settings, except that they fetch again 10 ms after their
    queue was full: with the default of one second, the row would mostly measure how long they sleep, above all with a
    fast broker. They read all partitions from the beginning: first one process, then three processes that start
    together and have two partitions each. The time runs from the first assignment to the last record, and all records
    must arrive. Each round does this three times, because the results vary a lot."""
    topic, count = work.topic(), work.count(300_000)
    loads.produce(work.servers, topic, count, PARTITIONS, KILOBYTE, "1")
    for processes, name in ((1, "1 consumer"), (3, "3 consumers")) * work.times(3):
        yield Sample(name, loads.consume(work.servers, topic, count + 1, PARTITIONS, processes), RATE)


def consume_from_many_partitions(work: Work) -> Iterator[Sample]:
    """As the row "consume" with one consumer: 60,000 records of 1 KB from topics of 1, 10, 100 and 1,000 partitions."""
    count = work.count(60_000)
    for partitions in (1, 10, 100, 1000):
        topic = work.topic(partitions)
        loads.produce(work.servers, topic, count, partitions, KILOBYTE, "1")
        name = f"{partitions:,} partition{'s' * (partitions > 1)}"
        yield Sample(name, loads.consume(work.servers, topic, count + 1, partitions), RATE)
        work.delete_topics()


def transactions(work: Work) -> Iterator[Sample]:
    """Three brokers, a topic of 3 partitions with 3 replicas. One confluent-kafka producer sends records as fast as it
    can for 10 s and commits every 100 ms: first records of 100 B, then of 1 KB. With the small ones, most of the
    processor time is the client's. `__transaction_state` has three replicas in both systems. At the end, a consumer
    with read_committed must get exactly the committed records."""
    for size, name in ((100, "100 B"), (KILOBYTE, "1 KB")):
        where = (work.servers, work.topic(3, 3), 3)
        rate, sent = loads.run(loads.program("transactions_client", "produce", *where, work.times(10), size))
        (found,) = loads.run(loads.program("transactions_client", "count", *where))
        if found != sent:
            raise loads.ClientError(f"a consumer got {found:.0f} records, {sent:.0f} were committed")
        yield Sample(name, rate, RATE)


def sdk(work: Work) -> Iterator[Sample]:
    """One broker, 6 partitions, 500,000 records of 100 B. In the figures "produce" and "consume", Klamm's SDK talks
    gRPC to Klamm, and confluent-kafka talks to Apache Kafka. The other two figures are those of confluent-kafka with
    Klamm. Each client runs in its own process and is used as its documentation shows. Produce: one call of send
    (produce) per record and a flush at the end, with acks=all, idempotence and a linger of 5 ms, and otherwise default
    settings. Consume: polls of up to 5,000 records from all partitions from the beginning, by a consumer that has
    talked to the broker before. confluent-kafka fetches again 10 ms after its queue was full, as in the row "consume".
    Before the measured records, each client sends a tenth as many. All records must be there and be read."""
    if work.side.python is None:
        yield from _client_rates(work, "confluent-kafka", work.servers, None, "")
    else:
        yield from _client_rates(work, "klamm", work.klamm.sdk_servers, work.python, "")
        yield from _client_rates(work, "confluent-kafka", work.servers, None, " with confluent-kafka")


def sdk_consumer(work: Work) -> Iterator[Sample]:
    """One broker, 6 partitions, 550,000 records of 100 B that confluent-kafka has written. A `for` loop over Klamm's
    consumer with default settings reads the value of each, and then confluent-kafka does so with `consume`, 5,000
    records at a time. Each runs three times, in a process of its own. The time is the processor time of all threads."""
    topic, count = work.topic(), work.count(500_000)

    def run(action: str, client: str, servers: str) -> float:
        command = loads.program("sdk_client", action, client, servers, topic, count, PARTITIONS, python=work.python)
        return loads.run(command)[0]

    loads.run(loads.program("sdk_client", "produce", "confluent-kafka", work.servers, topic, count, PARTITIONS))
    for _ in range(3):
        ours, theirs = run("iterate", "klamm", work.klamm.sdk_servers), run("iterate", "confluent-kafka", work.servers)
        yield Sample("processor time", ours, "µs/record")
        yield Sample("processor time of confluent-kafka", theirs, "µs/record")
        yield Sample("ratio", ours / theirs, "times")


def _client_rates(work: Work, client: str, servers: str, python: Path | None, suffix: str) -> Iterator[Sample]:
    topic, count = work.topic(), work.count(500_000)
    for action in ("produce", "consume"):
        (rate,) = loads.run(
            loads.program("sdk_client", action, client, servers, topic, count, PARTITIONS, python=python)
        )
        yield Sample(action + suffix, rate, RATE)
    loads.check_count(work.servers, topic, PARTITIONS, count + count // 10)
