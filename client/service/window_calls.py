"""Runs the calls of a concurrent service, each in its own task, and decides what a failure means for its record."""

import asyncio
import logging
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from ...proto.errors import RetriableError
from ..consume.async_membership import drive
from ..consume.consumer_core import ConsumerCore
from ..consume.group.rebalance import Steps
from ..network.backoff import client_backoff
from .attempts import Attempts, address_of
from .failures import OUTAGE_PAUSE_MS_MAX, Fault, Suspect, asked_pause_ms, cause_of, fault_of
from .options import RunOptions
from .outage_guard import OutageGuard
from .results import CallResults, ResultRouter
from .watchdog import Watchdog
from .window import Entry, Window

logger = logging.getLogger(__name__)

_OUTAGE_PAUSE_MS_MIN: Final = 100
_OUTAGE_LOG_INTERVAL_MS: Final = 1000


class WindowCalls:
    """The tasks of one window."""

    def __init__(
        self,
        core: ConsumerCore,
        options: RunOptions,
        window: Window,
        *,
        attempts: Attempts,
        watchdog: Watchdog,
        router: ResultRouter | None,
        on_end: Callable[[], None],
    ) -> None:
        """Creates it without tasks. `on_end` is called after each call."""
        self.error: BaseException | None = None
        """The first error with which the service must end."""
        self._group_id = core.config.group_id
        self._clock = core.cluster.clock
        self._window = window
        self._guard = OutageGuard(window, options.max_consecutive_failures)
        self._attempts = attempts
        self._watchdog = watchdog
        self._router = router
        self._on_end = on_end
        self._tasks: dict[asyncio.Task[None], Entry] = {}
        self._cancelled: set[asyncio.Task[None]] = set()  # those of the tasks that the service has cancelled
        self._outage_pauses = client_backoff(
            core.cluster.random, initial_ms=_OUTAGE_PAUSE_MS_MIN, max_ms=OUTAGE_PAUSE_MS_MAX, patience=1
        )
        self._next_outage_log_ms = 0

    def start(self, now_ms: int) -> None:
        """Starts as many records as the window allows."""
        while (entry := self._window.start(now_ms)) is not None:
            self._guard.started(entry)
            task = asyncio.create_task(self._call(entry, now_ms))
            task.add_done_callback(self._on_task_done)
            self._tasks[task] = entry

    def cancel(self, reason: str) -> None:
        """Interrupts the running calls. Their records use up no attempt, and can start again when they have ended."""
        for task, entry in self._tasks.items():
            if task.cancel():
                self._cancelled.add(task)
                logger.warning("call_cancelled record=%r: %s", address_of(entry.record), reason)

    async def wait_until_ended(self) -> None:
        """Waits until no call is running."""
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def refused(self, entry: Entry, error: Exception) -> None:
        """Uses up an attempt of a finished record whose held results cannot be written.

        The next attempt writes the same results. Calling the handler again would break the order of the record's key.
        """
        try:
            suspect = self._attempts.blame(entry.record, error)
            if suspect.final_error is error:  # this was its last attempt, and not its dead letter
                self._attempts.check_may_continue(entry.record, suspect, self._guard.gave_up_on_results())
            self._pause(entry, suspect)
        except Exception as final_error:  # noqa: BLE001  # the service ends with it
            self._halt(entry, final_error)

    def committed(self, entries: Iterable[Entry]) -> None:
        """Notes that these records were committed. Call it before their suspects are forgotten."""
        suspects = (self._attempts.suspects.get(entry.record) for entry in entries)
        if any(suspect is None or suspect.final_error is None for suspect in suspects):
            self._guard.committed()

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        entry = self._tasks.pop(task)
        error = asyncio.CancelledError() if task.cancelled() else task.exception()
        if task in self._cancelled:
            self._cancelled.remove(task)
            self._window.pause(entry, 0)
        elif error is not None:
            self._halt(entry, error)
        self._on_end()

    def _halt(self, entry: Entry, error: BaseException) -> None:
        self._window.halt(entry)
        self.error = self.error or error

    async def _call(self, entry: Entry, began_ms: int) -> None:
        """Handles a record or sends its dead letter, and tells the window the outcome. An error ends the service."""
        suspect = self._attempts.suspects.get(entry.record)
        if suspect is not None:
            self._attempts.check_may_continue(entry.record, suspect)
            if suspect.final_error is None and entry.results:  # see `refused`
                self._window.finish(entry, entry.results, entry.result_bytes)
                return
        results = None if self._router is None else self._router.collect()
        error = await self._attempt(entry, began_ms, results)
        if asyncio.current_task() in self._cancelled:
            return  # the handler has caught the cancellation, but its results may be incomplete
        entry.is_failing = False
        if error is None:
            self._finish(entry, results)
        elif fault_of(error) is Fault.RECORD:
            self._blame(entry, error)
        elif fault_of(error) is Fault.OUTAGE:
            self._wait_out(entry, error)
        else:
            raise error

    async def _attempt(self, entry: Entry, began_ms: int, results: CallResults | None) -> Exception | None:
        """Returns the error of the handler, or of a result that it has sent without a transaction."""
        error = None
        try:
            await drive(self._handle(entry, began_ms))
        except Exception as failure:  # noqa: BLE001  # a handler can raise anything
            error = failure
        finally:  # a call that never returns is cancelled in the end, and counts as too slow
            entry.duration_ms = duration_ms = self._clock.monotonic_ms() - began_ms
            self._attempts.note_duration([entry.record], duration_ms)
        if results is None or not results.sent:
            return error
        try:
            has_met_bad_neighbor = await self._watchdog.wait_for(partial(results.router.await_stored, results))
        except Exception as failure:  # noqa: BLE001  # the handler's error may be only a consequence of this one
            return failure
        if has_met_bad_neighbor and error is not None and fault_of(error) is Fault.RECORD:
            return RetriableError("a result was refused because of another record in its batch")
        return error

    def _handle(self, entry: Entry, began_ms: int) -> Steps:
        yield from self._attempts.handle([entry.record], began_ms)

    def _finish(self, entry: Entry, results: CallResults | None) -> None:
        suspect = self._attempts.suspects.get(entry.record)
        if suspect is None or suspect.final_error is None:
            self._guard.succeeded()
        elif suspect.is_bad:
            self._attempts.check_may_continue(entry.record, suspect)  # it may just have proved unreadable
        held = () if results is None else tuple(results.held)
        self._window.finish(entry, held, sum(result.size_bytes for result in held))

    def _wait_out(self, entry: Entry, error: Exception) -> None:
        now_ms = self._clock.monotonic_ms()
        if now_ms >= self._next_outage_log_ms:
            self._next_outage_log_ms = now_ms + _OUTAGE_LOG_INTERVAL_MS
            logger.warning("service_interrupted group=%s error=%r", self._group_id, cause_of(error))
        suspect = self._attempts.suspects.add(entry.record)
        suspect.outages += 1
        pause_ms = max(self._outage_pauses.pause_after_ms(suspect.outages), asked_pause_ms(error))
        self._window.pause(entry, now_ms + pause_ms)

    def _blame(self, entry: Entry, error: Exception) -> None:
        suspect = self._attempts.blame(entry.record, error)
        if suspect.final_error is None:
            entry.is_failing = True
            self._guard.failed(entry)
        elif not suspect.is_bad:
            self._guard.failed(entry)
            self._attempts.check_may_continue(entry.record, suspect, self._guard.gave_up(entry))
        self._pause(entry, suspect)

    def _pause(self, entry: Entry, suspect: Suspect) -> None:
        """Lets the next attempt wait for its pause. A dead letter is written at once."""
        self._window.pause(entry, suspect.retry_at_ms if suspect.final_error is None else 0)
