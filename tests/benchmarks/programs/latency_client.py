"""The producer and the consumer of the row "latency", with confluent-kafka.

    python latency_client.py send|receive SERVERS TOPIC COUNT RATE

Each prints "ready" and waits for a line. A record contains the time at which it was handed to the producer, by the
monotonic clock that all processes share. The records of the first second do not count. The consumer prints the median,
the 99th and the 99.9th percentile of the COUNT records after them, in milliseconds.
"""

from __future__ import annotations

import struct
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

PADDING = b"x" * 92
TIMEOUT_SECONDS = 30.0


def send(servers: str, topic: str, count: int, rate: int) -> None:
    """Sends records at a fixed rate. If it falls behind, it catches up without a pause."""
    failures: list[object] = []
    producer = Producer(
        {
            "bootstrap.servers": servers,
            "acks": "all",
            "linger.ms": 0,
            "max.in.flight": 5,
            "on_delivery": lambda error, _: failures.append(error) if error is not None else None,
        }
    )
    producer.list_topics(topic, timeout=30)
    _wait_for_start()
    due = time.monotonic()
    for _ in range(count + rate):
        due += 1 / rate
        while (early := due - time.monotonic()) > 0:
            producer.poll(0)
            time.sleep(min(early, 0.001))
        producer.produce(topic, struct.pack(">q", time.monotonic_ns()) + PADDING, partition=0)
        producer.poll(0)
    assert producer.flush(TIMEOUT_SECONDS) == 0
    assert not failures, failures[:3]
    print(count + rate)


def receive(servers: str, topic: str, count: int, rate: int) -> None:
    """Reads all records, and notes how old each one is."""
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "latency", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    consumer.poll(0.5)
    _wait_for_start()
    took: list[int] = []
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while len(took) < count + rate:
        message = consumer.poll(1.0)
        now = time.monotonic_ns()
        assert now / 1e9 < deadline, f"{len(took)} records arrived"
        if message is not None:
            assert message.error() is None, message.error()
            (at,) = struct.unpack_from(">q", message.value() or b"")
            took.append(now - at)
            deadline = now / 1e9 + TIMEOUT_SECONDS
    consumer.close()
    ordered = sorted(took[rate:])
    print(*(ordered[min(count - 1, int(fraction * count))] / 1e6 for fraction in (0.5, 0.99, 0.999)))


def _wait_for_start() -> None:
    print("ready", flush=True)
    sys.stdin.readline()


if __name__ == "__main__":
    role, servers, topic, *numbers = sys.argv[1:]
    {"send": send, "receive": receive}[role](servers, topic, *map(int, numbers))
