"""A `Source` for any Kafka broker, on confluent-kafka. Its methods are described in `Source` and `Consumer`.

The positions are kept here, and librdkafka gets them with a new assignment before the next poll: its own `seek` fails
for a partition that it does not fetch yet.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final
from uuid import UUID

import confluent_kafka as ck
import pyarrow as pa
from confluent_kafka.admin import AdminClient, ConfigResource  # type: ignore[attr-defined]

from ..client import ConsumerRebalanceListener, ConsumerRecord, OffsetAndTimestamp, TopicPartition, errors
from ..client.structs import EARLIEST, LATEST
from ..proto.errors import error_for
from .raw import from_lists

_DEFAULTS: Final = {"group.id": "klamm-tables", "log_level": 0, "fetch.queue.backoff.ms": 10, "check.crcs": True}
_FIXED: Final = {
    "isolation.level": "read_committed",
    "auto.offset.reset": "error",
    "enable.auto.commit": False,
    "enable.partition.eof": True,  # tells the position after markers and aborted records
    "group.protocol": "classic",
    "partition.assignment.strategy": "range,roundrobin",  # only an eager assignor allows `assign`
}
_LOCAL_ERRORS: Final[Mapping[int, type[errors.KafkaError]]] = {
    ck.KafkaError._AUTO_OFFSET_RESET: errors.OffsetOutOfRangeError,
    ck.KafkaError._LOG_TRUNCATION: errors.OffsetOutOfRangeError,
    ck.KafkaError._AUTHENTICATION: errors.SaslAuthenticationFailedError,
    ck.KafkaError._BAD_MSG: errors.CorruptRecordError,
    ck.KafkaError._INVALID_ARG: errors.KafkaConfigurationError,
    ck.KafkaError._TIMED_OUT: errors.KafkaTimeoutError,
    ck.KafkaError._TRANSPORT: errors.NodeNotReadyError,
    ck.KafkaError._ALL_BROKERS_DOWN: errors.NodeNotReadyError,
    ck.KafkaError._UNKNOWN_PARTITION: errors.UnknownTopicOrPartitionError,
}


def klamm_error(error: Any, where: str = "") -> errors.KafkaError:
    """Translates an error of confluent-kafka. Its own codes are negative, and the others are Kafka's."""
    text = where + error.str()
    return (
        error_for(error.code(), text) if error.code() > 0 else _LOCAL_ERRORS.get(error.code(), errors.KafkaError)(text)
    )


@contextmanager
def klamm_errors() -> Iterator[None]:
    """Raises the errors of confluent-kafka as Klamm's."""
    try:
        yield
    except ck.KafkaException as error:
        raise klamm_error(error.args[0]) from None


