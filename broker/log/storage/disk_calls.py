"""The calls to a disk that clients wait for: their threads, and the watch that notices when one hangs.

A call that blocks the event loop also stops the heartbeats, so the controllers replace the broker. A call in a thread
does not. So `DiskCalls` notes each one that a client waits for, and a stuck one holds back the heartbeats.
Background work does not, because a healthy disk may need a long time to sync a whole segment.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final

from ....node.process.file_system import FileSystem
from ....node.process.stalls import Stalls

THREADS_MAX: Final = 32
"""Enough for 3,000 syncs a second on a disk that needs 10 ms for each. They are started when they are needed."""

type Step = Callable[[], object]
type Ended = Callable[[Exception | None], None]


class DiskCalls:
    """The calls that are running. One per broker."""

    def __init__(self) -> None:
        self._numbers = count()
        self._running: dict[int, Callable[[], int] | None] = {}
        self._oldest: tuple[int, int] | None = None  # its number and its progress
        self._oldest_since_ms = 0
        self._stalls = Stalls()

    @property
    def are_slow(self) -> bool:
        """True if clients have often waited for seconds lately, although each call has returned."""
        return self._stalls.are_frequent(time.monotonic())

    def run(self, call: Step) -> None:
        """Makes a call that a client waits for. Its thread must not be one that background work can occupy."""
        number = self.begin()
        began_s = time.monotonic()
        try:
            call()
        finally:
            self.end(number)
            now_s = time.monotonic()
            self._stalls.waited(now_s, now_s - began_s)

    def begin(self, progress: Callable[[], int] | None = None) -> int:
        """Notes the beginning of a call, and returns its number for `end`. Any thread may call both.

        :param progress: counts the finished steps of a call that has several, so that a slow disk is not stuck.
        """
        number = next(self._numbers)
        self._running[number] = progress
        return number

    def end(self, number: int) -> None:
        del self._running[number]

    def stuck_ms(self, now_ms: int) -> int:
        """Returns for how long the oldest running call has been seen to be the oldest. Ask regularly.

        The time that it has spent behind older calls does not count, so a disk with a long queue is not stuck.
        """
        running = self._running.copy()
        oldest = None
        if running:
            number = min(running)
            progress = running[number]
            oldest = (number, 0 if progress is None else progress())
        if oldest is None or oldest != self._oldest:
            self._oldest = oldest
            self._oldest_since_ms = now_ms
        return now_ms - self._oldest_since_ms


class DiskThreads:
    """Syncs files for the logs of one directory, side by side, so that the file system commits once for all of them.

    It calls back instead of returning a future, which would cost more processor time than an append and its response.
    """

    def __init__(self, file_system: FileSystem, calls: DiskCalls | None = None) -> None:
        self._file_system = file_system
        self._calls = calls or DiskCalls()
        self._start: Callable[[Step], object] | None = None
        self._results: deque[tuple[Ended, Exception | None]] = deque()
        self._is_loop_woken = False

    def submit(self, steps: Sequence[Step], ended: Ended, *, is_awaited: bool) -> None:
        """Makes these calls in a thread, up to the first error. Then the event loop passes that error to `ended`.

        :param is_awaited: True if a client waits for them.
        """
        loop = asyncio.get_running_loop()
        work = partial(self._work, loop, steps, ended, is_awaited)
        if not is_awaited:
            loop.run_in_executor(None, work)
            return
        if self._start is None:
            self._start = self._file_system.thread_pool("sync", THREADS_MAX)
        self._start(work)

    async def call(self, step: Step) -> None:
        """Makes one call that a client waits for, and raises its error."""
        result: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.submit((step,), partial(set_outcome, result), is_awaited=True)
        await result

    def _work(self, loop: asyncio.AbstractEventLoop, steps: Sequence[Step], ended: Ended, is_awaited: bool) -> None:
        try:
            for step in steps:
                if is_awaited:
                    self._calls.run(step)
                else:
                    step()
        except Exception as error:  # noqa: BLE001 - `ended` gets it
            self._results.append((ended, error))
        else:
            self._results.append((ended, None))
        if not self._is_loop_woken:
            self._is_loop_woken = True
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(self._report)

    def _report(self) -> None:
        self._is_loop_woken = False
        for _ in range(len(self._results)):
            ended, error = self._results.popleft()
            ended(error)


def set_outcome(future: asyncio.Future[None], error: Exception | None) -> None:
    """Completes a future with the error that an `Ended` gets, unless its waiter has left."""
    if future.done():
        return
    if error is None:
        future.set_result(None)
    else:
        future.set_exception(error)
