"""The partitions that a consumer reads, their positions, and the order in which it reads them. Used by two threads."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Callable, Iterable

from ...proto.identifiers import TopicPartition
from ..network.locks import interrupt_safe
from .positions import PartitionPosition
from .subscription import Subscription


class Assignment:
    """The lock guards all fields. `positions` is always the same dictionary."""

    def __init__(self) -> None:
        self.lock = interrupt_safe(threading.Lock())
        self.positions: dict[TopicPartition, PartitionPosition] = {}
        # All positions that have data, and some that no longer do. The next one to read is first. Polls look only at
        # these, so that partitions without records cost them nothing.
        self.order: OrderedDict[TopicPartition, PartitionPosition] = OrderedDict()
        self.subscription = Subscription()
        # True if a partition was dropped with records that were returned but not committed, until a transaction notices
        self.dropped_uncommitted = False
        self.in_transaction = False  # True while a transaction is open that will commit the positions

    def add(self, partitions: Iterable[TopicPartition], start: Callable[[PartitionPosition], None]) -> bool:
        """Adds partitions. Returns True if any of them is new.

        :param start: moves the position of a new partition to where reading begins
        """
        added = False
        with self.lock:
            for topic_partition in partitions:
                if topic_partition not in self.positions:
                    position = PartitionPosition(topic_partition, reset=None)
                    start(position)
                    self.positions[topic_partition] = position
                    self.offer(position)
                    added = True
        return added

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
                    position.drop()
                    del self.positions[topic_partition]
                    self.order.pop(topic_partition, None)
                    self.dropped_uncommitted |= position.is_uncommitted
