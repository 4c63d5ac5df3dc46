"""One worker of the sandbox, as its parent sees it: starts it, keeps its time limits, and ends it."""

import contextlib
import json
import math
import os
import queue
import re
import subprocess
import sys
import threading
from typing import IO, Any, Final

from .schema import Schema
from .worker_limits import can_fork, end_descendants, processor_s

SCHEMA_S_MAX: Final = 15.0
RECORD_S_MAX: Final = 2.0
"""These two are processor time, so that a busy machine does not make an input invalid."""
WAIT_S_MAX: Final = 40.0
"""The clock time for any step. It says nothing about the input."""
_LOOK_S: Final = 0.25
_INHERITED: Final = re.compile(
    r"PYTHON(PATH|HOME|USERBASE|NOUSERSITE|DONTWRITEBYTECODE|PYCACHEPREFIX|UTF8)|LANG|LC_(ALL|CTYPE)"
    r"|PATH|HOME|APPDATA|SYSTEMROOT|TMPDIR|TEMP|TMP|(DY)?LD_LIBRARY_PATH"
)
"""The variables that Python needs to find its packages and a temporary folder. Others may hold passwords."""


class WorkerEndedError(Exception):
    """The input has reached a limit. The message continues a sentence about it."""

    def __init__(self, message: str, *, is_about_schema: bool) -> None:
        super().__init__(message)
        self.is_about_schema = is_about_schema


class WorkerProcess:
    """A worker process, restarted on demand. One thread uses it at a time, and any thread may `close` it."""

    def __init__(self, extra: str) -> None:
        self._extra = extra
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._step = "start"  # what the worker said that it does next
        self._is_closed = False

    @property
    def is_started(self) -> bool:
        """Whether a request would find a process."""
        return self._process is not None

    def start(self) -> subprocess.Popen[bytes]:
        """Does not wait for the process.

        :raises OSError: it cannot be started
        """
        with self._lock:
            if self._is_closed:
                raise OSError("the sandbox for schemas is closed")
            if self._process is None:
                command = (sys.executable, "-P", "-m", f"{__package__}.worker", str(os.getpid()), self._extra)
                variables = {name: value for name, value in os.environ.items() if _INHERITED.fullmatch(name)}
                # In a session of its own, it does not get the terminal's Ctrl-C.
                self._process = subprocess.Popen(
                    command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=variables, start_new_session=can_fork()
                )
                # Pipes have no time-out on Windows, and queues have.
                self._lines = queue.SimpleQueue()
                threading.Thread(target=_read_lines, args=(self._process.stdout, self._lines), daemon=True).start()
            return self._process

    def send(self, action: str, schemas: list[Schema], arguments: dict[str, Any]) -> None:
        """Sends a request.

        :raises OSError: no process can be started
        """
        if (process := self._process) is not None and process.poll() is not None:
            self.end()  # it was killed while it was idle, which is not this request's fault
        request = [action, [(schema.type, schema.text, schema.imports) for schema in schemas], arguments]
        stdin = self.start().stdin
        assert stdin is not None
        self._step = "start"
        with contextlib.suppress(OSError, ValueError):  # it has ended, and `receive` will say so
            stdin.write(json.dumps(request).encode() + b"\n")
            stdin.flush()

    def receive(self) -> tuple[Any, str]:
        """Returns the next result and problem.

        :raises WorkerEndedError: the input has reached a limit
        :raises OSError: the worker did not start; or, as `TimeoutError`, the machine is too busy
        """
        while True:
            line = self._next_line()
            if not line.endswith(b"\n"):
                raise self._ended("is too large or nested too deeply")
            response = json.loads(line)
            if not isinstance(response, str):
                return response[0], response[1]
            self._step = response

    def _next_line(self) -> bytes:
        """Waits for the worker's next line.

        Processor time counts from the first look at it, so that a quick step needs none.
        """
        seconds_max = {"start": math.inf, "schema": SCHEMA_S_MAX, "record": RECORD_S_MAX}[self._step]
        process = self._process
        first_s = math.inf
        for _ in range(math.ceil(WAIT_S_MAX / _LOOK_S)):
            with contextlib.suppress(queue.Empty):
                return self._lines.get(timeout=_LOOK_S)
            if process is not None and (used_s := processor_s(process.pid)) is not None:
                first_s = min(first_s, used_s)
                if used_s - first_s >= seconds_max:
                    raise self._ended(f"needs more than {seconds_max:g} s of processor time")
        self.end()
        raise TimeoutError(f"the process that reads schemas has not responded in {WAIT_S_MAX:g} s; try again")

    def end(self) -> None:
        """Ends the process with all that it has started, and waits for that."""
        with self._lock:
            process, self._process = self._process, None
            if process is None:
                return
            if not can_fork() and process.poll() is None:
                end_descendants(process.pid)
            process.terminate()
            process.wait()
            assert process.stdin is not None
            with contextlib.suppress(OSError):  # a request that it has not read
                process.stdin.close()

    def close(self) -> None:
        """Ends the process, and does not start it again."""
        self._is_closed = True
        self.end()

    def _ended(self, reason: str) -> Exception:
        self.end()
        if self._is_closed:
            return OSError("the sandbox for schemas is closed")
        if self._step == "start":
            return OSError("the process that reads schemas did not start")
        return WorkerEndedError(reason, is_about_schema=self._step == "schema")


def _read_lines(source: IO[bytes], lines: queue.SimpleQueue[bytes]) -> None:
    with source:
        for line in source:
            lines.put(line)
    lines.put(b"")
