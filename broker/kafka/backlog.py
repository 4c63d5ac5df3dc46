"""Accepts the connections that wait in the kernel while the broker is busy.

uvloop 0.24.0 accepts one connection in each turn of its event loop, whatever the backlog is. A turn of a busy
broker takes 50 ms, so the last of 400 clients would wait for 20 seconds. Accepting all at once would instead let a
flood of connections stop the clients that have one. So the longer the last turn was, the more are accepted.
"""

import asyncio
import socket
from collections.abc import Callable, Iterator
from typing import Final

from ...base.background import start_task

TOGETHER_MAX: Final = 32
_SHORT_TURN_SECONDS: Final = 0.002
"""After such a turn, one connection is enough. More would make the next turn longer, and so again ask for more."""
_PLAIN_PER_SECOND: Final = 1_000
"""A new connection takes about 0.2 ms."""


class Backlog:
    """The waiting connections of one listening socket, which must not block."""

    def __init__(self, listening: socket.socket, per_second: int) -> None:
        """Creates the backlog. `per_second` is how many connections a busy broker accepts besides one in each turn."""
        self._socket = listening
        self._per_second = per_second
        self._now = asyncio.get_running_loop().time
        self._taken_at = self._now()

    def take(self) -> Iterator[tuple[socket.socket, str]]:
        """Yields more connections with their hosts. Call it when the event loop has accepted one."""
        before, self._taken_at = self._taken_at, self._now()
        beyond_short = self._taken_at - before - _SHORT_TURN_SECONDS
        for _ in range(min(int(beyond_short * self._per_second), TOGETHER_MAX)):
            try:
                accepted, address = self._socket.accept()
            except OSError:  # none is waiting; any other error comes again at the event loop's next accept
                return
            yield accepted, address[0]


class PlainAcceptor:
    """Serves one listening socket without TLS, from `start` until `close`."""

    def __init__(self, listening: socket.socket, new_connection: Callable[[], asyncio.BaseProtocol]) -> None:
        self._socket = listening
        self._new_connection = new_connection
        self._loop = asyncio.get_running_loop()
        self._backlog = Backlog(listening, _PLAIN_PER_SECOND)
        self._connecting: set[asyncio.Task[None]] = set()
        self._is_closed = False
        self._server: asyncio.AbstractServer

    async def start(self, backlog: int) -> None:
        """Begins to accept connections. `backlog` is how many connections may wait in the kernel."""
        self._server = await self._loop.create_server(self._accepted, sock=self._socket, backlog=backlog)

    def close(self) -> None:
        """Accepts no more."""
        self._server.close()
        self._is_closed = True  # tasks are not cancelled: uvloop would not report the end of their connections

    def _accepted(self) -> asyncio.BaseProtocol:
        for accepted, _ in self._backlog.take():
            task = start_task(self._connect(accepted), name="kafka-connect")
            self._connecting.add(task)
            task.add_done_callback(self._connecting.discard)
        return self._new_connection()

    async def _connect(self, accepted: socket.socket) -> None:
        if self._is_closed:
            accepted.close()
            return
        try:
            await self._loop.connect_accepted_socket(self._new_connection, accepted)
        except OSError:  # the client is gone
            accepted.close()
