"""A small HTTP server with three fixed pages, for Prometheus, container platforms and people.

    /metrics    all metrics of the node, or with ?name[]=... only those with this name; it can be repeated
    /healthz    200 while the event loop answers, whatever the cluster's state is
    /readyz     200 if the node serves clients, else 503 and what is missing

It reads one request per connection and closes it. The metrics name topics and groups, so by default only this machine
reaches it, and `metrics_access.py` may ask for a token.

A new connection is always accepted. Otherwise idle ones could make the health checks fail and the node be restarted.
"""

import asyncio
import logging
import re
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final, NamedTuple, Protocol
from urllib.parse import parse_qs

from ..process.held_port import hold_port, release_port
from ..process.time_slice import TimeSlice
from ..settings.node_config import Address
from .metrics import CONTENT_TYPE, Family, text_of
from .metrics_access import OPEN_METRICS, MetricsAccess

logger = logging.getLogger(__name__)

REQUEST_BYTES_MAX: Final = 8 * 1024
REQUEST_SECONDS_MAX: Final = 5.0
RESPONSE_SECONDS_MAX: Final = 30.0
CONNECTIONS_MAX: Final = 32
"""Beyond that, the address with the most connections loses one: a silent one if it has any, and the oldest."""
_CHUNK_BYTES: Final = 64 * 1024
_PLAIN: Final = "text/plain; charset=utf-8"
_HOST_HEADER: Final = re.compile(r"\r\nhost:[ \t]*(\[[^]]*\]|[^:\s]*)", re.IGNORECASE)
_BEARER_HEADER: Final = re.compile(r"\r\nauthorization:[ \t]*bearer +([^\r]*)", re.IGNORECASE)
_LOCAL_HOST: Final = re.compile(r"[^.]*|[0-9.]+|\[.*\]|.*\.(localhost|internal|local|svc|[^._]*_[^.]*)\.?")
"""Addresses, and names that no web site can own, such as those of services in Kubernetes and in a compose network."""


class Monitored(Protocol):
    """The source of a node's metrics and readiness. Both methods may be called before the node has started."""

    def metrics(self) -> Iterable[Family]:
        """Returns all metrics. The event loop runs other tasks while it iterates."""

    def not_ready(self) -> str | None:
        """Returns the reason why the node cannot serve clients, or None."""


class HttpListenerError(OSError):
    """The listener cannot use its address. The message says what to do."""


class _Page(NamedTuple):
    status: str
    content_type: str
    body: Iterable[str]
    headers: str = ""


@dataclass(slots=True, eq=False)
class _Connection:
    host: str
    deadline: asyncio.Timeout
    has_asked: bool = False


