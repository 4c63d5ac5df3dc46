"""What scans, sinks and `write` need from a cluster.

Each interface has one implementation on Klamm's SDK and one on confluent-kafka, and both raise Klamm's errors. Methods
without a docstring are those of the SDK's `Consumer` and `Producer`.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Protocol

import pyarrow as pa

from ..client import ConsumerRebalanceListener, KafkaError, TopicPartition
from ..client.reading import RangeConsumer
from ..client.structs import Headers
from ..proto.restores import Restore


class RecordSource(RangeConsumer, Protocol):
    """Reads committed records as columns. It never resets or commits an offset by itself."""

    @property
    def api_timeout_ms(self) -> float:
        """How long to wait for the brokers."""

    def is_receiving(self) -> bool:
        """Returns True if records are known to be arriving that `poll_batch` cannot return yet."""

    def poll_batch(self, timeout_ms: float) -> pa.RecordBatch | None:
        """Returns the next records with the schema `RAW`, those of each partition in order, or None if none came."""

    def topic_id(self, topic: str) -> str:
        """Returns the current id of a topic as a UUID.

        :raises KafkaError: it does not exist
        """

    def topic_settings(self, topic: str) -> dict[str, str]:
        """Returns the effective settings of a topic.

        :raises KafkaError: it does not exist
        """

    def topic_restores(self, topic: str) -> tuple[Restore, ...]:
        """Returns the restores of a topic. Kafka's protocol shows none to a user who may not see its settings.

        :raises KafkaError: it does not exist
        """

    def removal_marks(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int] | None:
        """Returns the offsets from which compaction has removed no tombstone, or None if the protocol does not tell."""

    def subscribe(self, topics: Sequence[str], listener: ConsumerRebalanceListener) -> None: ...

    def resume(self, *partitions: TopicPartition) -> None: ...

    def commit(self, offsets: Mapping[TopicPartition, int]) -> None: ...


class Delivery(Protocol):
    """The result for one record, which is known after `flush`."""

    @property
    def exception(self) -> KafkaError | None:
        """Why the record has failed, or None if it is stored."""


class RecordProducer(Protocol):
    """Writes records that are already encoded."""

    def send(
        self, topic: str, value: bytes | None, key: bytes | None, headers: Headers | None, *, timestamp_ms: int | None
    ) -> Delivery: ...

    def partitions_for(self, topic: str) -> set[int]: ...

    def flush(self) -> None: ...

    def transaction(self) -> AbstractContextManager[object]: ...
