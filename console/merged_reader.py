"""Reads the partitions of a topic as one sequence, merged by time, from the oldest record or from the newest."""

import time
from collections import deque
from collections.abc import Mapping, Sequence
from heapq import heapify, heappop, heapreplace
from typing import Final, override

from ..client import AsyncConsumer, ConsumerRecord
from ..client.reading import POLL_TO_END_MS
from ..proto.identifiers import TopicPartition

_HELD_BYTES_MAX: Final = 32 * 1024 * 1024
"""For the records that are read ahead in all partitions together, though each may hold one record."""
_RECORDS_A_POLL: Final = 500
_FIRST_WINDOW: Final = 64
_WINDOW_GROWTH: Final = 4
_WINDOW_RECORDS_ENOUGH: Final = 2000


def size_bytes(record: ConsumerRecord) -> int:
    """Returns the size of a record's key, value and headers."""
    return len(record.key or b"") + len(record.value or b"") + max(0, record.serialized_header_size)


class _Cursor:
    """Reads one partition forwards. `unread` are the offsets that are left, and `ahead` the next records."""

    def __init__(self, unread: range, bytes_max: int) -> None:
        self.unread = unread
        self.ahead: deque[ConsumerRecord] = deque()
        self._bytes_max = bytes_max

    def next_offset(self) -> int:
        """Returns where the next read begins."""
        return self.unread.start

    def add(self, records: Sequence[ConsumerRecord], position: int) -> bool:
        """Takes the records of a poll, after which the consumer is at `position`. Returns True if the read is over."""
        held_bytes = 0
        for record in records:
            if record.offset >= self.unread.stop or held_bytes > self._bytes_max:
                position = record.offset
                break
            self.ahead.append(record)
            held_bytes += size_bytes(record)
        self.unread = range(position, self.unread.stop)
        return bool(records) or not self.unread

    def rank(self) -> tuple[int, int]:
        """The lowest rank comes first."""
        return self.ahead[0].timestamp, self.ahead[0].offset


class _BackwardCursor(_Cursor):
    """Reads one partition from its end. A log can only be read forwards, so it reads a window at a time."""

    def __init__(self, unread: range, bytes_max: int) -> None:
        super().__init__(unread, bytes_max)
        self._length = _FIRST_WINDOW
        self._window: deque[ConsumerRecord] = deque()
        self._window_bytes = 0
        self._has_dropped = False

    @override
    def next_offset(self) -> int:
        return max(self.unread.start, self.unread.stop - self._length)

    @override
    def add(self, records: Sequence[ConsumerRecord], position: int) -> bool:
        for record in records:
            if record.offset < self.unread.stop:
                self._window.append(record)
                self._window_bytes += size_bytes(record)
        while self._window_bytes > self._bytes_max and len(self._window) > 1:
            self._window_bytes -= size_bytes(self._window.popleft())  # the next window reads it again
            self._has_dropped = True
        if position < self.unread.stop:
            return False
        self._end_window()
        return True

    def _end_window(self) -> None:
        start = self._window[0].offset if self._has_dropped else self.next_offset()
        if self._has_dropped:
            self._length = self.unread.stop - start
        elif len(self._window) < _WINDOW_RECORDS_ENOUGH and self._window_bytes * _WINDOW_GROWTH <= self._bytes_max:
            self._length *= _WINDOW_GROWTH
        self.unread = range(self.unread.start, start)
        self.ahead.extend(reversed(self._window))
        self._window.clear()
        self._window_bytes = 0
        self._has_dropped = False

    @override
    def rank(self) -> tuple[int, int]:
        return -self.ahead[0].timestamp, -self.ahead[0].offset


class MergedReader:
    """Hands out the records at some offsets. Each partition keeps its order, even if its timestamps do not rise.

    :param consumer: has these partitions assigned
    """

    def __init__(self, consumer: AsyncConsumer, offsets: Mapping[TopicPartition, range], *, backwards: bool) -> None:
        cursor_class = _BackwardCursor if backwards else _Cursor
        bytes_max = _HELD_BYTES_MAX // max(1, len(offsets))
        self._consumer = consumer
        self._cursors = {partition: cursor_class(unread, bytes_max) for partition, unread in offsets.items()}
        self._ranks: list[tuple[tuple[int, int], TopicPartition]] = []  # a heap; empty if a partition must be read
        self._positions: dict[TopicPartition, int] = {}
        consumer.pause(*offsets)

    @property
    def is_at_end(self) -> bool:
        return not any(cursor.ahead or cursor.unread for cursor in self._cursors.values())

    async def take(self, count_max: int, until_s: float) -> list[ConsumerRecord]:
        """Returns the next records. There are none at the end, or if `time.monotonic` has reached `until_s`."""
        if not self._ranks:
            if not await self._read_ahead(until_s):
                return []
            self._ranks = [(cursor.rank(), name) for name, cursor in self._cursors.items() if cursor.ahead]
            heapify(self._ranks)
        records: list[ConsumerRecord] = []
        while self._ranks and len(records) < count_max:
            partition = self._ranks[0][1]
            cursor = self._cursors[partition]
            records.append(cursor.ahead.popleft())
            if cursor.ahead:
                heapreplace(self._ranks, (cursor.rank(), partition))
            elif cursor.unread:
                self._ranks.clear()  # its next record may come before those of all others
            else:
                heappop(self._ranks)
        return records

    async def _read_ahead(self, until_s: float) -> bool:
        """Reads until the next record of each partition is known. Returns False if the time has run out before."""
        while reading := {name for name, cursor in self._cursors.items() if cursor.unread and not cursor.ahead}:
            for partition in reading:
                offset = self._cursors[partition].next_offset()
                if offset != self._positions.get(partition):  # a seek drops what the consumer has fetched
                    self._consumer.seek(partition, offset)
            self._consumer.resume(*reading)
            while reading:
                if time.monotonic() >= until_s:
                    return False
                await self._poll(reading)
        return True

    async def _poll(self, reading: set[TopicPartition]) -> None:
        """Polls once, and removes the partitions whose read is over."""
        polled = await self._consumer.poll(timeout_ms=POLL_TO_END_MS, max_records=_RECORDS_A_POLL)
        for partition in tuple(reading):
            position = self._positions[partition] = await self._consumer.position(partition)
            if self._cursors[partition].add(polled.get(partition, ()), position):
                reading.remove(partition)
                self._consumer.pause(partition)
