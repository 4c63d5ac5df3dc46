"""Reads in threads what fetches have deferred (`deferred_reads.py`), and limits the memory of those bytes."""

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from ....node.process.memory_scale import MEMORY_SCALE
from ..storage.disk_calls import DiskCalls
from .deferred_reads import DeferredReads, FileRange

THREADS: Final = 4
BYTES_MAX: Final = 64 << 20
"""The limit for the reads that run, and again for those whose fetches have not come back. One read may exceed it."""
FILES_MAX: Final = 16
"""A thread gets this many files at a time. They must stay open, and a fetch may name thousands of partitions."""

# In a pool that it shared with syncs, a read would wait behind those of all logs.
_POOL: Final = ThreadPoolExecutor(THREADS, "fetch")


class _Job(NamedTuple):
    """The ranges of one fetch."""

    ranges: list[FileRange]
    size_bytes: int
    has_memory: Callable[[], bool] | None
    done: asyncio.Future[None]

    def release(self) -> None:
        for file_range in self.ranges:
            file_range.release()


class ReadThreads:
    """One per broker. Fetches are served in the order of their arrival."""

    def __init__(self, calls: DiskCalls | None = None) -> None:
        self._calls = calls or DiskCalls()
        self._waiting: deque[_Job] = deque()
        self._running = 0
        self._running_bytes = 0
        self._finished: list[_Job] = []  # the oldest first

    def read(self, reads: DeferredReads) -> asyncio.Future[None]:
        """Reads what the last pass has deferred. The future, which may be cancelled, says when to do the next."""
        ranges = reads.hand_over()
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(_Job(ranges, sum(file_range.size for file_range in ranges), reads.has_memory, done))
        self._start_waiting()
        return done

    def _start_waiting(self) -> None:
        while self._waiting and self._has_room_for(self._waiting[0]):
            job = self._waiting.popleft()
            if job.done.cancelled():
                continue
            if job.has_memory is None or job.has_memory():
                self._start(job)
            else:
                job.done.set_result(None)

    def _has_room_for(self, job: _Job) -> bool:
        fits = self._running_bytes + job.size_bytes <= MEMORY_SCALE.of(BYTES_MAX)
        return not self._running or (self._running < THREADS and fits)

    def _start(self, job: _Job) -> None:
        self._running += 1
        self._running_bytes += job.size_bytes
        self._read_from(job, 0)

    def _read_from(self, job: _Job, first: int) -> None:
        """Has a thread read the next few ranges of the job."""
        end = first + FILES_MAX
        pinned = []
        for file_range in job.ranges[first:end]:
            if file_range.is_current():
                with suppress(OSError):  # the next pass opens the file itself, and handles the error
                    pinned.append((file_range, file_range.file.pin()))
        thread = asyncio.get_running_loop().run_in_executor(_POOL, _read_all, self._calls, pinned)
        thread.add_done_callback(partial(self._go_on, job, end, pinned))

    def _go_on(self, job: _Job, end: int, pinned: list[tuple[FileRange, int]], thread: asyncio.Future[None]) -> None:
        try:
            for file_range, _ in pinned:
                file_range.file.unpin()
        finally:
            error = thread.exception()
            if end < len(job.ranges) and error is None and not job.done.cancelled():
                self._read_from(job, end)
            else:
                self._finish(job, error)

    def _finish(self, job: _Job, error: BaseException | None) -> None:
        self._running -= 1
        self._running_bytes -= job.size_bytes
        if job.done.cancelled():
            job.release()
        elif error is not None:
            job.done.set_exception(error)
        else:
            self._keep(job)
            job.done.set_result(None)
        self._start_waiting()

    def _keep(self, job: _Job) -> None:
        """Keeps the bytes for the fetch's next pass, and frees the oldest ones of fetches that are slow to come back.

        Those fetches then find their bytes in the page cache.
        """
        kept = [other for other in self._finished if any(file_range.data for file_range in other.ranges)]
        excess_bytes = job.size_bytes + sum(other.size_bytes for other in kept) - MEMORY_SCALE.of(BYTES_MAX)
        while kept and excess_bytes > 0:
            oldest = kept.pop(0)
            oldest.release()
            excess_bytes -= oldest.size_bytes
        self._finished = [*kept, job]


def _read_all(calls: DiskCalls, pinned: list[tuple[FileRange, int]]) -> None:
    for file_range, descriptor in pinned:
        calls.run(partial(file_range.read, descriptor))
