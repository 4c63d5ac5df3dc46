"""Uses Klamm's SDK or confluent-kafka as its documentation shows, and prints the records per second.

    python sdk_client.py produce|consume|iterate klamm|confluent-kafka SERVERS TOPIC COUNT PARTITIONS

`produce` first sends COUNT / 10 records that are not timed, and then COUNT. `consume` reads all of them.
`iterate` reads them too, and prints this process's processor time in microseconds per record.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from itertools import islice

VALUE = b"x" * 100
LINGER_MS = 5
POLLED_MAX = 5_000
QUEUE_FULL_MS = 10
"""By default, a confluent-kafka consumer whose queue was full sleeps for a second, even if the queue is empty again."""


def produce_with_klamm(servers: str, topic: str, count: int) -> float:
    from klamm.client import Producer

    with Producer(bootstrap_servers=servers, linger_ms=LINGER_MS) as producer:

        def send(records: int) -> None:
            for _ in range(records):
                producer.send(topic, VALUE)
            producer.flush()

        return _rate_after_warm_up(send, count)


def produce_with_confluent(servers: str, topic: str, count: int) -> float:
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": servers, "linger.ms": LINGER_MS, "enable.idempotence": True})

    def send(records: int) -> None:
        for _ in range(records):
            while True:
                try:
                    producer.produce(topic, VALUE)
                    break
                except BufferError:
                    producer.poll(0.1)
            producer.poll(0)
        assert producer.flush(120) == 0

    return _rate_after_warm_up(send, count)


def _rate_after_warm_up(send: Callable[[int], None], count: int) -> float:
    send(count // 10)
    began = time.monotonic()
    send(count)
    return count / (time.monotonic() - began)


def consume_with_klamm(servers: str, topic: str, count: int, partitions: int) -> float:
    from klamm.client import Consumer, TopicPartition

    assigned = [TopicPartition(topic, number) for number in range(partitions)]
    with Consumer(bootstrap_servers=servers, max_poll_records=POLLED_MAX, enable_auto_commit=False) as consumer:
        consumer.partitions_for_topic(topic)  # opens the connection
        began = time.monotonic()
        consumer.assign(assigned)
        consumer.seek_to_beginning(*assigned)
        got = size = 0
        while got < count:
            for records in consumer.poll(timeout_ms=1000).values():
                got += len(records)
                for record in records:
                    size += len(record.value)
        assert got == count, got
        return count / (time.monotonic() - began)


def iterate_with_klamm(servers: str, topic: str, count: int) -> float:
    from klamm.client import Consumer

    with Consumer(bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        consumer.partitions_for_topic(topic)  # opens the connection
        began = time.process_time()
        consumer.subscribe([topic])
        size = 0
        for record in islice(consumer, count):
            size += len(record.value)
        assert size == count * len(VALUE), size
        return count / (time.process_time() - began)


def consume_with_confluent(
    servers: str, topic: str, count: int, partitions: int, clock: Callable[[], float] = time.monotonic
) -> float:
    from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

    options = {"group.id": "sdk", "enable.auto.commit": False, "fetch.queue.backoff.ms": QUEUE_FULL_MS}
    consumer = Consumer({"bootstrap.servers": servers, **options})
    consumer.list_topics(topic, timeout=30)  # opens the connection
    began = clock()
    consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in range(partitions)])
    got = size = 0
    while got < count:
        for message in consumer.consume(min(POLLED_MAX, count - got), timeout=1.0):
            assert message.error() is None, message.error()
            got += 1
            size += len(message.value() or b"")
    rate = count / (clock() - began)
    consumer.close()
    return rate


def main(action: str, client: str, servers: str, topic: str, count: int, partitions: int) -> float:
    if action == "produce":
        return (produce_with_klamm if client == "klamm" else produce_with_confluent)(servers, topic, count)
    if action == "iterate" and client == "klamm":
        return 1e6 / iterate_with_klamm(servers, topic, count + count // 10)
    if action == "iterate":
        return 1e6 / consume_with_confluent(servers, topic, count + count // 10, partitions, time.process_time)
    consume = consume_with_klamm if client == "klamm" else consume_with_confluent
    return consume(servers, topic, count + count // 10, partitions)


if __name__ == "__main__":
    print(main(*sys.argv[1:5], *map(int, sys.argv[5:])))
