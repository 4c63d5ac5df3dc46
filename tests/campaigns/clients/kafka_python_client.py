"""kafka-python's producer and consumer for the workload."""

import time
from collections.abc import Collection, Mapping, Sequence

from contract.kafka_clients import forget_committed, poll_patiently
from kafka import (  # type: ignore[import-untyped]
    ConsumerRebalanceListener,
    KafkaConsumer,
    KafkaProducer,
    OffsetAndMetadata,
    TopicPartition,
)
from kafka.errors import KafkaError, KafkaTimeoutError  # type: ignore[import-untyped]

from campaigns.clients.client import (
    COMMIT_SECONDS,
    DELIVERY_TIMEOUT_MS,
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
from campaigns.clients.outcomes import KAFKA_PYTHON_FATAL, error_text, kafka_python_outcome


class KafkaPythonClient:
    """kafka-python, over Kafka's protocol."""

    keeps_subscription = False

    def __init__(self, settings: ClientSettings) -> None:
        common = {
            **settings.connection,
            "client_id": settings.client_id,
            "reconnect_backoff_max_ms": 1000,
            "request_timeout_ms": REQUEST_TIMEOUT_MS,
        }
        try:
            self._producer = KafkaProducer(
                **common,
                acks="all",
                enable_idempotence=True,
                delivery_timeout_ms=DELIVERY_TIMEOUT_MS,
                max_block_ms=DELIVERY_TIMEOUT_MS,
                compression_type=settings.compression,
                batch_size=settings.batch_bytes,
            )
            self._consumer = KafkaConsumer(
                **{**common, "request_timeout_ms": 2 * SESSION_TIMEOUT_MS},  # it must exceed the session's
                group_id=settings.group,
                auto_offset_reset="earliest",
                enable_auto_commit=False,
                session_timeout_ms=SESSION_TIMEOUT_MS,
                heartbeat_interval_ms=HEARTBEAT_INTERVAL_MS,
                fetch_max_wait_ms=200,
            )
        except KafkaError as error:
            raise ClientError("failed", error_text(error)) from error
        self._listener = _Listener(self._consumer)

    def send(self, records: Sequence[tuple[PartitionKey, bytes]]) -> Sending:
        # Once it has lost its producer id (see _not_acked) it accepts records, but never reports their results.
        sending = Sending(len(records), silence_is_fatal=True)
        for index, ((topic, partition), value) in enumerate(records):
            try:
                future = self._producer.send(topic, value, key=b"%d" % partition, partition=partition)
            except KafkaError as error:  # the producer has not accepted the record
                fatal = type(error).__name__ in KAFKA_PYTHON_FATAL
                sending.respond(index, SendResult("failed", None, time.monotonic_ns(), error_text(error), fatal))
                continue
            future.add_callback(lambda sent, index=index: sending.respond(index, _acked(sent.offset)))
            future.add_errback(lambda error, index=index: sending.respond(index, _not_acked(error)))
        return sending

    def poll(self) -> PollResult:
        result = PollResult()
        self._listener.result = result
        deadline = time.monotonic() + POLL_SECONDS
        try:
            while not result.records and time.monotonic() < deadline:
                for partition, records in poll_patiently(self._consumer).items():
                    topic_partition = (partition.topic, partition.partition)
                    result.records += [PolledRecord(topic_partition, record.offset, record.value) for record in records]
        except (KafkaError, AssertionError) as error:  # it asserts if a response contradicts its state
            result.outcome, result.error = "unknown", error_text(error)
        return result

    def assign(self, positions: Mapping[PartitionKey, int]) -> None:
        try:
            self._consumer.unsubscribe()
            self._consumer.assign([TopicPartition(*topic_partition) for topic_partition in positions])
            for topic_partition, offset in positions.items():
                self._consumer.seek(TopicPartition(*topic_partition), offset)
        except (KafkaError, AssertionError) as error:
            raise ClientError("unknown", error_text(error), fatal=True) from error

    def subscribe(self, topics: Sequence[str]) -> None:
        try:
            self._consumer.unsubscribe()
            self._listener = _Listener(self._consumer)
            self._consumer.subscribe(list(topics), listener=self._listener)
        except (KafkaError, AssertionError) as error:
            raise ClientError("unknown", error_text(error), fatal=True) from error

    def commit(self, positions: Mapping[PartitionKey, int]) -> None:
        offsets = {
            TopicPartition(*topic_partition): OffsetAndMetadata(offset, "", -1)
            for topic_partition, offset in positions.items()
        }
        try:
            self._consumer.commit(offsets, timeout_ms=COMMIT_SECONDS * 1000)
        except (KafkaError, AssertionError) as error:
            # Even a refusal is unknown: it may concern a retry, after the first attempt has succeeded.
            raise ClientError("unknown", error_text(error)) from error

    def committed(self, topic_partitions: Sequence[PartitionKey]) -> dict[PartitionKey, int | None]:
        forget_committed(self._consumer)
        try:
            return {
                topic_partition: self._consumer.committed(
                    TopicPartition(*topic_partition), timeout_ms=COMMIT_SECONDS * 1000
                )
                for topic_partition in topic_partitions
            }
        except (KafkaError, AssertionError) as error:
            raise ClientError("unknown", error_text(error)) from error

    def close(self) -> None:
        try:
            self._producer.close(timeout=RESPONSE_SECONDS_MAX)
            self._consumer.close(autocommit=False)
        except (KafkaError, AssertionError) as error:
            raise ClientError("unknown", error_text(error)) from error


class _Listener(ConsumerRebalanceListener):  # type: ignore[misc]  # kafka-python has no types
    """Records changes of the assignment. It is called within a poll, before that poll returns records.

    kafka-python keeps its position in a partition that is revoked and then assigned again, even with an eager assignor.
    So only the difference between two assignments counts.
    """

    def __init__(self, consumer: KafkaConsumer) -> None:
        self.result: PollResult | None = None
        self._consumer = consumer
        self._owned: frozenset[TopicPartition] = frozenset()

    def on_partitions_revoked(self, revoked: Collection[TopicPartition]) -> None:
        return

    def on_partitions_assigned(self, assigned: Collection[TopicPartition]) -> None:
        forget_committed(self._consumer)
        self._now_owns(frozenset(assigned))

    def on_partitions_lost(self, lost: Collection[TopicPartition]) -> None:
        self._now_owns(self._owned - frozenset(lost))

    def _now_owns(self, owned: frozenset[TopicPartition]) -> None:
        revoked, assigned, self._owned = self._owned - owned, owned - self._owned, owned
        if self.result is not None:
            before = len(self.result.records)
            self.result.ownerships.append(Ownership(_topic_partitions(revoked), _topic_partitions(assigned), before))


def _topic_partitions(partitions: Collection[TopicPartition]) -> tuple[PartitionKey, ...]:
    return tuple(sorted((one.topic, one.partition) for one in partitions))


def _acked(offset: int) -> SendResult:
    return SendResult("ok", offset if offset >= 0 else None, time.monotonic_ns())


def _not_acked(error: BaseException) -> SendResult:
    # When a batch that was sent runs out of time, release 3.0.12 drops its producer id and never asks for another.
    # Such a producer sends nothing more.
    fatal = isinstance(error, KafkaTimeoutError) or type(error).__name__ in KAFKA_PYTHON_FATAL
    return SendResult(kafka_python_outcome(error), None, time.monotonic_ns(), error_text(error), fatal)
