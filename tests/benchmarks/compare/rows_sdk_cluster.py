"""Rows for Klamm alone: its SDK against three brokers."""

from __future__ import annotations

import time
from collections.abc import Iterator
from statistics import median, quantiles
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.row import PARTITIONS, Sample, Work
from benchmarks.compare.rows_time import await_whole, kill_leaders
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition

RATE: Final = 500
ACK_SECONDS_MAX: Final = 60


def throughput(work: Work) -> Iterator[Sample]:
    """Topics of 6 partitions. One producer (linger 5 ms, batches of 256 KiB) sends 1,000,000 records of 100 B to one
    replica with acks=1, and 200,000 of 1 KB to three replicas with acks=all. The time runs from the first record to the
    last acknowledgement, and all records must be there. Then one consumer reads those of 1 KB from the beginning."""
    yield Sample("produce 100 B, RF 1, acks=1", _produce(work, work.topic(), work.count(1_000_000), 100, 1))
    topic, count = work.topic(PARTITIONS, 3), work.count(200_000)
    yield Sample("produce 1 KB, RF 3, acks=all", _produce(work, topic, count, 1000, -1))
    yield Sample("consume 1 KB", _consume(work, topic, count + 1))


def _produce(work: Work, topic: str, count: int, size: int, acks: int) -> float:
    value, servers = b"x" * size, work.local.bootstrap_servers
    with Producer(bootstrap_servers=servers, acks=acks, linger_ms=5, batch_size=256 * 1024) as producer:
        producer.send(topic, value).get(ACK_SECONDS_MAX)
        began = time.monotonic()
        for _ in range(count):
            producer.send(topic, value)
        producer.flush()
        seconds = time.monotonic() - began
    loads.check_count(work.servers, topic, PARTITIONS, count + 1)
    return count / seconds


def _consume(work: Work, topic: str, count: int) -> float:
    partitions = [TopicPartition(topic, number) for number in range(PARTITIONS)]
    with Consumer(bootstrap_servers=work.local.bootstrap_servers, max_poll_records=5000) as consumer:
        consumer.partitions_for_topic(topic)  # which connects it
        left, began = count, time.monotonic()
        consumer.assign(partitions)
        consumer.seek_to_beginning(*partitions)
        while left > 0:
            polled = consumer.poll(timeout_ms=1000 * ACK_SECONDS_MAX)
            if not polled:
                raise loads.ClientError(f"{left} of {count} records did not arrive")
            left -= sum(map(len, polled.values()))
        return count / (time.monotonic() - began)


def latency(work: Work) -> Iterator[Sample]:
    """A topic of one partition with 3 replicas. One producer sends 5,000 records of 100 B with acks=all, 500 per
    second, each after the acknowledgement of the one before. The time runs from the call to the acknowledgement."""
    topic, value, times_ms = work.topic(1, 3), b"x" * 100, []
    with Producer(bootstrap_servers=work.local.bootstrap_servers) as producer:
        producer.send(topic, value).get(ACK_SECONDS_MAX)
        due = time.monotonic()
        for _ in range(work.count(5000)):
            due += 1 / RATE
            time.sleep(max(0.0, due - time.monotonic()))
            began = time.monotonic()
            producer.send(topic, value).get(ACK_SECONDS_MAX)
            times_ms.append(1000 * (time.monotonic() - began))
    yield Sample("median", median(times_ms))
    yield Sample("99th percentile", quantiles(times_ms, n=100)[-1])


def new_topic(work: Work) -> Iterator[Sample]:
    """From the request to create a topic (1 partition, 3 replicas) to the acknowledgement of its first record, with
    clients that stay connected. This happens 20 times in each round."""
    servers = work.local.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        names = [f"new-{number}" for number in range(work.times(20))]
        for name in names:
            began = time.monotonic()
            admin.create_topics([NewTopic(name, 1, 3)])
            producer.send(name, b"record").get(ACK_SECONDS_MAX)
            yield Sample("create to first acked record", 1000 * (time.monotonic() - began))
        admin.delete_topics(names)


def failover(work: Work) -> Iterator[Sample]:
    """As row 8, with a producer of the SDK that has its default settings. Then the active controller is killed twice,
    and the time runs until the SDK's admin client has created a topic."""
    topic, servers = work.topic(3, 3), work.local.bootstrap_servers
    with Producer(bootstrap_servers=servers) as producer:

        def acked_record(partition: int) -> None:
            producer.send(topic, b"record", partition=partition).get(ACK_SECONDS_MAX)

        for seconds in kill_leaders(work, topic, acked_record):
            yield Sample("leader, to next acked record", seconds)
    with Admin(bootstrap_servers=servers) as admin:
        for number in range(2):
            admin.list_topics()  # which connects it
            active, began = work.cluster.active_controller(), time.monotonic()
            work.cluster.kill(active)
            admin.create_topics([NewTopic(f"{topic}-after-{number}", 1, 1)])
            yield Sample("active controller, to next created topic", time.monotonic() - began)
            work.cluster.start_node(active)
            await_whole(work, topic, 3)
