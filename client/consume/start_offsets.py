"""Applies `auto_offset_reset` to a partition that has no committed offset, in the same way with and without a group.

"latest" means the end of the partition when the program subscribed. Kafka's clients take the end when the partition is
assigned instead. They therefore skip what is written while a group forms, before its first commit if it rebalances, and
to a new topic or partition before they notice it.
"""

import logging
from collections.abc import Iterable
from dataclasses import dataclass, field

from ...proto.errors import KafkaError, NoOffsetForPartitionError
from ...proto.identifiers import TopicPartition
from ..network.cluster_client import ClusterClient
from ..structs import EARLIEST, LATEST, OffsetAndTimestamp
from .assignment import Assignment
from .config import ConsumerConfig
from .offset_lookup import look_up_offsets
from .origin import Origin
from .positions import PartitionPosition
from .subscription import Subscription

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class _TopicAtStart:
    """A topic at the time of the subscription. One that did not exist has no partitions."""

    origin: Origin | None = None
    partition_count: int = 0
    end_offsets: dict[int, int] = field(default_factory=dict)


class StartOffsets:
    """Remembers the topics as they were when the program subscribed. The lock of the assignment guards its fields."""

    def __init__(self, config: ConsumerConfig, cluster: ClusterClient, assignment: Assignment) -> None:
        self._config = config
        self._cluster = cluster
        self._assignment = assignment
        self._topics: dict[str, _TopicAtStart] = {}
        self._is_complete = False  # True if a topic that is not in `_topics` was created after the subscription
        self._warned_topics: set[str] = set()

    def start(self, position: PartitionPosition) -> None:
        """Moves a position to where `auto_offset_reset` says.

        The caller holds the lock. With a group, it runs on the event loop.
        """
        partition = position.topic_partition
        if self._config.auto_offset_reset == "none":
            position.seek(None)
            position.error = NoOffsetForPartitionError(
                f"{partition} has no committed offset, and auto_offset_reset is 'none'; call seek()"
            )
        elif self._config.auto_offset_reset == "earliest" or self._is_new(partition):
            position.seek(None, reset=EARLIEST)
        else:
            self._start_at_end(position)

    def _start_at_end(self, position: PartitionPosition) -> None:
        partition = position.topic_partition
        end_offset = self._end_offset(partition)
        if end_offset is not None:
            position.seek(end_offset)
            position.origin = self._topics[partition.topic].origin  # a restore since then may have lowered the end
            self._warn_of_restore(partition, position.origin)
        else:
            position.seek(None, reset=LATEST)
            self._warn_of_restore(partition, self._origin_of(partition.topic))

    def change(self, subscription: Subscription) -> None:
        """Sets a new subscription, and forgets the topics that it does not have."""
        with self._assignment.lock:
            self._assignment.subscription = subscription
            self._is_complete = False
            for name in list(self._topics):
                if subscription.is_manual or not subscription.includes(name):
                    del self._topics[name]

    def note_topics(self, subscription: Subscription, names: Iterable[str]) -> None:
        """Remembers which partitions exist, from the first metadata after a change of the subscription."""
        with self._assignment.lock:
            if subscription is not self._assignment.subscription:
                return  # the user's thread has changed it again
            for name in names:
                topic = self._cluster.cache.topic(name)
                if topic is not None:
                    self._topics.setdefault(name, _TopicAtStart(self._origin_of(name), len(topic.partitions)))
                else:
                    self._topics.setdefault(name, _TopicAtStart())
            self._is_complete = True
            for partition, position in self._assignment.positions.items():
                topic = self._cluster.cache.topic(partition.topic)
                is_missing = topic is None or partition.partition >= len(topic.partitions)
                if is_missing and position.reset == LATEST:
                    position.seek(None, reset=EARLIEST)  # `assign` has named it before it exists

    async def note_end_offsets(self, isolation_level: int) -> None:
        """Remembers where the partitions end, because the group may assign them much later."""
        with self._assignment.lock:
            topics = dict(self._topics)
        wanted = {
            TopicPartition(name, number): LATEST
            for name, topic in topics.items()
            for number in range(topic.partition_count)
            if number not in topic.end_offsets
        }

        def remember(partition: TopicPartition, end: OffsetAndTimestamp | None) -> None:
            if end is not None:
                topics[partition.topic].end_offsets[partition.partition] = end.offset

        try:
            await look_up_offsets(
                self._cluster,
                wanted,
                isolation_level=isolation_level,
                timeout_ms=self._config.default_api_timeout_ms,
                on_found=remember,
            )
        except KafkaError as error:
            # The end of such a partition is looked up again when it is assigned.
            logger.warning("end_offsets_unknown error=%s", error)

    def _is_new(self, partition: TopicPartition) -> bool:
        """Returns True if the partition was created after the subscription, so that all its records are wanted."""
        at_start = self._topics.get(partition.topic)
        if at_start is None:
            return self._is_complete
        current = self._origin_of(partition.topic)
        is_recreated = current is not None and at_start.origin is not None and not current.continues(at_start.origin)
        return is_recreated or partition.partition >= at_start.partition_count

    def _origin_of(self, name: str) -> Origin | None:
        cache = self._cluster.cache
        topic = cache.topic(name)
        return None if topic is None else Origin(cache.cluster_id or "", topic)

    def _warn_of_restore(self, partition: TopicPartition, origin: Origin | None) -> None:
        """Warns a group that starts at the end of a topic after a restore, once for each topic.

        A group that the backup lacked looks like a new one, which must neither fail nor get old records. Its topic has
        no note if the backup lacked that too.
        """
        if self._config.group_id is None or origin is None or not self._cluster.cache.has_restores:
            return
        restores = origin.topic.restores
        restored_end = restores[-1].end_of(partition.partition) if restores else 0
        if self._end_offset(partition) == restored_end or partition.topic in self._warned_topics:
            return
        self._warned_topics.add(partition.topic)
        logger.warning(
            "no_offset_after_restore group=%s topic=%s: the group starts at the end, which is right if it is new. "
            "If it existed before the restore, it misses the records since then: stop it, and move it with "
            "`klamm groups reset-offsets` to the restored ends that `klamm topics describe` shows, or to the start",
            self._config.group_id,
            partition.topic,
        )

    def _end_offset(self, partition: TopicPartition) -> int | None:
        at_start = self._topics.get(partition.topic)
        return None if at_start is None else at_start.end_offsets.get(partition.partition)
