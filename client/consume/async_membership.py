"""Runs the group's steps for an asyncio consumer, in one task at a time.

Usually that is a task that reads. Two things happen in the background, as in aiokafka: joining until the first read,
and leaving after `unsubscribe`. Nothing in here refers to the consumer, so it is freed when the program drops it.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from ...base.real_time import monotonic_s
from ...transport.cancellation import end_tasks
from ..network.closing import to_completion
from .callers import Caller
from .consumer_core import ConsumerCore
from .group.consumer_group import ConsumerGroup
from .group.rebalance import OnLoop, Steps

_WAIT_S_MIN: Final = 1e-6
"""Rounding can leave less than a tick of the clock until a deadline. Waiting for just that would never reach it."""
_WAIT_S_MAX: Final = 3600.0


class AsyncMembership:
    """Keeps tasks that share a consumer from reading, or from rebalancing too, while one of them rebalances."""

    def __init__(self, core: ConsumerCore, changed: asyncio.Event) -> None:
        self._core = core
        self._changed = changed  # set whenever a task that waits for the consumer may have something to do
        self._lock = asyncio.Lock()
        self._owner: asyncio.Task[Any] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._error: Exception | None = None

    @property
    def is_busy(self) -> bool:
        """True while the assignment changes, so that no record may be read."""
        return self._lock.locked() or self._core.is_leaving

    @property
    def is_in_listener(self) -> bool:
        """True if the current task is the one that runs steps, and so must not wait for them."""
        return self._owner is not None and self._owner is asyncio.current_task()

    async def run(self, steps: Steps) -> None:
        """Runs the steps when those of other tasks have ended."""
        if self.is_in_listener:
            await drive(steps)
            return
        async with self._lock:
            self._owner = asyncio.current_task()
            self._core.callers.timer.expire()
            try:
                await drive(steps)
            finally:
                self._owner = None
                self._changed.set()

    async def serve(self) -> bool:
        """Does what the group needs before a read. Returns False if no record may be read now."""
        core = self._core
        group = core.group
        self._raise_background_error()
        core.raise_pending()
        if group is not None and group.has_work and not self.is_busy:
            await self.run(group.poll_steps())
        if self.is_busy or core.is_closing:
            return False
        auto_commits = group is not None and group.offsets.auto_commits
        core.callers.check_overdue(core.config.max_poll_interval_ms, auto_commits=auto_commits)
        if group is not None and (offsets := group.due_auto_commit()):
            group.offsets.auto_commit(offsets)
        core.allow_loops()
        return True

    async def wait(self, seconds: float = _WAIT_S_MAX) -> None:
        """Waits until something about the consumer changes, or until the time is over."""
        self._changed.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(min(max(seconds, _WAIT_S_MIN), _WAIT_S_MAX)):
                await self._changed.wait()

    def wake(self) -> None:
        """Ends the current `wait` of all tasks."""
        self._changed.set()

    async def wait_for_partitions(self, caller: Caller, timeout_ms: float) -> None:
        """Waits until the consumer has its partitions and their positions, or until the time is over."""
        core = self._core
        deadline_s = monotonic_s() + timeout_ms / 1000
        core.poll_begins(caller)
        try:
            while not core.is_closing and (remaining_s := deadline_s - monotonic_s()) > 0:
                self._raise_background_error()
                if not self.is_busy and core.has_assignment and core.has_positions:
                    return
                await self.wait(remaining_s)
        finally:
            core.poll_ends(caller)

    async def wait_until_left(self) -> None:
        """Waits for `leave_in_background`, and raises the error of the listener."""
        while self._core.is_leaving and not self._core.closed and not self.is_in_listener:
            await self.wait()
        self._raise_background_error()

    def _raise_background_error(self) -> None:
        """Raises the error of a background task, once."""
        error = self._error
        self._error = None
        if error is not None:
            raise error

    def join_in_background(self, group: ConsumerGroup) -> None:
        """Takes part in rebalances until the first read, so that one task can start several members of a group."""
        self._start(partial(self._join, group))

    def leave_in_background(self, steps: Steps) -> None:
        """Runs the steps of `ConsumerCore.unsubscribe`."""
        self._start(partial(self.run, steps))

    async def close(self, *, has_left: bool) -> None:
        """Ends the background tasks and closes the core, also if the caller is cancelled.

        :param has_left: False if the steps that leave the group were interrupted
        """
        others = [task for task in self._tasks if task is not asyncio.current_task()]
        await to_completion(self._close(others, has_left=has_left))

    async def _close(self, tasks: list[asyncio.Task[None]], *, has_left: bool) -> None:
        await end_tasks(*tasks)
        await (self._core.close() if has_left else self._core.abandon(autocommit=False))

    async def _join(self, group: ConsumerGroup) -> None:
        core = self._core
        # A program that never reads must lose its partitions like one that has stopped reading.
        while not core.was_read and not core.is_closing and not group.member.is_poll_overdue:
            if group.member.needs_user and not self.is_busy:
                await self.run(group.rebalance.poll())
            else:
                await self.wait()

    def _start(self, work: Callable[[], Awaitable[None]]) -> None:
        task = asyncio.create_task(self._keep_error(work))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _keep_error(self, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except Exception as error:  # noqa: BLE001  # the next read raises it
            self._error = error


async def drive(steps: Steps) -> None:
    """Runs steps on the event loop. The result of a user's function is awaited if it is awaitable."""
    response: Any = None
    error: Exception | None = None
    while True:
        try:
            step = steps.send(response) if error is None else steps.throw(error)
        except StopIteration:
            return
        response = error = None
        try:
            response = await step.call() if isinstance(step, OnLoop) else step.function(*step.arguments)
            if not isinstance(step, OnLoop) and inspect.isawaitable(response):
                response = await response
        except Exception as failure:  # noqa: BLE001  # whose step it is decides, and raises what it does not expect
            error = failure
