"""A small HTTP server with three fixed pages, for Prometheus, container platforms and people.

    /metrics    all metrics of the node, or with ?name[]=... only those with this name; it can be repeated
    /healthz    200 while the event loop answers, whatever the cluster's state is
    /readyz     200 if the node serves clients, else 503 and what is missing

It reads one request per connection and closes it. Whoever reaches it can read the names of topics and groups, so by
default only this machine does.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable
from typing import Final, NamedTuple, Protocol
from urllib.parse import parse_qs

from ...settings.node_config import Address
from ..held_port import hold_port, release_port
from .metrics import CONTENT_TYPE, Family, text_of

logger = logging.getLogger(__name__)

REQUEST_BYTES_MAX: Final = 8 * 1024
REQUEST_SECONDS_MAX: Final = 5.0
RESPONSE_SECONDS_MAX: Final = 30.0
CONNECTIONS_MAX: Final = 32
_CHUNK_BYTES: Final = 64 * 1024
_PLAIN: Final = "text/plain; charset=utf-8"


class Monitored(Protocol):
    """What the pages need of a node. Both may be asked before the node has started."""

    def metrics(self) -> Iterable[Family]:
        """All metrics. The event loop runs other tasks while it iterates."""

    def not_ready(self) -> str | None:
        """What keeps the node from serving clients, or None."""


class HttpListenerError(OSError):
    """The listener cannot use its address. The message says what to do."""


class _Page(NamedTuple):
    status: str
    content_type: str
    body: Iterable[str]


class HttpListener:
    """Lives on the event loop of the node."""

    def __init__(self, node: Monitored) -> None:
        self._node = node
        self._server: asyncio.Server | None = None
        self._connections = 0

    async def start(self, address: Address) -> Address:
        """Listens, and returns the address with the actual port.

        :raises HttpListenerError: it cannot
        """
        try:
            sockets = hold_port(address.host, address.port)
        except OSError as error:
            raise HttpListenerError(
                f"cannot listen on {address}: {error.strerror or error}; free the port, or choose another one in "
                "http.listener (none switches metrics off)"
            ) from error
        port: int = sockets[0].getsockname()[1]
        try:
            # One socket per address family. All but the first are rare.
            self._server = await asyncio.start_server(self._serve, sock=sockets.pop(0), limit=REQUEST_BYTES_MAX)
        finally:
            release_port(sockets)
        return Address(address.host, port)

    async def stop(self) -> None:
        """Stops listening. Responses that have begun are cut off."""
        if self._server is not None:
            self._server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            if self._connections <= CONNECTIONS_MAX:
                async with asyncio.timeout(REQUEST_SECONDS_MAX):
                    head = await reader.readuntil(b"\r\n\r\n")
                async with asyncio.timeout(RESPONSE_SECONDS_MAX):
                    await self._respond(head.split(b"\r\n", 1)[0].decode("latin-1"), writer)
        except (TimeoutError, OSError, EOFError, asyncio.LimitOverrunError):
            pass  # the client is gone, slow, or speaks something else
        except Exception:
            logger.exception("http_request_failed")
        finally:
            self._connections -= 1
            writer.close()

    async def _respond(self, request_line: str, writer: asyncio.StreamWriter) -> None:
        method, _, rest = request_line.partition(" ")
        target, _, version = rest.partition(" ")
        path, _, query = target.partition("?")
        page = self._page(method, path, parse_qs(query).get("name[]"))
        is_chunked = version == "HTTP/1.1"  # shows the client whether the response is whole
        encoding = "Transfer-Encoding: chunked\r\n" if is_chunked else ""
        writer.write(
            f"HTTP/1.1 {page.status}\r\nContent-Type: {page.content_type}\r\n{encoding}"
            "Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n".encode()
        )
        if method == "HEAD":
            return
        async for chunk in _chunks(page.body):
            writer.write(b"%x\r\n%b\r\n" % (len(chunk), chunk) if is_chunked else chunk)
            await writer.drain()
        if is_chunked:
            writer.write(b"0\r\n\r\n")
        await writer.drain()

    def _page(self, method: str, path: str, names: list[str] | None) -> _Page:
        if method not in ("GET", "HEAD"):
            return _Page("405 Method Not Allowed", _PLAIN, ["only GET and HEAD\n"])
        if path == "/metrics":
            wanted = (family for family in self._node.metrics() if names is None or family.name in names)
            return _Page("200 OK", CONTENT_TYPE, (piece for family in wanted for piece in text_of(family)))
        if path == "/healthz":
            return _Page("200 OK", _PLAIN, ["alive\n"])
        if path == "/readyz":
            missing = self._node.not_ready()
            status = "200 OK" if missing is None else "503 Service Unavailable"
            return _Page(status, _PLAIN, [missing or "ready", "\n"])
        return _Page("404 Not Found", _PLAIN, ["there are /metrics, /healthz and /readyz\n"])


async def _chunks(pieces: Iterable[str]) -> AsyncIterator[bytes]:
    """Joins the pieces to larger chunks. Other tasks run after each piece."""
    waiting: list[bytes] = []
    size = 0
    for piece in pieces:
        waiting.append(piece.encode())
        size += len(waiting[-1])
        if size >= _CHUNK_BYTES:
            yield b"".join(waiting)
            waiting.clear()
            size = 0
        await asyncio.sleep(0)
    if waiting:
        yield b"".join(waiting)
