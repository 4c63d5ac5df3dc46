"""The launcher of this program, which starts the nodes of all its clusters as forks of one process.

`klamm.deploy.node.launcher` is that process, and its docstring explains why it exists. It runs while a cluster needs it
(`SharedLauncher.use`), or is kept for the next one, and ends with this program, even if that is killed. One that has
been idle for long is replaced at the next order. Nodes that it cannot start are started without it.
"""

import atexit
import contextlib
import os
import select
import socket
import subprocess
import sys
import threading
import time
import weakref
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Final, Protocol

from .inherited_state import inherited_state
from .launch_order import ENDED, STARTED, LaunchOrder
from .reaper import TOKEN_VARIABLE, process_start_time, signal_process

NODE_PROGRAMS: Final = frozenset({"klamm.controller", "klamm.broker", "klamm.deploy.node", "klamm.registry"})
PYTHON: Final = (sys.executable, "-P", "-m")
"""The start of each command line that the launcher can take over, and of its own."""
_LOST_EXIT_CODE: Final = 0
"""The exit code of a node whose real one is unknown. subprocess.Popen also reports 0 if another caller has waited for
the process.
"""
_POLL_SECONDS: Final = 0.005
_RESPONSE_SECONDS_MAX: Final = 60.0
"""The first answer of a launcher takes as long as its imports."""


def can_launch(command: Sequence[str]) -> bool:
    """Returns True if a launcher can take over this command line: it starts a node in the usual way, with nothing
    around it.
    """
    *start, program = [*command[: len(PYTHON) + 1]]
    return tuple(start) == PYTHON and program in NODE_PROGRAMS


class ChildProcess(Protocol):
    """A process that this program has started: the part of subprocess.Popen that clusters use."""

    @property
    def pid(self) -> int: ...

    @property
    def stdout(self) -> IO[bytes] | None: ...

    def wait(self) -> int: ...

    def kill(self) -> None: ...


class ForkedProcess:
    """A process that the launcher has forked. Its exit code is as that of subprocess.Popen."""

    def __init__(self, pid: int, start_time: str, stdout: IO[bytes], status_pipe: IO[bytes]) -> None:
        self.pid = pid
        self.start_time = start_time
        self.stdout: IO[bytes] | None = stdout
        self._status_pipe = status_pipe
        self._exit_code: int | None = None
        self._lock = threading.Lock()
        weakref.finalize(self, status_pipe.close)

    @property
    def is_running(self) -> bool:
        return process_start_time(self.pid) == self.start_time

    def wait(self) -> int:
        """Waits until the process has ended, and returns its exit code."""
        with self._lock:
            if self._exit_code is None:
                kind, _, code = self._status_pipe.readline().decode().partition(" ")
                while not kind and self.is_running:  # the launcher is gone, and nobody else reports the exit
                    time.sleep(_POLL_SECONDS)
                self._exit_code = int(code) if kind == ENDED else _LOST_EXIT_CODE
                self._status_pipe.close()
            return self._exit_code

    def kill(self) -> None:
        """Sends SIGKILL. Does nothing if the process has ended."""
        signal_process(self.pid, self.start_time, 9)


class OrderedProcess:
    """A process that the launcher has been told to start. Call `confirm` or `abandon`, once."""

    def __init__(self, launcher: _Launcher, stdout: IO[bytes], status_pipe: IO[bytes]) -> None:
        self._launcher = launcher
        self._stdout = stdout
        self._status_pipe = status_pipe
        self._process: ForkedProcess | None = None

    @property
    def is_running(self) -> bool:
        """True if the process runs, or if `confirm` has not been called yet."""
        return not self._status_pipe.closed if self._process is None else self._process.is_running

    def confirm(self) -> ForkedProcess | None:
        """Waits for the launcher. Returns None if it cannot start this process."""
        response = select.poll()  # select() fails in programs with more than 1024 open files
        response.register(self._status_pipe, select.POLLIN)
        if not response.poll(_RESPONSE_SECONDS_MAX * 1000):
            self._launcher.kill()  # now the pipe ends, or has the status of a node that was forked at the last moment
        kind, _, what = self._status_pipe.readline().decode().strip().partition(" ")
        if kind != STARTED:
            self._launcher.is_usable = kind == ENDED  # otherwise it would refuse the next node, too
            self._stdout.close()
            self._status_pipe.close()
            return None
        pid, _, start_time = what.partition(" ")
        self._process = ForkedProcess(int(pid), start_time, self._stdout, self._status_pipe)
        self._launcher.nodes.add(self._process)
        return self._process

    def abandon(self) -> None:
        """Gives up the order, and kills its process.

        It waits for the launcher, which could otherwise fork the process after the cluster's reaper has ended.
        """
        if self._status_pipe.closed:
            return
        process = self._process or self.confirm()
        if process is not None:
            process.kill()
            process.wait()
        self._stdout.close()


