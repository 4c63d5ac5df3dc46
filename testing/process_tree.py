"""A process and all its descendants. They end together on request, or when this process ends, even by SIGKILL.

The process leads a session of its own, so one signal reaches its children. Those that leave the session, as daemons do,
are found by a variable in their environment.
"""

import contextlib
import os
import signal
import subprocess
import uuid
from collections.abc import Mapping, Sequence
from typing import IO, Final

import psutil

from ..deploy.machine.polling import pause

_TOKEN_PREFIX: Final = "KLAMM_PROCESS_TREE_"
"""The token is in the variable's name, so that a tree within a tree keeps both."""
_WATCHDOG: Final = 'read -r line || kill -s KILL -- "-$0"'
"""The watchdog's script. Its read fails when the owner has ended without writing a line."""


def ports_of(pid: int) -> set[int]:
    """Returns the local ports of the TCP connections of a process, or none if it has ended."""
    try:
        process = psutil.Process(pid)
        connections = getattr(process, "net_connections", None) or process.connections  # before psutil 6
        return {connection.laddr.port for connection in connections("tcp") if connection.raddr}
    except psutil.Error:
        return set()


class ProcessTree:
    """Starts the command at once, with both of its outputs in `output`.

    :raises OSError: it cannot be started
    """

    def __init__(
        self, command: Sequence[str], *, env: Mapping[str, str], cwd: str | os.PathLike[str] | None, output: IO[bytes]
    ) -> None:
        self._token = _TOKEN_PREFIX + uuid.uuid4().hex
        self._is_stopping = self._has_ended = False
        self._older_pids = set(psutil.pids())
        self._process = subprocess.Popen(
            command,
            env={**env, self._token: "1"},
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
        self._watchdog = subprocess.Popen(
            ["/bin/sh", "-c", _WATCHDOG, str(self.pid)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    @property
    def pid(self) -> int:
        """The id of the first process."""
        return self._process.pid

    def wait(self) -> int:
        """Waits for the first process, kills the others, and returns its exit code, or minus its signal. Call once."""
        code = self._process.wait()
        # A wrapper such as `sh -c` ends at once, while the program below it is still shutting down.
        while self._is_stopping and any(map(self._runs_in_session, self._processes())):
            pause(0.02)
        self._has_ended = True
        self._signal_session(signal.SIGKILL)
        for process in self._processes():
            with contextlib.suppress(psutil.Error):
                process.kill()
        self._watchdog.communicate(b"\n")
        return code

    def send_signal(self, number: int) -> None:
        """Sends a signal to the first process and its children, unless it has ended."""
        self._is_stopping = number != signal.SIGKILL
        if not self._has_ended:
            self._signal_session(number)

    def ports(self) -> set[int]:
        """Returns the local ports of the TCP connections of all its processes."""
        return {port for process in self._processes() for port in ports_of(process.pid)}

    def _runs_in_session(self, process: psutil.Process) -> bool:
        try:
            return os.getpgid(process.pid) == self.pid and process.status() != psutil.STATUS_ZOMBIE
        except psutil.Error, OSError:
            return False

    def _signal_session(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError, PermissionError):  # macOS refuses if only zombies are left
            os.killpg(self.pid, number)

    def _processes(self) -> list[psutil.Process]:
        processes = []
        for pid in set(psutil.pids()) - self._older_pids:
            with contextlib.suppress(psutil.Error, OSError):
                process = psutil.Process(pid)
                if os.getpgid(pid) == self.pid or self._token in process.environ():
                    processes.append(process)
        return processes
