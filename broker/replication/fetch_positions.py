"""Remembers the partitions of a consumer's fetch stream, so that a request need not name or read them all. Pure.

    from     to       when
    absent   active   a request names the partition
    active   idle     a read finds that the consumer has reached its end
    idle     active   records are committed, its leader changes, or `RECHECK_MS` have passed
    active   absent   a response has records or an error for it; the consumer names it again when it has room
    any      absent   a request tells the broker to forget it

Only active partitions are read, in the order in which they became active. Partitions that did not fit into one response
therefore come first in the next.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from ...base.clock import Clock
from .partition_request import Fetch, FetchOutcome, PartitionFetch
from .purgatory import FetchQueue, WaitingFetch

RECHECK_MS: Final = 500
"""Idle partitions are read again this often, to find errors that do not wake them, such as a revoked permission."""

type _Key = tuple[str, int]


class FetchPositions:
    """The state of one stream. It serves one fetch at a time, from `begin` to `settle`."""

    def __init__(self, clock: Clock, queue_of: Callable[[PartitionFetch, bool], FetchQueue | None]) -> None:
        """Creates the state of a new stream. See `Reader.queue_of` for `queue_of`."""
        self._clock = clock
        self._queue_of = queue_of
        self.wanted: Final[dict[_Key, PartitionFetch]] = {}  # each is either active or idle
        self._active: dict[_Key, PartitionFetch] = {}
        self._idle: dict[_Key, WaitingFetch] = {}
        self._reported: dict[_Key, tuple[int | None, int | None, int | None]] = {}
        self._reading: list[PartitionFetch] = []  # the partitions of the current fetch
        self._waiting: WaitingFetch | None = None
        self._has_successor = False
        self._deadline_ms: int | None = None
        self._checked_ms = clock.monotonic_ms()

    def want(self, request: PartitionFetch) -> None:
        """Adds a partition, or moves it to another offset."""
        key = request.topic, request.partition
        self.forget(key)
        self.wanted[key] = request
        self._active[key] = request

    def forget(self, key: _Key) -> None:
        """Removes a partition, if the stream has it."""
        self.wanted.pop(key, None)
        self._active.pop(key, None)
        self._reported.pop(key, None)
        watch = self._idle.pop(key, None)
        if watch is not None:
            watch.finish()

    def close(self) -> None:
        """Removes all partitions."""
        for key in tuple(self.wanted):
            self.forget(key)

    def set_successor(self, has_successor: bool) -> None:
        """Records whether another request has arrived. If so, the current fetch stops waiting for records."""
        self._has_successor = has_successor
        if has_successor and self._waiting is not None:
            self._waiting.finish()

    @property
    def is_superseded(self) -> bool:
        """True if the current fetch has found too few records, and leaves them to the next request."""
        return self._has_successor and self._waiting is not None

    def begin(self, max_wait_ms: int, min_bytes: int, max_bytes: int, read_committed: bool) -> Fetch:
        """Returns the next fetch. Call `include_active` before each of its reads."""
        now_ms = self._clock.monotonic_ms()
        # A superseded fetch passes its deadline on. Otherwise frequent requests could hold a few records back forever.
        if self._deadline_ms is None or now_ms + max_wait_ms < self._deadline_ms:
            self._deadline_ms = now_ms + max_wait_ms
        self._reading = []
        return Fetch(self._reading, max(0, self._deadline_ms - now_ms), min_bytes, max_bytes, read_committed)

    def include_active(self) -> None:
        """Adds the active partitions to the current fetch. Partitions that it already has keep their indexes."""
        now_ms = self._clock.monotonic_ms()
        if now_ms - self._checked_ms >= RECHECK_MS:
            self._checked_ms = now_ms
            for watch in tuple(self._idle.values()):
                watch.finish()
        self._reading[:] = self._active.values()

    def wait_with(self, waiting: WaitingFetch) -> None:
        """Makes new records in idle partitions count toward the bytes that the current fetch waits for."""
        self._waiting = waiting
        if self._has_successor:
            waiting.finish()

    def settle(self, fetch: Fetch, outcomes: Sequence[FetchOutcome]) -> list[tuple[PartitionFetch, FetchOutcome]]:
        """Ends the current fetch, and returns the partitions that have records, errors or new offsets to report.

        Nothing may be awaited between the last read and this call, or a partition with new records could become idle.
        """
        is_superseded = self.is_superseded
        self._waiting = None
        if is_superseded:
            return []
        self._deadline_ms = None
        changes = []
        for request, outcome in zip(fetch.partitions, outcomes, strict=True):
            key = request.topic, request.partition
            if outcome.records or outcome.is_urgent:
                self.forget(key)
                changes.append((request, outcome))
                continue
            offsets = outcome.high_watermark, outcome.last_stable_offset, outcome.log_start_offset
            if offsets != self._reported.get(key):
                self._reported[key] = offsets
                changes.append((request, outcome))
            end_offset = outcome.last_stable_offset if fetch.read_committed else outcome.high_watermark
            if end_offset is not None and request.fetch_offset >= end_offset:
                self._make_idle(key, fetch.read_committed)
        self._reading = []
        return changes

    def _make_idle(self, key: _Key, read_committed: bool) -> None:
        queue = self._queue_of(self.wanted[key], read_committed)
        if queue is not None:
            watch = WaitingFetch(1, partial(self._activate, key, queue, queue.committed_bytes))
            watch.wait_on(queue)
            self._idle[key] = watch
            del self._active[key]

    def _activate(self, key: _Key, queue: FetchQueue, bytes_before: int, _: WaitingFetch) -> None:
        if self._idle.pop(key, None) is None:
            return  # it was forgotten
        self._active[key] = self.wanted[key]
        waiting = self._waiting
        if waiting is None or waiting.done:
            return
        new_bytes = queue.committed_bytes - bytes_before
        if 0 < new_bytes < waiting.missing_bytes:
            waiting.count_earlier(new_bytes)
            waiting.wait_on(queue)
        else:
            waiting.finish()
