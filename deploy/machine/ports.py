"""Reserves ports for nodes, and finds the program that uses a port.

A reservation is a socket that is bound with SO_REUSEADDR but never listens. On Linux, a node can then still listen on
this port with SO_REUSEADDR, which gRPC sets, but the kernel never gives the port to another program that asks for a
free one. A node that was killed therefore gets its port back. A port on which a program listens cannot be reserved,
which shows that it is in use.

On macOS such a socket would keep the node out, and clients of a killed node would wait instead of being refused. There,
a reservation only checks the port. A free one is drawn from below the range that the kernel hands out, and the UDP port
with the same number is held, which keeps other reservations away.
"""

import contextlib
import errno
import random
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from ...base.operating_system import can_share_held_port
from .errors import PortForbiddenError, PortInUseError
from .layout import CONFIG_FILE, STATE_FILE

UNASSIGNED_PORTS: Final = range(20_000, 30_000)
"""Kernels do not hand these out by default: Linux begins at 32768, and macOS at 49152."""
_DRAWS_MAX: Final = 1000


class PortReservation:
    """A port that is reserved until `close`."""

    def __init__(self, host: str = "127.0.0.1", port: int = 0) -> None:
        """Reserves the port. With port 0, a free one is picked.

        :raises PortInUseError: another program uses it
        :raises PortForbiddenError: it needs root permissions
        """
        self.host = host
        self._socket: socket.socket | None = None
        try:
            if can_share_held_port():
                self._socket = _bound(host, port)
            elif port:
                _check(host, port)
            else:
                self._socket = _draw(host)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise _port_in_use(host, port) from error
            if error.errno == errno.EACCES:
                raise PortForbiddenError(host, port) from error
            raise
        self.port: int = port if self._socket is None else self._socket.getsockname()[1]

    def close(self) -> None:
        """Releases the port. A node that listens on it is not affected."""
        if self._socket is not None:
            self._socket.close()


def _port_in_use(host: str, port: int) -> PortInUseError:
    """Returns an error that names the process which uses this TCP port, if the system allows it."""
    import psutil  # imported here, because it is slow and only needed for an error

    # A process that listens comes first. If there is none, any process that uses the port is named.
    for _, pid in sorted((status != psutil.CONN_LISTEN, pid) for pid, at, status in _tcp_sockets() if at == port):
        with contextlib.suppress(psutil.Error):  # it has just ended
            process = psutil.Process(pid)
            owner = f"{process.name()} (pid {process.pid}: {' '.join(process.cmdline())[:80]})"
            return PortInUseError(host, port, owner, _cluster_folder(pid))
    return PortInUseError(host, port, None)


def _cluster_folder(pid: int) -> Path | None:
    """Returns the folder of the cluster if this process is a node of `klamm up`, which works in a folder inside it."""
    import psutil

    with contextlib.suppress(psutil.Error, OSError):  # it belongs to another user
        node_folder = Path(psutil.Process(pid).cwd())
        if (node_folder / CONFIG_FILE).is_file() and (node_folder.parent / STATE_FILE).is_file():
            return node_folder.parent
    return None


def _tcp_sockets() -> Iterator[tuple[int, int, str]]:
    """Yields the pid, the local port and the state of each socket."""
    import psutil

    try:
        yield from ((c.pid, c.laddr.port, c.status) for c in psutil.net_connections("tcp") if c.laddr and c.pid)
    except psutil.AccessDenied:  # macOS shows all of them only to root, and those of a process to its user
        for process in psutil.process_iter():
            with contextlib.suppress(psutil.Error):
                sockets = getattr(process, "net_connections", None) or process.connections  # its name before psutil 6
                yield from ((process.pid, c.laddr.port, c.status) for c in sockets("tcp") if c.laddr)


def _bound(host: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    bound = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
        bound.bind((host, port))
    except OSError:
        bound.close()
        raise
    return bound


def _check(host: str, port: int) -> None:
    """Checks that the port is free, also on the wildcard address.

    Otherwise macOS would let the node take clients from a program that listens there.
    """
    for address in (host, "::" if ":" in host else "0.0.0.0"):
        _bound(address, port).close()


def _draw(host: str) -> socket.socket:
    """Returns a UDP socket with the number of a free TCP port."""
    dice = random.SystemRandom()  # test runs often give the `random` module the same seed in all workers
    for _ in range(_DRAWS_MAX):
        port = dice.choice(UNASSIGNED_PORTS)
        try:
            with contextlib.ExitStack() as undo:
                marker = undo.enter_context(_bound(host, port, socket.SOCK_DGRAM))
                _check(host, port)
                undo.pop_all()
                return marker
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
    raise OSError(errno.EADDRINUSE, "no port is free")
