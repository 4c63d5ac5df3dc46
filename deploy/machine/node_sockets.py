"""How the nodes of a local cluster find each other's sockets, and how one of them is cut off from the others.

    sockets/broker-1/9192        the socket of broker-1
    sockets/9192                 a link to it, for commands such as `klamm status`
    sockets/broker-2/9192        a link to that one: how broker-2 finds broker-1
    sockets/broker-1/cut-off     exists while broker-1 is cut off
    sockets/broker-1/closing     exists until broker-1 has closed its connections

A node looks for others only in its own directory. To cut it off, the links from and to it are removed, and then it is
told to close its connections. It goes on running, and its clients still reach it, because they use TCP.
"""

import contextlib
import errno
import os
import signal
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ...transport.local_sockets import CLOSING_FILE
from ...transport.node_network import NodeNetwork, SocketDirectoryError, make_private
from .errors import ClusterStateError, NodeStateError
from .layout import ClusterLayout, NodeSpec, directory_of
from .node_process import ProcessIdentity, ProcessState
from .polling import monotonic, poll

_MARK: Final = "cut-off"
_CLOSING_SECONDS_MAX: Final = 30


def connect(layout: ClusterLayout, specs: Sequence[NodeSpec]) -> None:
    """Lets nodes that are about to start, or that were cut off, find the others, and be found by them.

    :raises ClusterStateError: others may enter the directory
    """
    shared = layout.network.socket_dir
    if shared is None:
        return
    try:
        make_private(shared)
        for process in dict.fromkeys(node.process for node in layout.nodes):
            make_private(directory_of(shared, process))
    except SocketDirectoryError as error:
        raise ClusterStateError(str(error)) from error
    for node in layout.nodes:
        own = directory_of(shared, node.process)
        if own != shared and any(spec.process == node.process for spec in specs):
            (own / _MARK).unlink(missing_ok=True)
            _link(shared / str(node.port), f"{node.process}/{node.port}")
    _link_all(layout, shared)


def cut_off(layout: ClusterLayout, spec: NodeSpec, identity: ProcessIdentity) -> None:
    """Separates the process of a node from those of all others, and returns when its connections to them are closed.

    :raises NodeStateError: it cannot be cut off, or does not respond
    """
    shared = layout.network.socket_dir
    own = None if shared is None else directory_of(shared, spec.process)
    if shared is None or own is None or own == shared or not own.is_dir():
        raise NodeStateError(
            f"{spec.process} cannot be cut off, because it has no directory of its own for sockets. Nodes that use "
            "TCP have none, nor do those whose path is very long"
        )
    if not any(_listens(own / str(node.port)) for node in layout.in_process_of(spec)):
        raise NodeStateError(f"{spec.process} cannot be cut off, because it is still starting")
    (own / _MARK).touch()
    _link_all(layout, shared)
    _close_connections(spec, identity, own / CLOSING_FILE)


def _close_connections(spec: NodeSpec, identity: ProcessIdentity, closing_file: Path) -> None:
    """Tells the node to close its connections, and waits for it. Until then, it could still replicate records."""

    def are_closed() -> bool:
        return not closing_file.exists() or identity.state() is ProcessState.DOWN

    closing_file.touch()
    identity.send(signal.SIGUSR2)
    if not poll(are_closed, deadline=monotonic() + _CLOSING_SECONDS_MAX):
        raise NodeStateError(f"{spec.process} does not respond, and may still have connections; restart it")


def is_cut_off(layout: ClusterLayout, spec: NodeSpec) -> bool:
    """Returns True from `cut_off` to `connect`."""
    shared = layout.network.socket_dir
    return shared is not None and (shared / spec.process / _MARK).exists()


def remove_sockets(network: NodeNetwork) -> None:
    """Removes the sockets of a cluster that is down, and nothing else."""
    from ...faults.messages import ADVANCES_FILE  # imported here, so that no start waits for it

    socket_dir = network.socket_dir
    if socket_dir is None or not socket_dir.is_dir():
        return
    for folder in (*(path for path in socket_dir.iterdir() if path.is_dir() and not path.is_symlink()), socket_dir):
        with contextlib.suppress(OSError):  # it has other files, or another process removes it at the same time
            for path in folder.iterdir():
                is_own_file = path.name in (_MARK, CLOSING_FILE) or path.name.startswith(ADVANCES_FILE)
                if path.is_socket() or path.is_symlink() or is_own_file:
                    path.unlink()
            folder.rmdir()


def _link_all(layout: ClusterLayout, shared: Path) -> None:
    """Gives each process a link to the sockets of each other one, unless one of the two is cut off."""
    processes = dict.fromkeys(node.process for node in layout.nodes)
    apart = {process for process in processes if (shared / process / _MARK).exists()}
    for process in processes:
        own = directory_of(shared, process)
        for node in layout.nodes:
            if node.process == process or own == shared:
                continue
            if apart.isdisjoint((process, node.process)):
                _link(own / str(node.port), f"../{node.port}")
            else:
                (own / str(node.port)).unlink(missing_ok=True)


def _link(path: Path, target: str) -> None:
    """Makes a symbolic link, in place of whatever is there."""
    if path.is_symlink() and os.readlink(path) == target:
        return
    path.unlink(missing_ok=True)
    with contextlib.suppress(FileExistsError):  # another thread starts a node at the same time
        path.symlink_to(target)


def _listens(path: Path) -> bool:
    """Returns True if the node listens. Only then does it handle SIGUSR2, which would otherwise end it."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        return probe.connect_ex(str(path)) in (0, errno.EAGAIN)
