"""A gRPC channel that uses new certificates and addresses without being opened again by those who hold it.

gRPC's own channels keep the certificate with which they were opened, and fail to reconnect once it has expired. Here,
calls that begin after the certificates have changed go through a new connection. Calls that are under way, such as
streams that last for months, stay on theirs until they end.

While a container restarts, its name does not exist. gRPC then looks it up less and less often, in the end every two
minutes, and has no option for that. So a channel to a name is replaced when it has been failing for half a second.
It is also replaced when it has lost its connection. gRPC looks the name up at that moment, and would try that address
at the next call, however late. If a pod has moved in between, nothing answers there, and the call waits for seconds.
While the name servers are down, a channel between nodes connects to the last known address (known_addresses.py).

If the two sides refuse each other's certificates, the log says so: callers only see that nobody can be reached.
"""

import asyncio
import ipaddress
import logging
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self, override

import grpc
import grpc.aio

from ..base.background import start_task
from .tls.certificates import Certificates, TlsStores

if TYPE_CHECKING:
    from .known_addresses import KnownAddresses
    from .tls.server_identities import ServerIdentities, ServerIdentity

logger = logging.getLogger(__name__)

_LOG_INTERVAL_S: Final = 60.0
_FAILING_SECONDS_MAX: Final = 0.5
_SIGNS: Final = ("handshake", "verification", "socket closed")
"""In gRPC's words for a connection that failed because of certificates. A server that refuses one just closes, but
only after the client has finished its part of the handshake."""
_SERVER_GONE: Final = (
    "stream removed",
    "endpoint closing",
    "handshake read failed",
    "handshake write failed",
    "handshaker shutdown",
    "handshake timed out",
)
"""gRPC's words for a working connection that broke, or for a handshake that got no answer."""

type Open = Callable[[TlsStores | None, str | None], grpc.aio.Channel]
"""Opens a channel with these certificates. The second argument is a target to connect to in place of the name."""


def can_move(target: str) -> bool:
    """Returns whether a gRPC target has a host name, whose address may change."""
    host = target.rpartition(":")[0].strip("[]")
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return host not in ("localhost", "unix")
    return False


def is_about_certificates(reason: str) -> bool:
    """Returns whether gRPC's reason for a failed connection may mean that one side does not trust the other."""
    words = reason.lower()
    is_server_gone = any(sign in words for sign in _SERVER_GONE)
    return not is_server_gone and any(sign in words for sign in _SIGNS)


class _Connection:
    """A channel with the certificates of one time."""

    def __init__(
        self, stores: TlsStores | None, server: ServerIdentity | None, fallback: str | None, channel: grpc.aio.Channel
    ) -> None:
        self.stores = stores
        self.server = server
        self.fallback = fallback  # the addresses to which it connects; None if gRPC looks the name up
        self.channel = channel
        self.calls = 0
        self.is_old = False
        self.was_used = False  # a call on it has ended
        self.failing_since_s: float | None = None  # when the first call failed for lack of a connection

    def is_disconnected(self) -> bool:
        """Returns whether it has lost its connection, and has not tried to connect since."""
        return self.was_used and self.channel.get_state() is grpc.ChannelConnectivity.IDLE

    def is_ready(self) -> bool:
        return self.channel.get_state() is grpc.ChannelConnectivity.READY

    def keeps_failing(self) -> bool:
        """Returns whether it has been unable to connect for a while. A first attempt may take as long as it needs."""
        if self.failing_since_s is None:
            return False
        if self.channel.get_state() is not grpc.ChannelConnectivity.TRANSIENT_FAILURE:
            self.failing_since_s = None
            return False
        return asyncio.get_running_loop().time() - self.failing_since_s >= _FAILING_SECONDS_MAX


