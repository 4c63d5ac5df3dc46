"""Accepts HTTP and HTTPS connections, bounds their number and their time, and lets uvicorn speak the protocol.

uvicorn's own server would not do. It has no time limit for a request that arrives slowly, does not count connections
during their TLS handshake, cannot exchange certificates, and does not tell the application the client's certificate.
"""

import asyncio
import logging
import socket
from functools import partial
from typing import Any, Final, override

import uvicorn
from starlette.types import ASGIApp, Receive, Scope, Send

from ..base.background import keep_running, start_task
from ..node.process.bounded_log import BoundedLog, BoundedRecords
from ..node.process.held_port import hold_port, release_port
from ..node.settings.node_config import Address
from ..transport.cancellation import end_tasks
from ..transport.http_limits import HttpConnection, HttpLimits
from ..transport.node_identity import node_names
from ..transport.tls.certificates import Certificates
from ..transport.tls.ssl_contexts import ServerContexts
from ..transport.uvicorn_names import H11Protocol, ServerState
from .middleware import CERTIFICATE
from .settings import Listener, RegistrySettings

logger = logging.getLogger(__name__)

HEAD_BYTES_MAX: Final = 32 * 1024
FIRST_REQUEST_S_MAX: Final = 10.0
"""The time limit for the TLS handshake and the headers of the first request."""
REQUEST_S_MAX: Final = 60.0
"""The time limit from the headers of a request to its response, and for each further piece of that."""
IDLE_S_MAX: Final = 120.0
"""The time a client has to read a response and send the headers of its next request."""
STOP_S_MAX: Final = 5.0
_BACKLOG: Final = 1024
_ACCEPT_PAUSE_S: Final = 0.1
_UVICORN_LOGGER: Final = "uvicorn.error"


class Connection:
    """One client's connection. It lasts until it is closed, or its deadline has passed."""

    def __init__(self, host: str, limits: HttpLimits) -> None:
        self.host = host
        self.counted = HttpConnection(limits, host, self.end)
        self.is_over = asyncio.Event()
        self.deadline = asyncio.timeout(FIRST_REQUEST_S_MAX)

    def allow(self, seconds: float) -> None:
        """Sets the deadline."""
        if not self.is_over.is_set() and not self.deadline.expired():
            self.deadline.reschedule(asyncio.get_running_loop().time() + seconds)

    def end(self) -> None:
        self.allow(0)
        self.is_over.set()


class _Protocol(H11Protocol):
    def __init__(self, config: uvicorn.Config, state: ServerState, connection: Connection) -> None:
        super().__init__(config, state, {})
        self._connection = connection
        self.is_lost = False

    @override
    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        connection = self._connection
        limited_app = connection.counted.limited(self.app, transport, partial(connection.allow, REQUEST_S_MAX))
        self.app = partial(_serve_request, connection, transport, limited_app)

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        self.is_lost = True
        super().connection_lost(exc)
        self._connection.counted.closed()
        self._connection.is_over.set()


async def _serve_request(
    connection: Connection, transport: asyncio.Transport, app: ASGIApp, scope: Scope, receive: Receive, send: Send
) -> None:
    """Serves one request. As a method of the protocol, which holds it, this would be a reference cycle."""
    tls = transport.get_extra_info("ssl_object")
    scope[CERTIFICATE] = None if tls is None else tls.getpeercert(binary_form=True)
    connection.allow(REQUEST_S_MAX)
    try:
        await app(scope, receive, send)
    finally:
        connection.allow(IDLE_S_MAX)


