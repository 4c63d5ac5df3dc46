"""A producer and a consumer of the SDK or of confluent-kafka, behind the one interface that `Traffic` needs."""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

import confluent_kafka
from harness.network.cluster import Cluster
from harness.waiting import WAIT_S
from klamm.client import Consumer, Producer

SDK: Final = "sdk"
CONFLUENT: Final = "confluent-kafka"
_POLL_SECONDS: Final = 0.2

type OnResult = Callable[[int | Exception | None], None]
"""Takes the offset of an acknowledged record, or the error with which it has failed.

librdkafka reports no offset if it has concluded from the acknowledgement of a later batch that this one is stored.
"""


class Record(NamedTuple):
    partition: int
    offset: int
    value: bytes


class Clients(Protocol):
    """An idempotent producer with acks=all, and a consumer in a group. Each of the two is used by one thread."""

    def send(self, partition: int, value: bytes, on_result: OnResult) -> None:
        """Sends a record without waiting."""

    def report_results(self, seconds: float) -> None:
        """Waits for this long, while the results of earlier sends are reported."""

    def poll(self) -> list[Record]:
        """Returns the next records, or none after a short wait."""

    def close(self) -> None:
        """Closes both clients, and drops the records that are not acknowledged yet."""


class SdkClients:
    def __init__(self, cluster: Cluster, topic: str, changes: Mapping[str, Any]) -> None:
        self._topic = topic
        settings = {**cluster.sdk_settings(), **changes}
        self._producer = Producer(**settings)
        self._consumer = Consumer(topic, **settings, group_id=topic, auto_offset_reset="earliest")

    def send(self, partition: int, value: bytes, on_result: OnResult) -> None:
        future = self._producer.send(self._topic, value, partition=partition)
        future.add_callback(lambda metadata: on_result(metadata.offset))
        future.add_errback(on_result)

    def report_results(self, seconds: float) -> None:
        time.sleep(seconds)

    def poll(self) -> list[Record]:
        batches = self._consumer.poll(timeout_ms=1000 * _POLL_SECONDS).values()
        return [Record(record.partition, record.offset, record.value) for batch in batches for record in batch]

    def close(self) -> None:
        self._consumer.close()
        self._producer.close(timeout=0)


class ConfluentClients:
    def __init__(self, cluster: Cluster, topic: str, changes: Mapping[str, Any]) -> None:
        settings = {**cluster.confluent_settings(), **changes}
        self._topic = topic
        self._producer = confluent_kafka.Producer({**settings, "enable.idempotence": True})
        self._consumer = confluent_kafka.Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
        self._consumer.subscribe([topic])

    def send(self, partition: int, value: bytes, on_result: OnResult) -> None:
        def on_delivery(error: Any, message: Any) -> None:
            on_result(confluent_kafka.KafkaException(error) if error else message.offset())

        self._producer.produce(self._topic, value, partition=partition, on_delivery=on_delivery)

    def report_results(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while (remaining_s := deadline - time.monotonic()) > 0:
            self._producer.poll(remaining_s)

    def poll(self) -> list[Record]:
        message = self._consumer.poll(_POLL_SECONDS)
        if message is None or message.error():  # the library recovers from the errors that it reports here
            return []
        return [Record(message.partition(), message.offset(), message.value())]

    def close(self) -> None:
        self._consumer.close()
        self._producer.purge()
        self._producer.flush(0)


LIBRARIES: Final[Mapping[str, Callable[[Cluster, str, Mapping[str, Any]], Clients]]] = {
    SDK: SdkClients,
    CONFLUENT: ConfluentClients,
}


def read_topic(cluster: Cluster, topic: str, end_offsets: Sequence[int]) -> list[Record]:
    """Returns all committed records of a topic, as a new consumer reads them.

    :param end_offsets: how far each partition is known to reach. A broker that has just returned from a break can
        still take itself for the leader, and report an earlier end.
    """
    settings = {**cluster.confluent_settings(), "group.id": "unused", "enable.auto.commit": False}
    consumer = confluent_kafka.Consumer({**settings, "enable.partition.eof": True, "fetch.wait.max.ms": 50})
    unfinished = set(range(len(end_offsets)))
    records = []
    try:
        consumer.assign([confluent_kafka.TopicPartition(topic, partition, 0) for partition in unfinished])
        while unfinished:
            message = consumer.poll(WAIT_S)
            assert message is not None, f"the partitions {unfinished} of {topic} do not reach {end_offsets}"
            if message.error() is None:
                records.append(Record(message.partition(), message.offset(), message.value()))
            elif message.error().code() != confluent_kafka.KafkaError._PARTITION_EOF:
                raise confluent_kafka.KafkaException(message.error())
            elif message.offset() >= end_offsets[message.partition()]:
                unfinished.discard(message.partition())
    finally:
        consumer.close()
    return records
