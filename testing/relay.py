"""An address that exists before its cluster does, for programs that read their configuration when they are imported.

The first connection starts the cluster, so a session in which nobody connects starts none. Clients use the address only
to find the brokers, and then connect to them directly. It also stays the same when a broken cluster is replaced.
"""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable, Sequence
from typing import Final

_HOST: Final = "127.0.0.1"
_CHUNK_BYTES: Final = 64 * 1024


class Relay:
    """Passes each connection on to a broker."""

    def __init__(self, ports: Callable[[], Sequence[int]]) -> None:
        """`ports` is called for each connection, and may be slow. The connection goes to the first port that accepts
        it.
        """
        self._ports = ports
        self._listener = socket.create_server((_HOST, 0))
        self._listener.settimeout(None)
        self._port = self._listener.getsockname()[1]
        self._is_closed = False
        self.address = f"{_HOST}:{self._port}"
        self._accepting = _start(self._accept)

    def close(self) -> None:
        """Stops listening. Connections end with their brokers."""
        self._is_closed = True
        with contextlib.suppress(OSError):  # only a connection wakes `accept` on every system
            socket.create_connection((_HOST, self._port), timeout=1).close()
            self._accepting.join(1)
        self._listener.close()

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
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
                    broker = socket.create_connection((_HOST, port))
                except OSError:
                    continue
                with broker:
                    broker.settimeout(None)  # in place of the default that a program may have set
                    client.settimeout(None)
                    responses = _start(_copy, broker, client)
                    _copy(client, broker)
                    responses.join()
                return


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
