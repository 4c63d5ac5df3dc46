"""Starts tasks in such a way that their errors always reach somebody. The servers start tasks in no other way.

* `keep_running` is for work that can safely begin again, and is the usual choice.
* `start_task` is for work that runs once.
* `start_awaited` is for work whose result or error the caller takes, such as a part of a request.
* `run_together` is for several such parts that are of no use once one has failed.

The first two log an error with its traceback, and pass it to `watch_failures`, from where a node reports it as a
problem. "A broker's tasks and threads" in docs/contributing/architecture.md lists what becomes of each task.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, overload

from .backoff import Backoff

logger = logging.getLogger(__name__)

RESTART_PAUSE_MS: Final = 100
RESTART_PAUSE_MS_MAX: Final = 60_000

type OnError = Callable[[Exception], None]
type Watcher = Callable[[str, Exception], None]
"""Takes the name of a task that has failed, without its subject, and the error."""

_watchers: Final[dict[asyncio.AbstractEventLoop, Watcher]] = {}


def start_task[T](
    work: Coroutine[Any, Any, T],
    *,
    name: str,
    subject: object = None,
    on_failure: OnError | None = None,
    on_fatal: OnError | None = None,
) -> asyncio.Task[T]:
    """Runs `work` once, in the background. The caller must keep the task, and end it with `end_tasks`.

    :param name: the kind of task, such as "repair". Anybody who may see the cluster's status sees it.
    :param subject: what the task works on, such as a partition. It is added to the name, but not in the status.
    :param on_failure: called after an error has been logged and reported, to clean up.
    :param on_fatal: stops the node, for the few tasks that it cannot do without. The error is then not reported.
    """
    task = asyncio.create_task(work, name=_full_name(name, subject))
    task.add_done_callback(partial(_task_ended, name, subject, on_failure, on_fatal))
    return task


def keep_running(
    work: Callable[[], Awaitable[object]], *, name: str, subject: object = None, on_fatal: OnError | None = None
) -> asyncio.Task[None]:
    """Runs `work` in the background until it returns. After an error, calls it again after a pause that grows.

    :param name: see `start_task`.
    :param subject: see `start_task`.
    :param on_fatal: stops the node if `work` finds an invariant broken, which means any `AssertionError`. Give it if
        `work` changes state that the whole node relies on.
    """
    restarting = _restart_after_errors(work, name, subject, stops_at_assertions=on_fatal is not None)
    return start_task(restarting, name=name, subject=subject, on_fatal=on_fatal)


@overload
def start_awaited[T](work: Coroutine[Any, Any, T], *, name: str | None = None) -> asyncio.Task[T]: ...
@overload
def start_awaited[T](work: Awaitable[T]) -> asyncio.Future[T]: ...
def start_awaited(work: Any, *, name: str | None = None) -> asyncio.Future[Any]:
    """Starts work whose outcome the caller awaits or hands on. Nothing is logged here. A future is returned as it is.

    Prefer `run_together` if the tasks end with one call.
    """
    return asyncio.ensure_future(work) if name is None else asyncio.create_task(work, name=name)


@overload
async def run_together[A, B](first: Coroutine[Any, Any, A], second: Coroutine[Any, Any, B], /) -> tuple[A, B]: ...
@overload
async def run_together[A, B, C, D](
    first: Coroutine[Any, Any, A],
    second: Coroutine[Any, Any, B],
    third: Coroutine[Any, Any, C],
    fourth: Coroutine[Any, Any, D],
    /,
) -> tuple[A, B, C, D]: ...
@overload
async def run_together[T](*work: Coroutine[Any, Any, T]) -> tuple[T, ...]: ...
async def run_together(*work: Coroutine[Any, Any, Any]) -> tuple[Any, ...]:
    """Returns the results in order. Like `asyncio.gather`, it raises the first error, but it ends the rest first."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(part) for part in work]
    except ExceptionGroup as errors:
        first = errors.exceptions[0]
    else:
        return tuple(task.result() for task in tasks)
    raise first  # outside of the handler, which would replace the error's context


def report_failure(error: Exception, *, name: str, subject: object = None) -> None:
    """Logs and reports an unexpected error. A task calls this itself only if it goes on with its next piece of work."""
    logger.error("task_failed task=%s error=%r", _full_name(name, subject), error, exc_info=error)
    watcher = _watchers.get(asyncio.get_running_loop())
    if watcher is not None:
        watcher(name, error)


class FailedRequestError(Exception):
    """Tells a watcher of a request that has ended in an unexpected error, which is its cause."""


def note_failed_request(name: str, error: Exception) -> None:
    """Passes a request's unexpected error to the watcher. The server that has got the request logs it."""
    watcher = _watchers.get(asyncio.get_running_loop())
    if watcher is not None:
        failure = FailedRequestError(repr(error))
        failure.__cause__ = error
        watcher(name, failure)


@contextmanager
def watch_failures(loop: asyncio.AbstractEventLoop, watcher: Watcher) -> Iterator[None]:
    """Passes each failure of a task of this event loop to `watcher`. A loop can have only one watcher."""
    if loop in _watchers:
        raise RuntimeError("the failures of this event loop are already being watched")
    _watchers[loop] = watcher
    try:
        yield
    finally:
        del _watchers[loop]


def _task_ended(
    name: str, subject: object, on_failure: OnError | None, on_fatal: OnError | None, task: asyncio.Task[Any]
) -> None:
    try:
        error = task.exception()
    except asyncio.CancelledError:
        # Asking makes the task let go of this error. Its traceback leads to the task's owner, and so back to the task.
        return
    if not isinstance(error, Exception):  # SystemExit and KeyboardInterrupt end the event loop itself
        return
    if on_fatal is not None:
        logger.critical("task_stops_node task=%s error=%r", task.get_name(), error, exc_info=error)
        on_fatal(error)
        return
    report_failure(error, name=name, subject=subject)
    if on_failure is not None:
        on_failure(error)


async def _restart_after_errors(
    work: Callable[[], Awaitable[object]], name: str, subject: object, *, stops_at_assertions: bool
) -> None:
    task = asyncio.current_task()
    assert task is not None
    backoff = Backoff(RESTART_PAUSE_MS, RESTART_PAUSE_MS_MAX)
    now_s = asyncio.get_running_loop().time
    while True:
        began_s = now_s()
        try:
            await work()
            return
        except asyncio.CancelledError as cancellation:
            if task.cancelling():
                raise
            # Nobody wants this task to end. gRPC raises this too, for a call whose channel was closed.
            failure = RuntimeError("something that the task was waiting for was cancelled")
            failure.__cause__ = cancellation
            report_failure(failure, name=name, subject=subject)
        except Exception as error:  # the outermost loop of the task
            if stops_at_assertions and isinstance(error, AssertionError):
                raise
            report_failure(error, name=name, subject=subject)
        if task.cancelling():  # the error has taken the place of a cancellation; see cancellation.py
            return
        if now_s() - began_s > RESTART_PAUSE_MS_MAX / 1000:
            backoff.reset()
        await backoff.pause()


def _full_name(name: str, subject: object) -> str:
    return name if subject is None else f"{name}-{subject}"
