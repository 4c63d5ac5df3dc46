"""A TCP relay: a port that stays the same, in front of brokers or a registry whose ports may not exist yet.

Clients use it only to find the brokers, and then connect to them directly. It needs real threads and the GIL, so the
relays for a suite run outside its process: in `klamm run`, or in the host process of pytest (`lazy_cluster.py`). Only
a registry that the test's process has yet to start has its relay there, because no other process can start it.
"""

import contextlib
import socket
import threading
from collections.abc import Callable, Sequence
from typing import Final

from ..deploy.machine.ports import PortReservation

HOST: Final = "127.0.0.1"
_IPV6_HOST: Final = "::1"
_CHUNK_BYTES: Final = 64 * 1024


class Relay:
    """Passes each connection on to a broker."""

    def __init__(self, ports: Callable[[], Sequence[int]], port: int = 0) -> None:
        """Begins to listen.

        `ports` is called for each connection, and may be slow. The connection goes to the first port that accepts it.

        A fixed `port` is served at both addresses of "localhost", so that no client reaches another program there.

        :raises DeployError: the fixed port is in use, or needs root permissions
        """
        self._ports = ports
        self._is_closed = False
        listeners = [
            socket.create_server((host, port), family=socket.AF_INET6 if host == _IPV6_HOST else socket.AF_INET)
            for host in (_free_hosts(port) if port else [HOST])
        ]
        self.port: int = listeners[0].getsockname()[1]
        self.address = f"{HOST}:{self.port}"
        self._accepting = {listener: _start(self._accept, listener) for listener in listeners}

    def close(self) -> None:
        """Stops listening. Connections end with their brokers."""
        self._is_closed = True
        for listener, thread in self._accepting.items():
            with listener, contextlib.suppress(OSError):  # only a connection wakes `accept` on every system
                socket.create_connection(listener.getsockname()[:2], timeout=1).close()
                thread.join(1)

    def _accept(self, listener: socket.socket) -> None:
        while True:
            try:
                listener.settimeout(None)
                client, _ = listener.accept()
            except ConnectionError:  # the client has left already
                continue
            except OSError:
                return
            if self._is_closed:
                client.close()
                return
            _start(self._serve, client)

    def _serve(self, client: socket.socket) -> None:
        with client:
            for port in self._ports():
                try:
                    broker = socket.create_connection((HOST, port))
                except OSError:
                    continue
                with broker:
                    broker.settimeout(None)  # in place of the default that a program may have set
                    client.settimeout(None)
                    responses = _start(_copy, broker, client)
                    _copy(client, broker)
                    responses.join()
                return


def _free_hosts(port: int) -> list[str]:
    """Returns the addresses of "localhost".

    :raises DeployError: the port is not free at one of them
    """
    PortReservation(HOST, port).close()
    try:
        PortReservation(_IPV6_HOST, port).close()
    except OSError:  # this machine has no IPv6
        return [HOST]
    return [HOST, _IPV6_HOST]


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while chunk := source.recv(_CHUNK_BYTES):
            target.sendall(chunk)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def _start(work: Callable[..., None], *arguments: socket.socket) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, name="klamm-testing-relay", daemon=True)
    thread.start()
    return thread
