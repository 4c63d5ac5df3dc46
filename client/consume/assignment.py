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
        self.order: OrderedDict[TopicPartition, PartitionPosition] = OrderedDict()  # the next one to read is first
        self.subscription = Subscription()
        # True if a partition was dropped with records that were returned but not committed, until a transaction notices
        self.dropped_uncommitted = False
        self.in_transaction = False  # True while a transaction is open that will commit the positions
        # Greater than the generations of all dropped positions. If a partition is dropped and assigned again, as an
        # eager rebalance does, the response to an old fetch must not be taken for a new one, or records would be
        # skipped.
        self._first_generation = 0

    def add(self, partitions: Iterable[TopicPartition], start: Callable[[PartitionPosition], None]) -> bool:
        """Adds partitions. Returns True if any of them is new.

        :param start: moves the position of a new partition to where reading begins
        """
        added = False
        with self.lock:
            for topic_partition in partitions:
                if topic_partition not in self.positions:
                    position = PartitionPosition(topic_partition, reset=None, generation=self._first_generation)
                    start(position)
                    self.positions[topic_partition] = position
                    self.order[topic_partition] = position
                    added = True
        return added

    def drop(self, partitions: Iterable[TopicPartition]) -> None:
        """Removes partitions and everything that was fetched for them."""
        with self.lock:
            for topic_partition in partitions:
                position = self.positions.get(topic_partition)
                if position is not None:
                    position.drop()
                    del self.positions[topic_partition]
                    del self.order[topic_partition]
                    self._first_generation = max(self._first_generation, position.generation + 1)
                    self.dropped_uncommitted |= position.is_uncommitted
