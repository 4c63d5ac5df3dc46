"""Reads the topic of a view from its start, and notices when that has left out a record."""

import logging
import math
from collections.abc import Collection
from typing import Any, Final
from uuid import UUID

from ...base.spelling import did_you_mean
from ...proto.broker_pb2 import PartitionListOffsetsResponse
from ...proto.errors import KafkaError, OffsetOutOfRangeError, UnknownTopicOrPartitionError
from ...proto.identifiers import TopicPartition
from ...proto.records.batch import parse_header
from ..async_consumer import AsyncConsumer
from ..consume.offset_lookup import ask_for_offsets
from ..consumer_record import ConsumerRecord
from ..network.single_fetch import fetch_batches
from ..structs import EARLIEST

logger = logging.getLogger(__name__)

type Offsets = dict[TopicPartition, int]

_DEFAULTS: Final = {
    "max_poll_records": 5000,
    "metadata_max_age_ms": 10_000,  # nothing else shows that partitions were added
}


class Source(AsyncConsumer):
    """The consumer of one view. Only one task may call `restart` and `read`."""

    def __init__(self, topic: str, arguments: dict[str, Any]) -> None:
        super().__init__(**{**_DEFAULTS, **arguments, "auto_offset_reset": "none"})
        self.topic = topic
        self.timeout_ms = self._config.default_api_timeout_ms
        self.offsets: Offsets = {}
        """Where the next `read` goes on. It has returned all records before them."""
        self.starts: Offsets = {}
        """Where the logs began at their last fetches, but no further than `offsets`."""
        self._topic_id: UUID | None = None
        self._removed_at_start: dict[TopicPartition, float] = {}

    @property
    def is_same_topic(self) -> bool:
        """False if the topic was deleted since `restart`, even if another one has its name."""
        topic = self._of_core().cluster.cache.topic(self.topic)
        return topic is not None and topic.topic_id == self._topic_id

    @property
    def is_receiving(self) -> bool:
        """True while a large batch arrives, which `read` cannot return yet."""
        return self._of_core().cluster.channels.is_transferring

    def wall_ms(self) -> int:
        """Returns the time, in milliseconds since 1970."""
        return self._of_core().cluster.clock.wall_ms()

    async def current_partitions(self) -> list[TopicPartition]:
        """Asks a broker for the partitions.

        :raises UnknownTopicOrPartitionError: the topic does not exist
        """
        await self._of_core().cluster.refresh([self.topic])
        if not (partitions := self._known_partitions()):
            hint = did_you_mean(self.topic, await self.topics())
            raise UnknownTopicOrPartitionError(f"topic {self.topic!r} does not exist{hint}")
        return partitions

    def _known_partitions(self) -> list[TopicPartition]:
        return [TopicPartition(self.topic, number) for number in sorted(self.partitions_for_topic(self.topic) or ())]

    async def restart(self) -> Offsets:
        """Goes to the start of each partition, and returns where they end."""
        self.offsets = {}
        self.starts = {}
        self.assign([])
        partitions = await self.current_partitions()
        topic = self._of_core().cluster.cache.topic(self.topic)
        self._topic_id = None if topic is None else topic.topic_id
        ends = await self.end_offsets(partitions)
        await self._add(partitions)
        return ends

    async def _add(self, partitions: Collection[TopicPartition]) -> None:
        starts = await self._starts(partitions)
        self.assign([*self.offsets, *partitions])
        for partition, start in starts.items():
            self.seek(partition, start.offset)
            self.offsets[partition] = start.offset
            self._removed_at_start[partition] = _removed_below(start)

    async def read(self, timeout_ms: float) -> list[ConsumerRecord]:
        """Returns the next records, and moves `offsets` past them.

        :raises OffsetOutOfRangeError: records or tombstones may be missing, so the caller must restart
        """
        if added := [partition for partition in self._known_partitions() if partition not in self.offsets]:
            await self._add(added)
        polled = await self.getmany(timeout_ms=timeout_ms)
        positions = self._of_core().positions
        reached = {name: positions[name].position or offset for name, offset in self.offsets.items()}
        # Compaction can only have removed a tombstone where offsets are missing.
        gaps = [name for name, offset in self.offsets.items() if reached[name] - offset > len(polled.get(name, ()))]
        try:
            await self._check_tombstones(gaps)
            self.starts = self._log_starts(reached)
        except BaseException:
            for partition, offset in self.offsets.items():
                if reached[partition] != offset:
                    self.seek(partition, offset)
            raise
        self.offsets = reached
        records: list[ConsumerRecord] = []
        for part in polled.values():
            records += part
        return records

    def _log_starts(self, reached: Offsets) -> Offsets:
        positions = self._of_core().positions
        starts: Offsets = {}
        for partition, offset in reached.items():
            if (log := positions[partition].log_offsets) is not None:
                starts[partition] = min(log.start, offset)
                if log.start < self.starts.get(partition, 0):
                    raise OffsetOutOfRangeError(f"a new leader of {partition} has records that were deleted before")
        return starts

    async def _check_tombstones(self, partitions: Collection[TopicPartition]) -> None:
        for partition, start in (await self._starts(partitions)).items():
            # A tombstone that had gone before the start has taken the older values of its key with it.
            safe_below = max(self.offsets[partition], self._removed_at_start[partition])
            if _removed_below(start) > safe_below:
                raise OffsetOutOfRangeError(f"compaction has removed tombstones of {partition} before they were read")

    async def _starts(
        self, partitions: Collection[TopicPartition]
    ) -> dict[TopicPartition, PartitionListOffsetsResponse]:
        starts: dict[TopicPartition, PartitionListOffsetsResponse] = {}
        wanted = dict.fromkeys(partitions, EARLIEST)
        await ask_for_offsets(self._of_core().cluster, wanted, 0, self._config.request_timeout_ms, starts.__setitem__)
        return starts

    async def first_unread_ms(self, partition: TopicPartition) -> int | None:
        """Returns the timestamp of the batch at `offsets`, even in an open transaction, or None if it is unknown."""
        assert self._topic_id is not None
        cluster = self._of_core().cluster
        try:
            data = await fetch_batches(cluster, partition, self._topic_id, self.offsets[partition], 1, self.timeout_ms)
        except KafkaError as error:
            logger.info("view_age_unknown partition=%s error=%s", partition, error)
            return None
        timestamp = parse_header(data).max_timestamp
        return timestamp if timestamp >= 0 else None

    def last_known_ends(self) -> tuple[Offsets, int] | None:
        """Returns where the partitions ended at their last fetches, and the time of the oldest of these.

        The ends include the records that an open transaction holds back.
        """
        ends: Offsets = {}
        times_ms = []
        for partition in self.offsets:
            log = self._of_core().of(partition).log_offsets
            time_ms = self.last_poll_timestamp(partition)
            if log is None or time_ms is None:
                return None
            ends[partition] = log.stop
            times_ms.append(time_ms)
        return ends, min(times_ms)


def _removed_below(start: PartitionListOffsetsResponse) -> float:
    """Returns the offset below which tombstones may be gone. A broker that has just lost the replica cannot say."""
    return start.removed_below if start.HasField("removed_below") else math.inf
