"""The loop of an asyncio service that handles many records at once, in a sliding window (see `window.py`).

It reads whenever a slot is free, and commits in the background, so other keys go on beside a slow or failing record.
Records that are finished behind an unfinished one cannot be committed, and the next owner of their partition would
repeat them. So before a stop or a rebalance, the service *drains*: it starts only the records that close such gaps.
After `drain_timeout_ms`, it cancels the calls that still run.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, override

from ...proto.errors import KafkaError, WakeupError
from ...transport.cancellation import end_tasks
from ..consume.async_membership import AsyncMembership
from ..consume.consumer_core import ConsumerCore
from ..consume.group.consumer_group import ConsumerGroup
from ..consume.group.member_state import MemberState
from ..consume.group.offset_messages import Offsets
from ..consume.group.rebalance import OnLoop, Steps
from ..producer import AsyncProducer
from .failures import Fault, fault_of
from .loop import COMMIT_INTERVAL_MS, ServiceLoop
from .options import RunOptions
from .results import ResultRouter
from .watchdog import CHECK_INTERVAL_MS, STOP_TIMEOUT_S
from .window import Entry, Usage, Window
from .window_calls import WindowCalls
from .window_commits import WindowCommits
from .window_reader import WindowReader

_RECORDS_PER_SLOT: Final = 100
"""The other slots stay busy while one call takes this many times as long as usual. A kill can repeat that much."""


@dataclass(slots=True)
class _Drain:
    """The time before a stop or a rebalance in which gaps are closed."""

    end_ms: float  # no call starts after this time
    cancel_at_ms: float
    may_commit: bool  # False if the partitions are gone, or a commit has failed

    def may_start(self, now_ms: int) -> bool:
        return self.may_commit and now_ms < self.end_ms


class WindowLoop(ServiceLoop):
    """A service with a `concurrency` above 1."""

    def __init__(
        self, core: ConsumerCore, group: ConsumerGroup, membership: AsyncMembership, options: RunOptions
    ) -> None:
        super().__init__(core, group, options)
        limits = Usage(
            records=_RECORDS_PER_SLOT * options.concurrency,
            record_bytes=core.config.fetch_max_bytes,
            result_bytes=1 if self._producer is None else self._producer.config.buffer_memory,
        )
        self._window: Window = Window(options.concurrency, limits, lambda lane: self._reader.is_paused(lane))
        window = self._window
        self._membership = membership
        self._concurrency = options.concurrency
        self._drain_timeout_ms = math.inf if options.drain_timeout_ms is None else options.drain_timeout_ms
        self._reader: WindowReader = WindowReader(core, group, window)
        self._router = ResultRouter(options.producer) if isinstance(options.producer, AsyncProducer) else None
        self._calls = WindowCalls(
            core,
            options,
            window,
            attempts=self._attempts,
            watchdog=self._watchdog,
            router=self._router,
            on_end=self._on_call_ended,
        )
        self._committer = WindowCommits(
            window,
            self._commits,
            self._router,
            check_sends=self._attempts.watched.check_no_late_send,
            on_committed=self._on_committed,
            on_refused=self._calls.refused,
        )
        self._committing: asyncio.Task[None] | None = None
        self._commit_at_ms = 0  # when the next commit is due while calls are running
        self._paused_until_ms = 0.0  # after an outage of the cluster, nothing is read or committed until then
        self._drain: _Drain | None = None
        self._was_interrupted = False

    @override
    def _work(self) -> Steps:
        yield OnLoop(self._slide)

    async def _slide(self) -> None:
        if self._router is not None:
            self._router.attach()
        try:
            while not await self._turn():
                pass
        except asyncio.CancelledError:
            self._was_interrupted = True
            raise
        finally:
            self._drain = _Drain(end_ms=0, cancel_at_ms=0, may_commit=False)
            try:
                self._calls.cancel("run was interrupted")
                await self._calls.wait_until_ended()
                await end_tasks(self._committing)
            finally:
                if self._router is not None:
                    self._router.detach()
        if self._calls.error is not None:
            raise self._calls.error

    @override
    async def _commit_after_interruption(self) -> None:
        if not self._was_interrupted:
            return
        if not self._committer.is_settled:
            await self._committer.settle()
        self._reader.review()
        if entries := self._committer.choose():
            await self._committer.commit(entries, self._reader.offsets_after(entries))

    @property
    @override
    def _must_stop(self) -> bool:
        return super()._must_stop or self._calls.error is not None

    async def _turn(self) -> bool:
        """Does what is due, and waits until something changes. Returns True when the service has ended."""
        now_ms = self._clock.monotonic_ms()
        # A call that never returns must cost the partitions, as it does without concurrency.
        self._group.member.last_poll_ms = int(next(iter(self._window.running.values()), now_ms))
        self._stop_at_end()
        self._review_partitions()
        self._start_calls(now_ms)
        self._cancel_late_calls(now_ms)
        may_use_cluster = now_ms >= self._paused_until_ms
        if self._drain is None and may_use_cluster and not self._is_joining:
            await self._guarded(self._read)
        if self._committing is None and (may_use_cluster or self._must_stop):
            self._maybe_commit(now_ms)
        if self._is_drained(now_ms):
            if self._must_stop:
                return True
            if self._committer.is_settled and may_use_cluster:
                await self._guarded(self._rebalance)
                return False
        deadline_ms = min(self._window.next_deadline_ms, now_ms + CHECK_INTERVAL_MS)
        if now_ms < self._commit_at_ms:
            deadline_ms = min(deadline_ms, self._commit_at_ms)
        await self._membership.wait(max(1, deadline_ms - now_ms) / 1000)
        return False

    def _stop_at_end(self) -> None:
        try:
            if self._has_reached_end():
                self.stop()
        except KafkaError as error:  # the service ends with it when the running calls have
            self._calls.error = self._calls.error or error

    async def _guarded(self, work: Callable[[], Awaitable[object]]) -> bool:
        """Runs work for which no record is at fault. Returns False if it has failed."""
        try:
            await work()
        except WakeupError:
            self.stop()
        except Exception as error:  # noqa: BLE001  # the service ends with it when the running calls have
            if fault_of(error) is Fault.OUTAGE:
                self._log_outage(error)
                self._paused_until_ms = self._clock.monotonic_ms() + self._outages.next_ms()
            else:
                self._calls.error = self._calls.error or error
            return False
        return True

    # --- reads and calls ------------------------------------------------------------------------------------------

    def _review_partitions(self) -> None:
        """Drops the records that are void, once no call and no commit works on them."""
        for lane in self._reader.review():
            is_running = any(entry.lane is lane for entry in self._window.running)
            if is_running or self._committing is not None or not self._committer.is_settled:
                continue
            blocked_ms = self._watchdog.blocked_ms
            # If a call has blocked the event loop, it has lasted about as long as that.
            slow_entry = next((entry for entry in lane.entries if entry.duration_ms > blocked_ms / 2), lane.entries[0])
            self._attempts.interrupted([slow_entry.record], blocked_ms)
            self._reader.drop(lane)

    async def _read(self) -> None:
        self._attempts.watched.check_no_late_send()
        self._core.raise_pending()
        if self._group.offsets.completed:
            await self._membership.run(self._group.rebalance.completed_commits())
            self._review_partitions()
        while self._drain is None and self._window.has_free_slot and not self._membership.is_busy:
            partitions = self._reader.read(excluded=self._start_offsets())
            if not partitions:
                return
            self._progress.read(partitions)
            self._review_partitions()
            self._start_calls(self._clock.monotonic_ms())

    def _start_calls(self, now_ms: int) -> None:
        if self._drain is None and (self._must_stop or self._group.member.needs_user):
            self._begin_drain(now_ms)
        if self._is_joining or (self._drain is not None and not self._drain.may_start(now_ms)):
            self._window.end_pauses(now_ms)
        else:
            self._calls.start(now_ms)

    def _on_call_ended(self) -> None:
        self._start_calls(self._clock.monotonic_ms())
        if len(self._window.running) < self._concurrency:  # there is something to read, or a pause to time
            self._membership.wake()

    # --- commits --------------------------------------------------------------------------------------------------

    def _maybe_commit(self, now_ms: int) -> None:
        drain = self._drain
        if drain is not None and not drain.may_commit and self._must_stop:
            return
        if not self._committer.is_settled:
            self._committing = asyncio.create_task(self._run_commit(self._committer.settle))
            return
        if self._is_joining or (drain is not None and not drain.may_commit):
            return
        if now_ms < self._commit_at_ms and (self._window.running or not self._window.has_committable):
            return
        self._commit_at_ms = now_ms + COMMIT_INTERVAL_MS
        self._window.reconsider()  # the program may have resumed a partition
        entries = self._committer.choose()
        offsets = {**self._start_offsets(), **self._reader.offsets_after(entries)}
        if offsets:
            self._committing = asyncio.create_task(self._run_commit(partial(self._committer.commit, entries, offsets)))

    async def _run_commit(self, work: Callable[[], Awaitable[None]]) -> None:
        await asyncio.sleep(0)  # an eager task could end before it is stored in `_committing`, and stay there forever
        was_settled = self._committer.is_settled
        has_succeeded = await self._guarded(partial(self._watchdog.wait_for, work))
        if not has_succeeded and self._drain is not None:
            self._drain.may_commit = False
        if has_succeeded and not was_settled:
            self._reader.undo_idle_positions()
        self._committing = None
        self._membership.wake()

    def _on_committed(self, entries: Sequence[Entry], offsets: Offsets) -> None:
        self._calls.committed(entries)
        self._reader.committed(entries)
        self._attempts.committed([entry.record for entry in entries], offsets)
        self._progress.committed(offsets)
        self._started_partitions.update(offsets)
        self._outages.reset()
        self._watchdog.blocked_ms = 0
        if self._committer.is_behind:
            self._commit_at_ms = 0

    # --- stops and rebalances -------------------------------------------------------------------------------------

    def _begin_drain(self, now_ms: int) -> None:
        member = self._group.member
        has_partitions = member.topics is None or member.state in (MemberState.STABLE, MemberState.PREPARING)
        # The group waits for max_poll_interval_ms, and the last call that starts needs time too.
        gaps_ms = min(self._drain_timeout_ms, self._core.config.max_poll_interval_ms // 4)
        self._drain = _Drain(
            end_ms=now_ms + gaps_ms,
            cancel_at_ms=now_ms + self._drain_timeout_ms,
            may_commit=has_partitions and not member.lost,
        )
        self._window.close_gaps(True)

    def _cancel_late_calls(self, now_ms: int) -> None:
        drain = self._drain
        if drain is None or now_ms < drain.cancel_at_ms:
            return
        self._calls.cancel(f"a stop or a rebalance waits only for drain_timeout_ms={self._drain_timeout_ms}")
        drain.cancel_at_ms = now_ms + STOP_TIMEOUT_S * 1000  # a handler can ignore it, or hang while it cleans up

    def _is_drained(self, now_ms: int) -> bool:
        drain = self._drain
        if drain is None or self._window.running or self._committing is not None:
            return False
        if not drain.may_commit:
            return True
        if self._window.has_committable or not self._committer.is_settled:
            return False
        return not (drain.may_start(now_ms) and self._window.has_gap_to_close(drain.end_ms))

    async def _rebalance(self) -> None:
        self._review_partitions()
        self._watchdog.blocked_ms = 0
        caller = self._core.callers.of(asyncio.current_task())
        self._core.poll_begins(caller)
        try:
            if self._membership.is_busy:
                await self._membership.wait(CHECK_INTERVAL_MS / 1000)
            else:
                await self._membership.serve()
        finally:
            self._core.poll_ends(caller)
            self._drain = None
            self._window.close_gaps(False)
        self._forget_unassigned()
