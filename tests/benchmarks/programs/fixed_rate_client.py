"""The producer and the consumer of the rows in rows/tail_latency.py, with confluent-kafka.

    python fixed_rate_client.py send|receive SERVERS TOPIC COUNT RATE

Each prints "ready" and waits for a line. A record contains the time at which it was due, by the monotonic clock that
all processes share, so a late send does not hide a stall. COUNT records count, after those of the first second.
The producer prints its own longest delay. The consumer prints the median, the 99th and the 99.9th percentile of the
records' ages, and then the median of each second's highest age. All are in milliseconds.
"""

import itertools
import random
import statistics
import struct
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

DUE = struct.Struct("d")
PADDING = random.Random(1).randbytes(1000 - DUE.size)
TICKS_PER_SECOND = 1000
TIMEOUT_SECONDS = 60.0


def send(connection: dict[str, str], topic: str, count: int, rate: int) -> None:
    """Sends the records that are due once a millisecond. `rate` must be a multiple of 1,000."""
    failures: list[object] = []
    producer = Producer(
        {
            **connection,
            "enable.idempotence": True,
            "linger.ms": 1,
            "queue.buffering.max.messages": 0,
            "delivery.report.only.error": True,
            "on_delivery": lambda error, _: failures.append(error),
        }
    )
    producer.produce(topic, b"")  # connects, and gets a producer id
    assert producer.flush(TIMEOUT_SECONDS) == 0
    _wait_for_start()
    began = time.monotonic()
    records_per_tick = rate // TICKS_PER_SECOND
    delays = []
    for tick in range((count + rate) // records_per_tick):
        due = began + tick / TICKS_PER_SECOND
        if (early := due - time.monotonic()) > 0:
            time.sleep(early)
        delays.append(time.monotonic() - due)
        for _ in range(records_per_tick):
            producer.produce(topic, DUE.pack(due) + PADDING)
    assert producer.flush(TIMEOUT_SECONDS) == 0
    assert not failures, failures[:3]
    print(1000 * max(delays[TICKS_PER_SECOND:]))


def receive(connection: dict[str, str], topic: str, count: int, rate: int) -> None:
    """Reads all new records, and notes how old each one is."""
    consumer = Consumer({**connection, "group.id": "tail", "enable.auto.commit": False, "fetch.queue.backoff.ms": 1})
    numbers = consumer.list_topics(topic, TIMEOUT_SECONDS).topics[topic].partitions
    partitions = [TopicPartition(topic, number) for number in numbers]
    for partition in partitions:
        _, partition.offset = consumer.get_watermark_offsets(partition, TIMEOUT_SECONDS)
    consumer.assign(partitions)
    _wait_for_start()
    arrivals: list[tuple[float, float]] = []
    while len(arrivals) < count + rate:
        message = consumer.poll(TIMEOUT_SECONDS)
        assert message is not None, f"only {len(arrivals)} records arrived"
        assert message.error() is None, message.error()
        if value := message.value():
            (due,) = DUE.unpack_from(value)
            arrivals.append((due, time.monotonic()))
    consumer.close()
    ages = [1000 * (arrived - due) for due, arrived in sorted(arrivals)[rate:]]
    usual_peak = statistics.median(map(max, itertools.batched(ages, rate, strict=False)))
    ages.sort()
    print(*(ages[min(count - 1, int(fraction * count))] for fraction in (0.5, 0.99, 0.999)), usual_peak)


def _wait_for_start() -> None:
    print("ready", flush=True)
    sys.stdin.readline()


if __name__ == "__main__":
    role, servers, topic, *numbers = sys.argv[1:]
    connection = {"bootstrap.servers": servers, "socket.nagle.disable": "true"}
    {"send": send, "receive": receive}[role](connection, topic, *map(int, numbers))
