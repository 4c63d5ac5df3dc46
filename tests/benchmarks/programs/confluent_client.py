"""Produces or consumes as fast as confluent-kafka can.

    python confluent_client.py produce SERVERS TOPIC COUNT PARTITIONS SIZE
    python confluent_client.py consume SERVERS TOPIC PARTITIONS

The producer prints "ready", waits for a line, and then prints its seconds. The consumer prints the number of
its records.
"""

import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

PRODUCED_AT_ONCE = 1_000
TO_ONE_PARTITION = 20_000
"""This imitates a sticky partitioner, and avoids librdkafka's extra queue for records without a partition."""
QUEUED_MAX = 200_000
CONSUMED_AT_ONCE = 10_000
QUEUE_FULL_MS = 10
"""By default, a consumer whose queue was full sleeps for a second, even if the queue is empty again."""


def produce(servers: str, topic: str, count: int, partitions: int, size: int) -> None:
    """Sends one record to connect, and then `count` records. The caller must check the end offsets."""
    options = {"delivery.report.only.error": True, "queue.buffering.max.messages": 2 * QUEUED_MAX, "log_level": 4}
    producer = Producer({"bootstrap.servers": servers, **options})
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


def consume(servers: str, topic: str, partition_count: int) -> None:
    """Reads all records of the topic."""
    options = {"group.id": "reader", "enable.auto.commit": False, "fetch.queue.backoff.ms": QUEUE_FULL_MS}
    consumer = Consumer({"bootstrap.servers": servers, **options})
    partitions = [TopicPartition(topic, number, 0) for number in range(partition_count)]
    left = count = sum(consumer.get_watermark_offsets(partition, timeout=30)[1] for partition in partitions)
    consumer.assign(partitions)
    while left:
        for message in consumer.consume(min(CONSUMED_AT_ONCE, left), timeout=1.0):
            assert message.error() is None, message.error()
            left -= 1
    print(count)
    consumer.close()


def _wait_for_start() -> float:
    print("ready", flush=True)
    sys.stdin.readline()
    return time.monotonic()


if __name__ == "__main__":
    action, servers, topic, *rest = sys.argv[1:]
    {"produce": produce, "consume": consume}[action](servers, topic, *map(int, rest))
