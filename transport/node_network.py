"""How the nodes of one cluster reach each other, and what keeps attackers from posing as a node.

On one machine, nodes talk through sockets in a directory that only their user may enter. So the operating system knows
who a node is: nothing has to be signed or encrypted, and no port is open. A socket is named after the port that the
node would have. That keeps addresses such as 127.0.0.1:9292 in settings, metadata and `klamm status`.

On several machines, nodes talk over TCP, and prove who they are with certificates (mTLS): each trusts only what an
authority of the cluster has issued, and takes a node's id from its certificate (`node_identity.py`).

A file of Apache Kafka has stores and passwords for that instead, which name no node (`node_protection.py`).

With none of these, whoever reaches the ports of the nodes can pose as one of them. A node that checks ACLs
refuses that, unless its file accepts the risk (node/settings/node_network_keys.py).
"""

import os
import socket
import stat
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from ..base.operating_system import USE_WSL

if TYPE_CHECKING:
    from .node_identity import NodeRole
    from .node_protection import NodeProtection
    from .tls.certificates import Certificates

AWAITED_BROKERS_VARIABLE: Final = "KLAMM_AWAITED_BROKERS"
"""Set to N for the nodes of a new local cluster: a broker then says READY only once N brokers are unfenced."""
SETUP_TIMEOUT_MS: Final = 5_000
"""The default time for opening a connection. With TLS, that takes three or four round trips."""
PATH_BYTES_MAX: Final = 100
"""Linux allows 107 bytes for the path of a socket, macOS 103."""
_PORT_MAX: Final = 65_535
_FOR_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


class SocketDirectoryError(OSError):
    """The directory for sockets cannot be used; the message says what to do."""


@dataclass(frozen=True, slots=True)
class NodeNetwork:
    """One for each node."""

    socket_dir: Path | None = None  # None: TCP
    certificates: Certificates | None = None  # None: nobody proves who he is
    cluster: str = ""  # the name of the cluster in the certificates
    # Without sockets and certificates: by the role that is called.
    protections: Mapping[NodeRole, NodeProtection] = field(default_factory=dict, hash=False)
    setup_timeout_ms: int = SETUP_TIMEOUT_MS

    @property
    def timeout_factor(self) -> float:
        """Multiplies the limits that a single request cannot let grow. It is 1 unless the setup timeout was raised."""
        return max(1.0, self.setup_timeout_ms / SETUP_TIMEOUT_MS)

    @property
    def is_closed(self) -> bool:
        """True if only nodes can reach what is served to nodes, by sockets or by certificates that name them."""
        return self.socket_dir is not None or self.certificates is not None

    def impostors(self, role: NodeRole) -> str | None:
        """Returns who can pose as a node at this role's port, such as "whoever reaches"; None if only nodes can."""
        protection = self.protections.get(role)
        if self.is_closed or (protection is not None and protection.token):
            return None
        if protection is not None and protection.ignores_numbers:
            return "whoever has a trusted certificate whose subject differs from a node's only in numbers and reaches"
        if protection is not None and protection.is_node:
            return None
        if protection is not None and protection.requires_certificate:
            return "whoever has any certificate that the trust store accepts and reaches"
        return "whoever reaches"

    def target(self, address: str) -> str:
        """Returns the gRPC address to connect to, or to listen on, for the node at host:port."""
        if self.socket_dir is None:
            return address
        return f"unix:{self.socket_path(int(address.rpartition(':')[2]))}"

    def socket_path(self, port: int) -> Path:
        """Returns the socket of the node with this port. Only for a network with sockets."""
        assert self.socket_dir is not None
        return self.socket_dir / str(port)

    def lacks_socket(self, address: str) -> bool:
        """Returns True if the node at host:port cannot be listening, because its socket is not there. Never for TCP.

        After a connection has failed, gRPC waits 100 ms or more. Nodes that start together save that by asking first.
        """
        return self.socket_dir is not None and not self.socket_path(int(address.rpartition(":")[2])).exists()

    def prepare(self, port: int) -> int:
        """Makes sure that a node can listen in the directory, and that nobody else can.

        Returns the port, or a free one in place of 0.

        :raises SocketDirectoryError: it belongs to others, or another process listens there already
        """
        folder = self.socket_dir
        if folder is None:
            return port
        if len(os.fsencode(folder)) + len("/65535") > PATH_BYTES_MAX:
            raise SocketDirectoryError(f"{folder}: the path is too long for sockets; use a shorter one")
        make_private(folder)
        if port == 0:
            return next(port for port in range(_PORT_MAX, 0, -1) if not self.socket_path(port).exists())
        path = self.socket_path(port)
        if _is_served(path):
            raise SocketDirectoryError(f"{path}: another process listens there")
        return port


def make_private(folder: Path) -> None:
    """Creates the directory, or checks that nobody else can enter it.

    :raises SocketDirectoryError: somebody can
    """
    if sys.platform == "win32":
        raise SocketDirectoryError(USE_WSL)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder_stat = folder.lstat()
    if not stat.S_ISDIR(folder_stat.st_mode) or folder_stat.st_uid != os.geteuid() or folder_stat.st_mode & _FOR_OTHERS:
        raise SocketDirectoryError(
            f"{folder}: other users may enter this directory, so they could pose as nodes; give it to the user of the "
            "nodes, and run `chmod 700` on it"
        )


def _is_served(path: Path) -> bool:
    """Returns True if a process accepts connections there. gRPC would take its socket away."""
    if sys.platform == "win32":
        return False
    with socket.socket(socket.AF_UNIX) as probe:
        try:
            probe.connect(str(path))
        except OSError:
            return False
    return True


TCP: Final = NodeNetwork()
"""Every node at its port."""
