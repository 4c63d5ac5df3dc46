"""Shares the event loop between records and all other work. docs/contributing/architecture.md explains the rule.

Records and the traffic between nodes are the foreground, and never wait here. Other work waits in one of three run
queues, and each queue has one turn in each iteration of the event loop.

A request costs more than the call that begins it, because it starts tasks and completes futures. The event loop runs
callbacks in the order in which they were scheduled. So whatever a turn has scheduled runs, in the next iteration,
between the end of the previous queue's turn and the next turn of its own queue. That time counts as part of the turn.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from typing import Final

TIME_SLICE_SECONDS: Final = 0.001
"""The length of a turn with a full share, unless the foreground is busy."""
_CALLS_PER_SLICE: Final = 10
_TASKS_PER_SLICE: Final = 2
"""A turn begins at most this many calls or tasks in a time slice, because most of their cost shows only later."""
_TASK_SECONDS: Final = TIME_SLICE_SECONDS / _TASKS_PER_SLICE
_DEBT_TURNS_MAX: Final = 10
"""A queue pays back at most this many turns, because an overrun can also come from a stall of the whole process."""
_LOOP_ATTRIBUTE: Final = "_klamm_scheduler"
"""Only its loop refers to a scheduler. A global reference would keep a closed loop and its unfinished tasks until the
interpreter has unloaded asyncio, when finalizing them is no longer safe."""

type _Work = Callable[[], None] | asyncio.Future[None]


def turn_seconds(share: float, foreground_seconds: float) -> float:
    """Returns the length of a queue's turn, if the foreground has worked this long since the last one."""
    return share * max(TIME_SLICE_SECONDS, foreground_seconds)


class RunQueue:
    """The work of one kind that waits for the event loop, in the order of its arrival."""

    def __init__(self, scheduler: Scheduler, share: float) -> None:
        self.share: Final = share  # its time for each second of the foreground
        self.task_seconds = 0.0  # the time slice of each task that its last turn has woken; 0: there is none
        self._scheduler = scheduler
        self._shortest_turn_seconds = turn_seconds(share, 0.0)
        self._urgent: deque[_Work] = deque()
        self._waiting: deque[_Work] = deque()
        self._unqueued_seconds = 0.0  # of the work that has begun at once since its last turn
        self._debt_seconds = 0.0  # by how much its turns have overrun since it was last empty

    def __len__(self) -> int:
        return len(self._urgent) + len(self._waiting)

    def is_free(self) -> bool:
        """Returns True if work may begin at once. The caller must then `charge` its time."""
        return not self._waiting and not self._urgent and self._unqueued_seconds < self._shortest_turn_seconds

    def charge(self, seconds: float, *, goes_on: bool = False) -> None:
        """Counts work that has begun at once. When that adds up to a turn, further work has to wait.

        :param goes_on: it has started a task, whose time would pass for the foreground's
        """
        self._unqueued_seconds += max(seconds, _TASK_SECONDS) if goes_on else seconds
        if self._unqueued_seconds >= self._shortest_turn_seconds:
            self._scheduler.start()

    def call(self, work: Callable[[], None], *, is_urgent: bool = False) -> None:
        """Calls `work` in a turn of this queue. Urgent work goes ahead of all that is not."""
        (self._urgent if is_urgent else self._waiting).append(work)
        self._scheduler.start()

    def next_turn(self) -> asyncio.Future[None]:
        """Returns a future that a turn of this queue completes. It may be cancelled."""
        turn: asyncio.Future[None] = self._scheduler.loop.create_future()
        self._waiting.append(turn)
        self._scheduler.start()
        return turn

    def take_turn(self, seconds: float, used_seconds: float) -> None:
        """Begins work until `seconds` are used up, and at least one piece. Only the scheduler calls this.

        :param used_seconds: what the work of earlier turns has already taken in this iteration
        """
        now = self._scheduler.now
        self._unqueued_seconds = self.task_seconds = 0.0
        left_seconds = seconds - used_seconds - self._debt_seconds
        self._debt_seconds = 0.0
        turn_began = now()
        overrun_seconds = -left_seconds
        woken = 0
        while waiting := self._urgent or self._waiting:
            work = waiting.popleft()
            if not isinstance(work, asyncio.Future):
                began = now()
                work()
                left_seconds -= max(now() - began, TIME_SLICE_SECONDS / _CALLS_PER_SLICE)
            elif work.cancelled():
                continue
            else:
                work.set_result(None)
                woken += 1
                self.task_seconds = seconds / woken
                left_seconds -= _TASK_SECONDS
            if left_seconds <= 0:
                break
        if self:
            overrun_seconds += now() - turn_began
            self._debt_seconds = min(max(overrun_seconds, 0.0), _DEBT_TURNS_MAX * seconds)


