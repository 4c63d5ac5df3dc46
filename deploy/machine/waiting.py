"""Repeats a function that a user has written until it succeeds. A timeout says what the function did last.

`wait_until` waits for a true result, and `eventually` waits until no assertion fails. Each can also run async.
"""

import contextlib
import inspect
import reprlib
import sys
import threading
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Final, cast, override

from ...base.escaping import Lines
from .errors import WaitTimeoutError
from .polling import monotonic, pause_after, poll

if TYPE_CHECKING:
    import asyncio

WAIT_SECONDS_MAX: Final = 30.0
_LAST_CHECK_SECONDS: Final = 1.0
"""How long an async function may go on after the timeout."""

type Condition[T] = Callable[[], Awaitable[T | None] | T | None]
type Check[T] = Callable[[], Awaitable[T] | T]

_SHORT: Final = reprlib.Repr()
_SHORT.maxstring = _SHORT.maxother = 300


def wait_until[T](condition: Condition[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
    """Calls `condition` until its result is true, and returns that result. The condition may be async.

    Any exception ends the wait, even a failed assertion. To wait for assertions, use `eventually`.

    Example:

        import threading
        from klamm.testing import wait_until

        results = []
        threading.Thread(target=results.append, args=["done"]).start()
        print(wait_until(lambda: results, what="the first result"))

    :param condition: a function without arguments, which may be async
    :param timeout_s: how long to wait, in seconds
    :param what: what the test is waiting for, for the message of a timeout; by default, where the function is defined
    :raises WaitTimeoutError: the result was never true; the message has the last one
    :raises TypeError: the condition is async, and this thread runs an event loop, which the call would block
    """
    __tracebackhide__ = True
    return ConditionWait[T](condition, timeout_s, what).run()


def eventually[T](check: Check[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
    """Calls `check` until none of its assertions fails, and returns its result. The check may be async.

    Any other exception ends the wait.

    :param check: a function without arguments, which may be async
    :param timeout_s: how long to wait, in seconds
    :param what: what the test is waiting for, for the message of a timeout; by default, where the function is defined
    :raises WaitTimeoutError: the check never passed; the message has the last failed assertion
    :raises TypeError: the check returned a false value other than None, so it is a condition for `wait_until`; or it is
        async, and this thread runs an event loop
    """
    __tracebackhide__ = True
    return AssertionWait[T](check, timeout_s, what).run()


def timed_out(timeout_s: float, what: str, last_seen: str) -> WaitTimeoutError:
    """Returns the error that every kind of wait raises when it times out."""
    return WaitTimeoutError(Lines(f"timed out after {timeout_s:g} s while waiting for: {what}\nLast seen: {last_seen}"))


def blocked_loop_hint() -> str:
    """Returns an extra line for the message of a timeout if this thread has blocked an event loop."""
    if not _runs_event_loop():
        return ""
    return "\nThis call blocked the event loop and all its tasks. In async code, use `await klamm.aio...` instead."


class _Wait[T](ABC):
    """One wait. Subclasses decide which outcome of a call ends it."""

    _NAME: ClassVar[str]

    def __init__(self, function: Callable[[], object], timeout_s: float, what: str) -> None:
        if not callable(function):
            if inspect.iscoroutine(function):
                function.close()
            raise TypeError(f"{self._NAME} needs a function, such as `lambda: ...`, but got {_SHORT.repr(function)}")
        self._function = function
        self._timeout_s = timeout_s
        self._what = what
        self._deadline = monotonic() + timeout_s
        self._result: Any = None
        self._failure: Exception | None = None

    @abstractmethod
    def _is_over(self) -> bool:
        """Returns True if the last call has succeeded."""

    def _note_failure(self, failure: AssertionError) -> None:
        self._failure = failure

    def run(self, before_call: Callable[[], None] = lambda: None) -> T:
        """Blocks until a call succeeds. `before_call` can end the wait by raising an exception."""
        __tracebackhide__ = True
        with contextlib.ExitStack() as stack:
            runners: list[asyncio.Runner] = []

            def call() -> bool:
                __tracebackhide__ = True
                before_call()
                try:
                    result = self._function()
                    if inspect.isawaitable(result):
                        runners[:] = runners or [stack.enter_context(self._runner_for(result))]
                        result = runners[0].run(self._awaited(result))
                    self._result = result
                    self._failure = None
                except AssertionError as failure:
                    self._note_failure(failure)
                return self._is_over()

            if poll(call, deadline=self._deadline):
                return cast(T, self._result)
        raise self._error(self._last_seen() + blocked_loop_hint()) from self._failure

    async def run_async(self, before_call: Callable[[], None] = lambda: None) -> T:
        """Waits like `run`, but lets other tasks run between the calls."""
        __tracebackhide__ = True
        import asyncio

        while True:
            before_call()
            began = monotonic()
            try:
                result = self._function()
                self._result = await self._awaited(result) if inspect.isawaitable(result) else result
                self._failure = None
            except AssertionError as failure:
                self._note_failure(failure)
            if self._is_over():
                return cast(T, self._result)
            if (now := monotonic()) >= self._deadline:
                raise self._error(self._last_seen()) from self._failure
            paused = asyncio.Event()
            with _call_later(pause_after(now - began), paused.set):
                await paused.wait()

    async def _awaited(self, result: Awaitable[object]) -> object:
        """Awaits the function's result, until shortly after the deadline.

        :raises WaitTimeoutError: the function hangs
        """
        import asyncio

        limit = asyncio.timeout(None)
        is_running = True

        def expire() -> None:
            if is_running:
                limit.reschedule(0)

        try:
            async with limit:
                with _call_later(max(0.0, self._deadline - monotonic()) + _LAST_CHECK_SECONDS, expire):
                    return await result
        except TimeoutError:
            if not limit.expired():
                raise
            raise self._error("the function did not return") from None
        finally:
            is_running = False

    def _runner_for(self, result: Awaitable[object]) -> asyncio.Runner:
        import asyncio

        if _runs_event_loop():
            if inspect.iscoroutine(result):
                result.close()
            raise TypeError(f"in async code, wait for an async function with `await klamm.aio.{self._NAME}(...)`")
        return asyncio.Runner(loop_factory=asyncio.new_event_loop)  # with a factory, it leaves the thread's loop alone

    def _last_seen(self) -> str:
        if self._failure is not None:
            return str(self._failure) or "an assertion failed"
        if self._result is None:
            return "it returned None. If the function only asserts, use `eventually` instead of `wait_until`."
        return f"it returned {_SHORT.repr(self._result)}"

    def _error(self, last_seen: str) -> WaitTimeoutError:
        return timed_out(self._timeout_s, self._what or _place_of(self._function), last_seen)


class ConditionWait[T](_Wait[T]):
    """Waits for a true result."""

    _NAME = "wait_until"

    @override
    def _note_failure(self, failure: AssertionError) -> None:
        __tracebackhide__ = True
        failure.add_note("`wait_until` ends at a failed assertion. To wait until assertions hold, use `eventually`.")
        raise failure

    @override
    def _is_over(self) -> bool:
        return bool(self._result)


class AssertionWait[T](_Wait[T]):
    """Waits for a call in which no assertion fails."""

    _NAME = "eventually"

    @override
    def _is_over(self) -> bool:
        # Otherwise `eventually(lambda: a == b)` or `eventually(topic.records)` would pass without checking anything.
        if self._failure is None and self._result is not None and not self._result:
            result = _SHORT.repr(self._result)
            raise TypeError(f"the check returned {result}; make it assert, or wait for a true result with `wait_until`")
        return self._failure is None


@contextlib.contextmanager
def _call_later(seconds: float, callback: Callable[[], object]) -> Iterator[None]:
    """Schedules the callback with a thread, because freezegun stops the clock of `loop.call_later`."""
    import asyncio

    loop = asyncio.get_running_loop()

    def call() -> None:
        with contextlib.suppress(RuntimeError):  # the loop was closed
            loop.call_soon_threadsafe(callback)

    timer = threading.Timer(min(seconds, threading.TIMEOUT_MAX), call)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


def _runs_event_loop() -> bool:
    module = sys.modules.get("asyncio")
    if module is None:
        return False
    try:
        module.get_running_loop()
    except RuntimeError:
        return False
    return True


def _place_of(function: Callable[..., object]) -> str:
    """Says where a function is defined, for waits that have no description."""
    while isinstance(function, partial):
        function = function.func
    code = getattr(inspect.unwrap(function), "__code__", None)
    return "the condition" if code is None else f"the condition in {code.co_filename}, line {code.co_firstlineno}"
