"""The partitions that a consumer reads, their positions, and the order in which it reads them. Used by two threads."""

import logging
import threading
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from ...proto.identifiers import TopicPartition
from ..network.locks import interrupt_safe
from ..structs import OffsetAndMetadata
from .group.offset_messages import ConsumedOffset, Offsets
from .origin import Origin
from .positions import PartitionPosition
from .subscription import Subscription

logger = logging.getLogger(__name__)

_FORMER_POSITIONS_MAX: Final = 10_000
"""A consumer with a pattern can see any number of partitions come and go."""


class Assignment:
    """The lock guards all fields. `positions` is always the same dictionary."""

    def __init__(self, *, with_retries: bool = False) -> None:
        self._with_retries = with_retries
        self.lock = interrupt_safe(threading.Lock())
        self.positions: dict[TopicPartition, PartitionPosition] = {}
        # All positions that have data, and some that no longer do. The next one to read is first. Polls look only at
        # these, so that partitions without records cost them nothing.
        self.order: OrderedDict[TopicPartition, PartitionPosition] = OrderedDict()
        self.subscription = Subscription()
        self._stop_offsets: Mapping[TopicPartition, int] | None = None  # only with `until_end`
        # True if a partition was dropped with records that were returned but not committed, until a transaction notices
        self.dropped_uncommitted = False
        self.in_transaction = False  # True while a transaction is open that will commit the positions
        # The positions whose cluster was replaced, each with its topic in the new one. The next poll moves them.
        self.successors: dict[PartitionPosition, Origin] = {}
        self._former_positions: dict[TopicPartition, ConsumedOffset] = {}  # the highest of each partition

    def add(self, partitions: Iterable[TopicPartition], start: Callable[[PartitionPosition], None]) -> bool:
        """Adds partitions. Returns True if any of them is new.

        :param start: moves the position of a new partition to where reading begins
        """
        added = False
        with self.lock:
            for topic_partition in partitions:
                if topic_partition not in self.positions:
                    position = PartitionPosition(topic_partition, reset=None, with_retries=self._with_retries)
                    if self._stop_offsets is not None:
                        position.stop_offset = self._stop_offsets.get(topic_partition, 0)
                    start(position)
                    self.positions[topic_partition] = position
                    self.offer(position)
                    added = True
        return added

    def stop_at(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Lets each partition be read only up to its offset, and one without an offset not at all."""
        with self.lock:
            self._stop_offsets = offsets
            for topic_partition, position in self.positions.items():
                position.stop_offset = offsets.get(topic_partition, 0)

    def offer(self, position: PartitionPosition) -> None:
        """Makes polls look at a position that may have got records or an error. The caller holds the lock."""
        if position.has_data and not position.is_dropped:
            self.order[position.topic_partition] = position

    def drop(self, partitions: Iterable[TopicPartition]) -> None:
        """Removes partitions and everything that was fetched for them."""
        with self.lock:
            for topic_partition in partitions:
                position = self.positions.get(topic_partition)
                if position is not None:
                    self.remember(position)
                    self.successors.pop(position, None)
                    position.drop()
                    del self.positions[topic_partition]
                    self.order.pop(topic_partition, None)
                    self.dropped_uncommitted |= position.is_uncommitted

    def follow_successors(self, *, may_reset: bool) -> list[PartitionPosition]:
        """Takes the positions from a replaced cluster to the new one, and returns them. The caller holds the lock.

        Only a poll may do this. Until then, the program's seeks and commits are about records of the old cluster.
        """
        positions = list(self.successors)
        for position, successor in self.successors.items():
            old_offset = position.position
            self.remember(position)
            position.follow(successor, may_reset=may_reset)
            self.offer(position)
            if position.position != old_offset:
                logger.warning(
                    "topic_restored partition=%s position=%s end_offset=%s: the records between these offsets were "
                    "lost, so the consumer goes back to read the new ones",
                    position.topic_partition,
                    old_offset,
                    position.position,
                )
        self.successors.clear()
        return positions

    def remember(self, position: PartitionPosition) -> None:
        """Notes how far a position has come before it leaves its log, for `with_origins`. The caller holds the lock."""
        former = self._former_positions.get(position.topic_partition)
        if position.position is not None and (former is None or position.position >= former.offset):
            self._former_positions[position.topic_partition] = ConsumedOffset.of(position)
        if len(self._former_positions) > _FORMER_POSITIONS_MAX:
            del self._former_positions[next(iter(self._former_positions))]

    def with_origins(self, offsets: Offsets) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns offsets that the program wants to commit, each tied to the log in which this consumer has reached it.

        A program may collect records over several polls. If their log was replaced, the broker then refuses the commit.
        """
        with self.lock:
            return {partition: self._with_origin(partition, given) for partition, given in offsets.items()}

    def _with_origin(self, partition: TopicPartition, given: OffsetAndMetadata) -> OffsetAndMetadata:
        position = self.positions.get(partition)
        current = None if position is None or position.position is None else ConsumedOffset.of(position)
        for reached in (current, self._former_positions.get(partition)):
            if reached is not None and 0 < given.offset <= reached.offset:
                return reached.in_same_log(given)
        return given
