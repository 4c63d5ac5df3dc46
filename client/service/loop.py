"""The loop of a service. It is written once for both consumers, as a generator of steps (see `rebalance.py`).

The records of a poll are handled in rounds, each of which ends with a commit. These rules apply:

* An offset is committed only when everything that was sent for the records before it is stored.
* Before each poll, the consumer goes back to its last commit. A rebalance therefore never meets unfinished work.
* A round ends only when all of its handlers have. Cancelling one would not stop a thread that it has started.
* If the handler fails in a transaction, the transaction is aborted, because the handler may have sent already. The
  records before the failed one are then handled again, and committed without it.
* The pauses before retries lie between the rounds, so they keep no transaction open.
* Only a record's own fault uses up its attempts (see `failures.py`).
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import chain
from typing import Final

from ...proto.errors import KafkaError, WakeupError
from ...proto.identifiers import TopicPartition
from ..consume.async_membership import drive
from ..consume.consumer_core import ConsumerCore
from ..consume.group.consumer_group import ConsumerGroup
from ..consume.group.member_state import MemberState
from ..consume.group.rebalance import InUserCode, OnLoop, Steps
from ..network.backoff import client_backoff
from ..network.locks import interrupt_safe
from ..structs import ConsumerRecord
from .attempts import Attempts
from .backlog import Backlog
from .commits import PlainCommits, TransactionalCommits
from .failures import Fault, Suspect, cause_of, fault_of
from .options import RunOptions
from .round import Round
from .watchdog import CHECK_INTERVAL_MS, STOP_TIMEOUT_S, Watchdog

logger = logging.getLogger(__name__)

_ROUND_MS: Final = 100
"""A round takes no further record after this time."""
_CONCURRENT_ROUND_MS: Final = 500
"""The same with concurrency, where most slots are idle while a round waits for its last handlers."""
_QUEUED_PER_KEY_MAX: Final = 3
"""More would let the records of one slow key delay the commit of all others, and a stop."""
_OUTAGE_PAUSE_MS_MAX: Final = 5000

_claim_lock: Final = interrupt_safe(threading.Lock())  # two threads must not both find that a client is free


class ServiceLoop:
    """One call of `run`. The consumer drives `steps`, and then `finish`, however the steps have ended."""

    def __init__(
        self, core: ConsumerCore, group: ConsumerGroup, take: Callable[..., object], options: RunOptions
    ) -> None:
        """Claims the clients for a service. `take` is the consumer's method that can poll raw records."""
        assert core.reads is not None
        self._core = core
        with _claim_lock:
            options.check(core)
            producer = self._producer = options.producer_core()
            self._mark_clients(runs_service=True)
        self._group = group
        self._clock = core.cluster.clock
        self._poll = InUserCode(partial(take, CHECK_INTERVAL_MS, None, raw=True), ())
        self._commits: PlainCommits | TransactionalCommits
        if producer is None or producer.transactions is None:
            self._commits = PlainCommits(group, core.reads, producer)
        else:
            self._commits = TransactionalCommits(group, core.reads, producer)
        self._is_transactional = isinstance(self._commits, TransactionalCommits)
        self._had_auto_commits = group.offsets.auto_commits
        self._backlog = Backlog(core.assignment, {})
        self._concurrency = options.concurrency
        self._last_round_ms = 0
        # Records begin only when their round does or another record has ended, so they need not read the clock again.
        self._last_event_ms = 0
        self._unfinished_round: Round | None = None
        self._watchdog = Watchdog(core.loop, lambda: self._must_stop)
        self._attempts = Attempts(core, options)
        self._outages = client_backoff(core.cluster.random, max_ms=_OUTAGE_PAUSE_MS_MAX, patience=1)
        self._started_partitions: set[TopicPartition] = set()
        self._is_stopping = False

    def steps(self) -> Steps:
        """Handles records until the service is stopped."""
        logger.info("service_started group=%s", self._group.member.group_id)
        yield self._wait_for(self._start)
        while not self._must_stop:
            try:
                yield from self._handle_one_poll()
            except WakeupError:
                self.stop()
            except Exception as error:
                if fault_of(error) is not Fault.OUTAGE:
                    raise
                logger.warning("service_interrupted group=%s error=%r", self._group.member.group_id, cause_of(error))
                yield from self._pause_until(self._clock.monotonic_ms() + self._outages.next_ms())
            self._commits.rewind()

    async def finish(self) -> None:
        """Leaves the consumer at its last commit and the producer without a transaction, also after a cancellation."""
        self._watchdog.close()
        unfinished = self._unfinished_round
        try:
            async with asyncio.timeout(STOP_TIMEOUT_S):
                try:
                    if unfinished is not None and unfinished.handled and not self._is_transactional:
                        await self._end_round(unfinished)
                finally:
                    self._commits.rewind()
                await self._commits.abort()
        except (KafkaError, TimeoutError) as error:
            logger.warning("service_left_work_unfinished group=%s error=%r", self._group.member.group_id, error)
        finally:
            self._core.woken = False
            self._mark_clients(runs_service=False)
            self._group.offsets.auto_commits = self._had_auto_commits and not self._is_transactional

    def stop(self) -> None:
        """Ends the steps after the records that have been admitted. A signal handler can call it."""
        self._is_stopping = True

    async def _start(self) -> None:
        self._watchdog.start()
        await self._commits.take_over()

    def _mark_clients(self, *, runs_service: bool) -> None:
        self._core.runs_service = runs_service
        if self._producer is not None:
            self._producer.runs_service = runs_service

    @property
    def _must_stop(self) -> bool:
        return self._is_stopping or self._core.woken or self._core.is_closing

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

    def _show_life(self) -> None:
        """Counts as a poll, so that the consumer stays in its group."""
        self._last_event_ms = self._clock.monotonic_ms()
        self._group.member.last_poll_ms = self._last_event_ms

    # --- polls and rounds -----------------------------------------------------------------------------------------

    def _handle_one_poll(self) -> Steps:
        self._attempts.watched.check_no_late_send()
        yield self._wait_for(self._commits.prepare)
        if self._must_stop:
            return
        polled = yield self._poll
        backlog = self._backlog = Backlog(self._core.assignment, polled)
        # With a cooperative assignor, records also arrive during a rebalance, when they could not be committed.
        while polled and self._is_joining and self._may_work:
            yield from self._pause_until(self._clock.monotonic_ms() + CHECK_INTERVAL_MS)
        if self._is_joining or not self._may_work:
            return
        if self._core.config.auto_offset_reset == "latest":
            yield self._wait_for(self._commit_start_offsets)
        if not polled and backlog.offsets_after({}):
            yield from self._run_round([])
        suspects = self._attempts.suspects
        while backlog.has_next and self._may_work:
            first = backlog.waiting[0]
            if (suspect := suspects.get(first)) is None:
                yield from self._run_round(suspects.before_first(backlog.waiting))
            else:
                yield from self._retry(first, suspect)

    def _retry(self, first: ConsumerRecord, suspect: Suspect) -> Steps:
        """Waits until the pause of a failed record is over, and retries the records that are due by then."""
        self._attempts.check_may_continue(first, suspect)
        if suspect.final_error is not None and not suspect.is_bad and self._attempts.guard.needs_trial:
            yield from self._try_new_records()
            self._attempts.check_may_continue(first, suspect)
        early_retries = self._attempts.early_retries(self._backlog.first_of_each_key()[1:])
        yield from self._pause_until(min([suspect.retry_at_ms, *(due_ms for _, due_ms in early_retries)]))
        now_ms = self._clock.monotonic_ms()
        due_records = [record for record, due_ms in early_retries if due_ms <= now_ms]
        if due_records and self._may_work:
            yield from self._run_round(due_records, is_early=True)
        if suspect.retry_at_ms <= now_ms and self._may_work:
            self._attempts.prepare_retry(suspect, self._backlog.waiting)
            yield from self._run_round([first])

    def _try_new_records(self) -> Steps:
        """Finds out whether the handler still works for records that have not failed yet."""
        suspects = self._attempts.suspects
        new_records = [record for record in self._backlog.first_of_each_key() if suspects.get(record) is None]
        yield from self._run_round(new_records, is_early=True)
        self._attempts.guard.trial_ended(sum(suspects.get(record) is not None for record in new_records))

    @property
    def _is_joining(self) -> bool:
        return self._group.member.state in (MemberState.JOINING, MemberState.SYNCING)

    async def _commit_start_offsets(self) -> None:
        """Commits where new partitions start. Otherwise their next owner would start at a later end, and skip the
        records that this one has not finished.
        """
        starts = self._backlog.start_offsets()
        if not self._started_partitions.issuperset(starts):
            await self._commits.begin()
            await self._commits.commit(starts)
            self._started_partitions.update(starts)

    def _run_round(self, records: Sequence[ConsumerRecord], *, is_early: bool = False) -> Steps:
        """Handles as many of the records as fit into a round, and commits them if that is possible.

        :param is_early: they are handled while an earlier record is still failing (see `attempts.py`)
        """
        yield OnLoop(self._commits.begin)
        self._watchdog.blocked_ms = 0
        self._show_life()
        began_ms = self._last_event_ms
        work = self._unfinished_round = self._new_round(records, began_ms)
        if self._concurrency > 1:
            yield OnLoop(partial(self._handle_in_tasks, work))
        else:
            while (record := work.next_record()) is not None:
                yield from self._handle(work, record)
        self._last_round_ms = self._clock.monotonic_ms() - began_ms
        yield from self._settle(work, is_early=is_early)

    def _new_round(self, records: Sequence[ConsumerRecord], began_ms: int) -> Round:
        end_ms = began_ms + (_CONCURRENT_ROUND_MS if self._concurrency > 1 else _ROUND_MS)

        def may_admit(record: ConsumerRecord) -> bool:
            return self._last_event_ms < end_ms and self._may_work and self._backlog.is_active(record)

        # Each call of a slow handler may be in time, but not several in a row.
        has_time_for_queues = self._last_round_ms * (_QUEUED_PER_KEY_MAX + 1) < self._attempts.time_limit_ms
        queued_max = _QUEUED_PER_KEY_MAX if has_time_for_queues else 0
        return Round(records, may_admit, concurrency=self._concurrency, queued_per_key_max=queued_max)

    async def _handle_in_tasks(self, work: Round) -> None:
        """Gives each record a task, and returns when all have ended."""
        running: set[asyncio.Task[None]] = set()
        ended: asyncio.Queue[asyncio.Task[None]] = asyncio.Queue()
        # A TaskGroup would not pass on the cancellation of one of its tasks.
        try:
            while True:
                while (record := work.next_record()) is not None:
                    task = asyncio.create_task(drive(self._handle(work, record)))
                    task.add_done_callback(ended.put_nowait)
                    running.add(task)
                if not running:
                    return
                task = await ended.get()
                running.remove(task)
                task.result()
        finally:
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)

    def _handle(self, work: Round, record: ConsumerRecord) -> Steps:
        began_ms = self._last_event_ms
        try:
            is_handled = yield from self._attempts.handle(record, began_ms)
        except Exception as error:  # noqa: BLE001  # a handler can raise anything
            work.failed(record, error)
            if fault_of(error) is not Fault.RECORD:
                work.close()
            return
        finally:
            self._show_life()
        if is_handled:
            self._attempts.note_duration(record, self._last_event_ms - began_ms)
            work.succeeded(record)
        else:
            work.close()  # the service ends at this record

    def _settle(self, work: Round, *, is_early: bool) -> Steps:
        """Ends a round whose handlers have returned, and counts its failures."""
        involved = work.handled + [record for record, _ in work.failures]
        try:
            send_failure = yield self._wait_for(partial(self._end_round, work))
            if send_failure is not None:
                # Any record of the round may have caused it, and a handler's error may be only a consequence.
                self._attempts.send_failed(involved, send_failure, is_early=is_early)
                return
            if is_early:
                for record in work.handled:
                    self._attempts.suspects.forget(record)  # if it was aborted, it can join an ordinary round
            self._attempts.failed(work.failures, is_early=is_early)
        except Exception:
            self._attempts.interrupted(involved, self._watchdog.blocked_ms)
            raise

    async def _end_round(self, work: Round) -> KafkaError | None:
        """Commits or aborts the round. If a send has failed, it aborts in any case, and returns the error."""
        backlog = self._backlog
        self._unfinished_round = None
        self._show_life()
        await asyncio.sleep(0)  # a task that the last handler has left behind shows itself before the commit
        send_failure = await self._commits.flush()
        self._attempts.watched.check_no_late_send()
        committable = backlog.committable(work.handled)
        records = list(chain.from_iterable(committable.values()))
        has_other_results = bool(work.failures) or len(records) < len(work.handled)
        if send_failure is not None or (self._is_transactional and has_other_results):
            await self._commits.abort()
            return send_failure
        offsets = backlog.offsets_after(committable)
        await self._commits.commit(offsets)
        backlog.remove(work.handled, committable)
        self._attempts.committed(records, offsets, backlog.waiting)
        if offsets:
            self._outages.reset()
        return None