class _Launcher:
    """One launcher process."""

    def __init__(self, environment: Mapping[str, str], state: object) -> None:
        self.state = state
        self.is_usable = True
        self._socket, theirs = socket.socketpair()
        self._socket.settimeout(_RESPONSE_SECONDS_MAX)
        # The reaper of a cluster kills whatever has the cluster's token.
        environment = {name: value for name, value in environment.items() if name != TOKEN_VARIABLE}
        with theirs:
            self._process = subprocess.Popen(
                [*PYTHON, "klamm.deploy.node.launcher", str(theirs.fileno())],
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env=environment,
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # Ctrl-C must not end it before the nodes
            )
        self.nodes: weakref.WeakSet[ForkedProcess | OrderedProcess] = weakref.WeakSet()

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def has_ended(self) -> bool:
        return self._process.poll() is not None

    @property
    def takes_orders(self) -> bool:
        """False once it has ended, or has been idle for long and only waits for its nodes."""
        closed = select.poll()
        closed.register(self._socket, select.POLLIN)  # it never writes
        return not self.has_ended and not closed.poll(0)

    @property
    def has_nodes(self) -> bool:
        return any(node.is_running for node in self.nodes)

    def order(self, order: LaunchOrder, log: IO[bytes]) -> OrderedProcess:
        stdout, their_stdout = os.pipe()
        status_fd, their_status_fd = os.pipe()
        process = OrderedProcess(self, os.fdopen(stdout, "rb"), os.fdopen(status_fd, "rb"))
        try:
            order.send(self._socket, stdout=their_stdout, stderr=log.fileno(), status_fd=their_status_fd)
        except OSError:
            if self.takes_orders:
                self.kill()  # now the status pipe ends
        finally:
            os.close(their_stdout)
            os.close(their_status_fd)
        self.nodes.add(process)
        return process

    def kill(self) -> None:
        self._process.kill()

    def end(self) -> None:
        """Ends it at once. Its nodes go on."""
        self._socket.close()
        self.kill()
        self._process.wait()

    def forget(self) -> None:
        """Drops the launcher without ending it. A fork of this program calls this, because the launcher belongs to its
        parent.
        """
        self._socket.close()
        self._process.returncode = 0


class SharedLauncher:
    """Starts a launcher when it saves time, and ends it when nobody uses it any more. Any thread may call it."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._users = 0
        self._is_kept = False
        self._launchers: list[_Launcher] = []  # the newest is the last; older ones wait for the end of their nodes

    @property
    def pids(self) -> list[int]:
        """The pids of the launchers: none, or usually one."""
        with self._lock:
            return [launcher.pid for launcher in self._launchers]

    def keep(self) -> None:
        """Lets the launcher run until `end`, or the end of this program, for programs that start many clusters."""
        self._is_kept = True

    @contextlib.contextmanager
    def use(self) -> Iterator[None]:
        """Keeps the launcher during the `with` block. It ends with its last user, unless `keep` was called."""
        with self._lock:
            self._users += 1
        try:
            yield
        finally:
            with self._lock:
                self._users -= 1
                if self._users <= 0 and not self._is_kept:
                    self.end()

    def prepare(self, processes: int, environment: Mapping[str, str]) -> bool:
        """Starts a launcher if it is worth it for this number of nodes. Returns False if there is none.

        A single node starts as fast without it. The launcher imports modules when it gets the first order.
        """
        with self._lock:
            return self._fitting(processes, environment) is not None

    def start(
        self, command: Sequence[str], folder: Path, environment: Mapping[str, str], log: IO[bytes]
    ) -> ForkedProcess | None:
        """Starts the node with this command line, or returns None: then it must be started without a launcher."""
        ordered = self.order(command, folder, environment, log)
        return None if ordered is None else ordered.confirm()

    def order(
        self, command: Sequence[str], folder: Path, environment: Mapping[str, str], log: IO[bytes]
    ) -> OrderedProcess | None:
        """Orders a process like `start`, but does not wait for the launcher."""
        with self._lock:
            launcher = self._fitting(1, environment) if can_launch(command) else None
            return None if launcher is None else launcher.order(LaunchOrder(command, str(folder), environment), log)

    def end(self) -> None:
        """Ends the launchers at once. Nodes go on, but nobody learns their exit codes."""
        with self._lock:
            while self._launchers:
                self._launchers.pop().end()

    def forget(self) -> None:
        """Drops all launchers without ending them. A fork of this program calls this, because they belong to its
        parent.
        """
        self._lock = threading.RLock()
        while self._launchers:
            self._launchers.pop().forget()

    def _fitting(self, processes: int, environment: Mapping[str, str]) -> _Launcher | None:
        if self._users <= 0 or not sys.platform.startswith("linux"):
            return None
        state = inherited_state(environment)
        for launcher in list(self._launchers):
            if launcher.state == state and launcher.takes_orders:
                return launcher if launcher.is_usable else None
            if launcher.has_ended or not launcher.has_nodes:
                self._launchers.remove(launcher)
                launcher.end()
        if state is None or (processes < 2 and not self._is_kept):
            return None
        self._launchers.append(_Launcher(environment, state))
        return self._launchers[-1]


LAUNCHER: Final = SharedLauncher()
"""The launcher of this program."""

atexit.register(LAUNCHER.end)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=LAUNCHER.forget)
