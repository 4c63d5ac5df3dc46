"""The loop of a service that calls its handler for one record, or one list of records, at a time.

The handler's sends go straight to the producer, so they have offsets and need not fit into memory. In addition to the
rules in `loop.py`:

* Before each poll, the consumer goes back to its last commit. A rebalance therefore never meets unfinished work.
* If the handler fails in a transaction, the transaction is aborted, because the handler may have sent already. The
  records before the failed one are then handled again, and committed without it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import override

from ...proto.errors import KafkaError, WakeupError
from ..consume.consumer_core import ConsumerCore
from ..consume.group.consumer_group import ConsumerGroup
from ..consume.group.rebalance import InUserCode, OnLoop, Steps
from ..structs import ConsumerRecord
from .backlog import Backlog
from .failures import Fault, Suspect, asked_pause_ms, fault_of
from .loop import COMMIT_INTERVAL_MS, ServiceLoop
from .options import RunOptions
from .watchdog import CHECK_INTERVAL_MS


class SerialLoop(ServiceLoop):
    """A service without concurrency."""

    def __init__(
        self, core: ConsumerCore, group: ConsumerGroup, take: Callable[..., object], options: RunOptions
    ) -> None:
        """Claims the clients for a service. `take` is the consumer's method that can poll raw records."""
        super().__init__(core, group, options)
        self._records_per_call = options.max_records
        self._handle = self._attempts.handle_list if options.takes_lists else self._attempts.handle
        # Polls are a whole number of lists, so that a backlog gives full ones.
        calls_per_poll = max(1, core.config.max_poll_records // self._records_per_call)
        self._poll = InUserCode(partial(take, CHECK_INTERVAL_MS, calls_per_poll * self._records_per_call, raw=True), ())
        self._backlog = Backlog(core.assignment, {})
        self._handled_count = 0  # how many of the backlog's waiting records the next commit covers
        self._dead_letters_in_a_row = 0

    @override
    def _work(self) -> Steps:
        while not self._must_stop and not self._has_reached_end():
            try:
                yield from self._handle_one_poll()
            except WakeupError:
                self.stop()
            except Exception as error:
                if fault_of(error) is not Fault.OUTAGE:
                    raise
                self._log_outage(error)
                pause_ms = max(self._outages.next_ms(), asked_pause_ms(error))
                yield from self._pause_until(self._clock.monotonic_ms() + pause_ms)
            self._commits.rewind()

    @override
    async def _commit_after_interruption(self) -> None:
        if self._handled_count and not self._is_transactional:
            await self._commit(has_failed=False)

    @property
    def _may_work(self) -> bool:
        return not self._must_stop and not self._group.has_work

    def _pause_until(self, end_ms: float) -> Steps:
        """Waits without leaving the group. A stop or a rebalance ends the wait early."""
        while (remaining_ms := end_ms - self._clock.monotonic_ms()) > 0:
            self._show_life()
            yield OnLoop(partial(asyncio.sleep, min(remaining_ms, CHECK_INTERVAL_MS) / 1000))
            if not self._may_work:
                return

    def _wait_for(self, call: Callable[[], Awaitable[object]]) -> OnLoop:
        """Returns a step that waits for the cluster, but not for long once the service must stop."""
        return OnLoop(partial(self._watchdog.wait_for, call))

    def _show_life(self) -> int:
        """Counts as a poll, so that the consumer stays in its group. Returns the time."""
        now_ms = self._group.member.last_poll_ms = self._clock.monotonic_ms()
        return now_ms

    def _handle_one_poll(self) -> Steps:
        self._attempts.watched.check_no_late_send()
        yield self._wait_for(self._commits.prepare)
        if self._must_stop:
            return
        polled = yield self._poll
        backlog = self._backlog = Backlog(self._core.assignment, polled)
        self._forget_unassigned()
        self._progress.read(polled)
        # With a cooperative assignor, records also arrive during a rebalance, when they could not be committed.
        while polled and self._is_joining and self._may_work:
            yield from self._pause_until(self._clock.monotonic_ms() + CHECK_INTERVAL_MS)
        if self._is_joining or not self._may_work:
            return
        if self._start_offsets():
            yield self._wait_for(self._commit_start_offsets)
        if not polled and backlog.offsets_after(0):
            yield from self._handle_and_commit([])
        suspects = self._attempts.suspects
        while backlog.has_next and self._may_work:
            if (suspect := suspects.get(backlog.waiting[0])) is None:
                yield from self._handle_and_commit(suspects.before_first(backlog.waiting))
            else:
                yield from self._retry(suspect)

    def _retry(self, suspect: Suspect) -> Steps:
        """Waits until the pause of the first waiting record is over, and gives it one call and a commit of its own."""
        first, *others = self._backlog.waiting[: self._records_per_call]
        self._attempts.check_may_continue(first, suspect, self._dead_letters_in_a_row)
        yield from self._pause_until(suspect.retry_at_ms)
        if self._may_work:
            companions = () if suspect.is_singled_out else self._attempts.suspects.before_first(others)
            yield from self._handle_and_commit([first, *companions])

    async def _commit_start_offsets(self) -> None:
        starts = self._start_offsets()
        await self._commits.begin()
        await self._commits.commit(starts)
        self._started_partitions.update(starts)

    def _handle_and_commit(self, records: Sequence[ConsumerRecord]) -> Steps:
        """Handles the first of the waiting records until a commit is due, and commits them if that is possible."""
        yield OnLoop(self._commits.begin)
        self._watchdog.blocked_ms = 0
        now_ms = self._show_life()
        commit_at_ms = now_ms + COMMIT_INTERVAL_MS
        self._results.end_of_call()
        while self._handled_count < len(records) and now_ms < commit_at_ms and self._may_work:
            called = self._backlog.active(records[self._handled_count : self._handled_count + self._records_per_call])
            if not called:
                break
            began_ms = now_ms
            try:
                count = yield from self._handle(called, began_ms)
            except Exception as error:  # noqa: BLE001  # a handler can raise anything
                yield from self._settle(called, error)
                return
            self._results.end_of_call()
            now_ms = self._show_life()
            if now_ms > began_ms:
                self._attempts.note_duration(called, now_ms - began_ms)
            self._handled_count += count
            if count < len(called):
                break  # the service ends at the next record
        yield from self._settle([], None)

    def _settle(self, failed: Sequence[ConsumerRecord], error: Exception | None) -> Steps:
        """Commits or aborts after the last call, and counts its failure."""
        involved = [*self._backlog.waiting[: self._handled_count], *failed]
        try:
            send_failure = yield self._wait_for(partial(self._commit, has_failed=error is not None))
            if send_failure is not None:
                # Any of the records may have caused it, and a handler's error may be only a consequence.
                self._attempts.send_failed(involved, send_failure)
            elif error is not None:
                self._attempts.call_failed(failed, error)
        except Exception:
            self._attempts.interrupted(involved, self._watchdog.blocked_ms)
            raise

    async def _commit(self, *, has_failed: bool) -> KafkaError | None:
        """Commits the handled records, or aborts. After a failed send, it always aborts, and returns the error."""
        backlog = self._backlog
        count = self._handled_count
        self._handled_count = 0
        self._show_life()
        await asyncio.sleep(0)  # a task that the last handler has left behind shows itself before the commit
        # The last call may have ended with the error of an earlier record's result, from another producer.
        error_of_earlier = self._results.go_on()
        send_failure = await self._commits.flush() or error_of_earlier
        self._attempts.watched.check_no_late_send()
        if send_failure is not None or (self._is_transactional and has_failed):
            await self._commits.abort()
            return send_failure
        offsets = backlog.offsets_after(count)
        await self._commits.commit(offsets)
        records = backlog.waiting[:count]
        backlog.remove(count)
        self._count_dead_letters(records)
        self._attempts.committed(records, offsets)
        self._progress.committed(offsets)
        if offsets:
            self._outages.reset()
        return None

    def _count_dead_letters(self, committed: Sequence[ConsumerRecord]) -> None:
        if committed and not self._attempts.suspects:  # spares a list the work for each record
            self._dead_letters_in_a_row = 0
            return
        for record in committed:
            suspect = self._attempts.suspects.get(record)
            if suspect is None or suspect.final_error is None:
                self._dead_letters_in_a_row = 0
            elif not suspect.is_bad:
                self._dead_letters_in_a_row += 1
