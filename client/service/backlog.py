"""The records of one poll while a serial service works through them, and the offsets that it may commit."""

from collections.abc import Sequence
from itertools import chain
from typing import Any

from ...proto.errors import CommitFailedError
from ..consume.assignment import Assignment
from ..consume.fetched_records import Polled
from ..consume.group.offset_messages import ConsumedOffset, Offsets
from ..structs import ConsumerRecord


class Backlog:
    """Holds raw records until they are committed, which happens in the order of `waiting`."""

    def __init__(self, assignment: Assignment, polled: Polled) -> None:
        self._assignment = assignment
        self._positions = dict(assignment.positions)
        self._uncommitted = dict(polled)
        self.waiting: list[ConsumerRecord] = list(chain.from_iterable(polled.values()))

    @property
    def has_next(self) -> bool:
        """True if a record is waiting, and may be handled."""
        return bool(self.active(self.waiting[:1]))

    def active(self, records: Sequence[ConsumerRecord]) -> Sequence[ConsumerRecord]:
        """Returns the records before the first whose partition has been paused or given up since the poll."""
        count = 0
        for record in records:
            partition: Any = (record.topic, record.partition)  # equals a TopicPartition, and is much cheaper to make
            position = self._assignment.positions.get(partition)
            if position is None or position.paused:
                return records[:count]
            count += 1  # noqa: SIM113  # usually there is one record, which is not worth an `enumerate`
        return records

    def remove(self, count: int) -> None:
        """Notes that this many of the waiting records were committed."""
        for partition, records in self._first(count).items():
            self._uncommitted[partition] = self._uncommitted[partition][len(records) :]
        self.waiting = self.waiting[count:]

    def offsets_after(self, count: int) -> Offsets:
        """Returns the offsets that cover this many of the waiting records, and no others.

        :raises CommitFailedError: another task has taken partitions from the consumer, for example by closing it
        """
        last_records = {partition: records[-1] for partition, records in self._first(count).items() if records}
        is_complete = count == len(self.waiting)
        offsets = {}
        with self._assignment.lock:
            for partition, position in self._positions.items():
                if position.is_dropped:
                    raise CommitFailedError(f"{partition} is no longer assigned to this consumer")
                record = last_records.get(partition)
                if is_complete and position.is_uncommitted:
                    # This includes the markers of transactions after the last record, so that no lag remains.
                    offsets[partition] = ConsumedOffset.of(position)
                elif record is None:
                    continue
                elif position.position is not None and position.position <= record.offset:  # the log was truncated
                    offsets[partition] = ConsumedOffset.of(position)
                else:
                    offsets[partition] = ConsumedOffset.at(position, record.offset + 1, record.leader_epoch)
        return offsets

    def _first(self, count: int) -> Polled:
        first: Polled = {}
        for partition, records in self._uncommitted.items():
            first[partition] = records[:count]
            count -= len(first[partition])
        return first