class Listeners:
    """All ports of the API. They are held from the start, and refuse connections until `serve` is called."""

    def __init__(self, settings: RegistrySettings) -> None:
        """Loads the certificates, without opening a port yet.

        :raises KafkaConfigurationError: the certificates cannot be used
        """
        self.urls: list[Listener] = []  # with the actual ports
        self.limits: Final = HttpLimits(settings.connections_max)
        self._settings = settings
        tls = settings.tls
        self._contexts = None if tls is None else ServerContexts(tls.open(), tls.client_auth, tls.configure)
        if self._contexts is not None:
            _warn_of_node_certificate(self._contexts.certificates)
        self._sockets: dict[socket.socket, Listener] = {}
        self._state = ServerState()
        self._accepting: list[asyncio.Task[None]] = []
        self._serving: set[asyncio.Task[None]] = set()
        self._log = BoundedLog(logger)

    def hold(self) -> None:
        """Reserves the port of each listener.

        :raises OSError: a port cannot be used; says what to do
        """
        for listener in self._settings.listeners:
            try:
                held = hold_port(*listener.address)
            except OSError as error:
                raise _cannot_listen(listener, error) from error
            self.urls.append(Listener(listener.scheme, Address(listener.address.host, held[0].getsockname()[1])))
            self._sockets |= dict.fromkeys(held, self.urls[-1])

    def serve(self, app: ASGIApp) -> None:
        """Starts to serve the application on all listeners.

        :raises OSError: another program has taken a port
        """
        config = uvicorn.Config(
            app,
            interface="asgi3",
            http="h11",
            ws="none",
            lifespan="off",
            log_config=None,
            access_log=False,
            proxy_headers=bool(self._settings.proxies),
            forwarded_allow_ips=list(self._settings.proxies),
            timeout_keep_alive=int(IDLE_S_MAX),
            h11_max_incomplete_event_size=HEAD_BYTES_MAX,
        )
        logging.getLogger(_UVICORN_LOGGER).addFilter(BoundedRecords(_UVICORN_LOGGER))
        for held, listener in self._sockets.items():
            try:
                held.listen(_BACKLOG)
            except OSError as error:
                raise _cannot_listen(listener, error) from error
            held.setblocking(False)
            self._accepting.append(keep_running(partial(self._accept, held, listener, config), name="accept"))

    async def stop(self) -> None:
        """Refuses new connections, gives the requests under way some seconds, and closes all connections."""
        await end_tasks(*self._accepting)
        release_port(list(self._sockets))
        for protocol in tuple(self._state.connections):
            protocol.shutdown()
        if self._state.tasks:
            await asyncio.wait(self._state.tasks, timeout=STOP_S_MAX)
        await end_tasks(*self._state.tasks, *self._serving)

    async def _accept(self, held: socket.socket, listener: Listener, config: uvicorn.Config) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                accepted, address = await loop.sock_accept(held)
            except OSError as error:
                self._log.warning("registry_accept_failed error=%s", error)
                await asyncio.sleep(_ACCEPT_PAUSE_S)
                continue
            connection = Connection(address[0], self.limits)
            protocol = _Protocol(config, self._state, connection)
            task = start_task(self._run(connection, protocol, accepted, listener), name="connection")
            self._serving.add(task)
            task.add_done_callback(self._serving.discard)
            await asyncio.sleep(0)  # lets the task count its connection, however many more are waiting

    async def _run(self, connection: Connection, protocol: _Protocol, accepted: socket.socket, at: Listener) -> None:
        context = self._contexts.newest() if self._contexts is not None and at.scheme == "https" else None
        transport: Any = None
        try:
            async with connection.deadline:
                connection.counted.opened()
                accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                loop = asyncio.get_running_loop()
                transport, _ = await loop.connect_accepted_socket(lambda: protocol, accepted, ssl=context)
                await connection.is_over.wait()
        except TimeoutError:
            pass
        except OSError as error:
            self._log.info("registry_connection_failed address=%s error=%r", connection.host, error)
        finally:
            connection.is_over.set()
            connection.counted.closed()
            if transport is None:
                accepted.close()
            elif not protocol.is_lost:  # asyncio's `abort` fails after a close that had data left to send
                transport.abort()  # `close` would keep the socket until the client has read everything


def _cannot_listen(listener: Listener, error: OSError) -> OSError:
    return OSError(
        f"cannot listen on {listener}: {error.strerror or error}; free the port, or choose another one with --port or "
        "in `listeners`"
    )


def _warn_of_node_certificate(certificates: Certificates) -> None:
    key_store = certificates.current.key_store
    if key_store is not None and node_names(key_store.names.uris):
        logger.warning(
            "registry_has_node_certificate reason=whoever breaks into the registry can act as a node and read every "
            "record; give it a certificate of its own with `klamm certs server registry HOST`"
        )
