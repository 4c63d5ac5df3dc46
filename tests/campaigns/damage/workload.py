"""Writes through confluent-kafka, remembers what was acknowledged, and compares that with what each replica serves."""

import time
from collections import defaultdict
from random import Random
from typing import Any, Final, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from campaigns.cluster.cluster import Cluster
from campaigns.workload import Options, Report, Workload

PLAIN: Final = "orders"
TRANSACTIONAL: Final = "payments"
COMPACTED: Final = "prices"
LARGE: Final = "invoices"
"""It has one segment, which grows enough to be summarized. So a start after a kill trusts its front."""
PARTITIONS: Final = ((PLAIN, 0), (PLAIN, 1), (PLAIN, 2), (TRANSACTIONAL, 0), (COMPACTED, 0), (LARGE, 0))
GROUP: Final = "billing"
WAIT_SECONDS_MAX: Final = 90

_SMALL_SEGMENTS: Final = {"segment.bytes": "32768", "index.interval.bytes": "2048"}
_COMPACTION: Final = {"cleanup.policy": "compact", "delete.retention.ms": "1000", "min.cleanable.dirty.ratio": "0.1"}
_KEYS: Final = 150


class Record(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None


class DamageWorkload(Workload):
    """Writes to a plain topic, two transactional ones, and one that is also compacted, and commits an offset.

    It has no clients in the background. The fault and the checker call `write` and `check` between their steps.
    """

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        super().__init__(cluster, options, report)
        self._settings = {
            "bootstrap.servers": cluster.layout.kafka_bootstrap_servers,
            "log_level": 0,
            "reconnect.backoff.ms": 20,
            "reconnect.backoff.max.ms": 200,
            "retry.backoff.ms": 20,
            "retry.backoff.max.ms": 200,
        }
        self.random = Random(options.seed)
        self._committed: dict[tuple[str, int], list[Record]] = defaultdict(list)
        self._group_offset = 0

    def start(self) -> None:
        admin = AdminClient(self._settings)
        topics = [
            NewTopic(PLAIN, 3, 3, config=_SMALL_SEGMENTS),
            NewTopic(TRANSACTIONAL, 1, 3, config=_SMALL_SEGMENTS),
            NewTopic(COMPACTED, 1, 3, config=_SMALL_SEGMENTS | _COMPACTION),
            NewTopic(LARGE, 1, 3),
        ]
        for future in admin.create_topics(topics).values():
            future.result(WAIT_SECONDS_MAX)
        self.write()

    def write(self) -> None:
        """Adds some hundreds of records. :raises AssertionError: one was not acknowledged."""
        random = self.random
        settings = {**self._settings, "batch.num.messages": 10, "linger.ms": 1, "enable.idempotence": True}
        self._commit(self._send(Producer(settings), [(PLAIN, number % 3, None) for number in range(300)]))
        transactional = {**settings, "transactional.id": "cashier", "transaction.timeout.ms": 300_000}
        producer = Producer(transactional)
        producer.init_transactions(WAIT_SECONDS_MAX)
        for commits in (True, False, random.random() < 0.5, True):
            producer.begin_transaction()
            prices = [(COMPACTED, 0, b"%d" % random.randrange(_KEYS)) for _ in range(40)]
            sent = self._send(producer, [*prices, *[(TRANSACTIONAL, 0, None)] * 30, *[(LARGE, 0, None)] * 3])
            if commits:
                producer.commit_transaction(WAIT_SECONDS_MAX)
                self._commit(sent)
            else:
                producer.abort_transaction(WAIT_SECONDS_MAX)
        # This waits until the last transaction is complete. Otherwise a new coordinator could repeat its markers after
        # the broker that a round spares has stopped, and the round would destroy their only copies.
        Producer(transactional).init_transactions(WAIT_SECONDS_MAX)
        self._group_offset += 1
        consumer = self._consumer()
        consumer.commit(offsets=[TopicPartition(PLAIN, 0, self._group_offset)], asynchronous=False)
        consumer.close()

    def check(self, rack: str | None = None) -> None:
        """Reads everything with read_committed, from the leaders or from the replicas in a rack.

        :raises AssertionError: it is not what was acknowledged.
        """
        consumer = self._consumer(**({} if rack is None else {"client.rack": rack}))
        try:
            read = self._read(consumer)
            (committed,) = consumer.committed([TopicPartition(PLAIN, 0)], WAIT_SECONDS_MAX)
        finally:
            consumer.close()
        for (topic, number), expected in self._committed.items():
            if text := difference(expected, read[topic, number], compacted=topic == COMPACTED):
                raise AssertionError(f"{topic}-{number}, read from {rack or 'the leader'}: {text}")
        if committed.offset != self._group_offset:
            raise AssertionError(
                f"the group has committed {self._group_offset}, but the coordinator reports {committed.offset}"
            )

    def _consumer(self, **settings: str) -> Consumer:
        reading = {"enable.partition.eof": True, "check.crcs": True, "auto.offset.reset": "error"}
        group = {"group.id": GROUP, "enable.auto.commit": False}
        return Consumer({**self._settings, **reading, **group, "fetch.wait.max.ms": 20, **settings})

    def _read(self, consumer: Consumer) -> dict[tuple[str, int], list[Record]]:
        """Reads at least to the last acknowledged record, which a follower may only serve a little later."""
        consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in PARTITIONS])
        read: dict[tuple[str, int], list[Record]] = defaultdict(list)
        unfinished, errors = set(PARTITIONS), set()
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while unfinished:
            if time.monotonic() > deadline:
                last = {each: read[each][-1].offset if read[each] else None for each in unfinished}
                raise AssertionError(f"a reader is stuck after the offsets {last}; its errors: {errors or 'none'}")
            for message in consumer.consume(10_000, 0.02):
                partition, error = (message.topic(), message.partition()), message.error()
                if error is None:
                    read[partition].append(Record(message.offset(), message.key(), message.value()))
                elif error.code() != KafkaError._PARTITION_EOF:
                    errors.add(error.name())
                elif message.offset() > self._committed[partition][-1].offset:
                    unfinished.discard(partition)
        return read

    def _send(self, producer: Producer, places: list[tuple[str, int, bytes | None]]) -> list[Any]:
        outcomes: list[Any] = []
        for topic, number, key in places:
            size = 20_000 if topic == LARGE else 200
            value = None if key and self.random.random() < 0.15 else self.random.randbytes(size)
            producer.produce(topic, value, key, number, on_delivery=lambda *outcome: outcomes.append(outcome))
        unanswered = producer.flush(WAIT_SECONDS_MAX)
        errors = {f"{message.topic()}-{message.partition()} {error.name()}" for error, message in outcomes if error}
        if unanswered or errors:
            raise AssertionError(f"writes fail: {unanswered} have no response; errors: {errors or 'none'}")
        return [message for _, message in outcomes]

    def _commit(self, messages: list[Any]) -> None:
        self.report.counts["records"] += len(messages)
        for message in messages:
            record = Record(message.offset(), message.key(), message.value())
            self._committed[message.topic(), message.partition()].append(record)


def difference(expected: list[Record], read: list[Record], *, compacted: bool) -> str:
    """Says how `read` differs from what was acknowledged, or returns "".

    Compaction may remove all but the last record of a key. If that is a tombstone, it may go with the others.
    """
    if wrong := sorted(set(read) - set(expected), key=lambda record: record.offset):
        return f"{len(wrong)} records were not acknowledged like this, the first at offset {wrong[0].offset}"
    if [record.offset for record in read] != sorted({record.offset for record in read}):
        return "records are repeated or out of order"
    if compacted:
        wanted, got = _values(expected), _values(read)
        keys = sorted(key for key in wanted.keys() | got.keys() if wanted.get(key) != got.get(key))
        return f"{len(keys)} keys have a wrong value, such as {keys[0]!r}" if keys else ""
    lost = sorted(record.offset for record in set(expected) - set(read))
    return f"{len(lost)} records are missing, the first at offset {lost[0]}" if lost else ""


def _values(records: list[Record]) -> dict[bytes, bytes]:
    last = {record.key or b"": record.value for record in records}
    return {key: value for key, value in last.items() if value is not None}