class HttpListener:
    """Lives on the event loop of the node."""

    def __init__(self, node: Monitored, access: MetricsAccess = OPEN_METRICS) -> None:
        self._node = node
        self._access = access
        self._server: asyncio.Server | None = None
        self._connections: list[_Connection] = []  # the oldest first
        self._loopback_name: str | None = None  # None: other machines can connect, under any name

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
        host, port = sockets[0].getsockname()[:2]
        self._loopback_name = address.host.lower() if ip_address(host).is_loopback else None
        try:
            # One socket per address family. All but the first are rare.
            self._server = await asyncio.start_server(self._serve, sock=sockets.pop(0), limit=REQUEST_BYTES_MAX)
        finally:
            release_port(sockets)
        return Address(address.host, port)

    async def stop(self) -> None:
        """Stops listening. Responses that have begun are aborted."""
        if self._server is not None:
            self._server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = _Connection((writer.get_extra_info("peername") or ("",))[0], asyncio.timeout(REQUEST_SECONDS_MAX))
        try:
            async with connection.deadline:
                self._admit(connection)
                head = await reader.readuntil(b"\r\n\r\n")
                connection.has_asked = True
                if connection in self._connections:
                    connection.deadline.reschedule(asyncio.get_running_loop().time() + RESPONSE_SECONDS_MAX)
                    writer.transport.set_write_buffer_limits(0)  # nothing is left to send when the response ends
                    await self._respond(head.decode("latin-1"), writer)
        except TimeoutError, OSError, EOFError, asyncio.LimitOverrunError:
            pass  # the client is gone, slow, or speaks something else
        except Exception:
            logger.exception("http_request_failed")
        finally:
            if connection in self._connections:
                self._connections.remove(connection)
            writer.transport.abort()  # `close` would keep the socket until the client has read everything

    def _admit(self, connection: _Connection) -> None:
        if len(self._connections) >= CONNECTIONS_MAX:
            counts = Counter(other.host for other in (*self._connections, connection))
            evicted = max(self._connections, key=lambda other: (counts[other.host], not other.has_asked))
            self._connections.remove(evicted)
            if not evicted.deadline.expired():
                evicted.deadline.reschedule(0)
        self._connections.append(connection)

    def _is_misdirected(self, head: str) -> bool:
        """Returns True if a web site may have pointed its name at this machine, to read the pages (DNS rebinding)."""
        match = _HOST_HEADER.search(head)
        return match is not None and self._loopback_name is not None and is_foreign_host(match[1], self._loopback_name)

    async def _respond(self, head: str, writer: asyncio.StreamWriter) -> None:
        method, _, rest = head.partition("\r\n")[0].partition(" ")
        target, _, version = rest.partition(" ")
        path, _, query = target.partition("?")
        if self._is_misdirected(head):
            page = _Page("421 Misdirected Request", _PLAIN, ["ask for localhost, or for the host in http.listener\n"])
        else:
            page = self._page(method, path, parse_qs(query).get("name[]"), _bearer_token(head))
        is_chunked = version == "HTTP/1.1"  # shows the client whether the response is complete
        encoding = "Transfer-Encoding: chunked\r\n" if is_chunked else ""
        writer.write(
            f"HTTP/1.1 {page.status}\r\nContent-Type: {page.content_type}\r\n{encoding}{page.headers}"
            "Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n".encode()
        )
        if method == "HEAD":
            await writer.drain()
            return
        async for chunk in _chunks(page.body):
            writer.write(b"%x\r\n%b\r\n" % (len(chunk), chunk) if is_chunked else chunk)
            await writer.drain()
        if is_chunked:
            writer.write(b"0\r\n\r\n")
        await writer.drain()

    def _page(self, method: str, path: str, names: list[str] | None, token: bytes) -> _Page:
        if method not in ("GET", "HEAD"):
            return _Page("405 Method Not Allowed", _PLAIN, ["only GET and HEAD\n"])
        if path == "/metrics" and not self._access.allows(token, names):
            advice = "send the token in this node's metrics.token.file, as Authorization: Bearer TOKEN\n"
            return _Page("401 Unauthorized", _PLAIN, [advice], 'WWW-Authenticate: Bearer realm="metrics"\r\n')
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


def _bearer_token(head: str) -> bytes:
    match = _BEARER_HEADER.search(head)
    return b"" if match is None else match[1].encode("latin-1").strip()


def is_foreign_host(host: str, *own_names: str) -> bool:
    """Returns True if a web site can own this name from a Host header, which has no port.

    `own_names` are in lower case.
    """
    return host.lower() not in own_names and not _LOCAL_HOST.fullmatch(host.lower())


async def _chunks(pieces: Iterable[str]) -> AsyncIterator[bytes]:
    """Joins the pieces to larger chunks. Other tasks run in between."""
    waiting: list[bytes] = []
    size = 0
    time_slice = TimeSlice()
    for piece in pieces:
        waiting.append(piece.encode())
        size += len(waiting[-1])
        if size >= _CHUNK_BYTES:
            yield b"".join(waiting)
            waiting.clear()
            size = 0
        await time_slice.pause()
    if waiting:
        yield b"".join(waiting)
