"""A node as a process of the operating system: start it, wait until it is ready, send signals, and recognize it later.

A process is identified by its pid and its start time, so that another process with a reused pid is never mistaken for
the node. This also works from other programs than the one that started it (`klamm up`, then `klamm down`).
"""

import contextlib
import enum
import os
import selectors
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

from . import reaper as reaper_script
from .errors import NodeStartError
from .launcher import ChildProcess, SharedLauncher
from .layout import REGISTRY, NodeSpec
from .polling import monotonic
from .reaper import END, process_folder, process_is_stopped, process_start_time, signal_process

LOG_TAIL_LINES: Final = 20
LOG_DIR_LOST: Final = "--log-dir-lost"
"""Tells a broker that its old log directory is lost for good."""
READY_PREFIX: Final = b"READY "
STARTING_PREFIX: Final = b"STARTING "
"""The start of a progress line, which a node prints while it loads its logs."""
READY_OUTPUT_BYTES_MAX: Final = 65536

type OnProgress = Callable[[str], None]
"""Called with a line of text for the user."""


class Command(Protocol):
    """Returns the command line that starts a node's process. `new_quorum` is True for a controller whose quorum has
    never run. For two nodes in one process it is called once, with either of them.
    """

    def __call__(self, spec: NodeSpec, *, new_quorum: bool) -> Sequence[str]: ...


class ProcessState(enum.Enum):
    """The state of a node's process."""

    RUNNING = "running"
    PAUSED = "paused"
    CUT_OFF = "cut off"  # it runs, but no other node reaches it
    DOWN = "down"


@dataclass(frozen=True, slots=True)
class ProcessIdentity:
    """Identifies a process by its pid and its start time."""

    pid: int
    start_time: str

    def state(self) -> ProcessState:
        """Returns RUNNING (also if it is cut off), PAUSED (SIGSTOP) or DOWN. It is DOWN if the process has ended, even
        if another one has the pid now.
        """
        if process_start_time(self.pid) != self.start_time:
            return ProcessState.DOWN
        return ProcessState.PAUSED if process_is_stopped(self.pid) else ProcessState.RUNNING

    def works_in(self, folder: Path) -> bool:
        """Returns False if the process runs in another folder. If its folder is moved, the process follows it."""
        try:
            return os.path.samefile(process_folder(self.pid) or folder, folder)
        except OSError:  # it has ended, or it belongs to another user
            return True

    def send(self, signal_number: int) -> bool:
        """Sends a signal to the process. Returns False if it has ended."""
        return signal_process(self.pid, self.start_time, signal_number)


@dataclass(frozen=True, slots=True)
class NodeProcess:
    """A node's process that this program has started."""

    spec: NodeSpec
    popen: ChildProcess
    identity: ProcessIdentity


def node_command(spec: NodeSpec, *, new_quorum: bool) -> list[str]:
    """Returns the command line for a node. With -P, Python does not import modules from the working folder."""
    if spec.role == REGISTRY:
        return [sys.executable, "-P", "-m", "klamm.registry", str(spec.config_path)]
    module = "klamm.deploy.node" if spec.is_combined else f"klamm.{spec.role}"
    command = [sys.executable, "-P", "-m", module, "--config", str(spec.config_path)]
    return [*command, "--new-quorum"] if new_quorum else command


