"""For tests of `klamm migrate`. The source is used only through confluent-kafka, so it can be Klamm or Apache Kafka."""

import subprocess
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from typing import Any, Final

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from harness.klamm_command import run_klamm
from harness.librdkafka import FREQUENT_METADATA
from harness.waiting import WAIT_S, wait_for

TRANSACTION_TIMEOUT_MS: Final = 600_000
"""Tests keep a transaction open during several commands, which can outlast the default minute on a busy machine."""
COORDINATOR_IS_STARTING: Final = (
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
)
COMPACTS_AT_ONCE: Final = {
    "cleanup.policy": "compact",
    "segment.ms": "100",
    "min.cleanable.dirty.ratio": "0",
    "delete.retention.ms": "0",
}


def migrate(*words: str, source: str | None, target: str, exit_code: int = 0) -> subprocess.CompletedProcess[str]:
    """Runs `klamm migrate` from these Kafka addresses to these gRPC addresses."""
    done = run_klamm(
        "migrate", *words, *(("--from", source) if source else ()), "--bootstrap-servers", target, is_known=True
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done


class KafkaSide:
    """One cluster, as Kafka clients see it."""

    def __init__(self, servers: str) -> None:
        self.servers = servers
        self._settings = {"bootstrap.servers": servers, "log_level": 0, "retry.backoff.ms": 20}
        self.admin = AdminClient(self._settings)

    def create(self, topic: str, partitions: int = 1, settings: Mapping[str, str] | None = None) -> None:
        self.admin.create_topics([NewTopic(topic, partitions, config=dict(settings or {}))])[topic].result(WAIT_S)
        wait_for(lambda: self.admin.list_topics(topic, WAIT_S).topics[topic].partitions)

    def set(self, owner: str, name: str, value: str, kind: str = "topic") -> None:
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(kind, owner, incremental_configs=[entry])
        self.admin.incremental_alter_configs([resource])[resource].result(WAIT_S)

    def producer(self, **settings: Any) -> Producer:
        large = {"message.max.bytes": 5_000_000, "enable.idempotence": True}
        if "transactional_id" in settings:
            settings.setdefault("transaction_timeout_ms", TRANSACTION_TIMEOUT_MS)
        return Producer(self._settings | large | {name.replace("_", "."): each for name, each in settings.items()})

    def write(
        self, topic: str, records: Iterable[tuple[bytes | None, bytes | None]], producer: Producer | None = None
    ) -> None:
        """Writes keys and values to partition 0, as one batch."""
        producer, errors = self.producer(linger_ms=1000) if producer is None else producer, list[object]()
        producer.list_topics(topic, WAIT_S)
        for key, value in records:
            producer.produce(topic, value, key, 0, lambda error, _: errors.append(error), headers={"from": "test"})
        assert producer.flush(WAIT_S) == 0 and not any(errors), errors

    def trim(self, topic: str, offset: int) -> None:
        for future in self.admin.delete_records([TopicPartition(topic, 0, offset)]).values():
            future.result(WAIT_S)

    def commit(self, group: str, topic: str, offset: int) -> None:
        """Commits with a consumer, because the admin client of confluent-kafka 2.16.2 has hung when it was freed."""
        wanted = TopicPartition(topic, 0, offset, "a note", 7)
        consumer = self.consumer(group)

        def has_coordinator() -> bool:
            try:
                consumer.committed([wanted], WAIT_S)
            except KafkaException as error:
                if error.args[0].code() not in COORDINATOR_IS_STARTING:
                    raise
                return False
            return True

        with closing(consumer):
            wait_for(has_coordinator)
            (result,) = consumer.commit(offsets=[wanted], asynchronous=False)
        assert result.error is None, result

    def consumer(self, group: str, **settings: Any) -> Consumer:
        own = {"group.id": group, "auto.offset.reset": "error", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
        own |= FREQUENT_METADATA
        return Consumer(self._settings | own | {name.replace("_", "."): each for name, each in settings.items()})

    def read(self, topic: str, partition: int = 0, level: str = "read_committed") -> list[Sequence[Any]]:
        """Returns offset, timestamp, key, value and headers of all records."""
        with closing(self.consumer("reader", isolation_level=level, enable_partition_eof=True)) as consumer:
            consumer.assign([TopicPartition(topic, partition, -2)])
            found: list[Sequence[Any]] = []
            while (each := consumer.poll(WAIT_S)) is not None and not each.error():
                found.append((each.offset(), each.timestamp(), each.key(), each.value(), each.headers()))
            assert each is not None and "EOF" in str(each.error()), each and each.error()
            return found
