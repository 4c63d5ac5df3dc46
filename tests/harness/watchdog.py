"""Ends a test process that hangs while an extension holds the GIL, and forbids the one known way to get there.

pytest-timeout's thread cannot run then. faulthandler's can, because it is not Python.

In a worker of pytest-xdist, it replaces that thread. Nobody sees a worker's standard output, to which the thread
reports, so a timeout would look like a crash.
"""

import faulthandler
import os
from collections.abc import Generator
from typing import Final, NoReturn

import pytest
from pytest_timeout import Settings

GRACE_SECONDS: Final = 30
"""pytest-timeout goes first, because it also prints the test's output."""


class Watchdog:
    """A plugin of pytest. It must be made while the output is not captured, as in `pytest_configure`."""

    def __init__(self, grace_seconds: float = GRACE_SECONDS) -> None:
        self._grace_seconds = grace_seconds
        self._stderr = os.dup(2)

    @pytest.hookimpl(tryfirst=True)
    def pytest_timeout_set_timer(self, item: pytest.Item, settings: Settings) -> bool | None:
        faulthandler.dump_traceback_later(settings.timeout + self._grace_seconds, file=self._stderr, exit=True)
        is_worker = hasattr(item.config, "workerinput")
        return True if is_worker else None  # after any result but None, pytest-timeout starts no timer

    @pytest.hookimpl(wrapper=True)
    def pytest_timeout_cancel_timer(self) -> Generator[None, object, object]:
        faulthandler.cancel_dump_traceback_later()
        return (yield)


def refuse_fork() -> NoReturn:
    """Stands in for `os.fork`. In a process that has used gRPC, that can wait for ever for one of gRPC's threads."""
    raise AssertionError("a test must not fork pytest's process; fork in a program that the test starts")
