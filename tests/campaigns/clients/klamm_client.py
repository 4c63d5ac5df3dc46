"""The SDK's producer and consumer for the workload."""

import time
from collections.abc import Mapping, Sequence

from klamm.client import Consumer, ConsumerRebalanceListener, Producer, TopicPartition
from klamm.proto.errors import KafkaError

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
from campaigns.clients.outcomes import error_text, klamm_outcome


class KlammClient:
    """Klamm's own library, over gRPC."""

    keeps_subscription = False

    def __init__(self, settings: ClientSettings) -> None:
        self._producer = Producer(
            **settings.connection,
            client_id=settings.client_id,
            compression_type=settings.compression,
            batch_size=settings.batch_bytes,
            delivery_timeout_ms=DELIVERY_TIMEOUT_MS,
            request_timeout_ms=REQUEST_TIMEOUT_MS,
            max_block_ms=DELIVERY_TIMEOUT_MS,
        )
        self._consumer = Consumer(
            **settings.connection,
            client_id=settings.client_id,
            group_id=settings.group,
            auto_offset_reset="earliest",
            isolation_level="read_uncommitted",
            enable_auto_commit=False,
            session_timeout_ms=SESSION_TIMEOUT_MS,
            heartbeat_interval_ms=HEARTBEAT_INTERVAL_MS,
            request_timeout_ms=REQUEST_TIMEOUT_MS,
            default_api_timeout_ms=int(COMMIT_SECONDS * 1000),
        )
        self._listener = _Listener()

    def send(self, records: Sequence[tuple[PartitionKey, bytes]]) -> Sending:
        sending = Sending(len(records))
        for index, ((topic, partition), value) in enumerate(records):
            try:
                future = self._producer.send(topic, value, key=b"%d" % partition, partition=partition)
            except KafkaError as error:  # the producer has not accepted the record
                sending.respond(index, SendResult("failed", None, time.monotonic_ns(), error_text(error)))
                continue
            future.add_callback(lambda sent, index=index: sending.respond(index, _acked(sent.offset)))
            future.add_errback(lambda error, index=index: sending.respond(index, _not_acked(error)))
        return sending

    def poll(self) -> PollResult:
        result = PollResult()
        self._listener.result = result
        try:
            for partition, records in self._consumer.poll(timeout_ms=POLL_SECONDS * 1000).items():
                topic_partition = (partition.topic, partition.partition)
                result.records += [PolledRecord(topic_partition, record.offset, record.value) for record in records]
        except KafkaError as error:
            # It raises before it takes anything out of what was fetched.
            result.outcome, result.error = "failed", error_text(error)
        return result

    def assign(self, positions: Mapping[PartitionKey, int]) -> None:
        try:
            self._consumer.unsubscribe()
            self._consumer.assign(list(positions))
            for topic_partition, offset in positions.items():
                self._consumer.seek(topic_partition, offset)
        except KafkaError as error:
            raise ClientError("unknown", error_text(error), fatal=True) from error

    def subscribe(self, topics: Sequence[str]) -> None:
        try:
            self._consumer.unsubscribe()
            self._listener = _Listener()
            self._consumer.subscribe(topics, listener=self._listener)
        except KafkaError as error:
            raise ClientError("unknown", error_text(error), fatal=True) from error

    def commit(self, positions: Mapping[PartitionKey, int]) -> None:
        try:
            self._consumer.commit(
                {TopicPartition(*topic_partition): offset for topic_partition, offset in positions.items()},
                timeout_ms=COMMIT_SECONDS * 1000,
            )
        except KafkaError as error:
            # Even a refusal is unknown: it may concern a retry, after the first attempt has succeeded.
            raise ClientError("unknown", error_text(error)) from error

    def committed(self, topic_partitions: Sequence[PartitionKey]) -> dict[PartitionKey, int | None]:
        found: dict[PartitionKey, int | None] = {}
        try:
            for topic_partition in topic_partitions:
                offset = self._consumer.committed(topic_partition, timeout_ms=COMMIT_SECONDS * 1000)
                assert offset is None or isinstance(offset, int)  # metadata was not asked for
                found[topic_partition] = offset
        except KafkaError as error:
            raise ClientError("unknown", error_text(error)) from error
        return found

    def close(self) -> None:
        try:
            self._producer.close(timeout=RESPONSE_SECONDS_MAX)
            self._consumer.close()
        except KafkaError as error:
            raise ClientError("unknown", error_text(error)) from error


class _Listener(ConsumerRebalanceListener):
    """Records changes of the assignment. The SDK calls it within a poll, before that poll returns records."""

    def __init__(self) -> None:
        self.result: PollResult | None = None

    def on_partitions_revoked(self, revoked: set[TopicPartition]) -> None:
        self._note(revoked, ())

    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
        self._note((), assigned)

    def _note(self, revoked: set[TopicPartition] | tuple[()], assigned: set[TopicPartition] | tuple[()]) -> None:
        if self.result is not None:
            before = len(self.result.records)
            self.result.ownerships.append(Ownership(_topic_partitions(revoked), _topic_partitions(assigned), before))


def _topic_partitions(partitions: set[TopicPartition] | tuple[()]) -> tuple[PartitionKey, ...]:
    return tuple(sorted((one.topic, one.partition) for one in partitions))


def _acked(offset: int) -> SendResult:
    return SendResult("ok", offset if offset >= 0 else None, time.monotonic_ns())


def _not_acked(error: KafkaError) -> SendResult:
    return SendResult(klamm_outcome(error), None, time.monotonic_ns(), error_text(error))
