"""Finds failures that would never reach the test: a call that was not awaited, and errors in threads and tasks.

Python only warns of these, so the test would pass although one of its checks has failed or has never run.
"""

import gc
import inspect
import logging
import sys
import threading
import traceback
from collections.abc import Callable, Coroutine
from functools import partial, wraps
from typing import Any, Final

from ..deploy.machine.errors import DeployError

_ACTIVE: Final[list[Watch]] = []
"""The last one gets all findings. There are several if a test opens a further kit."""


class Watch:
    """Collects the unnoticed failures of one kit, between `start` and `stop`."""

    def __init__(self) -> None:
        self.calls: dict[object, Callable[[], str | None]] = {}
        self._errors: list[tuple[str, bool]] = []  # each with whether it is a failed check
        self._older_threads: list[threading.Thread] = []
        self.has_failed_call = False
        self._excepthook = threading.excepthook

    def start(self) -> None:
        if self not in _ACTIVE:
            _ACTIVE.append(self)
            self._older_threads = threading.enumerate()
            self._excepthook = threading.excepthook = partial(self._note_thread, threading.excepthook)
            logging.getLogger("asyncio").addFilter(self._note_task)

    def stop(self) -> None:
        if self in _ACTIVE:
            _ACTIVE.remove(self)
            logging.getLogger("asyncio").removeFilter(self._note_task)
            if threading.excepthook is self._excepthook and isinstance(self._excepthook, partial):
                threading.excepthook = self._excepthook.args[0]

    def take_problems(self, *, with_crashes: bool) -> list[str]:
        """Returns the findings, and forgets them. Without `with_crashes`, threads count only for failed assertions."""
        if self.has_failed_call:
            gc.collect()  # asyncio reports the error of a task only when the task is freed
        calls = list(self.calls.values())
        errors = self._errors
        self.calls = {}
        self._errors = []
        self.has_failed_call = False
        unfinished = filter(None, (problem() for problem in calls))
        return [*unfinished, *(text for text, is_check in errors if is_check or with_crashes)]

    def _note_thread(self, previous: Callable[[Any], object], event: threading.ExceptHookArgs) -> None:
        error = event.exc_value
        if _ACTIVE[-1:] == [self] and event.thread not in self._older_threads and not isinstance(error, SystemExit):
            text = f"A thread has ended with an error:\n{''.join(traceback.format_exception(error))}"
            hint = "" if _is_check(error) else "If that is intended, catch the error in the thread."
            self._errors.append((text + hint, _is_check(error)))
        previous(event)

    def _note_task(self, record: logging.LogRecord) -> bool:
        # Client libraries leave errors in tasks of their own, so only those of checks and of the kit count.
        error = record.exc_info[1] if record.exc_info else None
        if _ACTIVE[-1:] == [self] and (_is_check(error) or isinstance(error, DeployError)):
            text = f"A task has failed, and the test did not await it:\n{''.join(traceback.format_exception(error))}"
            self._errors.append((text, _is_check(error)))
        return True


def expect_await(name: str) -> Callable[[], object]:
    """Fails the test unless the returned function is called. The message names the line that called the caller."""
    calls = _ACTIVE[-1].calls if _ACTIVE else {}
    key = object()
    message = _never_awaited(name, _place())
    calls[key] = lambda: message
    return lambda: calls.pop(key, None)


def must_await[**Arguments, T](
    function: Callable[Arguments, Coroutine[Any, Any, T]],
) -> Callable[Arguments, Coroutine[Any, Any, T]]:
    """Makes the test fail if a call of this async function does not run to its end. Only a wait may be cancelled."""
    name = function.__name__

    @wraps(function)
    def call(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Coroutine[Any, Any, T]:
        if not _ACTIVE:
            return function(*args, **kwargs)
        watch = _ACTIVE[-1]
        place = _place()

        async def run() -> T:
            __tracebackhide__ = True
            try:
                result = await function(*args, **kwargs)
            except Exception:
                watch.has_failed_call = True
                watch.calls.pop(coroutine, None)
                raise
            watch.calls.pop(coroutine, None)
            return result

        def problem() -> str | None:
            if inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
                coroutine.close()
                return _never_awaited(name, place)
            return None if "wait" in name else f"A call did not finish: {name}() at {place}\n  await its task"

        coroutine = run()
        watch.calls[coroutine] = problem
        return coroutine

    inspect.markcoroutinefunction(call)
    return call


def _is_check(error: BaseException | None) -> bool:
    """Returns True if the error is a failed check. `pytest.fail` and `pytest.raises` do not raise an AssertionError."""
    pytest = sys.modules.get("pytest")
    return isinstance(error, AssertionError) or (pytest is not None and isinstance(error, pytest.fail.Exception))


def _never_awaited(name: str, place: str) -> str:
    return f"A call was never awaited, so it did nothing: {name}() at {place}\n  write `await` before it"


def _place() -> str:
    """Returns the file and line from which the kit was called."""
    for frame, line in traceback.walk_stack(inspect.currentframe()):
        if frame.f_globals.get("__package__") != __package__:
            return f"{frame.f_code.co_filename}:{line}"
    return "an unknown place"
