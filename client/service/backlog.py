"""The records of one poll while a service works through them, and the offsets that it may commit."""

from __future__ import annotations

from collections import deque
from itertools import chain

from ...proto.errors import CommitFailedError
from ...proto.identifiers import TopicPartition
from ..consume.assignment import Assignment
from ..consume.fetched_records import Polled
from ..consume.group.offset_messages import ConsumedOffset, Offsets
from ..structs import ConsumerRecord


class Backlog:
    """Holds raw records. Each moves from `waiting` to `handled`, and leaves that list when it is committed."""

    def __init__(self, assignment: Assignment, polled: Polled) -> None:
        self._assignment = assignment
        self._positions = dict(assignment.positions)
        self.waiting: deque[ConsumerRecord] = deque(chain.from_iterable(polled.values()))
        self.handled: list[ConsumerRecord] = []

    @property
    def has_next(self) -> bool:
        """True if a record is waiting, and its partition has not been paused or given up since the poll."""
        if not self.waiting:
            return False
        record = self.waiting[0]
        position = self._assignment.positions.get(TopicPartition(record.topic, record.partition))
        return position is not None and not position.paused

    def repeat_handled(self) -> None:
        """Lets the handled records wait again, because their results are not stored."""
        self.waiting.extendleft(reversed(self.handled))
        self.handled.clear()

    def start_offsets(self) -> Offsets:
        """Returns where the uncommitted records of each partition begin, as far as that is known."""
        with self._assignment.lock:
            return {
                partition: ConsumedOffset.at(position, *position.checkpoint)
                for partition, position in self._positions.items()
                if position.checkpoint is not None
            }

    def handled_offsets(self) -> Offsets:
        """Returns the offsets that cover the handled records, and no waiting one.

        :raises CommitFailedError: another task has taken partitions from the consumer, for example by closing it
        """
        last_records = {(record.topic, record.partition): record for record in self.handled}
        offsets = {}
        with self._assignment.lock:
            for partition, position in self._positions.items():
                if position.is_dropped:
                    raise CommitFailedError(f"{partition} is no longer assigned to this consumer")
                record = last_records.get(partition)
                if not self.waiting and position.is_uncommitted:
                    # This includes the markers of transactions after the last record, so that no lag remains.
                    offsets[partition] = ConsumedOffset.of(position)
                elif record is None:
                    continue
                elif position.position is not None and position.position <= record.offset:  # the log was truncated
                    offsets[partition] = ConsumedOffset.of(position)
                else:
                    offsets[partition] = ConsumedOffset.at(position, record.offset + 1, record.leader_epoch)
        return offsets
