"""Runs the core of a share consumer: callers use it from their threads, and the streams from the background loop.

`AsyncShareConsumer` uses the background loop too, so that outcomes are sent even while its caller's loop is blocked.
Callers wake the background loop only if something is due earlier than its timer.
"""

import asyncio
import logging
import math
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Final

from ...base.background import start_task
from ...base.shielding import shielded
from ...proto import records_pb2 as pb
from ...proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError, NetworkError, RequestTimedOutError
from ...transport.cancellation import end_tasks
from ..network.locks import interrupt_safe
from ..network.loop_thread import loop_thread
from ..network.system_clock import SystemClock
from ..process import Hooks, Part, register
from ..structs import LostJob
from .config import ShareConsumerConfig
from .idle import wait_while_idle
from .job_stream import JobStream
from .membership import Membership, SetUpQueue
from .session import Delivery, Session
from .share_core import LINGER_MS, ShareCore, Taker

logger = logging.getLogger(__name__)

ABANDONED_TIMEOUT_MS: Final = 2000
"""How long a consumer that was never closed may take to send its outcomes. The cluster may already be gone."""
_open: Final[set[ShareRuntime]] = set()


class ShareRuntime:
    """The coroutines must run on `thread`. All other methods can be called from any thread, and do not wait."""

    def __init__(self, config: ShareConsumerConfig, set_up_queue: SetUpQueue) -> None:
        self.config = config
        self._set_up_queue = set_up_queue
        self.thread = loop_thread()
        self.is_stopped = False  # it hands out no more jobs
        self._core = ShareCore(
            concurrency=config.concurrency, max_prefetch=config.max_prefetch, job_timeout_ms=config.job_timeout_ms
        )
        self._lock = interrupt_safe(threading.RLock())
        self._now_ms = SystemClock().monotonic_ms
        self._membership: Membership | None = None
        self._streams: dict[Session, JobStream] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._step_at_ms = math.inf
        self._refusal: KafkaError | None = None  # for the next `take`
        self._failure: KafkaError | None = None  # for the next `raise_failure`
        self._closing: asyncio.Task[None] | None = None

    def take(self, taker: Taker) -> Delivery | None:
        """Returns the next delivery or None, like `ShareCore.take`.

        :raises KafkaError: the brokers no longer let the consumer join
        """
        with self._lock:
            refusal, self._refusal = self._refusal, None
            if refusal is not None:
                raise refusal
            delivery = self._core.take(taker, self._now_ms())
            self._changed()
            return delivery

    def take_back(self, taker: Taker) -> None:
        """Takes a job back if Ctrl-C interrupted the caller before it got the job."""
        if taker.taken is not None:
            self.settle(taker.taken, pb.RETURN, "")

    def give_up(self, taker: Taker, *, will_ask_again: bool) -> None:
        with self._lock:
            if self._core.give_up(taker, will_ask_again=will_ask_again):
                self._changed()

    def settle(self, delivery: Delivery, outcome: pb.Outcome.ValueType, reason: str) -> None:
        with self._lock:
            self._core.settle(delivery, outcome, reason, self._now_ms())
            self._changed()

    def abandon(self, delivery: Delivery) -> None:
        """Releases a job that the garbage collector has found. That can happen while this thread holds the lock."""
        self._soon(partial(self._release_abandoned, delivery))

    def notify_when_done(self, delivery: Delivery, wake: Callable[[], object]) -> bool:
        """Sends its outcome at once. Returns False if it is done already, and `wake` will not be called."""
        with self._lock:
            if delivery.is_done:
                return False
            delivery.on_done += (wake,)
            self._core.hurry(self._now_ms())
            self._changed()
            return True

    def unconfirmed(self) -> list[Delivery]:
        with self._lock:
            return [delivery for session in self._core.sessions for delivery in session.unconfirmed()]

    def raise_failure(self) -> None:
        """Raises the error of an outcome that was not stored, if there is one.

        :raises KafkaError: the first outcome since the last call that was not stored
        """
        with self._lock:
            self._note_failure()
            failure, self._failure = self._failure, None
        if failure is not None:
            raise failure

    def watch_idle(self, waited_ms: float) -> Future[None]:
        """Returns a future that is done when `consumer_timeout_ms` has passed, or fails after a long outage."""
        config = self.config
        idle = wait_while_idle(
            self._check_brokers, config.consumer_timeout_ms, waited_ms, config.default_api_timeout_ms
        )
        return asyncio.run_coroutine_threadsafe(idle, self.thread.loop)

    def stop(self) -> None:
        """Hands out no more jobs. It takes no lock, so a signal handler may call it."""
        self.is_stopped = True
        self._soon(self._stop)

    def close_soon(self) -> None:
        self.is_stopped = True
        self._soon(partial(self._begin_to_close, ABANDONED_TIMEOUT_MS))

    async def subscribe(self, topics: Sequence[str]) -> None:
        if self.is_stopped:
            raise IllegalStateError("the consumer is stopped or closed; create a new one")
        if self._membership is None:
            self._membership = Membership(self.config, self._set_up_queue, self._joined, self._refused)
            self.thread.waits_for(self._lock)
            _open.add(self)
        await self._membership.subscribe(topics)

    async def close(self, timeout_ms: float) -> None:
        """Sends all outcomes and leaves the group. That goes on if the caller is cancelled."""
        await shielded(self._begin_to_close(timeout_ms))

    def _soon(self, function: Callable[[], object]) -> None:
        self.thread.loop.call_soon_threadsafe(function)

    def _changed(self) -> None:
        """Wakes takers and schedules the next step, after a caller has changed the core. Needs the lock."""
        core = self._core
        for taker in core.to_wake():
            taker.wake()
        if not core.changes.done and core.is_covered_by(self._step_at_ms):
            return
        now_ms = self._now_ms()
        due_ms = now_ms if core.changes.done else max(now_ms, core.due_at_ms(now_ms))
        if due_ms < self._step_at_ms:
            self._soon(self._step)
            self._step_at_ms = -math.inf

    def _note_failure(self) -> None:
        self._failure = self._failure or next(
            (delivery.error for delivery in self._core.changes.done if delivery.error), None
        )

    # --- on the background loop ------------------------------------------------------------------------------------

    async def _check_brokers(self) -> None:
        session = self._core.current
        if session is None or self._membership is None:
            raise NetworkError("the consumer has lost its connection, and has not joined again")
        await self._membership.check_brokers(self._streams[session])
        if session is not self._core.current:
            raise NetworkError("the consumer has lost its connection")

    def _step(self) -> None:
        core = self._core
        changes = self._core.changes
        with self._lock:
            now_ms = self._now_ms()
            for session, request in core.requests(now_ms):
                self._streams[session].send(request)
            # With prefetched jobs an outcome will soon be due, and this way its caller need not wake the loop.
            expected_ms = now_ms + LINGER_MS if core.has_stock else math.inf
            self._set_timer(min(core.due_at_ms(now_ms), self._check_streams(now_ms), expected_ms), now_ms)
            takers = core.to_wake(every=self.is_stopped or self._refusal is not None)
            self._note_failure()
            done = changes.done
            lost = changes.lost
            changes.done = []
            changes.lost = []
        for delivery in lost:
            self._report(delivery)
        for delivery in done:
            for wake in delivery.on_done:
                wake()
        for taker in takers:
            taker.wake()

    def _check_streams(self, now_ms: int) -> float:
        """Ends the streams that are no longer needed or do not respond. Returns when to check again."""
        timeout_ms = self.config.request_timeout_ms
        check_at_ms = math.inf
        for session, stream in self._streams.items():
            deadline_ms = self._waits_since_ms(session) + timeout_ms
            if deadline_ms <= now_ms:
                stream.abort(RequestTimedOutError(f"{stream.address} did not respond within {timeout_ms} ms"))
            else:
                check_at_ms = min(check_at_ms, deadline_ms)
            if session is not self._core.current and session.is_idle:
                stream.leave()
        return check_at_ms

    def _waits_since_ms(self, session: Session) -> float:
        """Returns since when the broker owes a result. On a narrow link, results wait behind jobs that still arrive."""
        return max(session.waits_since_ms, self._streams[session].progress_at_ms)

    def _set_timer(self, at_ms: float, now_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._step_at_ms = at_ms
        wait_s = max(1, at_ms - now_ms) / 1000
        self._timer = None if math.isinf(at_ms) else self.thread.loop.call_later(wait_s, self._step)

    def _report(self, delivery: Delivery) -> None:
        assert delivery.lost is not None
        logger.warning("job_lost job=%s error=%s: it may be delivered again", delivery, delivery.lost)
        if self.config.on_lost is not None:
            record = delivery.job.record
            try:
                self.config.on_lost(LostJob(record.topic, record.partition, record.offset, delivery.lost))
            except Exception:
                logger.exception("on_lost_failed job=%s", delivery)

    def _joined(self, stream: JobStream) -> asyncio.Task[KafkaError]:
        with self._lock:
            session = self._core.open(self._now_ms())
            self._refusal = None
            if self.is_stopped:
                self._core.retire(self._now_ms())
        running = self._start(session, stream)
        task = start_task(self._run(session, running), name="job-session")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return running

    def _start(self, session: Session, stream: JobStream) -> asyncio.Task[KafkaError]:
        assert self._membership is not None
        self._streams[session] = stream
        running = asyncio.create_task(stream.run(partial(self._receive, session)))
        self._membership.keep_login(stream, running)
        self._step()
        return running

    async def _run(self, session: Session, running: asyncio.Task[KafkaError]) -> None:
        """Lasts as long as the session. If its stream ends while it has jobs, another one takes over their locks."""
        assert self._membership is not None
        error: KafkaError = KafkaTimeoutError("the consumer was closed before the broker had responded")
        try:
            with suppress(KafkaError, TimeoutError):
                while True:
                    error = await running
                    with self._lock:
                        if session is self._core.current:
                            self._core.retire(self._now_ms())
                        held = session.held()
                        waited_ms = max(0, self._now_ms() - self._waits_since_ms(session))
                    if not held:
                        return
                    async with asyncio.timeout((self.config.request_timeout_ms - waited_ms) / 1000):
                        stream = await self._membership.resume(self._streams[session], error, held)
                    with self._lock:
                        session.resume(self._now_ms())
                    running = self._start(session, stream)
        finally:
            with self._lock:
                self._core.end(session, error)
                del self._streams[session]
            self._step()

    def _receive(self, session: Session, response: pb.TakeJobsResponse) -> None:
        for warning in response.warnings:
            logger.warning("share_group_problem group=%s: %s", self.config.group_id, warning)
        with self._lock:
            self._core.receive(session, response, self._now_ms())
        self._step()

    def _release_abandoned(self, delivery: Delivery) -> None:
        is_open = delivery.outcome is None
        self.settle(delivery, pb.RELEASE, "the worker dropped the job without an outcome")
        if is_open:
            logger.warning("job_without_outcome job=%s: it is released", delivery)

    def _refused(self, error: KafkaError) -> None:
        self._refusal = error
        self._step()

    def _stop(self) -> None:
        if self._membership is not None:
            self._membership.leave()
        with self._lock:
            self._core.retire(self._now_ms())
        self._step()

    def _begin_to_close(self, timeout_ms: float) -> asyncio.Task[None]:
        self.is_stopped = True
        self._closing = self._closing or asyncio.create_task(self._close(timeout_ms))
        return self._closing

    async def _close(self, timeout_ms: float) -> None:
        with self._lock:
            self._core.revoke_all(IllegalStateError("the consumer was closed during the work"), self._now_ms())
        self._stop()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=timeout_ms / 1000)
        await end_tasks(*self._tasks)
        if self._membership is not None:
            await self._membership.close()
        self.thread.forget(self._lock)
        _open.discard(self)


def _close_at_exit() -> None:
    for runtime in list(_open):
        with suppress(KafkaTimeoutError):  # each outcome that was not stored is in the log
            runtime.thread.run(runtime.close(ABANDONED_TIMEOUT_MS))


register(Part.SHARE_CONSUMERS, Hooks(in_child=_open.clear, at_exit=_close_at_exit))
