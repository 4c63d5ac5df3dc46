"""Waits for a condition that a user has written, and says on a time-out what it saw last.

A condition holds when its result is true. One that asserts holds when it gets through: a failed assertion means "not
yet". So does a result of None, unless the function never returns a value.
"""

from __future__ import annotations

import contextlib
import dis
import inspect
import reprlib
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final, Generic, TypeAlias, TypeVar

from .errors import WaitTimeoutError
from .polling import monotonic, pause_after, poll

if TYPE_CHECKING:
    import asyncio

WAIT_SECONDS_MAX: Final = 30.0
_LAST_CHECK_SECONDS: Final = 1.0
"""How long after the time-out an async condition may still take."""

T = TypeVar("T")
Condition: TypeAlias = Callable[[], Awaitable[T | None] | T | None]

_SHORT: Final = reprlib.Repr()
_SHORT.maxstring = _SHORT.maxother = 300


def wait_until(
    condition: Condition[T],
    *,
    timeout_s: float = WAIT_SECONDS_MAX,
    what: str = "",
    check: Callable[[], None] = lambda: None,
) -> T:
    """Calls `condition` until it holds, and returns its result. `check` is called each time before, and ends the wait
    if it raises.

    :raises WaitTimeoutError: this took too long
    :raises TypeError: the condition is async, and this thread runs an event loop, which the call would block
    """
    __tracebackhide__ = True
    checks = _Checks(condition, timeout_s, what)
    with contextlib.ExitStack() as stack:
        runners: list[asyncio.Runner] = []

        def holds() -> bool:
            check()
            with checks.noting_assertions():
                result: object = condition()
                if inspect.isawaitable(result):
                    runners[:] = runners or [stack.enter_context(_runner_for(result))]
                    result = runners[0].run(checks.awaited(result))
                checks.note(result)
            return checks.holds

        poll(holds, deadline=checks.deadline)
    return checks.outcome(blocked_loop_hint())


async def async_wait_until(
    condition: Condition[T],
    *,
    timeout_s: float = WAIT_SECONDS_MAX,
    what: str = "",
    check: Callable[[], None] = lambda: None,
) -> T:
    """Like `wait_until`. The condition runs in the calling task, and other tasks run between its calls."""
    __tracebackhide__ = True
    import asyncio

    checks = _Checks(condition, timeout_s, what)
    while True:
        check()
        began = monotonic()
        with checks.noting_assertions():
            result = condition()
            checks.note(await checks.awaited(result) if inspect.isawaitable(result) else result)
        now = monotonic()
        if checks.holds or now >= checks.deadline:
            return checks.outcome()
        paused = asyncio.Event()
        with _call_later(pause_after(now - began), paused.set):
            await paused.wait()


def timed_out(timeout_s: float, what: str, last_seen: str) -> WaitTimeoutError:
    """The error of every wait."""
    return WaitTimeoutError(f"timed out after {timeout_s:g} s while waiting for: {what}\nLast seen: {last_seen}")


def blocked_loop_hint() -> str:
    """A line for the message of a time-out, if this thread has kept an event loop from running."""
    if not _runs_event_loop():
        return ""
    return "\nThis call blocked the event loop and all its tasks. In async code, use `await klamm.aio...` instead."


class _Checks(Generic[T]):
    """What the calls of a condition have shown so far."""

    def __init__(self, condition: Condition[T], timeout_s: float, what: str) -> None:
        if not callable(condition):
            if inspect.iscoroutine(condition):
                condition.close()
            raise TypeError(f"wait_until needs a function, such as `lambda: ...`, but got {_SHORT.repr(condition)}")
        self.deadline = monotonic() + timeout_s
        self.holds = False
        self._condition, self._timeout_s, self._what = condition, timeout_s, what
        self._only_asserts = _only_asserts(condition)
        self._result: Any = None
        self._failure: AssertionError | None = None

    def note(self, result: object) -> None:
        self._result, self._failure = result, None
        self.holds = bool(result) or (result is None and self._only_asserts)

    @contextlib.contextmanager
    def noting_assertions(self) -> Iterator[None]:
        try:
            yield
        except AssertionError as failure:
            self._failure = failure

    async def awaited(self, result: Awaitable[object]) -> object:
        """:raises WaitTimeoutError: the condition hangs"""
        import asyncio

        limit = asyncio.timeout(None)
        is_running = True

        def expire() -> None:
            if is_running:
                limit.reschedule(0)

        try:
            async with limit:
                with _call_later(max(0.0, self.deadline - monotonic()) + _LAST_CHECK_SECONDS, expire):
                    return await result
        except TimeoutError:
            if not limit.expired():
                raise
            raise self._error("the condition did not return") from None
        finally:
            is_running = False

    def outcome(self, hint: str = "") -> T:
        __tracebackhide__ = True
        if self.holds:
            return self._result  # type: ignore[no-any-return]
        if self._failure is not None:
            raise self._error(f"{str(self._failure) or 'an assertion failed'}{hint}") from self._failure
        raise self._error(f"it returned {_SHORT.repr(self._result)}{hint}")

    def _error(self, last_seen: str) -> WaitTimeoutError:
        return timed_out(self._timeout_s, self._what or _place_of(self._condition), last_seen)


@contextlib.contextmanager
def _call_later(seconds: float, callback: Callable[[], object]) -> Iterator[None]:
    """Like `loop.call_later`, whose clock freezegun stops."""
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


def _runner_for(result: Awaitable[object]) -> asyncio.Runner:
    import asyncio

    if _runs_event_loop():
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError("in async code, wait for an async condition with `await klamm.aio.wait_until(...)`")
    return asyncio.Runner(loop_factory=asyncio.new_event_loop)  # with a factory, it leaves the thread's loop alone


def _runs_event_loop() -> bool:
    module = sys.modules.get("asyncio")
    return module is not None and module._get_running_loop() is not None


def _only_asserts(condition: Callable[..., object]) -> bool:
    """True for a function that returns no value, and for a call of something like `mock.assert_called`.

    A result of None cannot tell: `lambda: cluster.leader_of("orders")` has it, too, and means "not yet".
    """
    function = _function_of(condition)
    code = getattr(function, "__code__", None)
    if getattr(function, "__name__", "").startswith("assert"):
        return True
    if code is None:
        return False
    if code.co_name == "<lambda>":
        return any(name.startswith("assert") for name in code.co_names)
    return not any(_returns_value(before, step) for before, step in pairwise(dis.get_instructions(code)))


def _returns_value(before: dis.Instruction, step: dis.Instruction) -> bool:
    if step.opname == "RETURN_CONST":
        return step.argval is not None
    is_none = before.opname == "LOAD_CONST" and before.argval is None and not step.is_jump_target
    return step.opname == "RETURN_VALUE" and not is_none


def _function_of(condition: Callable[..., object]) -> Callable[..., object]:
    """Looks through `functools.partial` and decorators."""
    while isinstance(condition, partial):
        condition = condition.func
    return inspect.unwrap(condition)  # type: ignore[no-any-return]


def _place_of(condition: Callable[..., object]) -> str:
    """Says which condition it is, for those without a name."""
    code = getattr(_function_of(condition), "__code__", None)
    return "the condition" if code is None else f"the condition in {code.co_filename}, line {code.co_firstlineno}"
