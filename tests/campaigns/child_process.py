"""A client program that a workload runs as a separate process, so that a fault can kill it."""

import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Final

DUMP_SIGNAL: Final = signal.SIGUSR2
"""Makes the Python clients write the stacks of their threads to stderr."""
_ERROR_CHARACTERS_MAX: Final = 2_000


class ChildProcess:
    """Starts the program at once. Its stderr goes to the file `errors`."""

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        errors: Path,
        environment: Mapping[str, str],
        *,
        stdout: IO[bytes] | int = subprocess.DEVNULL,
        dumps_stacks: bool = False,
    ) -> None:
        self.name = name
        self.errors = errors
        self.gone_ns: int | None = None  # when it was killed or found to have failed
        self._dumps_stacks = dumps_stacks
        with errors.open("ab") as stderr:
            self.popen = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=stdout,
                stderr=stderr,
                env={**os.environ, **environment},
                start_new_session=True,
            )

    def running_pid(self) -> int | None:
        """Returns the pid, or None if the program has ended."""
        return self.popen.pid if self.popen.poll() is None else None

    def close_input(self) -> None:
        """Closes its standard input, which tells most programs to finish."""
        assert self.popen.stdin is not None
        self.popen.stdin.close()

    def kill(self) -> None:
        """Sends SIGKILL, unless the program has ended, and closes its pipes."""
        if self.running_pid() is not None:
            self.popen.kill()
            self.popen.wait()
            self.gone_ns = time.monotonic_ns()
        self.close_input()
        if self.popen.stdout is not None:
            self.popen.stdout.close()

    def await_exit(self, deadline: float) -> list[str]:
        """Waits for the program to end, and kills it at the deadline. Returns a problem unless it exits with 0."""
        try:
            code = self.popen.wait(max(0.0, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            if self._dumps_stacks:
                self.popen.send_signal(DUMP_SIGNAL)
                time.sleep(1.0)
            self.kill()
            return [f"{self.name} did not end and was killed; see {self.errors}"]
        if code == 0:
            return []
        self.gone_ns = time.monotonic_ns()
        lines = [line for line in self.error_lines() if not line.startswith("%7|")]  # without librdkafka's debug lines
        tail = "\n".join(lines).strip()[-_ERROR_CHARACTERS_MAX:]
        return [f"{self.name} ended with exit code {code}: {tail}"]

    def error_lines(self) -> list[str]:
        """Returns what the program has written to stderr."""
        return self.errors.read_text(encoding="utf-8", errors="replace").splitlines()