class KafkaSource(AbstractContextManager["KafkaSource"]):
    """Has the methods of `Source` that scans and sinks use."""

    def __init__(self, kafka: Mapping[str, Any], group_id: str | None) -> None:
        self.api_timeout_ms = int(kafka.get("socket.timeout.ms", 60_000))
        self._timeout_s = self.api_timeout_ms / 1000
        self._group_id = group_id
        self._settings = {**_DEFAULTS, **kafka, **_FIXED, **({"group.id": group_id} if group_id else {})}
        self._positions: dict[TopicPartition, int] = {}
        self._paused: set[TopicPartition] = set()
        self._must_assign = False
        with klamm_errors():
            self._consumer: Any = ck.Consumer(self._settings)

    @klamm_errors()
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
            self.assign(TopicPartition(each.topic, each.partition) for each in partitions)
            listener.on_partitions_assigned(self.assignment())

        def give_up(tell: Any) -> None:
            tell(self.assignment())
            self.assign(())

        self._consumer.subscribe(
            list(topics),
            on_assign=on_assign,
            on_revoke=lambda *_: give_up(listener.on_partitions_revoked),
            on_lost=lambda *_: give_up(listener.on_partitions_lost),
        )

    @klamm_errors()
    def unsubscribe(self) -> None:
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
        self._must_assign |= not self._paused.isdisjoint(partitions)
        self._paused.difference_update(partitions)

    def paused(self) -> set[TopicPartition]:
        return set(self._paused)

    @klamm_errors()
    def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        given = [ck.TopicPartition(*name, at) for name, at in offsets.items()]
        _checked(self._consumer.commit(offsets=given, asynchronous=False) if given else [])

    def poll_batch(self, timeout_ms: float) -> pa.RecordBatch | None:
        rows = self._messages(timeout_ms, 20_000)
        places = [row.partition() for row in rows], [row.offset() for row in rows], [row.timestamp()[1] for row in rows]
        contents = [row.key() for row in rows], [row.headers() or () for row in rows], [row.value() for row in rows]
        return from_lists(*places, *contents) if rows else None

    def poll(self, timeout_ms: float, max_records: int) -> dict[TopicPartition, list[ConsumerRecord]]:
        """Only for `offsets_of_range`, which counts records: they have nothing but their place."""
        polled: dict[TopicPartition, list[ConsumerRecord]] = {}
        for row in self._messages(timeout_ms, max_records):
            name = TopicPartition(row.topic(), row.partition())
            record = ConsumerRecord(*name, None, row.offset(), -1, -1, None, None, [], None, -1, -1, -1)
            polled.setdefault(name, []).append(record)
        return polled

    @klamm_errors()
    def _messages(self, timeout_ms: float, count_max: int) -> list[Any]:
        if self._must_assign:
            wanted = [ck.TopicPartition(*name, at) for name, at in self._positions.items() if name not in self._paused]
            self._consumer.assign(wanted)
            self._consumer.resume(wanted)
            self._must_assign = False
        polled = self._consumer.consume(count_max, timeout_ms / 1000)
        if self._must_assign:  # there was a rebalance, so these messages may be from before it
            return []
        self._must_assign = True  # after an error, they are all fetched again
        rows, reached = [], {}
        for row in polled:
            if (error := row.error()) is None:
                rows.append(row)
                reached[row.topic(), row.partition()] = row.offset() + 1
            elif error.code() == ck.KafkaError._PARTITION_EOF:
                reached[row.topic(), row.partition()] = row.offset()
            elif error.code() != ck.KafkaError._MAX_POLL_EXCEEDED and (
                self._group_id or error.code() != ck.KafkaError.GROUP_AUTHORIZATION_FAILED  # it joins no group
            ):
                raise klamm_error(error, f"{row.topic()}-{row.partition()}: " if row.topic() else "")
        self._positions |= {TopicPartition(*name): offset for name, offset in reached.items()}
        self._must_assign = False
        return rows

    def beginning_offsets(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        return self._offsets(dict.fromkeys(partitions, EARLIEST))

    def end_offsets(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        return self._offsets(dict.fromkeys(partitions, LATEST))

    def offsets_for_times(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        return {name: None if at < 0 else OffsetAndTimestamp(at, -1, None) for name, at in self._offsets(times).items()}

    @klamm_errors()
    def _offsets(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        asked = [ck.TopicPartition(*name, at) for name, at in times.items()]
        return _checked(self._consumer.offsets_for_times(asked, self._timeout_s) if asked else [])

    @klamm_errors()
    def partitions_for_topic(self, topic: str) -> set[int] | None:
        found = self._consumer.list_topics(topic, self._timeout_s).topics[topic]
        if found.error is not None and found.error.code() != ck.KafkaError.UNKNOWN_TOPIC_OR_PART:
            raise klamm_error(found.error, f"topic {topic!r}: ")
        return set(found.partitions) or None

    @klamm_errors()
    def topics(self) -> set[str]:
        return set(self._consumer.list_topics(timeout=self._timeout_s).topics)

    @klamm_errors()
    def topic_id(self, topic: str) -> str:
        admin = AdminClient(self._settings)
        found = admin.describe_topics(ck.TopicCollection([topic]))[topic].result().topic_id
        return str(
            UUID(int=(found.get_most_significant_bits() % 2**64) << 64 | found.get_least_significant_bits() % 2**64)
        )

    @klamm_errors()
    def is_compacted(self, topic: str) -> bool:
        admin = AdminClient(self._settings)
        (future,) = admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, topic)]).values()
        return "compact" in future.result()["cleanup.policy"].value


def _checked(partitions: list[Any]) -> dict[TopicPartition, int]:
    for each in partitions:
        if each.error is not None:
            raise klamm_error(each.error, f"{each.topic}-{each.partition}: ")
    return {TopicPartition(each.topic, each.partition): each.offset for each in partitions}
