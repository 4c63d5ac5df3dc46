"""Syncs the logs of one disk: the queue, the threads and the retries. `unsynced.py` says what each sync does.

    log.sync(then)  ->  queue  ->  Unsynced.plan  ->  a thread makes the calls  ->  Unsynced.done  ->  then()

A log has one sync at a time. It begins in the next iteration of the event loop, so that all appends of this one share
it, and another follows for as long as one is due.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

from ...base.background import report_failure
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import Offset
from .storage.disk_calls import DiskThreads, Ended, set_outcome
from .unsynced import SyncPlan, Unsynced

logger = logging.getLogger(__name__)

RUNNING_MAX: Final = 256
"""Each sync keeps a file open. The other logs wait for their turn, and their syncs then cover more records."""
_AGAIN_SECONDS: Final = 1.0
"""The pause after a sync that lacked a file descriptor, or space for an index."""

type Then = Callable[[], None]


class Syncer:
    """One per log directory, on its event loop. Its queue takes nothing before `start` and after `stop`."""

    def __init__(self, threads: DiskThreads) -> None:
        self.threads: Final = threads
        self._loop: asyncio.AbstractEventLoop | None = None
        self._queue: dict[Unsynced, None] = {}
        self._taken: set[Unsynced] = set()  # in the queue, taken from it, or pausing after an error
        self._begun_count = 0  # taken from the queue, and not ended
        self._is_begin_due = False
        self._all_ended = asyncio.Event()
        self._then: dict[Unsynced, Then] = {}
        self._running: set[Unsynced] = set()
        self._paused: set[Unsynced] = set()
        self._waiters: dict[Unsynced, list[Ended]] = {}  # called when a sync or a pause ends

    def start(self) -> None:
        self._loop = asyncio.get_running_loop()

    async def stop(self) -> None:
        """Returns when the syncs from the queue have ended."""
        self._loop = None
        self._queue.clear()
        self._taken.clear()
        if self._begun_count:
            await self._all_ended.wait()

    def sync(self, log: Unsynced, then: Then | None = None) -> None:
        """Syncs a log for as long as that is due. Calls `then` once, when the next sync of the log has succeeded.

        A log has one `then`, so a later one replaces it.
        """
        if then is not None:
            self._then[log] = then
        if log not in self._taken and self._loop is not None:
            self._taken.add(log)
            self._queue[log] = None
            self._begin_soon()

    async def sync_once(self, log: Unsynced, target: Offset, *, is_awaited: bool) -> None:
        """Begins a sync at once, or waits for the running one. It may take more of them to reach `target`.

        :raises KafkaStorageError: see `Unsynced.failed`.
        """
        outcome: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if not self._must_wait(log, partial(set_outcome, outcome)):
            self._run(log, target, is_awaited, partial(set_outcome, outcome))
        await outcome

    async def pause(self, log: Unsynced) -> None:
        """Returns when no sync of this log runs. None begins until `resume` is called."""
        self._paused.add(log)
        while log in self._running:
            outcome: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._must_wait(log, partial(set_outcome, outcome))
            await outcome

    def resume(self, log: Unsynced) -> None:
        """Ends the pause, if there is one."""
        self._paused.discard(log)
        self._wake_waiters(log)

    def forget(self, log: Unsynced) -> Then | None:
        """Forgets a log that is closed or has left this disk. Returns the `then` that was waiting."""
        self._taken.discard(log)
        self._queue.pop(log, None)
        return self._then.pop(log, None)

    # -- the queue

    def _begin_soon(self) -> None:
        if not self._is_begin_due and self._loop is not None:
            self._is_begin_due = True
            self._loop.call_soon(self._begin)

    def _begin(self) -> None:
        self._is_begin_due = False
        logs = list(islice(self._queue, RUNNING_MAX - self._begun_count))
        self._begun_count += len(logs)
        for log in logs:
            self._queue.pop(log, None)
            ended = partial(self._ended, log)
            if not self._must_wait(log, ended):
                self._run(log, log.take_due_target(), log.is_awaited, ended)

    def _ended(self, log: Unsynced, error: Exception | None) -> None:
        self._begun_count -= 1
        if self._loop is None:
            if not self._begun_count:
                self._all_ended.set()
            return
        if error is None or log.storage.failure is not None:  # a log that has failed has reported that itself
            self._look_again(log)
        else:
            logger.warning("flush_delayed partition=%s error=%s", log.storage.topic_partition, error)
            self._loop.call_later(_AGAIN_SECONDS, self._look_again, log)
        if self._queue:
            self._begin_soon()

    def _look_again(self, log: Unsynced) -> None:
        if log in self._taken:
            self._taken.remove(log)
            if (log in self._then or log.is_due) and not log.storage.closed and log.storage.failure is None:
                self.sync(log)

    # -- one sync

    def _must_wait(self, log: Unsynced, ended: Ended) -> bool:
        """Returns True, and calls `ended` later, if the log is paused or a sync of it is running."""
        if log in self._running or log in self._paused:
            self._waiters.setdefault(log, []).append(ended)
            return True
        return False

    def _run(self, log: Unsynced, target: Offset, is_awaited: bool, ended: Ended, *, is_repeated: bool = False) -> None:
        try:
            plan = log.plan(target, is_awaited)
        except KafkaStorageError as error:
            self._report(log, ended, error)
            return
        if plan is None:
            self._report(log, ended, None)
            return
        self._running.add(log)
        end = partial(self._end, log, plan, ended, is_repeated)
        try:
            self.threads.submit(plan.steps, end, is_awaited=is_awaited)
        except RuntimeError as error:  # no thread could be started
            end(error)

    def _end(self, log: Unsynced, plan: SyncPlan, ended: Ended, is_repeated: bool, error: Exception | None) -> None:
        self._running.discard(log)
        failure = None
        try:
            if error is None or log.storage.closed:
                log.done(plan)
            elif isinstance(error, FileNotFoundError) and not is_repeated and log not in self._paused:
                log.missed_folder(plan)
                self._run(log, plan.target, plan.is_awaited, ended, is_repeated=True)
                return
            else:
                failure = log.failed(plan, error)
        except Exception as unexpected:  # noqa: BLE001 - the syncs of other logs end in the same call
            failure = log.failed(plan, unexpected)
        self._report(log, ended, failure)

    def _report(self, log: Unsynced, ended: Ended, failure: KafkaStorageError | None) -> None:
        if failure is None and (then := self._then.pop(log, None)) is not None:
            try:
                then()
            except Exception as unexpected:  # noqa: BLE001 - as in `_end`
                report_failure(unexpected, name="flush", subject=log.storage.topic_partition)
                log.storage.fail(f"flush failed: {unexpected}")
                failure = log.storage.failed()
        ended(failure)
        if self._waiters:
            self._wake_waiters(log)

    def _wake_waiters(self, log: Unsynced) -> None:
        for waiter in self._waiters.pop(log, ()):
            waiter(None)
