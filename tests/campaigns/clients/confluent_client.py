"""confluent-kafka's producer and consumer for the workload."""

import threading
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from harness.librdkafka import FREQUENT_METADATA

from campaigns.clients.client import (
    COMMIT_SECONDS,
    HEARTBEAT_INTERVAL_MS,
    POLL_SECONDS,
    REQUEST_TIMEOUT_MS,
    RESPONSE_SECONDS_MAX,
    SESSION_TIMEOUT_MS,
    ClientError,
    ClientSettings,
    Ownership,
    PartitionKey,
    PolledRecord,
    PollResult,
    Sending,
    SendResult,
)
from campaigns.clients.outcomes import REFUSALS, REFUSED, confluent_outcome

_POLL_RECORDS_MAX: Final = 500
_DELIVERY_TIMEOUT_MS: Final = 600_000
"""Longer than any fault, so that records never time out. After a time-out, librdkafka takes a new producer epoch and
resends all unacknowledged batches, even those that were written, which duplicates them (issue 4953 of
confluentinc/librdkafka). After RESPONSE_SECONDS_MAX, the history records them as unknown instead.
"""


class ConfluentClient:
    """librdkafka, over Kafka's protocol."""

    def __init__(self, settings: ClientSettings, *, group_protocol: str = "classic") -> None:
        self.keeps_subscription = group_protocol == "consumer"
        common = {
            **settings.connection,
            "client.id": settings.client_id,
            "socket.timeout.ms": REQUEST_TIMEOUT_MS,
            "reconnect.backoff.max.ms": 1000,
            "log.connection.close": False,  # lost connections are what this is about
            "log_level": 7,  # to stderr, for whoever looks into an anomaly: why an epoch began, why an offset was reset
        }
        self._producer = Producer(
            {
                **common,
                "debug": "eos",
                "enable.idempotence": True,
                "acks": "all",
                "linger.ms": 1,
                "delivery.timeout.ms": _DELIVERY_TIMEOUT_MS,
                "request.timeout.ms": REQUEST_TIMEOUT_MS,
                "compression.type": settings.compression or "none",
                "batch.size": settings.batch_bytes,
            }
        )
        group = {"group.id": settings.group, "group.protocol": group_protocol}
        if group_protocol == "classic":
            group |= {
                "session.timeout.ms": str(SESSION_TIMEOUT_MS),
                "heartbeat.interval.ms": str(HEARTBEAT_INTERVAL_MS),
            }
        self._consumer_settings = {
            **common,
            **group,
            "debug": "topic",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "fetch.wait.max.ms": 200,
            **FREQUENT_METADATA,
        }
        self._consumer = Consumer(self._consumer_settings)
        self._has_subscribed = False
        self._leaving: list[threading.Thread] = []  # each closes a consumer that was replaced
        self._result: PollResult | None = None
        self._assigned_by_hand = False
        self._closed = threading.Event()
        self._fatal_error: BaseException | None = None  # of the producer
        # Delivery reports come only within the producer's poll, so a thread polls all the time.
        self._reporting = threading.Thread(target=self._report, daemon=True)
        self._reporting.start()

    def send(self, records: Sequence[tuple[PartitionKey, bytes]]) -> Sending:
        sending = Sending(len(records))
        for index, ((topic, partition), value) in enumerate(records):

            def delivered(error: Any, message: Any, index: int = index) -> None:
                sending.respond(index, _not_acked(error) if error is not None else _acked(message.offset()))

            try:
                self._producer.produce(topic, value, key=b"%d" % partition, partition=partition, on_delivery=delivered)
            except (KafkaException, BufferError) as error:  # the producer has not accepted the record
                fatal = isinstance(error, KafkaException) and error.args[0].fatal()
                sending.respond(index, SendResult("failed", None, time.monotonic_ns(), str(error), bool(fatal)))
        return sending

    def poll(self) -> PollResult:
        result = self._result = PollResult()
        try:
            # This call runs the rebalance callbacks before it collects the records.
            messages = self._consumer.consume(_POLL_RECORDS_MAX, timeout=POLL_SECONDS)
        except KafkaException as error:
            result.outcome, result.error, result.fatal = "unknown", str(error), bool(error.args[0].fatal())
            return result
        for message in messages:
            event_error = message.error()
            if event_error is not None:  # an event about a broker or coordinator, which loses no record
                result.error, result.fatal = str(event_error), result.fatal or bool(event_error.fatal())
                continue
            topic, partition, offset, value = message.topic(), message.partition(), message.offset(), message.value()
            assert topic is not None and partition is not None and offset is not None and value is not None
            result.records.append(PolledRecord((topic, partition), offset, value))
        return result

    def assign(self, positions: Mapping[PartitionKey, int]) -> None:
        try:
            if self._has_subscribed:
                self._replace_consumer()
            self._consumer.assign(
                [TopicPartition(*topic_partition, offset) for topic_partition, offset in positions.items()]
            )
            self._assigned_by_hand = True
        except (KafkaException, RuntimeError) as error:
            raise ClientError("unknown", str(error), fatal=True) from error

    def subscribe(self, topics: Sequence[str]) -> None:
        try:
            if self._assigned_by_hand:  # what a group has assigned is not ours to remove
                self._consumer.unassign()
                self._assigned_by_hand = False
            self._has_subscribed = True
            self._consumer.subscribe(
                list(topics), on_assign=self._assigned, on_revoke=self._revoked, on_lost=self._revoked
            )
        except (KafkaException, RuntimeError) as error:
            raise ClientError("unknown", str(error), fatal=True) from error

    def commit(self, positions: Mapping[PartitionKey, int]) -> None:
        wanted = [TopicPartition(*topic_partition, offset) for topic_partition, offset in positions.items()]
        try:
            responses = self._consumer.commit(offsets=wanted, asynchronous=False)
        except KafkaException as error:
            # Even a refusal is unknown: it may concern a retry, after the first attempt has succeeded.
            raise ClientError("unknown", str(error)) from error
        wrong = [response.error for response in responses or () if response.error is not None]
        if wrong:
            raise ClientError("unknown", "; ".join(str(error) for error in wrong))

    def committed(self, topic_partitions: Sequence[PartitionKey]) -> dict[PartitionKey, int | None]:
        try:
            responses = self._consumer.committed(
                [TopicPartition(*topic_partition) for topic_partition in topic_partitions], timeout=COMMIT_SECONDS
            )
        except KafkaException as error:
            raise ClientError("unknown", str(error)) from error
        wrong = [response.error for response in responses if response.error is not None]
        if wrong:
            raise ClientError("unknown", "; ".join(str(error) for error in wrong))
        return {(one.topic, one.partition): one.offset if one.offset >= 0 else None for one in responses}

    def close(self) -> None:
        self._closed.set()
        self._reporting.join()
        left = self._producer.flush(RESPONSE_SECONDS_MAX)
        self._result = PollResult()
        try:
            close_consumer(self._consumer)
        except (KafkaException, RuntimeError) as error:
            raise ClientError("unknown", str(error)) from error
        for thread in self._leaving:
            thread.join(RESPONSE_SECONDS_MAX)
        if self._fatal_error is not None:  # no fault of a campaign justifies this
            raise ClientError("unknown", f"the producer has stopped for good: {self._fatal_error}")
        if left:
            raise ClientError("unknown", f"{left} records were not delivered")

    def _replace_consumer(self) -> None:
        """In librdkafka 2.16, an offset that was looked up for the group's assignment can arrive later, and replace
        one that is assigned explicitly (issue 5345 of confluentinc/librdkafka)."""
        old, self._consumer, self._has_subscribed = self._consumer, Consumer(self._consumer_settings), False
        self._leaving = [thread for thread in self._leaving if thread.is_alive()]
        # In a thread, because it may wait for a dead coordinator.
        self._leaving.append(threading.Thread(target=close_consumer, args=(old,), daemon=True))
        self._leaving[-1].start()

    def _report(self) -> None:
        while not self._closed.is_set():
            try:
                self._producer.poll(0.1)
            except (KafkaException, SystemError) as error:  # the latter if it strikes before a delivery report
                self._fatal_error = error.__cause__ or error

    def _assigned(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        if consumer is self._consumer:
            self._note((), partitions)

    def _revoked(self, consumer: Consumer, partitions: Sequence[TopicPartition]) -> None:
        if consumer is self._consumer:
            self._note(partitions, ())

    def _note(self, revoked: Sequence[TopicPartition], assigned: Sequence[TopicPartition]) -> None:
        if self._result is not None:
            # `consume` collects its records after all rebalances of the call, and drops those of revoked partitions.
            self._result.ownerships.append(
                Ownership(_topic_partitions(revoked), _topic_partitions(assigned), len(self._result.records))
            )


def close_consumer(consumer: Consumer) -> None:
    """Leaves the group, and then closes the consumer.

    `close()` alone can hang while it holds the GIL (issue 4884 of confluentinc/librdkafka).
    """
    try:
        consumer.unsubscribe()
        consumer.consume(_POLL_RECORDS_MAX, timeout=POLL_SECONDS)
    finally:
        consumer.close()


def _topic_partitions(partitions: Sequence[TopicPartition]) -> tuple[PartitionKey, ...]:
    return tuple(sorted((one.topic, one.partition) for one in partitions))


def _acked(offset: int | None) -> SendResult:
    # librdkafka does not know the offset when a retry turns out to be a duplicate.
    return SendResult("ok", offset if offset is not None and offset >= 0 else None, time.monotonic_ns())


def _not_acked(error: Any) -> SendResult:
    text = REFUSED if error.name() in REFUSALS else str(error)
    return SendResult(confluent_outcome(error.name()), None, time.monotonic_ns(), text, bool(error.fatal()))
