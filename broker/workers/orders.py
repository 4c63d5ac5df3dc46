"""The messages that a broker sends to a worker, through the worker's standard input.

    1. one line of JSON      the broker's settings. They may have passwords, so they are not in the command line
    2. an empty line         the broker has registered, and the controllers know of workers: this one may register
    3. any lines of JSON     a logger and its new level
    4. the end of the input  the broker's process is gone

The broker waits for its workers before it ends, so the last means that it was killed. The worker then kills itself: a
broker is there as a whole or not at all, and its next start needs the folders and the ports.
"""

import asyncio
import json
import os
import signal
import threading
from collections.abc import Mapping
from concurrent.futures import Future
from typing import Final, NoReturn

from ...node.process.log_levels import set_log_levels

MAY_REGISTER: Final = b"\n"
CAUGHT_UP: Final = "CAUGHT_UP"
"""The line that a worker prints when it is ready for the first time. Only it knows if its replicas are damaged."""


def settings_line(properties: Mapping[str, str]) -> bytes:
    """Returns the order that gives a worker its settings."""
    return json.dumps(dict(properties)).encode() + b"\n"


def log_level_line(logger: str, level: str | None) -> bytes:
    """Returns the order that changes a worker's log level.

    It is short enough for a pipe to take all of it or nothing.
    """
    return json.dumps({logger: level}).encode() + b"\n"


class Orders:
    """The worker's side. A thread of its own listens, so that a busy event loop cannot outlive the broker."""

    def __init__(self, descriptor: int) -> None:
        """Returns when the settings have arrived."""
        # Without a buffer: at its exit, Python aborts if a thread still waits for the lock of one.
        self._input = open(descriptor, "rb", buffering=0, closefd=False)  # noqa: SIM115 - for the life of the process
        line = self._input.readline()
        if not line.endswith(b"\n"):
            _die()
        self.properties: Final[dict[str, str]] = json.loads(line)
        self._may_register: Future[None] = Future()
        self._may_register.set_running_or_notify_cancel()  # a start that is cancelled must not cancel it
        threading.Thread(target=self._listen, name="orders", daemon=True).start()

    async def wait_until_allowed_to_register(self) -> None:
        """Returns after the second order."""
        await asyncio.wrap_future(self._may_register)

    def _listen(self) -> None:
        if self._input.readline() == MAY_REGISTER:
            self._may_register.set_result(None)
            for line in self._input:
                if line.endswith(b"\n"):
                    set_log_levels(json.loads(line))
        _die()


def _die() -> NoReturn:
    os.kill(os.getpid(), signal.SIGKILL)
    os._exit(1)
