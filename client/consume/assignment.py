"""The partitions that a consumer reads, their positions, and the order in which it reads them. Used by two threads."""

from __future__ import annotations

import threading
from collections.abc import Iterable

from ...proto.identifiers import TopicPartition
from .positions import PartitionPosition


class Assignment:
    """The lock guards all fields. `positions` is always the same dictionary."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.positions: dict[TopicPartition, PartitionPosition] = {}
        self.order: list[TopicPartition] = []  # the next partition to read is first
        # True if a partition was dropped with records that were returned but not committed, until a transaction notices
        self.dropped_uncommitted = False
        self.in_transaction = False  # True while a transaction is open that will commit the positions
        # Greater than the generations of all dropped positions. If a partition is dropped and assigned again, as an
        # eager rebalance does, the response to an old fetch must not be taken for a new one, or records would be
        # skipped.
        self._first_generation = 0

    def add(self, partitions: Iterable[TopicPartition], *, reset: int | None, awaits_committed: bool) -> bool:
        """Adds partitions. Returns True if any of them is new.

        New partitions start at the group's committed offset if they wait for it, otherwise where `reset` (EARLIEST or
        LATEST) says.
        """
        added = False
        with self.lock:
            for topic_partition in partitions:
                if topic_partition not in self.positions:
                    position = PartitionPosition(
                        topic_partition,
                        reset=None if awaits_committed else reset,
                        generation=self._first_generation,
                    )
                    position.awaits_committed = awaits_committed
                    self.positions[topic_partition] = position
                    self.order.append(topic_partition)
                    added = True
        return added

    def drop(self, partitions: Iterable[TopicPartition]) -> None:
        """Removes partitions and everything that was fetched for them."""
        with self.lock:
            for topic_partition in partitions:
                position = self.positions.pop(topic_partition, None)
                if position is not None:
                    position.moves += 1  # ends an iteration over its records
                    self._first_generation = max(self._first_generation, position.generation + 1)
                    self.dropped_uncommitted |= position.is_uncommitted
            self.order = [topic_partition for topic_partition in self.order if topic_partition in self.positions]
