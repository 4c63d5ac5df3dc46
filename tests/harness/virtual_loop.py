"""An asyncio event loop with virtual time: when no task can run, its clock jumps to the next timer. It has no threads.

If everything else is drawn from a seed, every run of that seed is the same.
"""

import asyncio
import selectors
import time
from collections.abc import Callable, Coroutine, Mapping
from contextvars import Context, copy_context
from heapq import heapify, heappop, heappush
from typing import Any, Final

from klamm.base.background import watch_failures

_RESOLUTION_S: Final = time.get_clock_info("monotonic").resolution
_TIMERS_MIN: Final = 100
"""With more timers than this, the cancelled ones are removed when they are the majority. These are asyncio's limits."""


class Deadlock(AssertionError):
    """All tasks wait, and no timer is set."""


class _Selector(selectors.BaseSelector):
    """Only keeps what asyncio registers: there is no input."""

    def __init__(self) -> None:
        self._map: dict[Any, selectors.SelectorKey] = {}

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        key = selectors.SelectorKey(fileobj, fileobj if isinstance(fileobj, int) else fileobj.fileno(), events, data)
        self._map[fileobj] = key
        return key

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        return self._map.pop(fileobj)

    def get_map(self) -> Mapping[Any, selectors.SelectorKey]:
        return self._map

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        raise AssertionError("a virtual loop does not wait for input")


class _Handle(list[Any]):
    """What `call_soon` returns: context, callback (None once it is cancelled) and arguments. It is a list for speed."""

    __slots__ = ()

    def cancel(self) -> None:
        self[1], self[2] = None, ()

    def cancelled(self) -> bool:
        return self[1] is None


class _Timer(float):
    """What `call_at` returns. It is its own time, so that the heap of timers compares numbers, without any Python code.
    Simultaneous timers are equal, as asyncio's are, and therefore run in the same order."""

    __slots__ = ("arguments", "callback", "context", "loop")

    callback: Callable[..., Any] | None
    context: Context
    arguments: tuple[Any, ...]
    loop: VirtualLoop | None
    """None: it is no longer in the heap."""

    def cancel(self) -> None:
        if self.callback is not None:
            self.callback, self.arguments = None, ()
            if self.loop is not None:
                self.loop.cancelled_count += 1

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float:
        """The time of the timer."""
        return float(self)


class VirtualLoop(asyncio.SelectorEventLoop):
    """Work for threads runs at once in the caller: `to_thread` returns a finished future.

    Its iterations replace asyncio's, which take a fifth of the time of a small world. The order is the same.
    """

    def __init__(self) -> None:
        self.now_s = 1_000.0
        self.cancelled_count = 0  # timers in the heap
        super().__init__(_Selector())
        self.get_debug = False.__bool__  # type: ignore[method-assign]  # called for each future: C is faster
        self._ready: Any
        self._scheduled: list[_Timer]

    def time(self) -> float:
        return self.now_s

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> _Handle:
        handle = _Handle((copy_context() if context is None else context, callback, args))
        self._ready.append(handle)
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> _Timer:
        timer = _Timer(when)
        timer.context = copy_context() if context is None else context
        timer.callback, timer.arguments, timer.loop = callback, args, self
        heappush(self._scheduled, timer)
        return timer

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> _Timer:
        return self.call_at(self.now_s + delay, callback, *args, context=context)

    def _run_once(self) -> None:
        self._wait()
        take = self._ready.popleft
        for _ in range(len(self._ready)):
            handle = take()
            if type(handle) is _Timer:
                context, callback, arguments = handle.context, handle.callback, handle.arguments
            else:
                context, callback, arguments = handle
            if callback is None:
                continue
            try:
                context.run(callback, *arguments)
            except SystemExit, KeyboardInterrupt:
                raise
            except BaseException as error:  # noqa: BLE001 - as asyncio's handles do
                self.call_exception_handler({"message": f"Exception in callback {callback!r}", "exception": error})

    def _wait(self) -> None:
        """Moves the clock to the next timer if nothing else can run, and lets due timers run."""
        timers = self._scheduled
        if len(timers) > _TIMERS_MIN and self.cancelled_count * 2 > len(timers):
            for timer in timers:
                if timer.callback is None:
                    timer.loop = None
            self._scheduled = timers = [timer for timer in timers if timer.callback is not None]
            heapify(timers)
            self.cancelled_count = 0
        while timers and timers[0].callback is None:
            heappop(timers).loop = None
            self.cancelled_count -= 1
        if not (self._ready or self._stopping):  # type: ignore[attr-defined]
            if not timers:
                raise Deadlock("everybody waits and no timer is set")
            if timers[0] > self.now_s:
                self.now_s += timers[0] - self.now_s  # not the timer's own time, which can differ in the last bit
        end_s = self.now_s + _RESOLUTION_S
        while timers and timers[0] < end_s:
            timer = heappop(timers)
            timer.loop = None
            self._ready.append(timer)

    def run_in_executor[T](self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # type: ignore[override]
        future: asyncio.Future[T] = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:  # noqa: BLE001  # the caller gets it, as from a thread
            future.set_exception(error)
        return future


class VirtualClock:
    """A broker's clock, which follows the loop's time; its wall clock can be set."""

    def __init__(self, loop: VirtualLoop, wall_offset_ms: int = 1_700_000_000_000) -> None:
        self._loop = loop
        self.wall_offset_ms = wall_offset_ms

    def monotonic_ms(self) -> int:
        return int(self._loop.now_s * 1000)

    def wall_ms(self) -> int:
        return self.monotonic_ms() + self.wall_offset_ms


def run_virtual[T](make: Callable[[VirtualLoop], Coroutine[Any, Any, T]]) -> T:
    """Runs a coroutine to its end on a new virtual loop.

    :raises AssertionError: a background task has failed
    """
    failures: list[tuple[str, Exception]] = []
    loop = VirtualLoop()
    asyncio.set_event_loop(loop)
    try:
        with watch_failures(loop, lambda name, error: failures.append((name, error))):
            result = loop.run_until_complete(make(loop))
        for name, error in failures:
            raise AssertionError(f"the task {name} has failed with {error!r}") from error
        return result
    finally:
        try:
            pending = asyncio.all_tasks(loop)
            for task in pending:
                task.cancel()
            loop.run_until_complete(asyncio.gather(*pending, return_exceptions=True))
        finally:
            asyncio.set_event_loop(None)
            loop.close()
