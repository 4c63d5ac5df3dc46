"""Runs a coroutine up to its first wait at once, so that one that never waits needs no task.

A task, and the two turns of the event loop around it, cost more than most requests. Python's own eager start still
creates a task for each call.
"""

import asyncio
from collections.abc import Coroutine, Generator
from contextlib import suppress
from typing import Any, override


def start_eagerly[T](work: Coroutine[Any, Any, T]) -> T | Started[T]:
    """Returns the result of `work`, or raises its exception. If it waits, the caller must run the rest in a task.

    Before its first wait, `work` has no task of its own. So it must not use `asyncio.timeout` there.
    """
    try:
        awaited = work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    return Started(work, awaited)


class Started[T](Coroutine[Any, Any, T]):
    """The rest of a coroutine that is waiting. It sees a cancellation even if its task has not run yet."""

    __slots__ = ("_awaited", "_has_task", "_work")

    def __init__(self, work: Coroutine[Any, Any, T], awaited: asyncio.Future[Any] | None) -> None:
        """Wraps a coroutine that has begun. `awaited` is what `work` has yielded: None in `asyncio.sleep(0)`."""
        self._work = work
        self._awaited = awaited
        self._has_task = False
        if awaited is not None:
            awaited._asyncio_future_blocking = False  # as a task does; until then, nobody else could await it

    @override
    def send(self, value: Any) -> Any:
        if not self._has_task:
            self._has_task = True
            if self._awaited is not None:
                self._awaited._asyncio_future_blocking = True  # as `await` does
                return self._awaited
        return self._work.send(value)

    @override
    def throw(self, error: Any, *_: Any) -> Any:  # tasks pass only the exception
        if not self._has_task and self._awaited is not None:
            self._awaited.cancel()  # as a task does with the future that it waits for
        self._has_task = True
        return self._work.throw(error)

    @override
    def close(self) -> None:
        if not self._has_task:
            with suppress(asyncio.CancelledError, StopIteration):
                self.throw(asyncio.CancelledError())
        self._work.close()

    @override
    def __await__(self) -> Generator[Any, Any, T]:
        return self  # type: ignore[return-value]  # it has the methods of a generator

    def __next__(self) -> Any:
        return self.send(None)
