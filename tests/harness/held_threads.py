"""Stands in for the threads of a virtual loop, so that a test decides when their work is done."""

import asyncio
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from typing import Any


class HeldThreads:
    """Takes over the running loop's executors. While `is_holding`, their work waits for `release`."""

    def __init__(self) -> None:
        self.is_holding = False
        self.is_in_thread = False  # True while work for a thread runs
        self.held: list[Callable[[], None]] = []
        asyncio.get_running_loop().run_in_executor = self._submit  # type: ignore[method-assign, assignment]

    def _submit(self, _: object, work: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
        future = asyncio.get_running_loop().create_future()
        run = partial(copy_context().run, self._run, partial(work, *arguments), future)
        if self.is_holding:
            self.held.append(run)
        else:
            run()
        return future

    def _run(self, work: Callable[[], Any], future: asyncio.Future[Any]) -> None:
        self.is_in_thread = True
        try:
            future.set_result(work())
        except OSError as error:
            future.set_exception(error)
        finally:
            self.is_in_thread = False

    def release(self) -> None:
        """Does the work that is held, and holds no more."""
        self.is_holding = False
        while self.held:
            self.held.pop(0)()
