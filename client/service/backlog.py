"""The records of one poll while a service works through them, and the offsets that it may commit."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from itertools import chain, takewhile
from typing import Any

from ...proto.errors import CommitFailedError
from ..consume.assignment import Assignment
from ..consume.fetched_records import Polled
from ..consume.group.offset_messages import ConsumedOffset, Offsets
from ..structs import ConsumerRecord
from .round import ordering_key


class Backlog:
    """Holds raw records until they are committed.

    Without a transaction, the results of a record can be stored while an earlier record still fails. Such a record no
    longer waits, but its offset is committed only with that of the earlier one.
    """

    def __init__(self, assignment: Assignment, polled: Polled) -> None:
        self._assignment = assignment
        self._positions = dict(assignment.positions)
        self._uncommitted = dict(polled)
        self._stored_ids: set[int] = set()
        self.waiting: list[ConsumerRecord] = list(chain.from_iterable(polled.values()))

    @property
    def has_next(self) -> bool:
        """True if a record is waiting, and may be handled."""
        return bool(self.waiting) and self.is_active(self.waiting[0])

    def is_active(self, record: ConsumerRecord) -> bool:
        """Returns False if the record's partition has been paused or given up since the poll."""
        partition: Any = (record.topic, record.partition)  # equals a TopicPartition, and is much cheaper to make
        position = self._assignment.positions.get(partition)
        return position is not None and not position.paused

    def first_of_each_key(self) -> list[ConsumerRecord]:
        """Returns the waiting records that need not wait for another one."""
        first_records: dict[Hashable, ConsumerRecord] = {}
        for record in filter(self.is_active, self.waiting):
            first_records.setdefault(ordering_key(record), record)
        return list(first_records.values())

    def committable(self, handled: Sequence[ConsumerRecord]) -> Polled:
        """Returns the records of each partition up to the first that is neither stored nor among `handled`."""
        done_ids = self._stored_ids.union(map(id, handled))
        return {
            partition: list(takewhile(lambda record: id(record) in done_ids, records))
            for partition, records in self._uncommitted.items()
        }

    def remove(self, stored: Sequence[ConsumerRecord], committed: Polled) -> None:
        """Notes whose results a round has stored, and which records it has committed."""
        self._stored_ids.update(map(id, stored))
        self.waiting = [record for record in self.waiting if id(record) not in self._stored_ids]
        for partition, records in committed.items():
            self._uncommitted[partition] = self._uncommitted[partition][len(records) :]

    def start_offsets(self) -> Offsets:
        """Returns where the uncommitted records of each partition begin, as far as that is known."""
        with self._assignment.lock:
            return {
                partition: ConsumedOffset.at(position, *position.checkpoint)
                for partition, position in self._positions.items()
                if position.checkpoint is not None
            }

    def offsets_after(self, committable: Polled) -> Offsets:
        """Returns the offsets that cover these records, and no others.

        :raises CommitFailedError: another task has taken partitions from the consumer, for example by closing it
        """
        last_records = {partition: records[-1] for partition, records in committable.items() if records}
        is_complete = all(
            len(committable[partition]) == len(records) for partition, records in self._uncommitted.items()
        )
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
