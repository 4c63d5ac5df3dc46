"""The template: an idle copy of the worker, which forks its children so that they share the loaded site.

The worker cannot fork them itself, because gRPC does not survive a fork. So it forks the template before it connects.
The server of multiprocessing's "forkserver" would load the site a second time, and without `main()` of manage.py.

Requests and responses are JSON. `null` with some descriptors asks for a child, and gets its pid. The pid of a child
that has ended gets its exit code. A template that cannot fork responds with the reason, and is then ended.
"""

import gc
import json
import math
import os
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn

from .inheritance import flush_files, reopen_read_only_files, reseed_numpy
from .library_names import forget_finalizers_at_exit, run_exit_handlers
from .stop_signals import handling_stop_signals

_MESSAGE_BYTES_MAX: Final = 8_192
_DESCRIPTORS_MAX: Final = 2
_STAT_BYTES: Final = 64  # enough for the pid, the name and the state
_POLL_SECONDS: Final = 0.005


class TemplateError(Exception):
    """The template forks no more children. The message says why."""


class Template:
    """The worker's side of the template. Several threads may use it. Call `close` at the end.

    :param serve: what a child does. It gets the descriptors that were passed to `fork`
    :param reason_not_to_fork: the template calls it before each fork
    """

    def __init__(self, serve: Callable[[Sequence[int]], None], reason_not_to_fork: Callable[[], str | None]) -> None:
        self._lock = threading.Lock()
        self._failure: str | None = None
        self._socket, templates_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        for end in (self._socket, templates_end):
            end.settimeout(None)  # the site may have set a default

        flush_files()
        gc.freeze()  # a collection writes to every object, so each process would soon have its own copy of the site
        _flush_output()
        with templates_end:
            self._pid = os.fork()
            if self._pid == 0:
                self._socket.close()
                _exit_after(partial(_serve_requests, templates_end, serve, reason_not_to_fork))

    def fork(self, descriptors: Sequence[int]) -> ForkedProcess:
        """Starts a child, which gets copies of these descriptors.

        :raises TemplateError: the template has died, or must not fork
        """
        return ForkedProcess(self, self._request(None, descriptors))

    def collect(self, pid: int) -> int:
        """Returns the exit code of a child that has ended. Until then, no other process can get its pid.

        :raises TemplateError: the template has ended
        """
        return self._request(pid, ())

    def close(self) -> None:
        """Ends the template. Its children keep running."""
        with self._lock:
            if self._failure is None:
                self._end("the template process was closed")

    def _request(self, request: int | None, descriptors: Sequence[int]) -> int:
        with self._lock:
            if self._failure is None:
                response: int | str = "the template process has died"
                with suppress(ConnectionError):
                    socket.send_fds(self._socket, [json.dumps(request).encode()], descriptors)
                    if message := self._socket.recv(_MESSAGE_BYTES_MAX):
                        response = json.loads(message)
                if isinstance(response, int):
                    return response
                self._end(response)
            raise TemplateError(self._failure)

    def _end(self, reason: str) -> None:
        self._failure = reason
        self._socket.close()
        os.kill(self._pid, signal.SIGKILL)
        os.waitpid(self._pid, 0)


class ForkedProcess:
    """A child of the template, with the methods of `multiprocessing.Process`. They work without the template too."""

    def __init__(self, template: Template, pid: int) -> None:
        self.pid = pid
        self.exitcode: int | None = None  # set by `join`, unless the template has ended
        self._template = template
        self._stat: int | None = None  # unlike a pid, this descriptor can never refer to another process
        with suppress(FileNotFoundError, ProcessLookupError):
            self._stat = os.open(f"/proc/{pid}/stat", os.O_RDONLY)

    def is_alive(self) -> bool:
        if self._stat is None:
            return False
        try:
            _, _, after_name = os.pread(self._stat, _STAT_BYTES, 0).rpartition(b") ")
        except ProcessLookupError:
            return False
        return not after_name.startswith((b"Z", b"X"))  # a zombie, or dead

    def kill(self) -> None:
        if self.is_alive():
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)

    def join(self, timeout: float = math.inf) -> None:
        """Waits until the process has ended, for at most this many seconds."""
        deadline = time.monotonic() + timeout
        while self.is_alive():
            if time.monotonic() > deadline:
                return
            time.sleep(_POLL_SECONDS)
        if self._stat is not None:
            os.close(self._stat)
            self._stat = None
            with suppress(TemplateError):  # the next fork reports it
                self.exitcode = self._template.collect(self.pid)


def _serve_requests(
    worker: socket.socket, serve: Callable[[Sequence[int]], None], reason_not_to_fork: Callable[[], str | None]
) -> None:
    """Runs in the template, until the worker dies or kills it."""

    def run_child(descriptors: Sequence[int]) -> None:
        worker.close()
        reopen_read_only_files()
        reseed_numpy()
        try:
            serve(descriptors)
        finally:
            run_exit_handlers()  # Sentry, OpenTelemetry and producers send what they have buffered
            flush_files()

    def fork(descriptors: Sequence[int]) -> int:
        _flush_output()
        pid = os.fork()
        if pid == 0:
            _exit_after(partial(run_child, descriptors))
        return pid

    forget_finalizers_at_exit()  # or the first child to exit would delete the site's temporary files
    with handling_stop_signals(lambda number, frame: None), suppress(ConnectionError):
        while True:
            request, descriptors, _, _ = socket.recv_fds(worker, _MESSAGE_BYTES_MAX, _DESCRIPTORS_MAX)
            if not request:
                return
            response: int | str
            if (ended_pid := json.loads(request)) is None:
                response = reason_not_to_fork() or fork(descriptors)
            else:
                _, status = os.waitpid(ended_pid, 0)
                response = os.waitstatus_to_exitcode(status)
            for descriptor in descriptors:
                os.close(descriptor)
            worker.send(json.dumps(response).encode())


def _exit_after(action: Callable[[], None]) -> NoReturn:
    """Keeps a forked process from returning into its parent's code, whose `finally` blocks it would run."""
    exit_code = 1
    try:
        action()
        exit_code = 0
    except BaseException:  # noqa: BLE001 - the outermost frame of this process
        traceback.print_exc()
    finally:
        try:
            _flush_output()
        finally:
            os._exit(exit_code)


def _flush_output() -> None:
    sys.stdout.flush()
    sys.stderr.flush()
