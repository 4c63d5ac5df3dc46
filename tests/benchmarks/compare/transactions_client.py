"""A transactional producer in a process of its own, with confluent-kafka, for the comparison's rows on transactions.

python transactions_client.py count SERVERS TOPIC PARTITIONS TRANSACTIONS RECORDS
python transactions_client.py timed SERVERS TOPIC PARTITIONS SECONDS DURATION_MS RECORD_BYTES
python transactions_client.py visible SERVERS TOPIC PARTITIONS TRANSACTIONS
python transactions_client.py read SERVERS TOPIC PARTITIONS

Records go to all partitions in turn, and have 100 B unless told. `count` commits that many transactions of that many
records, one after another, and prints how many it committed per second. `timed` sends as fast as it can, commits each
DURATION_MS, and prints how many records it committed per second. Both then print how many records they committed in
all; `read` prints how many a consumer with read_committed gets.

`visible` sends one record in each transaction, and a consumer with read_committed waits for it: median and 99th
percentile in ms, from the call that commits until the consumer has the record.
"""

from __future__ import annotations

import sys
import threading
import time
import uuid

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

VALUE = b"x" * 100
WARM_UP_TRANSACTIONS = 30
PATIENCE_SECONDS = 60.0
QUEUED_MAX = 100_000


class TransactionalProducer:
    """One producer with default settings, but for the queue's size."""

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
        self._producer.init_transactions(PATIENCE_SECONDS)

    def begin(self) -> None:
        self._producer.begin_transaction()

    def send(self, count: int, value: bytes = VALUE) -> None:
        """All to one partition, the next one each time."""
        partition = self._turns % self._partitions
        self._turns += 1
        self.sent += count
        while len(self._producer) > QUEUED_MAX:
            self._producer.poll(0.01)
        batch = [{"value": value}] * count
        assert self._producer.produce_batch(self._topic, batch, partition=partition) == count

    def commit(self) -> None:
        self._producer.commit_transaction(PATIENCE_SECONDS)


def count(producer: TransactionalProducer, transactions: int, records: int) -> float:
    """Transactions per second."""
    for _ in range(WARM_UP_TRANSACTIONS):
        _transaction(producer, records)
    began = time.monotonic()
    for _ in range(transactions):
        _transaction(producer, records)
    return transactions / (time.monotonic() - began)


def _transaction(producer: TransactionalProducer, records: int) -> None:
    producer.begin()
    for _ in range(min(records, 10)):
        producer.send(max(1, records // 10))
    producer.commit()


def timed(producer: TransactionalProducer, seconds: int, duration_ms: int, record_bytes: int) -> float:
    """Records per second, after a first second that does not count."""
    value = b"x" * record_bytes
    _send_timed(producer, 1, duration_ms, value)
    before, began = producer.sent, time.monotonic()
    _send_timed(producer, seconds, duration_ms, value)
    return (producer.sent - before) / (time.monotonic() - began)


def _send_timed(producer: TransactionalProducer, seconds: int, duration_ms: int, value: bytes) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        commit_at = time.monotonic() + duration_ms / 1000
        producer.begin()
        while time.monotonic() < commit_at:
            producer.send(1000, value)
        producer.commit()


def read(servers: str, topic: str, partitions: int) -> int:
    """How many records are committed, from the beginning of the topic to its end."""
    consumer = _consumer(servers, {"enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, number, 0) for number in range(partitions)])
    records, ended = 0, 0
    while ended < partitions:
        for message in consumer.consume(10_000, timeout=1.0):
            error = message.error()
            assert error is None or error.code() == KafkaError._PARTITION_EOF, error
            records, ended = records + (error is None), ended + (error is not None)
    consumer.close()
    return records


def _consumer(servers: str, settings: dict[str, object]) -> Consumer:
    committed = {"isolation.level": "read_committed", "enable.auto.commit": False, "group.id": "committed"}
    return Consumer({"bootstrap.servers": servers, **committed, **settings})


def visible(servers: str, topic: str, partitions: int, transactions: int) -> tuple[float, float]:
    """In ms; see the module."""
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
            assert arrival.wait_for(lambda number=number: number in arrived, PATIENCE_SECONDS), (
                f"{number} did not arrive"
            )
        took.append((arrived[number] - began) * 1000)
    reader.join()
    consumer.close()
    ordered = sorted(took[WARM_UP_TRANSACTIONS:])
    return ordered[len(ordered) // 2], ordered[min(len(ordered) - 1, len(ordered) * 99 // 100)]


def main() -> None:
    """What the first argument says."""
    what, servers, topic, partitions, *rest = sys.argv[1:]
    numbers = [int(word) for word in rest]
    if what == "visible":
        print(*visible(servers, topic, int(partitions), *numbers))
    elif what == "read":
        print(read(servers, topic, int(partitions)))
    else:
        producer = TransactionalProducer(servers, topic, int(partitions))
        print((timed if what == "timed" else count)(producer, *numbers), producer.sent)


if __name__ == "__main__":
    main()
