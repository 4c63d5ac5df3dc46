"""Decides which records of a round may be handled at the same time. Pure.

A round admits the records of each partition in the order of their offsets. Unless one fails, it therefore ends without
a gap in any partition, and plain offsets are enough to commit it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Final

from ..structs import ConsumerRecord

_partition_of: Final = attrgetter("topic", "partition")


def ordering_key(record: ConsumerRecord) -> Hashable:
    """Returns a value that is equal for raw records which must be handled one after the other."""
    key = record.key
    return id(record) if key is None else (record.topic, record.partition, key)


class Round:
    """The work between two commits. Call `succeeded` or `failed` for each record that `next_record` returns."""

    def __init__(
        self,
        records: Sequence[ConsumerRecord],
        may_admit: Callable[[ConsumerRecord], bool],
        *,
        concurrency: int,
        queued_per_key_max: int,
    ) -> None:
        """Offers records to a new round.

        :param records: raw records, one partition after the other
        :param may_admit: is asked for each record. After the first False, the round only fills its gaps.
        :param queued_per_key_max: how many records may wait behind one key while later records overtake them
        """
        self.handled: list[ConsumerRecord] = []
        self._records = records
        self._may_admit = may_admit
        self._queued_per_key_max = queued_per_key_max
        self._free_slots = concurrency
        self._is_open = True
        self._offered = {partition: deque(group) for partition, group in groupby(records, _partition_of)}
        self._last_started_offsets: dict[tuple[str, int], int] = {}
        self._queues: dict[Hashable, list[ConsumerRecord]] = {}  # what waits behind each running or failed record
        self._released: list[ConsumerRecord] = []  # these have left their queues, and inherit the slot of their key
        self._errors: dict[int, Exception] = {}  # by the id of the record

    @property
    def failures(self) -> list[tuple[ConsumerRecord, Exception]]:
        """The records that have failed and their errors, in the order of the offer."""
        if not self._errors:
            return []
        return [(record, self._errors[id(record)]) for record in self._records if id(record) in self._errors]

    def next_record(self) -> ConsumerRecord | None:
        """Returns a record to handle now, if there is one. There may be more when a running record has ended."""
        while self._released:
            record = self._released.pop()
            partition = _partition_of(record)
            is_overtaken = record.offset < self._last_started_offsets[partition]
            if is_overtaken or self._admit(partition, record):
                return record
        if not self._free_slots:
            return None
        for partition, records in self._offered.items():
            while records:
                key = ordering_key(records[0])
                queue = self._queues.get(key)
                if queue is None:
                    if not self._admit(partition, records[0]):
                        return None
                    self._queues[key] = []
                    self._free_slots -= 1
                    return self._take(partition)
                if len(queue) >= self._queued_per_key_max:
                    break
                queue.append(records.popleft())
        return None

    def succeeded(self, record: ConsumerRecord) -> None:
        """Lets the next record with the same key run, or else any other."""
        self.handled.append(record)
        key = ordering_key(record)
        if queue := self._queues[key]:
            self._released.append(queue.pop(0))
        else:
            del self._queues[key]
            self._free_slots += 1

    def failed(self, record: ConsumerRecord, error: Exception) -> None:
        """Notes a failure. The record keeps its key and its slot, so at most `concurrency` records fail in a round."""
        self._errors[id(record)] = error

    def close(self) -> None:
        """Admits no further record."""
        self._is_open = False

    def _admit(self, partition: tuple[str, int], record: ConsumerRecord) -> bool:
        self._is_open = self._is_open and self._may_admit(record)
        if self._is_open:
            self._last_started_offsets[partition] = record.offset
        return self._is_open

    def _take(self, partition: tuple[str, int]) -> ConsumerRecord:
        records = self._offered[partition]
        if len(records) == 1:
            del self._offered[partition]
        return records.popleft()
