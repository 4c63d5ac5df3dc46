"""Uses transactions with confluent-kafka. The records go to all partitions in turn.

    python transactions_client.py produce SERVERS TOPIC PARTITIONS SECONDS RECORD_SIZE
    python transactions_client.py count SERVERS TOPIC PARTITIONS
    python transactions_client.py latency SERVERS TOPIC PARTITIONS TRANSACTIONS

The program prints what the function of that name returns.
"""

from __future__ import annotations

import sys
import threading
import time
import uuid

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

TRANSACTION_SECONDS = 0.1
WARM_UP_TRANSACTIONS = 30
TIMEOUT_SECONDS = 60.0
QUEUED_MAX = 100_000


class TransactionalProducer:
    """A producer with default settings, except for the size of its queue."""

    def __init__(self, servers: str, topic: str, partitions: int) -> None:
        self._topic = topic
        self._partitions = partitions
        self._turns = 0
        self.sent = 0
        self._producer = Producer(
            {
                "bootstrap.servers": servers,
                "transactional.id": uuid.uuid4().hex,
                "queue.buffering.max.messages": 2 * QUEUED_MAX,
                "log_level": 4,
            }
        )
        self._producer.init_transactions(TIMEOUT_SECONDS)

    def begin(self) -> None:
        self._producer.begin_transaction()

    def send(self, count: int, value: bytes) -> None:
        """Sends records to the next partition."""
        partition = self._turns % self._partitions
        self._turns += 1
        self.sent += count
        while len(self._producer) > QUEUED_MAX:
            self._producer.poll(0.01)
        batch = [{"value": value}] * count
        assert self._producer.produce_batch(self._topic, batch, partition=partition) == count

    def commit(self) -> None:
        self._producer.commit_transaction(TIMEOUT_SECONDS)


def produce(servers: str, topic: str, partitions: int, seconds: int, record_size: int) -> tuple[float, int]:
    """Sends as fast as it can. Returns the records per second after the first second, and the number of all records."""
    producer, value = TransactionalProducer(servers, topic, partitions), b"x" * record_size
    _send_for(producer, 1, value)
    before, began = producer.sent, time.monotonic()
    _send_for(producer, seconds, value)
    return (producer.sent - before) / (time.monotonic() - began), producer.sent


def _send_for(producer: TransactionalProducer, seconds: int, value: bytes) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        commit_at = time.monotonic() + TRANSACTION_SECONDS
        producer.begin()
        while time.monotonic() < commit_at:
            producer.send(1000, value)
        producer.commit()


def count(servers: str, topic: str, partitions: int) -> tuple[int]:
    """Returns the number of records that a consumer with read_committed gets."""
    consumer = _consumer(servers, {"enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, number, 0) for number in range(partitions)])
    records, ended = 0, 0
    while ended < partitions:
        for message in consumer.consume(10_000, timeout=1.0):
            error = message.error()
            assert error is None or error.code() == KafkaError._PARTITION_EOF, error
            records, ended = records + (error is None), ended + (error is not None)
    consumer.close()
    return (records,)


def _consumer(servers: str, settings: dict[str, object]) -> Consumer:
    committed = {"isolation.level": "read_committed", "enable.auto.commit": False, "group.id": "committed"}
    return Consumer({"bootstrap.servers": servers, **committed, **settings})


def latency(servers: str, topic: str, partitions: int, transactions: int) -> tuple[float, float]:
    """Returns the median and the 99th percentile of the milliseconds from a commit until a consumer has its record."""
    consumer = _consumer(servers, {})
    consumer.assign([TopicPartition(topic, number, 0) for number in range(partitions)])
    arrived: dict[int, float] = {}
    arrival = threading.Condition()

    def read() -> None:
        while len(arrived) < WARM_UP_TRANSACTIONS + transactions:
            message = consumer.poll(1.0)
            if message is not None:
                assert message.error() is None, message.error()
                with arrival:
                    arrived[int(message.value() or b"-1")] = time.monotonic()
                    arrival.notify()

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    producer = TransactionalProducer(servers, topic, partitions)
    took = []
    for number in range(WARM_UP_TRANSACTIONS + transactions):
        producer.begin()
        producer.send(1, b"%d" % number)
        began = time.monotonic()
        producer.commit()
        with arrival:
            assert arrival.wait_for(lambda number=number: number in arrived, TIMEOUT_SECONDS), (
                f"{number} did not arrive"
            )
        took.append((arrived[number] - began) * 1000)
    reader.join()
    consumer.close()
    ordered = sorted(took[WARM_UP_TRANSACTIONS:])
    return ordered[len(ordered) // 2], ordered[min(len(ordered) - 1, len(ordered) * 99 // 100)]


if __name__ == "__main__":
    action, servers, topic, *numbers = sys.argv[1:]
    print(*{"produce": produce, "count": count, "latency": latency}[action](servers, topic, *map(int, numbers)))
