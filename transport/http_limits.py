"""Limits what the clients of the registry and of the console can make them hold: connections, bodies and responses."""

import asyncio
import time
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final, override

from starlette.requests import ClientDisconnect
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ..base.budget import Budget
from .uvicorn_names import H11Protocol

CLIENT: Final = "klamm.client"
"""The ASGI scope key that identifies the client: its user, or else its address. Limits apply per client."""
EXCHANGE: Final = "klamm.exchange"
"""The ASGI scope key of the request's `Exchange`."""
BYTES_MAX: Final = 128 * 1024 * 1024
"""For all bodies of requests, and again for all responses."""
PIECE_BYTES: Final = 64 * 1024
"""A response is written in such pieces, each when the client has taken the last. A transport with TLS would otherwise
encrypt all of it at once, and not say how much still waits."""


class HttpLimits:
    """The budgets of one server."""

    def __init__(self, connections_max: int) -> None:
        abort = HttpConnection.abort
        self.connections = Budget(
            "http_connections", connections_max, factor=9, close=abort, order=attrgetter("is_busy")
        )
        self.requests = Budget("http_requests", BYTES_MAX, close=abort)
        self.responses = Budget("http_responses", BYTES_MAX, close=abort, order=attrgetter("read_at"))

    def protocol(self) -> type[asyncio.Protocol]:
        """Returns a protocol class with these limits, for the option `http` of uvicorn's own server."""
        limits = self

        class LimitedProtocol(H11Protocol):
            @override
            def connection_made(self, transport: Any) -> None:
                super().connection_made(transport)
                self._counted = HttpConnection(limits, self.client[0] if self.client else "", transport.abort)
                self.app = self._counted.limited(self.app, transport)
                self._counted.opened()

            @override
            def connection_lost(self, exc: Exception | None) -> None:
                super().connection_lost(exc)
                self._counted.closed()

        return LimitedProtocol


class HttpConnection:
    """It counts for its address until a request has shown who the user is."""

    def __init__(self, limits: HttpLimits, host: str, close: Callable[[], None]) -> None:
        self.limits: Final = limits
        self.user = host
        self.is_busy = False
        self.is_closed = False
        self.read_at = 0.0  # when the client last took a piece of a response
        self._close: Callable[[], None] | None = close

    def opened(self) -> None:
        """Counts the connection. If there are too many, the user with the most loses one, preferably an idle one."""
        was_busy, self.is_busy = self.is_busy, True  # a newcomer is the last to go
        self.limits.connections.set(self, self.user, 1)
        self.limits.connections.shed()
        self.is_busy = was_busy

    def closed(self) -> None:
        self.is_closed = True
        self._close = None  # its owner refers to this object
        self.limits.connections.release(self)

    def abort(self, reason: str = "") -> None:
        close = self._close
        self.closed()
        if close is not None:
            close()

    def limited(
        self, app: ASGIApp, transport: asyncio.Transport, on_read: Callable[[], None] = lambda: None
    ) -> ASGIApp:
        """Returns the application with the limits of this connection. `on_read` is called when the client has taken a
        piece of a large response.
        """
        transport.set_write_buffer_limits(high=PIECE_BYTES)

        async def serve(scope: Scope, receive: Receive, send: Send) -> None:
            exchange = scope[EXCHANGE] = Exchange(self, transport, scope, receive, send, on_read)
            self.is_busy = True
            try:
                await app(scope, exchange.receive, exchange.send)
            except ClientDisconnect:  # in the middle of a body; uvicorn would log a traceback for each
                pass
            finally:
                self.is_busy = False
                del scope[EXCHANGE]  # a cycle would keep the response until the next garbage collection
                exchange.end()

        return serve


class Exchange:
    """A request and its response. What it takes counts until its handler ends, even if the client has left."""

    def __init__(
        self,
        connection: HttpConnection,
        transport: asyncio.Transport,
        scope: Scope,
        receive: Receive,
        send: Send,
        on_read: Callable[[], None],
    ) -> None:
        self._on_read = on_read
        self.connection: Final = connection
        self.transport: Final = transport
        self._scope = scope
        self._receive = receive
        self._send = send
        self._taken: list[tuple[Budget[HttpConnection], int]] = []

    def take(self, budget: Budget[HttpConnection], amount: int) -> bool:
        """Takes something from a budget for the rest of the request. False if it exceeds the user's share."""
        if not budget.take(self.connection, self._user(), amount):
            return False
        self._taken.append((budget, amount))
        return True

    def end(self) -> None:
        for budget, amount in self._taken:
            budget.add(self.connection, self.connection.user, -amount)

    async def receive(self) -> Message:
        self._user()
        message = await self._receive()
        size = len(message.get("body", b""))
        if size and not self.take(self.connection.limits.requests, size):
            self.connection.abort()
            return await self._disconnect()
        return message

    async def send(self, message: Message) -> None:
        connection = self.connection
        body = message.get("body", b"")
        user = self._user()
        if len(body) <= PIECE_BYTES and not connection.is_closed:
            await self._send(message)
            return
        responses = connection.limits.responses
        connection.read_at = time.monotonic()
        responses.set(connection, user, min(len(body), responses.limit // 4))  # any one response may be sent
        responses.shed()
        try:
            for start in range(0, max(len(body), 1), PIECE_BYTES):
                if connection.is_closed:
                    await self._disconnect()
                    return
                more = message.get("more_body", False) or start + PIECE_BYTES < len(body)
                await self._send({**message, "body": body[start : start + PIECE_BYTES], "more_body": more})
                connection.read_at = time.monotonic()
                self._on_read()
        finally:
            responses.release(connection)

    async def _disconnect(self) -> Message:
        """Waits until uvicorn knows that the connection is closed. It would log a response that is missing before."""
        while (message := await self._receive())["type"] != "http.disconnect":
            pass
        return message

    def _user(self) -> str:
        connection = self.connection
        user: str = self._scope.get(CLIENT, connection.user)
        if user != connection.user and not connection.is_closed:
            connection.user = user
            connection.opened()
        return connection.user
