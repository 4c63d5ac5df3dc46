"""The records that a concurrent service has read and not committed, and which of them may start. Pure.

    from      to         when
    (read)    queued     an earlier record with the same key is unfinished
    (read)    ready      otherwise; a queued record follows when the one before it is finished
    ready     running    `start`: it has a slot, or one is free and it is the oldest ready record that may start
    running   paused     `pause`: the call has failed or was cancelled. The record keeps its key and its slot
    paused    ready      its pause is over
    running   finished   `finish`: its results are stored, or held for a transaction
    finished  paused     `pause`: a broker has refused its held results. Its key has moved on by then
    finished  (gone)     `remove`: it is committed, together with all earlier records of its partition

A record has its slot from its first call until it is finished, so no more records than slots can be failing. Only while
the program has paused its partition does it give the slot up.

Each limit applies to all partitions together. When it is reached, a partition may still use its even share of the
limit, so a stuck partition cannot crowd out the others. The window therefore holds about twice each limit
at most.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from heapq import heappop, heappush, merge
from itertools import islice, takewhile
from operator import attrgetter
from typing import Any, Final

from ...proto.identifiers import TopicPartition
from ..structs import ConsumerRecord

_RECORD_OVERHEAD_BYTES: Final = 500
"""Roughly what the objects for one record take, in addition to its key, value and headers."""


@dataclass(slots=True)
class Usage:
    """Amounts that the window holds, or the limits for them."""

    records: int = 0
    record_bytes: int = 0
    result_bytes: int = 0


@dataclass(slots=True, eq=False)
class Entry:
    """One raw record in the window."""

    record: ConsumerRecord
    lane: Lane
    number: int  # grows in the order in which records are read; the oldest record has the lowest
    record_bytes: int
    previous: Entry | None  # the record before it in its partition, until that is committed
    results: Sequence[Any] = ()
    result_bytes: int = 0
    is_finished: bool = False
    is_failing: bool = False  # its last call has used up an attempt, and it has another one
    successes_at_start: int | None = None  # how many calls had succeeded before its first one began
    duration_ms: float = 0  # of its last call
    retry_at_ms: float | None = None  # set while it is paused


@dataclass(slots=True, eq=False)
class Lane:
    """The part of the window that belongs to one partition."""

    partition: TopicPartition
    entries: deque[Entry] = field(default_factory=deque)  # in the order of their offsets
    queues: dict[bytes, deque[Entry]] = field(default_factory=dict)  # the unfinished records of each key
    usage: Usage = field(default_factory=Usage)
    last_finished: int = -1  # the highest number of a finished record; an unfinished one before it is a gap
    halted_at: float = math.inf  # the number of a record at which the service ends
    is_suspended: bool = False  # nothing starts or is committed


class Window:
    """Call `finish`, `pause` or `halt` for each record that `start` returns. Times are monotonic, in milliseconds."""

    def __init__(self, slots: int, limits: Usage, is_paused: Callable[[Lane], bool]) -> None:
        """Creates an empty window. No record starts while `is_paused` says so, but finished ones are committed."""
        self.lanes: dict[TopicPartition, Lane] = {}  # only those that have records
        self.running: dict[Entry, float] = {}  # when each call began, the earliest first
        self.usage = Usage()
        self.partition_count = 1  # how many partitions share the limits
        self._slots = slots
        self._limits = limits
        self._is_paused = is_paused
        self._next_number = 0
        self._in_slots: set[Entry] = set()
        self._ready: list[tuple[int, Entry]] = []  # a heap of the ready records that need a slot
        self._retries: list[tuple[int, Entry]] = []  # a heap of those that have one
        self._blocked: list[Entry] = []  # ready records that were not allowed to start
        self._pauses: list[tuple[float, int, Entry]] = []  # a heap
        self._closes_gaps = False
        self._retries_only_oldest = False

    # --- reading --------------------------------------------------------------------------------------------------

    @property
    def has_free_slot(self) -> bool:
        """True if another record could start. If `start` has returned none, more records should be read."""
        return len(self._in_slots) < self._slots

    @property
    def records_to_read(self) -> int:
        """The most records that the next read should return."""
        return max(self._limits.records - self.usage.records, self._limits.records // self.partition_count, 1)

    def has_room(self, lane: Lane) -> bool:
        """Returns True if more records of this partition may be read."""
        limits = self._limits
        return (
            self._is_within(limits.records, self.usage.records, lane.usage.records)
            and self._is_within(limits.record_bytes, self.usage.record_bytes, lane.usage.record_bytes)
            and self._has_room_for_results(lane)
        )

    def add(self, partition: TopicPartition, records: Iterable[ConsumerRecord]) -> Lane:
        """Adds the next records of a partition, at least one."""
        lane = self.lanes.get(partition)
        if lane is None:
            lane = self.lanes[partition] = Lane(partition)
        for record in records:
            previous = lane.entries[-1] if lane.entries else None
            entry = Entry(record, lane, self._next_number, _size_of(record), previous)
            self._next_number += 1
            lane.entries.append(entry)
            self._count(lane, 1, entry.record_bytes, 0)
            if record.key is None:
                self._make_ready(entry)
            elif (queue := lane.queues.get(record.key)) is None:
                lane.queues[record.key] = deque([entry])
                self._make_ready(entry)
            else:
                queue.append(entry)
        return lane

    # --- calls ----------------------------------------------------------------------------------------------------

    def start(self, now_ms: float) -> Entry | None:
        """Returns the record to handle next, or None if none may start now."""
        self.end_pauses(now_ms)
        while self._retries or (self._ready and self.has_free_slot):
            _, entry = heappop(self._retries or self._ready)
            if self._may_start(entry):
                self._in_slots.add(entry)
                if not self._waits_for_older(entry):
                    self.running[entry] = now_ms
                    return entry
            self._blocked.append(entry)
        return None

    def finish(self, entry: Entry, results: Sequence[Any] = (), result_bytes: int = 0) -> None:
        """Notes that a running record can be committed with these results, and lets the next one of its key start."""
        lane = entry.lane
        del self.running[entry]
        self._in_slots.remove(entry)
        self._count(lane, 0, 0, result_bytes - entry.result_bytes)
        entry.results = results
        entry.result_bytes = result_bytes
        entry.is_finished = True
        self._release_key(entry)
        if entry.number > lane.last_finished:
            lane.last_finished = entry.number
            if self._closes_gaps:
                self.reconsider()

    def pause(self, entry: Entry, until_ms: float) -> None:
        """Lets a running or finished record start again at this time."""
        self.running.pop(entry, None)
        entry.is_finished = False
        entry.retry_at_ms = until_ms
        heappush(self._pauses, (until_ms, entry.number, entry))

    def halt(self, entry: Entry) -> None:
        """Notes that the service ends at this record, so that no later one of its partition starts."""
        self.running.pop(entry, None)
        self._in_slots.discard(entry)
        entry.is_finished = False
        entry.lane.halted_at = min(entry.lane.halted_at, entry.number)

    def end_pauses(self, now_ms: float) -> None:
        """Makes the records ready whose pauses are over, without starting any."""
        while self._pauses and self._pauses[0][0] <= now_ms:
            _, _, entry = heappop(self._pauses)
            entry.retry_at_ms = None
            self._make_ready(entry)

    def retry_only_oldest(self, only_oldest: bool) -> None:
        """With True, all failing records but the oldest wait in their slots."""
        has_ended = self._retries_only_oldest and not only_oldest
        self._retries_only_oldest = only_oldest
        if has_ended:
            self.reconsider()

    def reconsider(self) -> None:
        """Frees the slots of paused partitions, and lets `start` look again at the records that it has passed over."""
        self._in_slots = {entry for entry in self._in_slots if entry in self.running or not self._is_paused(entry.lane)}
        while self._retries:  # they may have just lost their slots
            self._blocked.append(self._retries.pop()[1])
        while self._blocked:
            self._make_ready(self._blocked.pop())

    @property
    def next_deadline_ms(self) -> float:
        """When the next pause ends."""
        return self._pauses[0][0] if self._pauses else math.inf

    # --- commits --------------------------------------------------------------------------------------------------

    @property
    def has_committable(self) -> bool:
        """True if `committable` would return a record."""
        return any(lane.entries[0].is_finished and not lane.is_suspended for lane in self.lanes.values())

    def committable(self, records_max: int, result_bytes_max: int) -> list[Entry]:
        """Returns the finished records that no unfinished one precedes in their partition, the oldest first.

        The results of the last one may exceed `result_bytes_max`.
        """
        lanes = [lane for lane in self.lanes.values() if not lane.is_suspended]
        prefixes = [takewhile(attrgetter("is_finished"), lane.entries) for lane in lanes]
        entries = []
        result_bytes = 0
        for entry in islice(merge(*prefixes, key=attrgetter("number")), records_max):
            entries.append(entry)
            result_bytes += entry.result_bytes
            if result_bytes >= result_bytes_max:
                break
        return entries

    def remove(self, committed: Iterable[Entry]) -> None:
        """Removes records that `committable` has returned."""
        for entry in committed:
            lane = entry.lane
            lane.entries.popleft()
            self._count(lane, -1, -entry.record_bytes, -entry.result_bytes)
            if lane.entries:
                lane.entries[0].previous = None
            else:
                del self.lanes[lane.partition]
        self.reconsider()

    # --- stops and rebalances -------------------------------------------------------------------------------------

    def close_gaps(self, closes_gaps: bool) -> None:
        """With True, only those records start that keep finished ones from being committed."""
        self._closes_gaps = closes_gaps
        self.reconsider()

    def has_gap_to_close(self, until_ms: float) -> bool:
        """Returns True if a record that starts before this time could let finished ones be committed."""
        for lane in self.lanes.values():
            first = next(_unfinished(lane), None)
            if first is None or lane.is_suspended or self._is_paused(lane) or not _is_gap(first):
                continue
            if first.retry_at_ms is None or first.retry_at_ms < until_ms:
                return True
        return False

    def suspend(self, lane: Lane, is_suspended: bool) -> None:
        """Stops or resumes the work on a partition. Its running calls go on."""
        was_suspended = lane.is_suspended
        lane.is_suspended = is_suspended
        if was_suspended and not is_suspended:
            self.reconsider()

    def drop(self, lane: Lane) -> None:
        """Forgets the records and results of a partition, none of whose records may be running."""
        del self.lanes[lane.partition]
        usage = lane.usage
        self._count(lane, -usage.records, -usage.record_bytes, -usage.result_bytes)
        self._in_slots.difference_update(lane.entries)
        # A sorted list is a heap.
        self._retries = sorted(item for item in self._retries if item[1].lane is not lane)
        self._ready = sorted(item for item in self._ready if item[1].lane is not lane)
        self._pauses = sorted(item for item in self._pauses if item[2].lane is not lane)
        self._blocked = [entry for entry in self._blocked if entry.lane is not lane]
        self.reconsider()

    def _may_start(self, entry: Entry) -> bool:
        lane = entry.lane
        if lane.is_suspended or self._is_paused(lane) or (self._closes_gaps and not _is_gap(entry)):
            return False
        if entry in self._in_slots:
            return True
        # Only the oldest record of a partition lets its held results be committed, so it must always start.
        return entry.previous is None or self._has_room_for_results(lane)

    def _waits_for_older(self, entry: Entry) -> bool:
        if not (self._retries_only_oldest and entry.is_failing):
            return False
        # A record that may not start would never show that the outage is over, so nobody waits for it.
        older = (other for other in self._in_slots if other.number < entry.number)
        return any(other.is_failing and self._may_start(other) for other in older)

    def _has_room_for_results(self, lane: Lane) -> bool:
        return self._is_within(self._limits.result_bytes, self.usage.result_bytes, lane.usage.result_bytes)

    def _is_within(self, limit: int, used_by_all: int, used_by_partition: int) -> bool:
        return used_by_all < limit or used_by_partition * self.partition_count < limit

    def _count(self, lane: Lane, records: int, record_bytes: int, result_bytes: int) -> None:
        for usage in (self.usage, lane.usage):
            usage.records += records
            usage.record_bytes += record_bytes
            usage.result_bytes += result_bytes

    def _release_key(self, entry: Entry) -> None:
        queues = entry.lane.queues
        queue = queues.get(entry.record.key)
        if queue is None or queue[0] is not entry:
            return
        queue.popleft()
        if queue:
            self._make_ready(queue[0])
        else:
            del queues[entry.record.key]

    def _make_ready(self, entry: Entry) -> None:
        heappush(self._retries if entry in self._in_slots else self._ready, (entry.number, entry))


def _unfinished(lane: Lane) -> Iterator[Entry]:
    return (entry for entry in lane.entries if not entry.is_finished)


def _is_gap(entry: Entry) -> bool:
    lane = entry.lane
    if lane.halted_at < math.inf:
        return entry.number < lane.halted_at  # the next start must begin at the record that has ended the service
    return entry.number <= lane.last_finished  # equal if its results were refused


def _size_of(record: ConsumerRecord) -> int:
    content_bytes = len(record.key or b"") + len(record.value or b"") + max(0, record.serialized_header_size)
    return content_bytes + _RECORD_OVERHEAD_BYTES