class RenewedChannel(grpc.aio.Channel):
    """Lives on one event loop."""

    def __init__(
        self,
        target: str,
        certificates: Certificates | None,
        open_channel: Open,
        servers: ServerIdentities | None = None,
        addresses: KnownAddresses | None = None,
    ) -> None:
        """Creates the channel.

        With `servers`, it also opens a new connection when the server has another certificate. With `addresses`, it
        does not depend on the name servers.
        """
        self._servers = servers
        self._addresses = addresses
        self._target = target
        self._can_move = can_move(target)
        self._next_log_s = 0.0
        self._certificates = certificates
        self._open = open_channel
        self._old: set[_Connection] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False
        self._newest = self._connect(self._stores(), self._server())

    def _connect(self, stores: TlsStores | None, server: ServerIdentity | None) -> _Connection:
        if self._addresses is not None:
            self._addresses.look_up()
        fallback = self._fallback()
        return _Connection(stores, server, fallback, self._open(stores, fallback))

    def _fallback(self) -> str | None:
        return None if self._addresses is None else self._addresses.fallback(self._target.rpartition(":")[2])

    def _stores(self) -> TlsStores | None:
        return None if self._certificates is None else self._certificates.current

    def _server(self) -> ServerIdentity | None:
        return None if self._servers is None else self._servers.of(self._target)

    def newest(self) -> _Connection:
        """Returns the connection for a call that begins now."""
        before = self._newest
        if self._is_closed:
            return before
        stores = self._stores()
        server = self._server()
        has_old_certificates = stores is not before.stores or server != before.server
        may_have_old_address = self._can_move and (before.is_disconnected() or before.keeps_failing())
        has_wrong_target = before.fallback != self._fallback() and not before.is_ready()
        if has_old_certificates or may_have_old_address or has_wrong_target:
            self._newest = self._connect(stores, server)
            before.is_old = True
            self._old.add(before)
            self._close_if_idle(before)
        return self._newest

    def started(self, connection: _Connection, call: Any) -> None:
        """Keeps a connection open until its calls have ended."""
        connection.calls += 1
        call.add_done_callback(lambda _: self._ended(connection, call))

    def _ended(self, connection: _Connection, call: Any) -> None:
        connection.calls -= 1
        connection.was_used = True
        self._close_if_idle(connection)
        if self._is_closed or connection.is_old:
            return
        if connection.channel.get_state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
            if connection.failing_since_s is None:
                connection.failing_since_s = asyncio.get_running_loop().time()
            if self._certificates is None:
                return
            if self._servers is not None:
                self._servers.doubt(self._target)
                if connection.server is None or connection.server.name is None:  # no authority is to blame
                    return
            self._start(self._log_failure(call))

    async def _log_failure(self, call: Any) -> None:
        """Logs why the connection failed, if that is about certificates."""
        now_s = asyncio.get_running_loop().time()
        reason = await call.details() or ""
        if now_s >= self._next_log_s and is_about_certificates(reason):
            self._next_log_s = now_s + _LOG_INTERVAL_S
            logger.warning(
                "tls_connection_failed address=%s reason=%s; does each side trust the "
                "authority of the other's certificate?",
                self._target,
                reason,
            )

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = start_task(work, name="channel-upkeep")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _close_if_idle(self, connection: _Connection) -> None:
        if connection.is_old and not connection.calls and connection in self._old:
            self._old.discard(connection)
            self._start(connection.channel.close())

    @override
    async def close(self, grace: float | None = None) -> None:
        """Ends all calls."""
        self._is_closed = True
        old, self._old = self._old, set()
        await asyncio.gather(*(connection.channel.close(grace) for connection in (*old, self._newest)), *self._tasks)

    @override
    async def __aenter__(self) -> Self:
        if self._servers is not None:
            await self._servers.refresh(self._target)
        return self

    @override
    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc_val: BaseException | None, exc_tb: TracebackType | None
    ) -> None:
        await self.close()

    @override
    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        return self.newest().channel.get_state(try_to_connect)

    @override
    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        await self._newest.channel.wait_for_state_change(last_observed_state)

    @override
    async def channel_ready(self) -> None:
        await self.newest().channel.channel_ready()

    @override
    def unary_unary(self, *arguments: Any, **options: Any) -> Any:
        return _Method(self, "unary_unary", arguments, options)

    @override
    def unary_stream(self, *arguments: Any, **options: Any) -> Any:
        return _Method(self, "unary_stream", arguments, options)

    @override
    def stream_unary(self, *arguments: Any, **options: Any) -> Any:
        return _Method(self, "stream_unary", arguments, options)

    @override
    def stream_stream(self, *arguments: Any, **options: Any) -> Any:
        return _Method(self, "stream_stream", arguments, options)


class _Method:
    """The callable that a stub invokes."""

    def __init__(self, owner: RenewedChannel, kind: str, arguments: tuple[Any, ...], options: dict[str, Any]) -> None:
        self._owner = owner
        self._kind = kind
        self._arguments = arguments
        self._options = options
        self._connection: _Connection | None = None
        self._method: Callable[..., Any]  # of that connection

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        connection = self._owner.newest()
        if connection is not self._connection:
            self._method = getattr(connection.channel, self._kind)(*self._arguments, **self._options)
            self._connection = connection
        call = self._method(*arguments, **options)
        self._owner.started(connection, call)
        return call
