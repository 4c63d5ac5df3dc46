"""The states of the records of a share partition, as runs of offsets with the same status. Pure.

It holds no rule on which state follows which; those are in `share_partition.py`.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

from .stored_state import RecordState, Snapshot, StateRange

_LAST_OFFSET: Final = attrgetter("last_offset")
_BY_OFFSET: Final = attrgetter("first_offset")
_BY_TIME: Final = attrgetter("status.due_ms", "first_offset")
_DUE_MS: Final = attrgetter("status.due_ms")


class Status(NamedTuple):
    """What the records of a run have in common."""

    state: RecordState
    delivery_count: int = 0
    member_id: str = ""  # ACQUIRED: who holds them
    due_ms: int = 0  # ACQUIRED: the end of the lock. AVAILABLE: the end of the pause
    is_suspect: bool = False  # their last delivery ended without an acknowledgement
    sequence: int = 0  # the write that must be stored before anything follows from this state
    reason: str = ""  # ARCHIVING: the reason that the member gave
    weight: float = 0.0  # the part of a response that each of them fills; 0 or a power of two, so that sums are exact
    is_postponed: bool = False  # AVAILABLE: they are being copied to the ladder, and are not delivered meanwhile


UNDELIVERED: Final = Status(RecordState.AVAILABLE)
FINAL: Final = Status(RecordState.ARCHIVED)
"""Accepted records are kept as ARCHIVED too. No rule needs the difference, so adjacent final records form one run."""


class Run(NamedTuple):
    """Consecutive offsets with the same status, including both ends."""

    first_offset: int
    last_offset: int
    status: Status

    @property
    def size(self) -> int:
        return self.last_offset - self.first_offset + 1


class RecordRuns:
    """Covers every offset from the start offset to the end offset. The first run is never final."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.start_offset = self.end_offset = snapshot.start_offset
        self.runs: list[Run] = []
        self.counts = [0] * len(RecordState)  # how many records of the runs have each state
        # Thousands of runs may wait. These indexes let a fetch or an acknowledgement skip them.
        self._acquired: list[Run] = []
        self._archiving: list[Run] = []
        self._awake: tuple[list[Run], list[Run]] = [], []  # available and due by `_woken_ms`: without weight, and with
        self._paused: list[Run] = []  # the other available ones, by the ends of their pauses
        self.postponed: list[Run] = []  # in neither of those
        self._woken_ms = 0
        for first_offset, last_offset, state, delivery_count in snapshot.ranges:
            is_final = state in (RecordState.ACKNOWLEDGED, RecordState.ARCHIVED)
            # The snapshot does not say how the last delivery ended.
            status = FINAL if is_final else Status(state, delivery_count, is_suspect=delivery_count > 0)
            self.set(first_offset, last_offset, status)

    def between(self, first_offset: int, last_offset: int) -> list[Run]:
        """Returns the runs in these offsets, trimmed to them. Offsets from the end offset on are UNDELIVERED."""
        first_offset = max(first_offset, self.start_offset)
        if first_offset > last_offset:
            return []
        runs = [
            run
            if first_offset <= run.first_offset and run.last_offset <= last_offset
            else Run(max(run.first_offset, first_offset), min(run.last_offset, last_offset), run.status)
            for run in self.runs[self._index_of(first_offset) : self._index_of(last_offset) + 1]
        ]
        if last_offset >= self.end_offset:
            runs.append(Run(max(first_offset, self.end_offset), last_offset, UNDELIVERED))
        return runs

    def where(self, state: RecordState, test: Callable[[Status], bool] = bool) -> list[Run]:
        """Returns the runs in this state that pass the test."""
        if not self.counts[state]:
            return []
        runs = {RecordState.ACQUIRED: self._acquired, RecordState.ARCHIVING: self._archiving}.get(state, self.runs)
        return [run for run in runs if run.status.state is state and test(run.status)]

    def awake(self, now_ms: int, is_weighted: bool, offset: int = 0) -> Iterator[Run]:
        """Yields the available runs whose pauses have ended by the latest time given so far, ascending from the one
        that has this offset.

        Valid until `set`.
        """
        if now_ms > self._woken_ms:
            self._woken_ms = now_ms
            count = bisect_right(self._paused, now_ms, key=_DUE_MS)
            for run in self._paused[:count]:
                insort(self._awake[run.status.weight > 0], run, key=_BY_OFFSET)
            del self._paused[:count]
        runs = self._awake[is_weighted]
        return map(runs.__getitem__, range(bisect_left(runs, offset, key=_LAST_OFFSET), len(runs)))

    def next_paused(self) -> Sequence[Run]:
        """Returns the run that will be `awake` next, if there is one."""
        return self._paused[:1]

    def set(self, first_offset: int, last_offset: int, status: Status) -> None:
        """Gives these offsets a status. None of them may be below the start offset."""
        runs = self.runs
        if first_offset > self.end_offset:
            self._replace(len(runs), len(runs), Run(self.end_offset, first_offset - 1, UNDELIVERED))
        self.end_offset = max(self.end_offset, last_offset + 1)
        low = self._split_at(first_offset)
        high = self._split_at(last_offset + 1)
        if low > 0 and runs[low - 1].status == status:
            low -= 1
            first_offset = runs[low].first_offset
        if high < len(runs) and runs[high].status == status:
            last_offset = runs[high].last_offset
            high += 1
        if low == 0 and status == FINAL:
            self.start_offset = last_offset + 1
            self._replace(0, high)
        else:
            self._replace(low, high, Run(first_offset, last_offset, status))

    def truncate(self, end_offset: int) -> None:
        """Forgets all offsets from this one on."""
        index = self._split_at(max(end_offset, self.start_offset))
        self._replace(index, len(self.runs))
        self.start_offset = min(self.start_offset, end_offset)
        self.end_offset = min(self.end_offset, end_offset)

    def snapshot(self) -> Snapshot:
        """Returns the state that must be stored.

        Locks end with the leadership, so an acquired record is stored as it was before this delivery.
        """
        ranges: list[list[Any]] = []
        latest: list[Any] = [-2, -2, None, 0]
        available = RecordState.AVAILABLE
        acquired = RecordState.ACQUIRED
        for first_offset, last_offset, status in self.runs:
            state = status.state
            count = status.delivery_count
            if state is acquired:
                state = RecordState.AVAILABLE
                count -= 1
            if state is available and not count:
                continue
            if latest[2] is state and latest[3] == count and latest[1] == first_offset - 1:
                latest[1] = last_offset
            else:
                ranges.append(latest := [first_offset, last_offset, state, count])
        return Snapshot(self.start_offset, tuple(map(StateRange._make, ranges)))

    def _replace(self, low: int, high: int, *runs: Run) -> None:
        """Replaces the runs at `[low:high]` with these."""
        for run in self.runs[low:high]:
            self.counts[run.status.state] -= run.last_offset - run.first_offset + 1
            if listing := self._listing(run.status):
                listed, key = listing
                del listed[bisect_left(listed, key(run), key=key)]
        self.runs[low:high] = runs
        for run in runs:
            self.counts[run.status.state] += run.last_offset - run.first_offset + 1
            if listing := self._listing(run.status):
                insort(listing[0], run, key=listing[1])

    def _listing(self, status: Status) -> tuple[list[Run], Callable[[Run], Any]] | None:
        """Returns the second list that has the runs with this status, and its order."""
        if status.is_postponed:
            return self.postponed, _BY_OFFSET
        if status.state is RecordState.AVAILABLE:
            is_paused = status.due_ms > self._woken_ms
            return (self._paused, _BY_TIME) if is_paused else (self._awake[status.weight > 0], _BY_OFFSET)
        if status.state is RecordState.ARCHIVING:
            return self._archiving, _BY_OFFSET
        return (self._acquired, _BY_OFFSET) if status.state is RecordState.ACQUIRED else None

    def _index_of(self, offset: int) -> int:
        """Returns the index of the first run that does not end below this offset.

        Most changes are at one of the two ends.
        """
        runs = self.runs
        if not runs or offset > runs[-1].last_offset:
            return len(runs)
        return 0 if offset <= runs[0].last_offset else bisect_left(runs, offset, key=_LAST_OFFSET)

    def _split_at(self, offset: int) -> int:
        """Makes a run begin at this offset, and returns its index."""
        index = self._index_of(offset)
        if index < len(self.runs) and self.runs[index].first_offset < offset:
            first_offset, last_offset, status = self.runs[index]
            self._replace(index, index + 1, Run(first_offset, offset - 1, status), Run(offset, last_offset, status))
            return index + 1
        return index
