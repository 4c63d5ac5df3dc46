"""`python -m klamm.testing.control_main FOLDER`: the control process of `klamm up --testing`.

It runs the control server for a cluster that no test process owns, and lets other programs call it
(`deploy/control/remote.py`). `deploy/machine/control_process.py` starts and stops it. It also ends when its socket is
gone, so that it does not outlive a cluster whose folder was deleted.
"""

import contextlib
import logging
import os
import socketserver
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, override

from ..deploy.control.remote import METHODS
from ..deploy.control.remote_messages import ERRORS, decode, encode
from ..deploy.control.server import ControlServer
from ..deploy.machine.control_process import READY, STOP, command_socket
from ..deploy.machine.errors import WaitTimeoutError
from ..deploy.machine.node_process import ProcessState
from ..deploy.machine.polling import monotonic, poll
from ..deploy.machine.standing_cluster import StandingCluster
from ..faults.fault_rule import FaultRule
from ..faults.messages import FLUSH
from ..faults.seen_request import SeenRequest

if TYPE_CHECKING:
    from .interruption import Interruption
    from .kit import Kit

logger = logging.getLogger(__name__)

_POLL_SECONDS: Final = 1.0
_RECONNECT_SECONDS_MAX: Final = 10.0


class _Commands(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True
    request_queue_size = 128
    timeout = _POLL_SECONDS
    control: ControlServer
    interruptions: _Interruptions


class _Call(socketserver.StreamRequestHandler):
    server: _Commands

    @override
    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # the caller has left, as after Ctrl-C
            line = self.rfile.readline()
            if line == STOP:
                os._exit(0)  # there is nothing to save, and the caller waits until the connection closes
            if line:
                self.wfile.write(self._respond(line))

    def _respond(self, line: bytes) -> bytes:
        try:
            return encode(self._call(*decode(line)), None)
        except Exception as error:  # the caller gets it
            if type(error).__name__ not in ERRORS:
                logger.exception("a call has failed")
            return encode(None, (type(error).__name__, str(error)))

    def _call(self, method: str, arguments: list[Any], options: dict[str, Any]) -> Any:
        if method in _Interruptions.METHODS:
            return getattr(self.server.interruptions, method)(*arguments, **options)
        if method not in METHODS:
            raise ValueError(f"the control process has no method {method}; restart the cluster after an upgrade")
        return getattr(self.server.control, method)(*arguments, **options)


class _Interruptions:
    """Carries out the faults that need a kit, on behalf of commands that have already exited. See `RemoteControl`."""

    METHODS: Final = ("add_interruption", "wait_for_interruption", "end_interruptions")

    def __init__(self, folder: Path, control: ControlServer) -> None:
        self._folder = folder
        self._control = control
        self._lock = threading.Lock()
        self._kit: Kit | None = None
        self._added: dict[int, Interruption] = {}

    def add_interruption(self, rule: FaultRule) -> int:
        from .interruption import Interruption  # imported here: it needs gRPC, and most clusters never get here
        from .kit import Kit

        with self._lock:
            self._kit = self._kit or Kit.attach(self._folder)
            fault = self._kit.add_fault(rule)
            if isinstance(fault, Interruption):
                self._added[fault.id] = fault
        return fault.id

    def wait_for_interruption(self, fault_id: int, hits: int, timeout_s: float) -> SeenRequest:
        if (fault := self._added.get(fault_id)) is not None:
            return fault.wait(hits, timeout_s=timeout_s)
        if (request := self._control.wait_for_hit(fault_id, hits, timeout_s)) is None:  # another kit has added it
            raise WaitTimeoutError(f"fault {fault_id} has not fired")
        return request

    def end_interruptions(self) -> list[str]:
        with self._lock:
            kit = self._kit
            added = self._added
            self._kit = None
            self._added = {}
        if kit is not None:
            kit.core.close()
        return [fault.problem for fault in added.values() if fault.problem]


def main() -> int:
    """Serves until it is stopped; returns the exit code."""
    cluster = StandingCluster.load(Path(sys.argv[1]))
    layout = cluster.layout
    for_commands = command_socket(layout)
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    control = ControlServer(layout.control_socket)
    control.start()  # also makes sure that only this user can enter the directory
    for_commands.unlink(missing_ok=True)
    commands = _Commands(str(for_commands), _Call)
    commands.control = control
    commands.interruptions = _Interruptions(layout.folder, control)
    _await_brokers(cluster, control)
    own = _identity(for_commands)
    sys.stdout.buffer.write(READY)
    sys.stdout.flush()
    while _identity(for_commands) == own:
        commands.handle_request()
    return 0  # without `close`, which would remove the socket of a successor


def _await_brokers(cluster: StandingCluster, control: ControlServer) -> None:
    """Waits until the brokers that have outlived an earlier control process reconnect. Until then, no fault would reach
    them.
    """
    running = sum(cluster.processes.state(spec) is ProcessState.RUNNING for spec in cluster.layout.brokers)
    running += any(cluster.processes.state(spec) is ProcessState.RUNNING for spec in cluster.layout.registries)
    poll(lambda: len(control.call(FLUSH)) >= running, deadline=monotonic() + _RECONNECT_SECONDS_MAX)


def _identity(path: Path) -> int | None:
    """Returns what identifies the socket's file. No other file gets its inode while the socket is open."""
    try:
        return path.stat().st_ino
    except OSError:
        return None


if __name__ == "__main__":
    sys.exit(main())
