"""The `RecordSource` for any Kafka broker, on confluent-kafka.

The positions are kept here, and librdkafka gets them with a new assignment before the next poll: its own `seek` fails
for a partition that it does not fetch yet.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, Final, override
from uuid import UUID

import confluent_kafka as ck
import pyarrow as pa
from confluent_kafka.admin import AdminClient, ConfigResource  # type: ignore[attr-defined]

from ..client import ConsumerRebalanceListener, ConsumerRecord, OffsetAndTimestamp, TopicPartition, errors
from ..client.reading import partitions_of
from ..client.structs import EARLIEST, LATEST, Partition
from ..proto.access_control import Operation, ResourceType
from ..proto.errors import error_for
from ..proto.refusals import refusal_text
from ..proto.restores import RESTORES, Restore, restores_of
from .raw import from_lists

_BATCH_RECORDS_MAX: Final = 20_000
_DEFAULTS: Final = {"group.id": "klamm-tables", "log_level": 0, "fetch.queue.backoff.ms": 10, "check.crcs": True}
_FIXED: Final = {
    "isolation.level": "read_committed",
    "auto.offset.reset": "error",
    "enable.auto.commit": False,
    "enable.partition.eof": True,  # tells the position after markers and aborted records
    "group.protocol": "classic",
    "partition.assignment.strategy": "range,roundrobin",  # only an eager assignor allows `assign`
}
_DESTROY_BROKER: Final = -137
"""librdkafka has forgotten its brokers, because all were down. Its older versions have no name for this code."""
# These names are public: the underscore marks an error of the client, as opposed to one of a broker.
_LOCAL_ERRORS: Final[Mapping[int, type[errors.KafkaError]]] = {
    ck.KafkaError._AUTO_OFFSET_RESET: errors.OffsetOutOfRangeError,
    ck.KafkaError._LOG_TRUNCATION: errors.OffsetOutOfRangeError,
    ck.KafkaError._AUTHENTICATION: errors.SaslAuthenticationFailedError,
    ck.KafkaError._BAD_MSG: errors.CorruptRecordError,
    ck.KafkaError._INVALID_ARG: errors.KafkaConfigurationError,
    ck.KafkaError._TIMED_OUT: errors.KafkaTimeoutError,
    ck.KafkaError._TRANSPORT: errors.NodeNotReadyError,
    ck.KafkaError._ALL_BROKERS_DOWN: errors.NodeNotReadyError,
    _DESTROY_BROKER: errors.NodeNotReadyError,
    ck.KafkaError._UNKNOWN_PARTITION: errors.UnknownTopicOrPartitionError,
}
# A producer that may write to no topic gets the second one when it asks for its id (KIP-679).
_TOPIC_REFUSALS: Final = (ck.KafkaError.TOPIC_AUTHORIZATION_FAILED, ck.KafkaError.CLUSTER_AUTHORIZATION_FAILED)


def klamm_error(error: Any, where: str = "") -> errors.KafkaError:
    """Translates an error of confluent-kafka. Its own codes are negative, and the others are Kafka's."""
    text = where + error.str()
    if error.code() > 0:
        return error_for(error.code(), text)
    error_class = _LOCAL_ERRORS.get(error.code(), errors.KafkaError)
    return error_class(text)


def refusal_of(
    error: Any, kafka: Mapping[str, Any], operation: Operation, topic: str | None
) -> errors.KafkaError | None:
    """Returns an error that names the missing permission, if `error` is a refusal. Kafka sends only its code.

    :param kafka: the client's settings
    :param operation: what the client has tried to do with the topic, or with its group
    """
    user = f"User:{kafka['sasl.username']}" if "sasl.username" in kafka else "the user"
    if error.code() == ck.KafkaError.GROUP_AUTHORIZATION_FAILED:
        return error_for(error.code(), refusal_text(user, operation, ResourceType.GROUP, kafka["group.id"]))
    if error.code() == ck.KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
        text = refusal_text(user, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, kafka["transactional.id"])
        return error_for(error.code(), text)
    if error.code() in _TOPIC_REFUSALS and topic:
        return error_for(error.code(), refusal_text(user, operation, ResourceType.TOPIC, topic))
    return None


