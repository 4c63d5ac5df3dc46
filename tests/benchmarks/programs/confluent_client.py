"""Produces or consumes as fast as confluent-kafka can.

    python confluent_client.py produce SERVERS TOPIC COUNT PARTITIONS SIZE ACKS
    python confluent_client.py consume SERVERS TOPIC FIRST_PARTITION END_PARTITION

Settings of the client can follow the addresses in SERVERS: `127.0.0.1:9092?security.protocol=ssl&...`.

The program prints "ready" and waits for a line. The producer then prints its seconds. The consumer prints when it began
and ended, by the monotonic clock that all processes share, and the number of its records.
"""

from __future__ import annotations

import sys
import time
from urllib.parse import parse_qsl

from confluent_kafka import Consumer, Producer, TopicPartition

PRODUCED_AT_ONCE = 1_000
TO_ONE_PARTITION = 20_000
"""This imitates a sticky partitioner, and avoids librdkafka's extra queue for records without a partition."""
QUEUED_MAX = 200_000
CONSUMED_AT_ONCE = 10_000
QUEUE_FULL_MS = 10
"""By default, a consumer whose queue was full sleeps for a second, even if the queue is empty again."""


def connection(servers: str) -> dict[str, str | int]:
    """Returns the settings with which confluent-kafka connects to these servers."""
    addresses, _, settings = servers.partition("?")
    return {"bootstrap.servers": addresses, **dict(parse_qsl(settings))}


def produce(servers: str, topic: str, count: int, partitions: int, size: int, acks: str) -> None:
    """Sends one record to connect, and then `count` records. The caller must check the end offsets."""
    options = {"delivery.report.only.error": True, "queue.buffering.max.messages": 2 * QUEUED_MAX, "log_level": 4}
    producer = Producer({**connection(servers), "acks": acks, **options})
    producer.produce(topic, b"warm")
    assert producer.flush(30) == 0
    at_once = min(PRODUCED_AT_ONCE, max(1, count // partitions))
    to_one_partition = max(at_once, min(TO_ONE_PARTITION, count // partitions) // at_once * at_once)
    batch = [{"value": b"x" * size}] * at_once
    began = _wait_for_start()
    for sent in range(0, count, at_once):
        while len(producer) > QUEUED_MAX:
            producer.poll(0.01)
        records = batch[: count - sent]
        assert producer.produce_batch(topic, records, partition=sent // to_one_partition % partitions) == len(records)
    assert producer.flush(120) == 0
    print(time.monotonic() - began)


def consume(servers: str, topic: str, first: int, end: int) -> None:
    """Reads all records of these partitions."""
    options = {"group.id": "reader", "enable.auto.commit": False, "fetch.queue.backoff.ms": QUEUE_FULL_MS}
    consumer = Consumer({**connection(servers), **options})
    partitions = [TopicPartition(topic, number, 0) for number in range(first, end)]
    left = count = sum(consumer.get_watermark_offsets(partition, timeout=30)[1] for partition in partitions)
    began, size = _wait_for_start(), 0
    consumer.assign(partitions)
    while left:
        for message in consumer.consume(min(CONSUMED_AT_ONCE, left), timeout=1.0):
            assert message.error() is None, message.error()
            size += len(message)  # a real program would look at each record, too
            left -= 1
    print(began, time.monotonic(), count)
    consumer.close()


def _wait_for_start() -> float:
    print("ready", flush=True)
    sys.stdin.readline()
    return time.monotonic()


if __name__ == "__main__":
    action, servers, topic, *rest = sys.argv[1:]
    if action == "consume":
        consume(servers, topic, *map(int, rest))
    else:
        produce(servers, topic, int(rest[0]), int(rest[1]), int(rest[2]), rest[3])
