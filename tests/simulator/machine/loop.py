"""The virtual event loop of a whole cluster. It knows which simulated process each callback belongs to.

The hashes of tasks and futures count up, so that sets of them have the same order in every run.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import Callable
from contextvars import Context, copy_context
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any, Final

from harness.virtual_loop import Deadlock, VirtualLoop
from klamm.node.process.scheduler import Scheduler
from simulator.machine.process import Process, current_process
from simulator.machine.sockets import ListeningSocket, TcpServer, create_connection, create_server
from simulator.machine.tcp import TcpTransport

if TYPE_CHECKING:
    from simulator.machine.network import Network


_TICK_S: Final = 1e-9

_numbers = itertools.count(1)


def restart_numbers() -> None:
    """Call this before a run, so that its tasks and futures get the same numbers in every run of the seed."""
    global _numbers
    _numbers = itertools.count(1)


class SimulatedTask(asyncio.Task[Any]):
    """A task with the same position in a set in every run."""

    _number: int
    process: Process | None  # the one that has started it

    def __hash__(self) -> int:
        # The number is given on first use, which is at the same point in every run: few tasks are ever in a set.
        try:
            return self._number
        except AttributeError:
            self._number = next(_numbers)
            return self._number


class SimulatedFuture(asyncio.Future[Any]):
    """As `SimulatedTask`."""

    _number: int

    def __hash__(self) -> int:
        try:
            return self._number
        except AttributeError:
            self._number = next(_numbers)
            return self._number


class _Handle(list[Any]):
    """What `call_soon` returns: context, callback (None once it is cancelled), arguments and, for a timer, its time. It
    is a list for speed, because a run makes tens of thousands of them."""

    __slots__ = ()

    def __hash__(self) -> int:  # type: ignore[override]
        return id(self)

    def __eq__(self, other: object) -> bool:
        return self is other

    def cancel(self) -> None:
        self[1], self[2] = None, ()

    def cancelled(self) -> bool:
        return self[1] is None

    def when(self) -> float:
        """The time of a timer."""
        return self[3]  # type: ignore[no-any-return]


class SimulatedLoop(VirtualLoop):
    """The event loop of one run. Its own iterations replace asyncio's, which take a third of a run's time, and do not
    define the order of simultaneous timers."""

    network: Network  # the network in which it connects and listens

    def __init__(self) -> None:
        self._schedulers: dict[Process | None, Scheduler] = {}
        restart_numbers()
        super().__init__()
        self._due: deque[_Handle] = deque()
        self._timers: list[tuple[float, int, _Handle]] = []
        self._timer_numbers = itertools.count()
        self.tasks: list[SimulatedTask] = []  # a reference to each unfinished task: none may end by garbage collection
        self._tasks_at_most = 2_000

    @property
    def _klamm_scheduler(self) -> Scheduler | None:
        """The run queues of the current process. Real processes share no event loop, and so no scheduler."""
        return self._schedulers.get(current_process.get())

    @_klamm_scheduler.setter
    def _klamm_scheduler(self, scheduler: Scheduler) -> None:
        self._schedulers[current_process.get()] = scheduler

    def create_task(self, coro: Any, **options: Any) -> SimulatedTask:  # type: ignore[override]
        task = SimulatedTask(coro, loop=self, **options)
        task._log_destroy_pending = False  # type: ignore[attr-defined]  # killed processes leave some
        task.process = current_process.get()
        self.tasks.append(task)
        if len(self.tasks) > self._tasks_at_most:
            self.tasks = [each for each in self.tasks if not each.done()]
            self._tasks_at_most = 2 * len(self.tasks) + 1_000
        return task

    def create_future(self) -> asyncio.Future[Any]:
        return SimulatedFuture(loop=self)

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> _Handle:
        handle = _Handle((copy_context() if context is None else context, callback, args))
        self._due.append(handle)
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> _Handle:
        timer = _Handle((copy_context() if context is None else context, callback, args, when))
        heappush(self._timers, (when, next(self._timer_numbers), timer))
        return timer

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> _Handle:
        # Clocks tick. If a pause were rounded down to nothing, a task that waits for it would loop at one point in
        # time.
        when = self.now_s + (max(delay, _TICK_S) if delay > 0 else 0.0)
        timer = _Handle((copy_context() if context is None else context, callback, args, when))
        heappush(self._timers, (when, next(self._timer_numbers), timer))
        return timer

    def _run_once(self) -> None:
        """Runs iterations until the loop is stopped: asyncio checks for that only after each call of this method."""
        while not self._stopping:  # type: ignore[attr-defined]
            self._turn()

    def _turn(self) -> None:
        """Runs all callbacks that are due now, but not those that they schedule. Each runs in its own context.
        Callbacks of a killed process are dropped, and those of a paused one are held."""
        due, timers = self._due, self._timers
        while timers and timers[0][2][1] is None:
            heappop(timers)
        if not due:
            if not timers:
                raise Deadlock("everybody waits and no timer is set")
            self.now_s = max(self.now_s, timers[0][0])
        now_s = self.now_s
        while timers and timers[0][0] <= now_s:
            due.append(heappop(timers)[2])
        take = due.popleft
        for _ in range(len(due)):
            handle = take()
            callback = handle[1]
            if callback is None:
                continue
            context = handle[0]
            process = context.get(current_process)
            if process is not None:
                if not process.alive:
                    continue
                if process.paused:
                    process.held.append(handle)
                    continue
                process.has_run = True
            try:
                context.run(callback, *handle[2])
            except SystemExit, KeyboardInterrupt:
                raise
            except BaseException as error:  # noqa: BLE001 - as asyncio's handles do
                self.call_exception_handler({"message": f"Exception in callback {callback!r}", "exception": error})

    def resume(self, handles: list[Any]) -> None:
        """Runs what was held while a process was paused, in order."""
        self._due.extend(handle for handle in handles if not handle.cancelled())
        handles.clear()

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: str | None = None,
        port: int | None = None,
        *,
        sock: ListeningSocket | None = None,
        backlog: int = 100,
    ) -> TcpServer:
        return create_server(self.network, protocol_factory, host, port, sock)

    async def create_connection(  # type: ignore[override]
        self, protocol_factory: Callable[[], asyncio.BaseProtocol], host: str, port: int, *, ssl: None = None
    ) -> tuple[TcpTransport, asyncio.BaseProtocol]:
        return await create_connection(self.network, protocol_factory, host, port)