class Scheduler:
    """The run queues of one event loop. While they are empty, it schedules nothing."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, now: Callable[[], float], processor_seconds: Callable[[], float]
    ) -> None:
        """`now` times the turns. `processor_seconds` times the foreground, so a stalled process earns no long turn."""
        self.loop: Final = loop
        self.now: Final = now
        self.requests: Final = RunQueue(self, share=1.0)
        self.tasks: Final = RunQueue(self, share=1.0)
        self.logins: Final = RunQueue(self, share=0.25)  # anybody can fill this one
        self._queues = (self.requests, self.tasks, self.logins)
        self._processor_seconds = processor_seconds
        self._is_running = False
        self._is_stopping = False
        self._current: RunQueue | None = None  # the queue whose work the event loop is running
        self._turn_began = 0.0
        self._foreground_began = 0.0
        self._foreground_seconds = 0.0
        self._discount_from: float | None = None  # since then, only requests without records were read

    def slice_seconds(self) -> float:
        """Returns how long the running task may work before it pauses."""
        current = self._current
        return TIME_SLICE_SECONDS if current is None else current.task_seconds or TIME_SLICE_SECONDS

    def more_requests_follow(self) -> bool:
        """Returns True if the running work belongs to a turn of `requests`, and others wait in that queue."""
        return self._current is self.requests and len(self.requests) > 0

    def begin_read(self, *, has_records: bool) -> None:
        """Notes that a connection is about to be read. One without records must then call `end_read`."""
        if has_records:
            self._discount_from = None
        elif self._discount_from is None:
            self._discount_from = self.now()

    def end_read(self) -> None:
        """Takes that read out of the foreground's time, so that a burst of requests earns no long turn.

        The event loop's own time since the previous read goes with it, unless that one had records.
        """
        if self._discount_from is not None:
            now = self.now()
            self._foreground_began += now - self._discount_from
            self._discount_from = now

    def start(self) -> None:
        """Gives each queue a turn in every iteration of the event loop, until all are empty."""
        if self._is_running:
            return
        self._is_running = True
        # The first turns are short: the time until then also holds the tasks of the requests that have begun at once.
        self._foreground_began = math.inf
        self.loop.call_soon(self._begin_round)
        for index in range(len(self._queues)):
            self.loop.call_soon(self._take_turn, index)

    def _begin_round(self) -> None:
        self._is_stopping = not any(queue or queue.task_seconds for queue in self._queues)
        if not self._is_stopping:
            self.loop.call_soon(self._begin_round)
        self._foreground_seconds = self._processor_seconds() - self._foreground_began
        self._current = self._queues[0]
        self._turn_began = self.now()

    def _take_turn(self, index: int) -> None:
        queue = self._queues[index]
        try:
            queue.take_turn(turn_seconds(queue.share, self._foreground_seconds), self.now() - self._turn_began)
        finally:  # the event loop reports an exception, and the other work goes on
            if not self._is_stopping:
                self.loop.call_soon(self._take_turn, index)
            if queue is self._queues[-1]:
                self._end_round()
            else:
                self._current = self._queues[index + 1]
                self._turn_began = self.now()

    def _end_round(self) -> None:
        self._current = None
        self._discount_from = None
        self._foreground_began = self._processor_seconds()
        if self._is_stopping:
            self._is_running = False
            if any(self._queues):
                self.start()


def running_scheduler() -> Scheduler:
    """Returns the scheduler of the running event loop."""
    loop = asyncio.get_running_loop()
    scheduler: Scheduler | None = getattr(loop, _LOOP_ATTRIBUTE, None)
    if scheduler is None:
        scheduler = _new_scheduler(loop)
        setattr(loop, _LOOP_ATTRIBUTE, scheduler)
    return scheduler


def _new_scheduler(loop: asyncio.AbstractEventLoop) -> Scheduler:
    if isinstance(loop, asyncio.BaseEventLoop) and type(loop).time is not asyncio.BaseEventLoop.time:
        return Scheduler(loop, loop.time, loop.time)  # a simulation must not depend on the real time
    return Scheduler(loop, time.perf_counter, time.thread_time)  # uvloop's own clock counts whole milliseconds
