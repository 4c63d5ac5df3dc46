"""The kit's waits. `wait_for` polls the cluster, and `awaitable` makes the async form of a blocking method.

Everything that waits is written once, as blocking code. The async form runs that code in a separate thread. So it never
blocks the event loop, and needs none of the loop's timers, which freezegun stops.
"""

import contextlib
import contextvars
import threading
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial, wraps
from typing import Any, Concatenate

from ..deploy.control.fault import WaitLimits
from ..deploy.machine.polling import CANCELLED, WaitCancelled, monotonic, pause, pause_after
from ..deploy.machine.waiting import (
    WAIT_SECONDS_MAX,
    AssertionWait,
    Check,
    Condition,
    ConditionWait,
    blocked_loop_hint,
    timed_out,
)
from ..proto.errors import KafkaError, KafkaTimeoutError
from .unnoticed import must_await

__all__ = ["WAIT_SECONDS_MAX", "NotYet", "Twin", "Waits", "awaitable", "in_thread", "monotonic", "wait_for"]

type Rest = Callable[[float], None]
"""Waits between two looks. It gets the usual seconds."""


@dataclass(frozen=True, slots=True)
class NotYet:
    """The result of a poll that must be repeated."""

    seen: str
    """What the poll found instead, for the message of a timeout."""


def wait_for[T](
    look: Callable[[], T | NotYet], what: str, timeout_s: float = WAIT_SECONDS_MAX, rest: Rest = pause
) -> T:
    """Calls `look` until it returns something other than `NotYet`, and returns that.

    A retriable error counts as `NotYet`. `what` completes the phrase "waiting for: ".

    :raises WaitTimeoutError: with what was seen last
    """
    __tracebackhide__ = True
    deadline = monotonic() + timeout_s
    while True:
        began = monotonic()
        try:
            result = look()
        except KafkaError as error:
            if not error.retriable and not isinstance(error, KafkaTimeoutError):
                raise
            result = NotYet(str(error))
        if not isinstance(result, NotYet):
            return result
        now = monotonic()
        if now >= deadline:
            raise timed_out(timeout_s, what, result.seen + blocked_loop_hint())
        rest(pause_after(now - began))


class Waits(WaitLimits):
    """The waits of one kit for the program under test. Waits for the cluster itself use `wait_for` directly."""

    def wait_for[T](
        self, look: Callable[[], T | NotYet], what: str, timeout_s: float = WAIT_SECONDS_MAX, rest: Rest = pause
    ) -> T:
        """Waits like the function `wait_for`, within this kit's limits."""
        __tracebackhide__ = True
        return wait_for(self._checked(look), what, self.timeout_for(timeout_s), rest)

    def wait_until[T](self, condition: Condition[T], timeout_s: float, what: str) -> T:
        """Waits as `Kit.wait_until` describes."""
        __tracebackhide__ = True
        return ConditionWait[T](condition, self.timeout_for(timeout_s), what).run(self._check)

    def eventually[T](self, check: Check[T], timeout_s: float, what: str) -> T:
        """Waits as `Kit.eventually` describes."""
        __tracebackhide__ = True
        return AssertionWait[T](check, self.timeout_for(timeout_s), what).run(self._check)

    async def async_wait_until[T](self, condition: Condition[T], timeout_s: float, what: str) -> T:
        """Waits as `AsyncKit.wait_until` describes."""
        __tracebackhide__ = True
        return await ConditionWait[T](condition, self.timeout_for(timeout_s), what).run_async(self._check)

    async def async_eventually[T](self, check: Check[T], timeout_s: float, what: str) -> T:
        """Waits as `AsyncKit.eventually` describes."""
        __tracebackhide__ = True
        return await AssertionWait[T](check, self.timeout_for(timeout_s), what).run_async(self._check)

    def _checked[T](self, look: Callable[[], T]) -> Callable[[], T]:
        def checked() -> T:
            __tracebackhide__ = True
            self._check()
            return look()

        return checked

    def _check(self) -> None:
        __tracebackhide__ = True
        for check in tuple(self.checks):
            check()


async def in_thread[T](work: Callable[[], T]) -> T:
    """Returns the result of blocking `work`. If the task is cancelled, the work ends at its next pause.

    `asyncio.to_thread` would go on, and keep the loop from closing until the timeout.
    """
    import asyncio

    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()
    cancelled = threading.Event()

    def run() -> None:
        CANCELLED.set(cancelled)
        try:
            report = partial(future.set_result, work())
        except WaitCancelled:
            return
        except StopIteration as error:  # which a future refuses
            report = partial(future.set_exception, RuntimeError(f"a function raised {error!r}"))
        except BaseException as error:  # noqa: BLE001  # the task raises it
            report = partial(future.set_exception, error)
        with contextlib.suppress(RuntimeError):  # the loop was closed
            loop.call_soon_threadsafe(lambda: future.done() or report())

    threading.Thread(target=contextvars.copy_context().run, args=(run,), name="klamm-testing-wait", daemon=True).start()
    try:
        return await future
    finally:
        cancelled.set()


class Twin[Blocking]:
    """The base of a class whose methods are made by `awaitable`."""

    def __init__(self, blocking: Callable[[], Blocking]) -> None:
        """Wraps a blocking object. `blocking` returns the object whose methods are called. It may block, too."""
        self._blocking = blocking


def awaitable[Blocking, **Arguments, T](
    method: Callable[Concatenate[Blocking, Arguments], T],
) -> Callable[Concatenate[Twin[Blocking], Arguments], Coroutine[Any, Any, T]]:
    """Returns the same method for a `Twin`, with its signature and documentation."""

    @wraps(method)
    async def call(twin: Twin[Blocking], /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> T:
        __tracebackhide__ = True
        return await in_thread(lambda: method(twin._blocking(), *args, **kwargs))  # noqa: SLF001

    return must_await(call)
