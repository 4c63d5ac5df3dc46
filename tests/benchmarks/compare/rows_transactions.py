"""Rows 13 to 15: transactions."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.row import Sample, Work
from contract.kafka_tools import KafkaTools

CLIENT: Final = loads.BENCHMARKS / "compare" / "transactions_client.py"
JAVA_CLIENT: Final = CLIENT.with_name("TransactionsClient.java")
PARTITIONS: Final = 3
SIZES: Final = ((1, 300), (10, 300), (1000, 100))
"""Records in a transaction, and how many transactions."""


def transactions(work: Work) -> Iterator[Sample]:
    """Three brokers, a topic of 3 partitions with 3 replicas. One producer with default settings commits one
    transaction after another: 300 with 1 record of 100 B each, 300 with 10, and 100 with 1,000. First
    confluent-kafka, then the Java client, which speaks a newer version of the protocol (KIP-890). Some transactions
    before these do not count. `__transaction_state` has three replicas in both systems. At the end, a consumer with
    read_committed must get every record once."""
    for records, transaction_count in SIZES:
        count = max(20, round(transaction_count * work.scale))
        for client, run in (("confluent-kafka", _run_python), ("Java", _run_java)):
            topic = work.topic(PARTITIONS, 3)
            rate, sent = run(work.servers, topic, PARTITIONS, count, records)
            _check_committed(work, topic, sent)
            yield Sample(f"{records:,} record{'s' * (records > 1)}, {client}", rate)


def _run_python(*arguments: object) -> list[float]:
    return loads.run(CLIENT, "count", *arguments)


def _run_java(*arguments: object) -> list[float]:
    """:raises ClientError: it failed. :raises NoKafkaToolsError: there is no Java, or there are no jars."""
    command = ["java", "-cp", KafkaTools().class_path, str(JAVA_CLIENT), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=loads.CLIENT_SECONDS_MAX)
    if done.returncode != 0:
        raise loads.ClientError(f"the Java client failed: {done.stderr[-1500:]}")
    return [float(word) for word in done.stdout.splitlines()[-1].split()]


def _check_committed(work: Work, topic: str, sent: float) -> None:
    """:raises ClientError: a consumer with read_committed gets fewer or more records."""
    (found,) = loads.run(CLIENT, "read", work.servers, topic, PARTITIONS)
    if found != sent:
        raise loads.ClientError(f"{topic} has {found:.0f} committed records, {sent:.0f} were committed")


def commit_to_visible(work: Work) -> Iterator[Sample]:
    """As row 13, with confluent-kafka alone and 1 record in each of 500 transactions. The time runs from the call that
    commits until a consumer with `isolation.level=read_committed`, which waits in another thread, has the record."""
    count = max(50, round(500 * work.scale))
    median, high = loads.run(CLIENT, "visible", work.servers, work.topic(PARTITIONS, 3), PARTITIONS, count)
    yield Sample("median", median)
    yield Sample("99th percentile", high)


def timed_transactions(work: Work) -> Iterator[Sample]:
    """As row 13, with confluent-kafka alone, which sends records as fast as it can for 10 s and commits every 100 ms:
    first records of 100 B, then of 1 KB. With the small ones, most of the processor time is the client's."""
    for size, name in ((100, "100 B"), (1000, "1 KB")):
        topic, seconds = work.topic(PARTITIONS, 3), max(2, round(10 * work.scale))
        rate, sent = loads.run(CLIENT, "timed", work.servers, topic, PARTITIONS, seconds, 100, size)
        _check_committed(work, topic, sent)
        yield Sample(name, rate)
