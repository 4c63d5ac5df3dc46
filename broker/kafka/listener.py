"""The listeners for Kafka clients: bind the ports, and make a `Connection` for each client."""

import asyncio
import itertools
import socket
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from ...cluster.image import MetadataImage
from ...node.process.held_port import hold_port, release_port
from ...node.process.memory_scale import MEMORY_SCALE
from ...proto.errors import KafkaError
from ..access.connections import OpenConnection
from ..access.long_requests import LongRequests
from ..listeners import KafkaConfig, ListenerConfig
from .backlog import PlainAcceptor
from .connection import Connection
from .connection_limits import ConnectionLimits
from .context import BrokerContext
from .framing import SHARED_BUFFER_BYTES, FrameReader
from .listener_context import ListenerContext, SaslContext
from .route import Routes, plain_routes
from .unauthenticated_limits import UnauthenticatedLimits

if TYPE_CHECKING:
    from ...node.settings.tls_keys import TlsConfig
    from ...transport.tls.certificates import Certificates
    from ...transport.tls.ssl_contexts import ServerContexts
    from ..security.sasl.config import SaslConfig
    from ..security.sasl.key_set import KeySet
    from ..security.sasl.mechanisms import Mechanisms

_SOCKET_BUFFER_BYTES: Final = 2 * 1024 * 1024
"""Linux doubles this value, which gives the size to which it would let a send buffer grow."""
_BACKLOG: Final = 1024
_DRAIN_STEP_SECONDS: Final = 0.01


class _Server(Protocol):
    def close(self) -> None: ...