@contextmanager
def klamm_errors() -> Iterator[None]:
    """Raises the errors of confluent-kafka as Klamm's."""
    try:
        yield
    except ck.KafkaException as error:
        raise klamm_error(error.args[0]) from None


@contextmanager
def named_refusals(kafka: Mapping[str, Any], operation: Operation, topic: str | None) -> Iterator[None]:
    """Raises errors like `klamm_errors`, but a refusal names the missing permission. See `refusal_of`."""
    try:
        yield
    except ck.KafkaException as failure:
        error = failure.args[0]
        raise refusal_of(error, kafka, operation, topic) or klamm_error(error) from None


class KafkaSource(AbstractContextManager["KafkaSource"]):
    """A `RecordSource` with the settings `kafka`. Without a `group_id`, it joins no group.

    :param exclusive: the member that gets partition 0 of a topic reads all of its partitions, and the others read none.
        confluent-kafka cannot be given an assignor that would do this.
    """

    def __init__(self, kafka: Mapping[str, Any], group_id: str | None, *, exclusive: bool = False) -> None:
        self.api_timeout_ms = int(kafka.get("socket.timeout.ms", 60_000))
        self._timeout_s = self.api_timeout_ms / 1000
        self._group_id = group_id
        self._is_exclusive = exclusive
        self._accept_assignment: Callable[[], None] | None = None
        self._settings = {**_DEFAULTS, **kafka, **_FIXED}
        if group_id:
            self._settings["group.id"] = group_id
        self._positions: dict[TopicPartition, int] = {}
        self._paused: set[TopicPartition] = set()
        self._must_assign = False
        with klamm_errors():
            self._consumer: Any = ck.Consumer(self._settings)

    @klamm_errors()
    @override
    def __exit__(self, *_: object) -> None:
        self._consumer.close()

    def assign(self, partitions: Iterable[TopicPartition]) -> None:
        self._positions = {name: self._positions.get(name, ck.OFFSET_STORED) for name in partitions}
        self._paused &= self._positions.keys()
        self._must_assign = True

    def assignment(self) -> set[TopicPartition]:
        return set(self._positions)

    @klamm_errors()
    def subscribe(self, topics: Iterable[str], listener: ConsumerRebalanceListener) -> None:
        def on_assign(_: object, partitions: list[Any]) -> None:
            # Otherwise librdkafka would start at the group's offsets. For a missing one, it reports an error that
            # may arrive after we have given it the right position.
            self._consumer.assign([])
            self._must_assign = True
            names = [TopicPartition(partition.topic, partition.partition) for partition in partitions]
            self._accept_assignment = partial(accept, names)

        def accept(partitions: list[TopicPartition]) -> None:
            self.assign(self._whole_topics(partitions) if self._is_exclusive else partitions)
            listener.on_partitions_assigned(self.assignment())

        def give_up(notify: Any) -> None:
            self._accept_assignment = None
            notify(self.assignment())
            self.assign(())

        self._consumer.subscribe(
            list(topics),
            on_assign=on_assign,
            on_revoke=lambda *_: give_up(listener.on_partitions_revoked),
            on_lost=lambda *_: give_up(listener.on_partitions_lost),
        )

    def _whole_topics(self, assigned: Iterable[TopicPartition]) -> list[TopicPartition]:
        """Returns all partitions of the topics whose partition 0 is assigned."""
        topics = [name.topic for name in assigned if name.partition == 0]
        return partitions_of(self, topics, [])

    @klamm_errors()
    def unsubscribe(self) -> None:
        self._accept_assignment = None
        self._consumer.unsubscribe()
        self.assign(())

    def seek(self, partition: TopicPartition, offset: int) -> None:
        self._positions[partition] = offset
        self._must_assign = True

    def position(self, partition: TopicPartition) -> int:
        if self._positions[partition] < 0:
            raise errors.NoOffsetForPartitionError(f"{partition} has no position yet; call seek() first")
        return self._positions[partition]

    @klamm_errors()
    def pause(self, *partitions: TopicPartition) -> None:
        self._paused.update(partitions)
        if not self._must_assign:
            self._consumer.pause([ck.TopicPartition(*name) for name in partitions])

    def resume(self, *partitions: TopicPartition) -> None:
        if self._paused.intersection(partitions):
            self._must_assign = True
        self._paused.difference_update(partitions)

    def paused(self) -> set[TopicPartition]:
        return set(self._paused)

    def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        if offsets:
            with named_refusals(self._settings, Operation.READ, next(iter(offsets)).topic):
                self._checked(self._consumer.commit(offsets=_with_offsets(offsets), asynchronous=False))

    def committed(self, partition: TopicPartition) -> int | None:
        with named_refusals(self._settings, Operation.READ, partition.topic):
            offsets = self._checked(self._consumer.committed([ck.TopicPartition(*partition)], self._timeout_s))
        return None if offsets[partition] < 0 else offsets[partition]

    def is_receiving(self) -> bool:
        return False  # librdkafka does not tell, and drops a response itself after the same `socket.timeout.ms`

    def poll_batch(self, timeout_ms: float) -> pa.RecordBatch | None:
        messages = self._messages(timeout_ms, _BATCH_RECORDS_MAX)
        if not messages:
            return None
        return from_lists(
            [message.partition() for message in messages],
            [message.offset() for message in messages],
            [message.timestamp()[1] for message in messages],
            [message.key() for message in messages],
            [message.headers() or () for message in messages],
            [message.value() for message in messages],
        )

    def poll(self, timeout_ms: float, max_records: int) -> dict[TopicPartition, list[ConsumerRecord]]:
        """Returns records with only their place, key and value, which is all that `client.operations` looks at."""
        polled: dict[TopicPartition, list[ConsumerRecord]] = {}
        for message in self._messages(timeout_ms, max_records):
            partition = TopicPartition(message.topic(), message.partition())
            record = ConsumerRecord(
                topic=partition.topic,
                partition=partition.partition,
                leader_epoch=None,
                offset=message.offset(),
                timestamp=-1,
                timestamp_type=-1,
                key=message.key(),
                value=message.value(),
                headers=[],
                checksum=None,
                serialized_key_size=-1,
                serialized_value_size=-1,
                serialized_header_size=-1,
            )
            polled.setdefault(partition, []).append(record)
        return polled

    @klamm_errors()
    def _messages(self, timeout_ms: float, count_max: int) -> list[Any]:
        """Returns the next messages that are records, and moves the positions past them."""
        if self._must_assign:
            self._send_assignment()
        polled = self._consumer.consume(count_max, timeout_ms / 1000)
        if self._accept_assignment is not None:  # it asks the brokers, and a callback is not repeated after a failure
            self._accept_assignment()
            self._accept_assignment = None
        if self._must_assign:  # there was a rebalance, so these messages may be from before it
            return []

        self._must_assign = True  # after an error, they are all fetched again
        records = []
        reached = {}
        for message in polled:
            error = message.error()
            if error is None:
                records.append(message)
                reached[message.topic(), message.partition()] = message.offset() + 1
            elif error.code() == ck.KafkaError._PARTITION_EOF:
                reached[message.topic(), message.partition()] = message.offset()
            elif not self._is_harmless(error):
                where = f"{message.topic()}-{message.partition()}: " if message.topic() else ""
                raise refusal_of(error, self._settings, Operation.READ, message.topic()) or klamm_error(error, where)
        self._positions |= {TopicPartition(*partition): offset for partition, offset in reached.items()}
        self._must_assign = False
        return records

    def _send_assignment(self) -> None:
        """Gives librdkafka the partitions that are not paused, with their positions."""
        active = {partition: offset for partition, offset in self._positions.items() if partition not in self._paused}
        partitions = _with_offsets(active)
        self._consumer.assign(partitions)
        self._consumer.resume(partitions)
        self._must_assign = False

    def _is_harmless(self, error: Any) -> bool:
        if error.code() == ck.KafkaError.GROUP_AUTHORIZATION_FAILED:
            return not self._group_id  # then it joins no group
        return bool(error.code() == ck.KafkaError._MAX_POLL_EXCEEDED)

    def beginning_offsets(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        return self._offsets(dict.fromkeys(partitions, EARLIEST))

    def end_offsets(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        return self._offsets(dict.fromkeys(partitions, LATEST))

    def offsets_for_times(self, timestamps: Mapping[Partition, int]) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        times = {TopicPartition(*partition): time_ms for partition, time_ms in timestamps.items()}
        return {
            partition: None if offset < 0 else OffsetAndTimestamp(offset, -1, None)
            for partition, offset in self._offsets(times).items()
        }

    def _offsets(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        if not times:
            return {}
        with named_refusals(self._settings, Operation.READ, next(iter(times)).topic):
            return self._checked(self._consumer.offsets_for_times(_with_offsets(times), self._timeout_s))

    @klamm_errors()
    def partitions_for_topic(self, topic: str) -> set[int] | None:
        metadata = self._consumer.list_topics(topic, self._timeout_s).topics[topic]
        if metadata.error is not None and metadata.error.code() != ck.KafkaError.UNKNOWN_TOPIC_OR_PART:
            refusal = refusal_of(metadata.error, self._settings, Operation.READ, topic)
            raise refusal or klamm_error(metadata.error, f"topic {topic!r}: ")
        return set(metadata.partitions) or None

    @klamm_errors()
    def topics(self) -> set[str]:
        return set(self._consumer.list_topics(timeout=self._timeout_s).topics)

    @klamm_errors()
    def topic_id(self, topic: str) -> str:
        admin = AdminClient(self._settings)
        futures = admin.describe_topics(ck.TopicCollection([topic]))
        with named_refusals(self._settings, Operation.DESCRIBE, topic):
            topic_id = futures[topic].result().topic_id
        # As in Java, both halves are signed.
        high = topic_id.get_most_significant_bits() % 2**64
        low = topic_id.get_least_significant_bits() % 2**64
        return str(UUID(int=high << 64 | low))

    @klamm_errors()
    def topic_settings(self, topic: str) -> dict[str, str]:
        admin = AdminClient(self._settings)
        (future,) = admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, topic)]).values()
        with named_refusals(self._settings, Operation.DESCRIBE_CONFIGS, topic):
            entries = future.result()
        return {name: entry.value or "" for name, entry in entries.items()}

    def topic_restores(self, topic: str) -> tuple[Restore, ...]:
        try:
            return restores_of(self.topic_settings(topic).get(RESTORES, ""))
        except errors.TopicAuthorizationFailedError:
            return ()  # a scan needs only Read

    def removal_marks(self, partitions: Collection[TopicPartition]) -> None:
        return None

    def _checked(self, partitions: list[Any]) -> dict[TopicPartition, int]:
        """Returns the offsets in a result of confluent-kafka, or raises the first error in it."""
        for partition in partitions:
            if partition.error is not None:
                refusal = refusal_of(partition.error, self._settings, Operation.READ, partition.topic)
                raise refusal or klamm_error(partition.error, f"{partition.topic}-{partition.partition}: ")
        return {TopicPartition(partition.topic, partition.partition): partition.offset for partition in partitions}


def _with_offsets(offsets: Mapping[TopicPartition, int]) -> list[Any]:
    """Returns partitions of confluent-kafka, each of which carries its offset or its time."""
    return [ck.TopicPartition(*partition, offset) for partition, offset in offsets.items()]