def node_environment(extra: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment of a node's process: that of this program, and `extra`."""
    return {**{name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}, **extra}


class NodeOrder:
    """The start of a node's process in its own session, if possible by the launcher. Call `confirm` or `abandon`."""

    def __init__(
        self, spec: NodeSpec, command: Sequence[str], environment: Mapping[str, str], launcher: SharedLauncher | None
    ) -> None:
        """Begins the start, and does not wait. The folder and the configuration of the node must exist."""
        self._spec = spec
        self._command = command
        self._environment = environment
        with spec.log_path.open("ab") as log:
            self._ordered = None if launcher is None else launcher.order(command, spec.folder, environment, log)
        self.process: NodeProcess | None = self._spawn() if self._ordered is None else None

    def confirm(self) -> NodeProcess:
        """Waits until the process exists."""
        if self.process is None:
            assert self._ordered is not None
            forked = self._ordered.confirm()
            if forked is None:
                self.process = self._spawn()
            else:
                self.process = NodeProcess(self._spec, forked, ProcessIdentity(forked.pid, forked.start_time))
        return self.process

    def abandon(self) -> None:
        """Cancels the start. If `process` is set, it keeps running, but nobody waits for it to become ready."""
        if self.process is not None and self.process.popen.stdout is not None:
            self.process.popen.stdout.close()
        elif self._ordered is not None:
            self._ordered.abandon()

    def _spawn(self) -> NodeProcess:
        with self._spec.log_path.open("ab") as log:
            popen = subprocess.Popen(
                self._command,
                cwd=self._spec.folder,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                env=self._environment,
                start_new_session=True,  # Ctrl-C and a closed terminal only affect the program that started it
            )
        # The pid of a child process is not reused before it is waited for, so this is its own start time. It is empty
        # if the process has already ended.
        return NodeProcess(self._spec, popen, ProcessIdentity(popen.pid, process_start_time(popen.pid) or ""))


def await_ready(nodes: Sequence[NodeProcess], *, timeout_s: float, on_progress: OnProgress | None = None) -> None:
    """Waits until all nodes have printed their READY line.

    After a crash, a broker may have to read gigabytes first. If it were killed because of this, the next start would
    have to begin again. Therefore, the timeout starts again with each progress line of a node. The lines are passed to
    `on_progress`.

    :raises NodeStartError: a node ended, or no node reported anything for too long
    """
    deadline = monotonic() + timeout_s
    received: dict[int, bytes] = {}
    with selectors.DefaultSelector() as selector:
        for node in nodes:
            assert node.popen.stdout is not None  # for mypy: NodeOrder always creates the pipe
            selector.register(node.popen.stdout, selectors.EVENT_READ, node)
        while selector.get_map():
            events = selector.select(max(0.0, deadline - monotonic()))
            if not events:
                late: NodeProcess = next(iter(selector.get_map().values())).data
                raise _start_error(late.spec, f"it was not ready within {timeout_s:g} s")
            for key, _ in events:
                node = key.data
                chunk = os.read(key.fd, READY_OUTPUT_BYTES_MAX)
                received[key.fd] = received.get(key.fd, b"") + chunk
                if not chunk:
                    raise _start_error(node.spec, f"it ended with exit code {node.popen.wait()}")
                *lines, received[key.fd] = received[key.fd].split(b"\n")
                for line in lines:
                    if line.startswith(STARTING_PREFIX):
                        deadline = monotonic() + timeout_s
                        if on_progress is not None:
                            on_progress(f"{node.spec.process}: {line.removeprefix(STARTING_PREFIX).decode()}")
                if any(line.startswith(READY_PREFIX) for line in lines):
                    selector.unregister(key.fileobj)
                    node.popen.stdout.close()  # a node prints nothing else on stdout; its log goes to stderr


def start_reaper(token: str, folders: Sequence[Path]) -> subprocess.Popen[bytes]:
    """Starts a reaper for this process. It will kill the processes that have the token, and remove the folders."""
    return subprocess.Popen(
        [*reaper_script.PYTHON, reaper_script.__file__, str(os.getpid()), token, *folders],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        cwd="/",
        start_new_session=True,
    )


def dismiss_reaper(reaper: subprocess.Popen[bytes]) -> int:
    """Lets the reaper of this process clean up now, and returns its exit code (see `reaper.py`)."""
    tell_reaper_to_end(reaper)
    return reaper.wait()


def tell_reaper_to_end(reaper: subprocess.Popen[bytes]) -> None:
    """Tells the reaper to end. Unlike `dismiss_reaper`, it does not wait."""
    assert reaper.stdin is not None
    with contextlib.suppress(BrokenPipeError):
        reaper.stdin.write(END)  # closing the pipe is not enough, because a fork of this process may have it open, too
        reaper.stdin.close()


def log_tail(spec: NodeSpec, lines: int = LOG_TAIL_LINES) -> str:
    """Returns the last lines of the node's log."""
    try:
        with spec.log_path.open("rb") as log:
            log.seek(0, os.SEEK_END)
            log.seek(max(0, log.tell() - 65536))
            return "\n".join(log.read().decode(errors="replace").splitlines()[-lines:])
    except FileNotFoundError:
        return ""


def _start_error(spec: NodeSpec, reason: str) -> NodeStartError:
    return NodeStartError(spec.process, reason, spec.log_path, log_tail(spec))
