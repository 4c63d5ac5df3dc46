"""`python -m klamm.deploy.testing.control_main FOLDER`: the control process of `klamm up --testing`.

It runs the control server for a cluster that no test process owns, and lets other programs call it
(`deploy/control/remote.py`). `deploy/machine/control_process.py` starts and stops it. It also ends when its socket is
gone, so that it does not outlive a cluster whose folder was deleted.
"""

from __future__ import annotations

import contextlib
import logging
import os
import socketserver
import sys
from pathlib import Path
from typing import Any, Final

from ...proto.testing.messages import FLUSH
from ..control.fault import Fault
from ..control.remote import METHODS
from ..control.remote_messages import ERRORS, decode, encode
from ..control.server import ControlServer
from ..machine.control_process import READY, STOP, command_socket
from ..machine.node_process import ProcessState
from ..machine.polling import monotonic, poll
from ..machine.standing_cluster import StandingCluster

logger = logging.getLogger(__name__)

_LOOK_SECONDS: Final = 1.0
_RECONNECT_SECONDS_MAX: Final = 10.0


class _Commands(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True
    request_queue_size = 128
    timeout = _LOOK_SECONDS
    control: ControlServer


class _Call(socketserver.StreamRequestHandler):
    server: _Commands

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
        if method not in METHODS:
            raise ValueError(f"the control process has no method {method}; restart the cluster after an upgrade")
        result = getattr(self.server.control, method)(*arguments, **options)
        return result.id if isinstance(result, Fault) else result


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
    _await_brokers(cluster, control)
    own = _identity(for_commands)
    sys.stdout.buffer.write(READY)
    sys.stdout.flush()
    while _identity(for_commands) == own:
        commands.handle_request()
    return 0  # without `close`, which would remove the socket of a successor


def _await_brokers(cluster: StandingCluster, control: ControlServer) -> None:
    """Brokers that have outlived an earlier control process connect again. Until then, no fault would reach them."""
    running = sum(cluster.processes.state(spec) is ProcessState.RUNNING for spec in cluster.layout.brokers)
    poll(lambda: len(control.call(FLUSH)) >= running, deadline=monotonic() + _RECONNECT_SECONDS_MAX)


def _identity(path: Path) -> int | None:
    """No other file gets this inode while the socket is open."""
    try:
        return path.stat().st_ino
    except OSError:
        return None


if __name__ == "__main__":
    sys.exit(main())
