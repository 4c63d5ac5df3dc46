"""A child process that runs tasks one after the other, while the worker holds their jobs.

A task can then hang, crash or hold the GIL, and the worker still responds to the brokers. The child leads a process
group, so that whatever a task has started can be killed with it.

The worker sends an `Attempt`, as a line of JSON followed by the job's value. The child responds with an `Outcome` as
JSON. It sends an empty message when it is ready for its first task, and when it begins to store a result. A second
pipe, the lifeline, carries nothing, and closes when the worker dies.
"""

import fcntl
import json
import math
import multiprocessing
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Final, NamedTuple

import django
from django.db import close_old_connections
from django.tasks import task_backends

from .attempt import Attempt
from .errors import TimeLimitExceeded, WorkerLost
from .logs import show_failures_by_default
from .runner import STORE_SECONDS_MAX, Action, Outcome, Runner
from .stop_signals import handling_stop_signals
from .template import ForkedProcess

type Process = BaseProcess | ForkedProcess

_CHECK_SECONDS: Final = 0.2
_EXIT_SECONDS_MAX: Final = 10
_NOTICE: Final = b""


class Limits(NamedTuple):
    """When a child process is replaced."""

    time_limit_s: float = math.inf
    tasks_max: float = math.inf


class Child:
    """The worker's side of a child process. Only one thread may use it. Call `close` at the end.

    :param start: starts the process, given its ends of the pipe and of the lifeline
    """

    def __init__(self, start: Callable[[Connection, Connection], Process], limits: Limits) -> None:
        self._limits = limits
        self._task_count = 0
        self._pipe, childs_pipe = multiprocessing.Pipe()
        childs_lifeline, self._lifeline = multiprocessing.Pipe(duplex=False)
        with childs_pipe, childs_lifeline:
            self._process = start(childs_pipe, childs_lifeline)

    @property
    def is_usable(self) -> bool:
        """True if the child is alive, and may run another task."""
        return self._task_count < self._limits.tasks_max and self._process.is_alive()

    def wait_until_ready(self, is_stopping: Callable[[], bool]) -> None:
        """Waits until the child has loaded the site. If the worker stops first, this kills the child.

        :raises WorkerLost: the child has ended instead
        """
        with suppress(TimeLimitExceeded):
            self._receive(is_stopping)

    def run(self, attempt: Attempt) -> Outcome:
        """Lets the child run a task. After an error, the child and all that it has started are gone.

        :raises TimeLimitExceeded: the task took too long
        :raises WorkerLost: the child has died
        """
        self._task_count += 1
        *fields, value = attempt
        with suppress(OSError):  # it has died, which `_receive` finds out
            self._pipe.send_bytes(json.dumps(fields).encode() + b"\n" + value)
        deadline = time.monotonic() + self._limits.time_limit_s

        def is_too_late() -> bool:
            return time.monotonic() > deadline

        while (response := self._receive(is_too_late)) == _NOTICE:
            deadline += STORE_SECONDS_MAX  # the task has ended, so a slow database must not make it run again
        action, reason, delay_s = json.loads(response)
        return Outcome(Action(action), reason, delay_s)

    def close(self) -> None:
        """Lets the child exit, and kills what its tasks have left behind."""
        self._pipe.close()
        self._wait_for_exit()
        self._kill()
        self._lifeline.close()

    def _receive(self, is_too_late: Callable[[], bool]) -> bytes:
        with suppress(EOFError, OSError):
            # The pipe alone does not show the child's death, because a process that it has forked keeps it open.
            while not self._pipe.poll(_CHECK_SECONDS):
                if not self._process.is_alive():
                    break
                if is_too_late():
                    self._kill()
                    raise TimeLimitExceeded(f"the task took longer than {self._limits.time_limit_s:g} s")
            else:
                return self._pipe.recv_bytes()
        raise WorkerLost(self._describe_end())

    def _describe_end(self) -> str:
        """Ends a child that has died or closed its pipe, and returns what has happened to it."""
        self._wait_for_exit()  # for its own exit code; a large site takes a while to exit
        is_stuck = self._process.is_alive()
        self._kill()
        exit_code = self._process.exitcode
        if is_stuck:
            return "its process has closed the pipe to the worker, and was killed because it did not exit"
        if exit_code is None:  # only the template could have told
            return "its process has ended"
        if exit_code < 0:
            return f"its process was ended by signal {-exit_code} ({signal.strsignal(-exit_code)})"
        return f"its process has exited with code {exit_code}"

    def _wait_for_exit(self) -> None:
        # One long `join` would also wait for the processes that a spawned child has forked.
        deadline = time.monotonic() + _EXIT_SECONDS_MAX
        while self._process.is_alive() and time.monotonic() < deadline:
            self._process.join(_CHECK_SECONDS)

    def _kill(self) -> None:
        assert self._process.pid is not None
        with suppress(ProcessLookupError, PermissionError):  # macOS raises the latter for a group of zombies
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.kill()  # it may have no group yet, or may have left it
        self._process.join()
        while self._process.is_alive():  # another thread may be collecting it
            self._process.join()


