"""Applies `until_end`: notes where the partitions end when a consumer subscribes, and says when its group is there."""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from ...proto.errors import ErrorCode, KafkaError, UnknownTopicOrPartitionError, error_for
from ...proto.identifiers import TopicPartition
from ..network.cluster_client import ClusterClient
from ..structs import EARLIEST, LATEST, OffsetAndTimestamp
from .assignment import Assignment
from .config import ConsumerConfig
from .fetcher import ISOLATION_LEVELS
from .group.consumer_group import ConsumerGroup
from .offset_lookup import look_up_offsets
from .positions import PartitionPosition
from .subscription import Subscription

logger = logging.getLogger(__name__)

_CHECK_INTERVAL_S: Final = 0.5


class NotedEnds:
    """The ends of one subscription. `follow` runs on the event loop, and any thread can call `are_reached`."""

    def __init__(
        self,
        config: ConsumerConfig,
        cluster: ClusterClient,
        assignment: Assignment,
        group: ConsumerGroup,
        on_change: Callable[[], None],
    ) -> None:
        self._config = config
        self._cluster = cluster
        self._assignment = assignment
        self._group = group
        self._on_change = on_change
        self._subscription: Subscription = assignment.subscription
        self._ends: dict[TopicPartition, int] | None = None
        self._awaited: dict[TopicPartition, int] = {}  # how far the other members must commit; see `_check`
        self._finished: set[TopicPartition] = set()  # committed up to their ends, or without records
        self._has_asked_for_commit = False
        self.error: KafkaError | None = None
        """Why the ends cannot be reached."""
        self.are_noted = asyncio.Event()
        """Is also set after an error."""

    def are_reached(self, *, in_service: bool) -> bool:
        """Returns True if the consumer has nothing left to do. It must have its partitions.

        :param in_service: its own records count only when they are committed
        """
        ends = self._ends
        if ends is None:
            return False
        positions = dict(self._assignment.positions)
        if not all(_offset_of(position, in_service) >= ends.get(name, 0) for name, position in positions.items()):
            self._has_asked_for_commit = False
            return False
        if not ends.keys() - positions.keys() - self._finished:
            return True
        if self._group.offsets.auto_commits:
            if not self._has_asked_for_commit:  # the other members wait for it in turn
                self._has_asked_for_commit = True
                self._group.auto_commit_soon()
            return False
        # Members that commit only after their loops would wait for each other for ever.
        return not in_service and any(position.is_uncommitted for position in positions.values())

    async def follow(self) -> None:
        """Notes the ends, and then watches the commits of the other members until it is cancelled."""
        while True:
            try:
                await self._check()
            except KafkaError as error:
                if isinstance(error, UnknownTopicOrPartitionError) or not error.retriable:
                    self.error = error
                    self.are_noted.set()
                    self._on_change()
                    return
                logger.info("ends_unknown group=%s error=%s", self._config.group_id, error)
            await asyncio.sleep(_CHECK_INTERVAL_S)

    async def _check(self) -> None:
        current = await self._partitions()
        noted = self._ends
        if noted is None:
            # The leaders answer at different times. Of two members that start together, each could thus note the later
            # end for the other's partition, and wait for ever. That cannot happen if they wait only for the ends of an
            # earlier lookup than the one at which they stop.
            self._awaited = await self._offsets(current, LATEST)
        ends = await self._offsets(current if noted is None else list(noted), LATEST)
        if noted is not None:  # a log that has lost records may never reach its noted end again
            ends = {name: min(end, noted[name]) for name, end in ends.items()}
        if ends != noted and self._assignment.subscription is self._subscription:
            self._ends = ends
            self._assignment.stop_at(ends)
            self.are_noted.set()
            self._on_change()
        if others := list(ends.keys() - set(self._assignment.positions) - self._finished):
            starts = await self._offsets(others, EARLIEST)
            committed = await self._group.offsets.fetch(others, self._config.request_timeout_ms)
            starts |= {name: max(starts[name], entry.offset) for name, entry in committed.items()}
            finished = {name for name in others if starts[name] >= min(ends[name], self._awaited[name])}
            if self._config.auto_offset_reset == "latest":
                finished |= set(others) - committed.keys()  # they begin at their ends, so nobody may ever commit them
            self._finished = self._finished | finished

    async def _partitions(self) -> list[TopicPartition]:
        """Returns the partitions of the subscription.

        :raises UnknownTopicOrPartitionError: a topic is missing, which would otherwise look like an empty one
        """
        subscription = self._subscription
        cache = self._cluster.cache
        names = subscription.topics
        if self._ends is not None:
            names = frozenset(name.topic for name in self._ends)
        elif subscription.pattern is not None:
            await self._cluster.refresh(every=True)
            names = cache.matching_topics(subscription.pattern, internal=not self._config.exclude_internal_topics)
            if not names:
                raise UnknownTopicOrPartitionError(f"until_end: no topic matches {subscription.pattern.pattern!r}")
        await self._cluster.refresh(names)
        partitions = []
        for name in sorted(names):
            if (topic := cache.topic(name)) is None:
                code = cache.topic_errors.get(name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
                is_missing = code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                reason = "it does not exist" if is_missing else cache.error_message(name)
                raise error_for(code, f"until_end: topic {name!r} cannot be read: {reason}")
            partitions += [TopicPartition(name, info.partition) for info in topic.partitions]
        if missing := set(subscription.partitions).difference(partitions):
            raise UnknownTopicOrPartitionError(f"until_end: the partition {min(missing)} does not exist")
        return list(subscription.partitions) or partitions

    async def _offsets(self, partitions: list[TopicPartition], which: int) -> dict[TopicPartition, int]:
        entries: dict[TopicPartition, OffsetAndTimestamp | None] = {}
        await look_up_offsets(
            self._cluster,
            dict.fromkeys(partitions, which),
            isolation_level=ISOLATION_LEVELS[self._config.isolation_level],
            timeout_ms=self._config.request_timeout_ms,
            on_found=entries.__setitem__,
        )
        return {name: 0 if entry is None else entry.offset for name, entry in entries.items()}


def _offset_of(position: PartitionPosition, in_service: bool) -> int:
    """Returns how far a partition is done, or -1 if that is unknown."""
    offset, checkpoint = position.position, position.checkpoint
    if offset is None or checkpoint is None:
        return -1
    return checkpoint.offset if in_service else offset
