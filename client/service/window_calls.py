"""Runs the calls of a concurrent service, each in its own task, and decides what a failure means for its record."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from ...proto.errors import RetriableError
from ..consume.async_membership import drive
from ..consume.consumer_core import ConsumerCore
from ..consume.group.rebalance import Steps
from ..network.backoff import client_backoff
from .attempts import Attempts
from .failures import OUTAGE_PAUSE_MS_MAX, Fault, asked_pause_ms, cause_of, fault_of
from .options import RunOptions
from .outage_guard import OutageGuard
from .results import CallResults, ResultRouter
from .watchdog import Watchdog
from .window import Entry, Window

logger = logging.getLogger(__name__)

_OUTAGE_PAUSE_MS_MIN: Final = 100
_KEPT_SLOT_MS: Final = 1000
"""After a `RetriableError`, a record keeps its slot for this much of its pause. That slows the service down to what a
rate limit allows. Keeping it throughout would let the keys of one tenant whose API is down starve all others.
"""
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
        self.guard = OutageGuard(window, options.max_consecutive_failures)
        self.error: BaseException | None = None
        """The first error with which the service must end."""
        self._group_id = core.config.group_id
        self._clock = core.cluster.clock
        self._window = window
        self._attempts = attempts
        self._watchdog = watchdog
        self._router = router
        self._on_end = on_end
        self._tasks: dict[asyncio.Task[None], Entry] = {}
        self._outage_pauses = client_backoff(
            core.cluster.random, initial_ms=_OUTAGE_PAUSE_MS_MIN, max_ms=OUTAGE_PAUSE_MS_MAX, patience=1
        )
        self._next_outage_log_ms = 0

    def start(self, now_ms: int) -> None:
        """Starts as many records as the window allows."""
        self._start_ready(now_ms)
        entry = self._next_in_turn()
        if entry is None or entry.retry_at_ms is None:
            return
        # The pause is never made longer, because each further call can show that the record fails in isolation.
        turn_begins_ms = self.guard.turn_begins_ms(entry)
        if turn_begins_ms < entry.retry_at_ms:
            self._window.pause(entry, turn_begins_ms)
            self._start_ready(now_ms)

    def _start_ready(self, now_ms: int) -> None:
        while (entry := self._window.start(now_ms)) is not None:
            task = asyncio.create_task(self._call(entry, now_ms, has_turn=self.guard.has_turn(entry, now_ms)))
            task.add_done_callback(self._on_task_done)
            self._tasks[task] = entry

    async def cancel(self) -> None:
        """Interrupts the running calls, and waits until they have ended."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def refused(self, entry: Entry, error: Exception) -> None:
        """Uses up an attempt of a finished record whose held results cannot be written.

        The next attempt writes the same results. Calling the handler again would break the order of the record's key.
        """
        now_ms = self._clock.monotonic_ms()
        try:
            self._blame(entry, error, now_ms, has_turn=self.guard.has_turn(entry, now_ms))
        except Exception as final_error:  # noqa: BLE001  # the service ends with it
            self._halt(entry, final_error)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        entry = self._tasks.pop(task)
        error = asyncio.CancelledError() if task.cancelled() else task.exception()
        if error is not None:
            self._halt(entry, error)
        self._on_end()

    def _halt(self, entry: Entry, error: BaseException) -> None:
        self._window.halt(entry)
        self.error = self.error or error

    async def _call(self, entry: Entry, began_ms: int, *, has_turn: bool) -> None:
        """Handles a record or sends its dead letter, and tells the window the outcome. An error ends the service.

        :param has_turn: as of the start of the call. When calls fail together, each is the oldest by its own end.
        """
        suspect = self._attempts.suspects.get(entry.record)
        if suspect is not None:
            in_a_row = 0 if suspect.final_error is None else self.guard.dead_letters_in_a_row(entry)
            self._attempts.check_may_continue(entry.record, suspect, in_a_row)
            if suspect.final_error is not None:
                self.guard.gave_up(entry, began_ms, is_bad=suspect.is_bad)
            elif entry.results:  # see `refused`
                self._window.finish(entry, entry.results, entry.result_bytes)
                return
        results = None if self._router is None else self._router.collect()
        error = await self._attempt(entry, began_ms, results)
        if error is None:
            self._finish(entry, results)
        elif fault_of(error) is Fault.RECORD:
            self._blame(entry, error, began_ms, has_turn=has_turn)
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
            self.guard.succeeded(entry)
        elif suspect.is_bad:
            self._attempts.check_may_continue(entry.record, suspect, 0)  # it may just have proved unreadable
            self.guard.gave_up(entry, self._clock.monotonic_ms(), is_bad=True)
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
        self.guard.excused(entry)
        self._window.pause(entry, now_ms + pause_ms, keeps_slot_until_ms=now_ms + min(pause_ms, _KEPT_SLOT_MS))

    def _blame(self, entry: Entry, error: Exception, began_ms: int, *, has_turn: bool) -> None:
        self.guard.failed(entry, began_ms)
        is_isolated = self.guard.fails_in_isolation(entry)
        suspect = self._attempts.blame(entry.record, error, has_turn=has_turn, is_isolated=is_isolated)
        self._window.pause(entry, 0 if suspect.final_error is not None else suspect.retry_at_ms)

    def _next_in_turn(self) -> Entry | None:
        """Returns the failing record that pauses only to wait for its turn, once no older one is unfinished."""
        entry = self.guard.oldest_failing()
        if entry is None or entry.retry_at_ms is None or not self.guard.is_oldest(entry):
            return None
        suspect = self._attempts.suspects.get(entry.record)
        return entry if suspect is not None and suspect.waits_for_turn else None
