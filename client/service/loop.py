"""The loop of a service. It is written once for both consumers, as a generator of steps (see `rebalance.py`).

The records of a poll are handled in rounds, each of which ends with a commit. These rules apply:

* An offset is committed only when everything that was sent for the records before it is stored.
* Before each poll, the consumer goes back to its last commit. A rebalance therefore never meets unfinished work.
* If the handler fails in a transaction, the transaction is aborted, because the handler may have sent already. The
  records before the failed one are then handled again, and committed without it.
* Only a record's own fault uses up its attempts (see `failures.py`).
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from ...proto.errors import KafkaError, KafkaTimeoutError, WakeupError
from ...proto.identifiers import TopicPartition
from ..consume.consumer_core import ConsumerCore
from ..consume.group.consumer_group import ConsumerGroup
from ..consume.group.member_state import MemberState
from ..consume.group.rebalance import InUserCode, OnLoop, Steps
from ..network.backoff import client_backoff
from ..network.locks import interrupt_safe
from .attempts import Attempts
from .backlog import Backlog
from .commits import PlainCommits, TransactionalCommits
from .failures import Fault, fault_of
from .options import RunOptions

logger = logging.getLogger(__name__)

_ROUND_MS: Final = 100
"""A round takes no further record after this time."""
_WAIT_MS: Final = 100
"""A service that waits checks this often whether it must stop."""
_OUTAGE_PAUSE_MS_MAX: Final = 5000
_STOP_TIMEOUT_S: Final = 5
"""How long a service that must stop waits for its last commit, and then for an abort. The cluster may be down."""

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
        self._poll = InUserCode(partial(take, _WAIT_MS, None, raw=True), ())
        self._commits: PlainCommits | TransactionalCommits
        if producer is None or producer.transactions is None:
            self._commits = PlainCommits(group, core.reads, producer)
        else:
            self._commits = TransactionalCommits(group, core.reads, producer)
        self._is_transactional = isinstance(self._commits, TransactionalCommits)
        self._had_auto_commits = group.offsets.auto_commits
        self._backlog = Backlog(core.assignment, {})
        self._attempts = Attempts(core, options)
        self._outages = client_backoff(core.cluster.random, max_ms=_OUTAGE_PAUSE_MS_MAX, patience=1)
        self._started_partitions: set[TopicPartition] = set()
        self._is_stopping = False

    def steps(self) -> Steps:
        """Handles records until the service is stopped."""
        logger.info("service_started group=%s", self._group.member.group_id)
        yield self._wait_for(self._commits.take_over)
        while not self._must_stop:
            try:
                yield from self._handle_one_poll()
            except WakeupError:
                self.stop()
            except Exception as error:
                if fault_of(error) is not Fault.OUTAGE:
                    raise
                logger.warning("service_interrupted group=%s error=%r", self._group.member.group_id, error)
                yield from self._pause_until(self._clock.monotonic_ms() + self._outages.next_ms())
            self._commits.rewind()

    async def finish(self) -> None:
        """Leaves the consumer at its last commit and the producer without a transaction, also after a cancellation."""
        try:
            async with asyncio.timeout(_STOP_TIMEOUT_S):
                try:
                    if self._backlog.handled and not self._is_transactional:
                        await self._end_round(commits=True)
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
        """Ends the steps after the current record. A signal handler can call it."""
        self._is_stopping = True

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
            yield OnLoop(partial(asyncio.sleep, min(remaining_ms, _WAIT_MS) / 1000))
            if not self._may_work:
                return

    def _wait_for(self, call: Callable[[], Awaitable[object]]) -> OnLoop:
        """Returns a step that waits for the cluster, but not for long once the service must stop."""

        async def expire_after_stop(scope: asyncio.Timeout) -> None:
            while not self._must_stop:  # noqa: ASYNC110  # signal handlers and other threads only set flags
                await asyncio.sleep(_WAIT_MS / 1000)
            scope.reschedule(self._core.loop.time() + _STOP_TIMEOUT_S)

        async def wait() -> object:
            try:
                async with asyncio.timeout(None) as scope:
                    watcher = asyncio.create_task(expire_after_stop(scope))
                    return await call()
            except TimeoutError:
                raise KafkaTimeoutError("the service must stop, and the cluster does not respond") from None
            finally:
                watcher.cancel()

        return OnLoop(wait)

    def _show_life(self) -> None:
        self._group.member.last_poll_ms = self._clock.monotonic_ms()

    # --- polls and rounds -----------------------------------------------------------------------------------------

    def _handle_one_poll(self) -> Steps:
        yield self._wait_for(self._commits.prepare)
        if self._must_stop:
            return
        polled = yield self._poll
        backlog = self._backlog = Backlog(self._core.assignment, polled)
        # With a cooperative assignor, records also arrive during a rebalance, when they could not be committed.
        while polled and self._is_joining and self._may_work:
            yield from self._pause_until(self._clock.monotonic_ms() + _WAIT_MS)
        if self._is_joining or not self._may_work:
            return
        if self._core.config.auto_offset_reset == "latest":
            yield self._wait_for(self._commit_start_offsets)
        if not polled and backlog.handled_offsets():
            yield from self._round()
        while backlog.has_next and self._may_work:
            record = backlog.waiting[0]
            if (suspect := self._attempts.suspects.get(record)) is not None:
                self._attempts.check_may_continue(record, suspect)
                yield from self._pause_until(suspect.retry_at_ms)
            if self._may_work:
                yield from self._round()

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

    def _round(self) -> Steps:
        yield OnLoop(self._commits.begin)
        failure = None
        try:
            yield from self._handle_records()
        except Exception as error:  # noqa: BLE001  # a handler can raise anything
            failure = error
        failed = [] if failure is None else [self._backlog.waiting[0]]
        involved = self._backlog.handled + failed
        commits = failure is None or not self._is_transactional
        send_failure = yield self._wait_for(partial(self._end_round, commits=commits))
        if send_failure is not None:
            # Any record of the round may have caused it, and the handler's error may be only a consequence.
            self._attempts.failed(involved, send_failure)
        elif failure is not None:
            self._attempts.failed(failed, failure)

    def _handle_records(self) -> Steps:
        """Handles the records of a round. If it raises an error, that is about the first waiting record."""
        backlog = self._backlog
        end_ms = self._clock.monotonic_ms() + _ROUND_MS
        while backlog.has_next and self._may_work:
            record = backlog.waiting[0]
            suspect = self._attempts.suspects.get(record)
            if suspect is not None and backlog.handled:
                return
            self._show_life()
            if not (yield from self._attempts.handle(record, suspect)):
                return
            backlog.handled.append(backlog.waiting.popleft())
            if suspect is not None or self._clock.monotonic_ms() >= end_ms:
                return

    async def _end_round(self, *, commits: bool) -> KafkaError | None:
        """Commits or aborts the round. If a send has failed, it aborts in any case, and returns the error."""
        backlog = self._backlog
        self._show_life()
        try:
            send_failure = await self._commits.flush()
            if send_failure is not None or not commits:
                await self._commits.abort()
                return send_failure
            offsets = backlog.handled_offsets()
            await self._commits.commit(offsets)
            self._attempts.committed(backlog.handled, offsets)
            if offsets:
                self._outages.reset()
            backlog.handled.clear()
            return None
        finally:
            backlog.repeat_handled()
