"""The Unix sockets through which nodes on one machine talk: larger send buffers, and an end to their connections.

gRPC has no options for this and does not give its sockets away, so they are looked up among the descriptors of this
process.
"""

import os
import select
import socket
import stat
import struct
import sys
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

SEND_BUFFER_BYTES: Final = 1024 * 1024
"""The kernel may allow less (net.core.wmem_max)."""
CLOSING_FILE: Final = "closing"
"""`cut_off` creates this file in a node's socket directory. The node deletes it once it has closed its connections."""
if sys.platform == "linux":
    _PEER_PID: Final = (socket.SOL_SOCKET, socket.SO_PEERCRED)  # the pid comes first, then user and group
else:
    _PEER_PID: Final = (0, 2)  # SOL_LOCAL and LOCAL_PEERPID of macOS, for which Python has no names


def open_descriptors() -> list[int]:
    """Returns the file descriptors of this process.

    :raises OSError: the system does not tell, or none is left
    """
    try:
        names = os.listdir("/dev/fd")
    except FileNotFoundError:  # on Linux it is only a link, which a bare container may lack
        names = os.listdir("/proc/self/fd")
    return [int(name) for name in names]


def widen_local_sockets() -> None:
    """Enlarges the send buffers of all Unix sockets that this process has now.

    Linux takes about 200 KB from a Unix socket before the receiver must read, and macOS 8 KB. With messages of a
    megabyte, both sides would wait for each other many times for each of them. TCP enlarges its buffers by itself.
    """
    _with_each(lambda connection: connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES))


def cut_self_off(socket_dir: Path) -> None:
    """Closes this node's connections to the others, and confirms that. `socket_dir` is its own directory."""
    close_connections_to_nodes(socket_dir.parent)
    (socket_dir / CLOSING_FILE).unlink(missing_ok=True)


def close_connections_to_nodes(folder: Path) -> None:
    """Closes the connections between this process and others through sockets below `folder` that are named after
    ports.

    Both ends see a closed connection, and connect again if they still find each other's sockets.
    """

    def close(connection: socket.socket) -> None:
        path = connection.getsockname() or connection.getpeername()  # only the side that listened has a name
        if not isinstance(path, str) or not os.path.basename(path).isdecimal() or folder not in Path(path).parents:
            return
        connection.getpeername()  # fails for the socket that listens, which must go on
        (pid,) = struct.unpack("i", connection.getsockopt(*_PEER_PID, struct.calcsize("i")))
        if pid != os.getpid():
            connection.shutdown(socket.SHUT_RDWR)

    _with_each(close)


def connected_tcp_ports() -> set[int]:
    """Returns the ports at the other end of this process's TCP connections, without those that were closed there."""
    ports: set[int] = set()

    def note(connection: socket.socket) -> None:
        port = connection.getpeername()[1]
        if sys.platform == "linux":  # it also shows an end behind bytes that nobody has read yet
            end = select.poll()
            end.register(connection, select.POLLRDHUP)
            if end.poll(0):
                return
        with suppress(BlockingIOError):
            if sys.platform != "win32" and not connection.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT):
                return
        ports.add(port)

    _with_each(note, (socket.AF_INET, socket.AF_INET6))
    return ports


def _with_each(do: Callable[[socket.socket], None], families: Collection[int] = ()) -> None:
    """Calls `do` with a duplicate of each socket of these families that this process has now; by default Unix ones."""
    try:
        descriptors = open_descriptors()
    except OSError:
        return
    for descriptor in descriptors:
        try:
            if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
                continue
            with socket.socket(fileno=os.dup(descriptor)) as connection:  # closes only the duplicate
                if sys.platform != "win32" and connection.family in (families or (socket.AF_UNIX,)):
                    do(connection)
        except OSError:  # another thread has just closed it, or it is not connected
            continue
