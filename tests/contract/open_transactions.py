"""Transactions that stay open while a test does something to the cluster, and the check of what became of them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from confluent_kafka import KafkaException, Producer
from harness.waiting import WAIT_S
from klamm.client import Admin, Consumer, NewTopic, TopicPartition
from klamm.client import Producer as KlammProducer
from klamm.deploy.local import LocalCluster

TOPIC: Final = "transferred"
_OPEN_MS_MAX: Final = 600_000
"""The cluster aborts none before the test gives up."""
_RECORDS: Final = 10
_CONFLUENT: Final = 0  # the partition of each client
_KLAMM: Final = 1


class OpenTransactions:
    """One of confluent-kafka and one of Klamm's own client at a time."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=self._servers) as admin:
            admin.create_topics([NewTopic(TOPIC, 2)])
        self._confluent = Producer(
            {
                "bootstrap.servers": cluster.kafka_bootstrap_servers,
                "transactional.id": "confluent",
                "transaction.timeout.ms": _OPEN_MS_MAX,
            }
        )
        self._confluent.init_transactions(WAIT_S)
        self._klamm = KlammProducer(
            bootstrap_servers=self._servers, transactional_id="klamm", transaction_timeout_ms=_OPEN_MS_MAX
        )
        self._committed: dict[int, list[bytes]] = {_CONFLUENT: [], _KLAMM: []}
        self._count = 0

    @contextmanager
    def one(self) -> Iterator[None]:
        """Begins a transaction with each client, and ends it after the block. Every third is aborted."""
        self._count += 1
        self._confluent.begin_transaction()
        self._klamm.begin_transaction()
        values = self._send("before")
        yield
        values += self._send("after")
        if self._count % 3:
            self._end(self._confluent.commit_transaction)
            self._klamm.commit_transaction()
            for committed in self._committed.values():
                committed += values
        else:
            self._end(self._confluent.abort_transaction)
            self._klamm.abort_transaction()

    def check(self) -> None:
        """Exactly what was committed is there, in its order. Ends the producers."""
        self._klamm.close()
        found: dict[int, list[bytes | None]] = {partition: [] for partition in self._committed}
        with Consumer(bootstrap_servers=self._servers, isolation_level="read_committed") as consumer:
            partitions = [TopicPartition(TOPIC, number) for number in found]
            consumer.assign(partitions)
            consumer.seek_to_beginning()
            ends = consumer.end_offsets(partitions)
            while any(consumer.position(partition) < ends[partition] for partition in partitions):
                for partition, records in consumer.poll(1000).items():
                    found[partition.partition] += [record.value for record in records]
        assert found == self._committed

    def _send(self, when: str) -> list[bytes]:
        """Returns once every record is in its log."""
        values = [f"{self._count} {when} {number}".encode() for number in range(_RECORDS)]
        errors = []
        for value in values:
            self._confluent.produce(
                TOPIC, value, partition=_CONFLUENT, on_delivery=lambda error, _: errors.append(error)
            )
        futures = [self._klamm.send(TOPIC, value, partition=_KLAMM) for value in values]
        assert self._confluent.flush(WAIT_S) == 0
        assert errors == [None] * len(values)
        for future in futures:
            future.get(timeout=WAIT_S)
        return values

    @staticmethod
    def _end(call: Callable[[float], object]) -> None:
        """Commits or aborts. librdkafka leaves it to its user to go on after a retriable error."""
        while True:
            try:
                call(WAIT_S)
                return
            except KafkaException as error:
                if not error.args[0].retriable():
                    raise