def serve_forked(backend_alias: str, descriptors: Sequence[int]) -> None:
    """The main function of a child that has inherited the site."""
    pipe, lifeline = descriptors
    _serve(backend_alias, Connection(pipe), Connection(lifeline), must_load_site=False)


def serve_spawned(backend_alias: str, pipe: Connection, lifeline: Connection) -> None:
    """The main function of a child in a new interpreter."""
    multiprocessing.set_start_method(None, force=True)  # a task's own pool must get the default, and not "spawn"
    _serve(backend_alias, pipe, lifeline, must_load_site=True)


def _serve(backend_alias: str, pipe: Connection, lifeline: Connection, *, must_load_site: bool) -> None:
    """Runs tasks until the worker closes the pipe."""
    _leave_terminal()
    _die_with_worker(lifeline)
    # Only the worker decides when to stop. A service manager may send its signal to all processes.
    with handling_stop_signals(lambda number, frame: None):
        if must_load_site:
            django.setup()
            show_failures_by_default()
        runner = Runner(task_backends[backend_alias], before_storing=lambda: pipe.send_bytes(_NOTICE))
        pipe.send_bytes(_NOTICE)
        while (attempt := _next_attempt(pipe)) is not None:
            close_old_connections()  # as before and after a request
            outcome = runner.run(attempt)
            close_old_connections()
            sys.stdout.flush()  # a later task may have this process killed
            pipe.send_bytes(json.dumps([outcome.action, outcome.reason, outcome.delay_s]).encode())


def _next_attempt(pipe: Connection) -> Attempt | None:
    try:
        header, _, value = pipe.recv_bytes().partition(b"\n")
    except EOFError:
        return None
    return Attempt._make([*json.loads(header), value])


def _leave_terminal() -> None:
    """Starts a session, and with it a process group, that has no terminal and no input.

    In a background group of the worker's terminal, the kernel would stop programs that set it up, such as ffmpeg.
    """
    os.setsid()
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)


def _die_with_worker(lifeline: Connection) -> None:
    """Has this process group killed when the worker dies, because the job then goes to another worker.

    The kernel sends a signal when the worker's end of a pipe closes. A thread that waited for that would need the GIL.
    """
    descriptor = os.dup(lifeline.fileno())  # it stays open while the process runs its exit handlers
    if sys.platform == "linux":
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGKILL)
    else:
        signal.signal(signal.SIGIO, lambda number, frame: os.killpg(0, signal.SIGKILL))
    fcntl.fcntl(descriptor, fcntl.F_SETOWN, -os.getpid())
    fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_ASYNC)
    if lifeline.poll():  # it has closed already
        os.killpg(0, signal.SIGKILL)