class KafkaListener:
    """All listeners of one broker. Lives on one event loop. Call `bind`, then `serve`, then `stop`."""

    def __init__(self, config: KafkaConfig, routes: Callable[[int, int], Routes] = plain_routes) -> None:
        """Loads the certificates of the listeners.

        :raises KafkaConfigurationError: the certificates of a listener cannot be used.
        """
        self.limits: Final = ConnectionLimits(config)
        self.unauthenticated: Final = UnauthenticatedLimits(config.unauthenticated_per_ip_max, config.login_seconds_max)
        # A client is in one of them after the other, and must not count twice in between.
        self.handshakes: Final = UnauthenticatedLimits(config.unauthenticated_per_ip_max, config.login_seconds_max)
        self.broker: BrokerContext
        self._config = config
        self._routes = routes
        self._read_buffer = memoryview(bytearray(SHARED_BUFFER_BYTES))
        self._tls = {
            listener.name: _open_tls(listener.security.tls) for listener in config.listeners if listener.security.tls
        }
        self._sasl: dict[str, SaslContext] = {}  # once it serves
        self._sockets: dict[str, list[socket.socket]] = {}
        self._servers: list[_Server] = []
        self._ids = itertools.count(1)
        self._credentials_seen: object = None

    def bind(self) -> dict[str, int]:
        """Reserves the ports and returns them by the listeners' names, but accepts no connections yet.

        :raises KafkaError: one of them cannot be bound
        """
        for listener in self._config.listeners:
            try:
                self._sockets[listener.name] = hold_port(listener.listen.host, listener.listen.port)
            except OSError as error:
                raise _refused(listener, error) from error
        return {name: sockets[0].getsockname()[1] for name, sockets in self._sockets.items()}

    async def serve(
        self,
        broker: BrokerContext,
        *,
        is_isolated: Callable[[], bool] = lambda: False,
        long_requests: LongRequests | None = None,
    ) -> None:
        """Begins to accept connections.

        :param is_isolated: new connections are refused while this returns True.
        :param long_requests: shared with the gRPC listeners, so that a user's pause applies to both protocols.
        :raises KafkaError: another process has taken a port since `bind`.
        """
        self.broker = broker
        self.limits.start(broker.unsent_responses, long_requests or LongRequests(), is_isolated)
        for listener in self._config.listeners:
            try:
                for bound in self._sockets[listener.name]:
                    _limit_socket_buffers(bound)
                    bound.listen(_BACKLOG)  # uvloop would not report a failure
                    self._servers.append(await self._serve_at(bound, listener, broker))
            except OSError as error:
                raise _refused(listener, error) from error
            del self._sockets[listener.name]

    async def _serve_at(self, bound: socket.socket, config: ListenerConfig, broker: BrokerContext) -> _Server:
        new_connection = self._connections(config, broker)
        if config.name not in self._tls:
            acceptor = PlainAcceptor(bound, new_connection)
            await acceptor.start(_BACKLOG)
            return acceptor
        from .tls_acceptor import TlsAcceptor

        return TlsAcceptor(
            bound,
            lambda: self._tls[config.name].newest(),
            new_connection,
            self.limits,
            self.handshakes,
            self._config.timeout_factor,
        )

    def _connections(self, config: ListenerConfig, broker: BrokerContext) -> Callable[[], Connection]:
        """Makes the connections of one listener."""
        settings = config.security.sasl
        rules = config.security.principal_rules
        if settings is None:
            return partial(
                self._new_connection, ListenerContext(broker, self.limits, config.name, rules, routes=self._routes)
            )
        from .sasl_login import SaslLogin

        mechanisms = self._mechanisms(config.name, settings)
        # A listener may have several sockets.
        sasl = self._sasl.setdefault(
            config.name,
            SaslContext(settings, mechanisms, self.unauthenticated, self._config.request_bytes_max, SaslLogin),
        )
        context = ListenerContext(broker, self.limits, config.name, rules, sasl, self._routes)
        return partial(self._new_connection, context)

    def _mechanisms(self, name: str, settings: SaslConfig) -> Mechanisms:
        from ..security.sasl.credentials import Credentials
        from ..security.sasl.mechanisms import Mechanisms

        def trusted_pem() -> bytes | None:
            return self._tls[name].certificates.current.trusted_pem if name in self._tls else None

        broker = self.broker
        return Mechanisms(
            Credentials(broker.image), broker.password_checker, settings.oauth, settings.users, trusted_pem
        )

    def key_sets(self) -> list[KeySet]:
        """Returns the keys of the token issuers of all listeners."""
        return [sasl.mechanisms.key_set for sasl in self._sasl.values() if sasl.mechanisms.key_set is not None]

    def _new_connection(self, context: ListenerContext) -> Connection:
        frames = FrameReader(self._read_buffer, self._config.request_bytes_max)
        return Connection(context, frames, next(self._ids))

    def prepare(self, config: KafkaConfig, *, reads_stores: bool) -> Callable[[], None]:
        """Loads the certificates for new settings of the same listeners, in any thread. Returns what applies them.

        :raises KafkaConfigurationError: the certificates cannot be used
        """
        before = {listener.name: listener.security.tls for listener in self._config.listeners}
        changed = {
            listener.name: _open_tls(tls, self._tls[listener.name].certificates)
            for listener in config.listeners
            if (tls := listener.security.tls) is not None and (reads_stores or tls != before[listener.name])
        }
        return partial(self._reconfigure, config, changed)

    def _reconfigure(self, config: KafkaConfig, tls: Mapping[str, ServerContexts]) -> None:
        self._config = config
        for name, contexts in tls.items():
            self._tls[name].certificates.retire()
            self._tls[name] = contexts
        self.limits.reconfigure(config)
        for listener in config.listeners:
            context = self._sasl.get(listener.name)
            settings = listener.security.sasl
            if context is not None and settings is not None and settings != context.config:
                context.config = settings
                context.mechanisms = self._mechanisms(listener.name, settings)
                self._close_revoked()

    def metadata_applied(self, image: MetadataImage) -> None:
        """Closes the connections whose credentials this image has changed. Call it before another request is served.

        Apache Kafka keeps them open, so a deleted administrator can give itself a new password there.
        """
        if self._sasl and image.scram_credentials is not self._credentials_seen:
            self._credentials_seen = image.scram_credentials
            self._close_revoked()

    def _close_revoked(self) -> None:
        for connection in tuple(self.limits.connections):
            if isinstance(connection, Connection):
                connection.close_if_revoked()

    def is_connected(self, connection_id: int) -> bool:
        """Returns True while the connection is open, as far as this side knows. Looks at every connection."""
        return any(connection.connection_id == connection_id for connection in self.limits.connections)

    def open_connections(self) -> list[OpenConnection]:
        """Returns the connections of all listeners, for operators."""
        return [connection.described() for connection in self.limits.connections if isinstance(connection, Connection)]

    def connection_counts(self) -> Counter[str]:
        """Returns the number of open connections, by the listeners' names."""
        counts = Counter({listener.name: 0 for listener in self._config.listeners})
        counts.update(connection.listener_name for connection in self.limits.connections)
        return counts

    def disconnect_all(self, reason: str) -> None:
        """Closes every connection at once."""
        for connection in tuple(self.limits.connections):
            connection.abort(reason)

    async def stop(self, grace_seconds: float) -> None:
        """Accepts no more connections, waits up to `grace_seconds` for requests that have begun, and closes."""
        for sockets in self._sockets.values():
            release_port(sockets)
        for server in self._servers:
            server.close()
        limits = self.limits
        limits.stop()
        self.unauthenticated.stop()
        self.handshakes.stop()
        deadline = limits.now() + grace_seconds
        while limits.connections:
            drained = [connection.drain() for connection in tuple(limits.connections)]
            if (all(drained) and not limits.connections) or limits.now() >= deadline:
                break
            await asyncio.sleep(_DRAIN_STEP_SECONDS)
        self.disconnect_all("the broker is shutting down")
        await limits.all_closed()


def _open_tls(tls: TlsConfig, replacing: Certificates | None = None) -> ServerContexts:
    from ...transport.tls.ssl_contexts import ServerContexts

    return ServerContexts(tls.open(replacing), tls.client_auth, tls.configure)


def _limit_socket_buffers(bound: socket.socket) -> None:
    """Shrinks the kernel's buffers for the connections of a port, because cgroups of version 2 count them, too.

    Only a node with a small memory limit does this. Linux no longer adapts a buffer whose size was set, which limits
    the throughput of links with a long round trip.
    """
    if MEMORY_SCALE.is_reduced:
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            bound.setsockopt(socket.SOL_SOCKET, option, MEMORY_SCALE.of(_SOCKET_BUFFER_BYTES))


def _refused(config: ListenerConfig, error: OSError) -> KafkaError:
    return KafkaError(
        f"cannot listen on {config.listen}: {error.strerror or error}; "
        f"free the port, or choose another one in `listeners`"
    )
