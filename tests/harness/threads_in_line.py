"""Runs the work of thread pools at once, in the caller: real threads would race, with another result each time."""

from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch


class _InLine(Executor):
    """Stands in for a pool of threads."""

    def __init__(self, *_: Any, **__: Any) -> None:
        """Accepts the pool's size and name."""

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future: Future[T] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except BaseException as error:  # noqa: BLE001 - the caller gets it, as from a thread
            future.set_exception(error)
        return future


@contextmanager
def threads_in_line() -> Iterator[None]:
    """Inside this context, brokers open and close their logs without threads."""
    with (
        patch("klamm.broker.log.folder.startup.ThreadPoolExecutor", _InLine),
        patch("klamm.broker.log.folder.manager.ThreadPoolExecutor", _InLine),
    ):
        yield
