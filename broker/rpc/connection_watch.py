"""Limits the connections at the gRPC port and the requests that are arriving there, and closes connections whose
clients do not log in.

gRPC accepts connections in its own threads, limits only their total number, and has no way to close one. So this looks
through the open files of the process, about once a second, and shuts down the sockets that must go. gRPC then sees a
client that has left.

gRPC also tells nothing about a request until it is complete. But the kernel counts the bytes that each socket has
received, and `memory_guard.py` those that have come out of gRPC. The difference is the most that gRPC can hold. It
also contains the overhead of HTTP/2 and TLS, for which clients get an allowance. A client could hide bytes in that, but
not from the memory of the process: when that has grown far beyond what the budgets count, the allowance is withdrawn.
"""

import asyncio
import errno
import logging
import os
import socket
import stat
import struct
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Final

from ...base.budget import Budget
from ...cluster.security.acls import normal_host
from ...node.process.allocator import RETURN_SECONDS
from ...node.process.bounded_log import BoundedLog
from ...node.process.open_files import grpc_connections_max
from ...node.process.time_slice import TimeSlice
from ...proto.identifiers import GRPC_MESSAGE_BYTES_MAX
from ...transport.local_sockets import open_descriptors
from ..listeners import GrpcLimits
from .client_memory import REQUEST_BYTES_MAX, GrpcConnection, GrpcMemory
from .peer import peer_address

logger = logging.getLogger(__name__)

LOOK_SECONDS: Final = 1.0
_PAUSE_FACTOR: Final = 100
"""With many open files, it looks less often, so that it takes at most a hundredth of the processor's time."""
CONNECTIONS_MAX: Final = 20_000
_CHECK_SECONDS: Final = 0.1
_CHECK_SECONDS_PER_FILE: Final = 50e-6
"""What each open file adds to the pause between two checks whether a look is urgent."""
_CHECK_SECONDS_WHILE_GROWING: Final = 0.05
_GROWTH_BYTES: Final = 16 * 1024 * 1024
UNEXPLAINED_BYTES_MAX: Final = REQUEST_BYTES_MAX * 3 // 4
_PING_BYTES_PER_SECOND: Final = 32
_TCP_INFO: Final = 0x106 if sys.platform == "darwin" else 11
"""The socket option with a connection's counters: TCP_CONNECTION_INFO on macOS, and TCP_INFO on Linux."""
_RECEIVED_BYTES: Final = struct.Struct("88xQ" if sys.platform == "darwin" else "128xQ")
"""Reads the field `tcpi_rxbytes` (macOS) or `tcpi_bytes_received` (Linux) of that option."""
_ANY_HOST: Final = ("0.0.0.0", "::")

type Address = tuple[str, int]
type SocketId = int | tuple[Address, Address]
"""Tells a socket from later ones with the same descriptor."""


@dataclass(slots=True, eq=False)
class _Connection:
    descriptor: int
    peer: Address
    since_s: float
    is_unauthenticated: bool
    received_bytes: int = 0
    likely_bytes: int = 0  # that gRPC holds, with the allowance
    possible_bytes: int = 0  # without it
    refusal: str = ""  # why it must be closed

    @property
    def host(self) -> str:
        return self.peer[0]


class ConnectionWatch:
    """Watches the connections at the gRPC ports of one broker. It lives on one event loop."""

    def __init__(self, limits: GrpcLimits, memory: GrpcMemory, *, has_logins: bool) -> None:
        self._memory = memory
        self._limits = limits
        self._has_logins = has_logins
        self._log = BoundedLog(logger)
        self._sockets: dict[SocketId, _Connection | None] = {}  # oldest first; None: it is not of this port
        self._welcome: set[str] = set()  # peers with a login since the last look
        self._why_all_expelled = ""  # until the next look
        self._file_count = 0
        self._looked_s = 0.0
        self._usual_bytes = sys.maxsize  # the memory of the process when no client hides anything
        self._closed_s = -inf  # when `arriving` last closed a connection
        self.arriving: Final = Budget("grpc_arriving", memory.requests.limit, close=_refuse)
        connections_max = min(grpc_connections_max() or CONNECTIONS_MAX, CONNECTIONS_MAX)
        self.places: Final = Budget(
            "grpc_connections", connections_max, factor=9, close=_refuse, order=lambda connection: -connection.since_s
        )
        memory.long_requests.places.append(self.places)
        self._addresses: Sequence[Address] = ()  # of the listeners, once they run
        self._without_logins: frozenset[Address] = frozenset()

    @property
    def is_needed(self) -> bool:
        """True if it must look regularly."""
        limits = self._limits
        return self._has_logins or limits.connections_per_ip_max is not None or bool(limits.per_ip_overrides)

    def reconfigure(self, limits: GrpcLimits) -> None:
        """Takes new limits. They also count for connections that are open."""
        self._limits = limits

    def logged_in(self, peer: str) -> None:
        """Notes that a call with a valid login has come from this peer, as gRPC names it. Its connection may stay."""
        self._welcome.add(peer)

    def expel_all(self, reason: str) -> None:
        """Closes all connections at the next look."""
        self._why_all_expelled = reason

    async def run(self, addresses: Sequence[Address], without_logins: Sequence[Address]) -> None:
        """Watches the listeners at `addresses` until it is cancelled. Those in `without_logins` ask for no login."""
        self._addresses = addresses
        listener: frozenset[Address] = frozenset()
        now_s = asyncio.get_running_loop().time
        due_s = now_s() + LOOK_SECONDS
        lowest = sys.maxsize
        has_grown = False
        while True:
            check_s = _CHECK_SECONDS_WHILE_GROWING if has_grown else _CHECK_SECONDS
            await asyncio.sleep(check_s + _CHECK_SECONDS_PER_FILE * self._file_count)
            try:
                resident = _resident_bytes()
                lowest = min(lowest, resident)
                self._usual_bytes = min(self._usual_bytes, resident)
                # What a closed connection has freed stays with the process for a while, and can be filled again unseen.
                has_grown = resident - lowest >= _GROWTH_BYTES or now_s() - self._closed_s < RETURN_SECONDS
                is_urgent = self._memory.expelled or self._why_all_expelled or has_grown
                if not (is_urgent or (self.is_needed and now_s() >= due_s)):
                    continue
                if not listener:
                    self._without_logins = await _all_local_addresses(without_logins)
                    listener = await _all_local_addresses(addresses)
                began_s = now_s()
                lowest = resident
                await self.look(listener, began_s, resident)
                pause_s = max(LOOK_SECONDS, _PAUSE_FACTOR * (now_s() - began_s))
                due_s = now_s() + min(pause_s, self._limits.login_seconds_max)
            except OSError as error:  # it needs a file descriptor, too
                self._log.info("grpc_connections_not_seen error=%s", error)

    async def open_peers(self) -> set[Address]:
        """Returns the addresses of all clients that are connected now.

        :raises OSError: no file descriptor is left for the search
        """
        if not self._addresses:
            return set()
        listener = await _all_local_addresses(self._addresses)
        time_slice = TimeSlice()
        peers = set()
        for descriptor in await asyncio.to_thread(open_descriptors):
            with suppress(OSError):  # it has been closed since
                socket_id = _socket_id(descriptor)
                peer = None if socket_id is None else _peer_at(descriptor, socket_id, listener)
                if socket_id is not None and peer is not None and not _has_hung_up(descriptor, socket_id):
                    peers.add(peer)
            await time_slice.pause()
        return peers

    async def look(self, listener: frozenset[Address], now_s: float, resident_bytes: int = 0) -> None:
        """Closes the listener's connections that are too many, or too late. `now_s` is the event loop's time."""
        # A client that logs in during the search may have a connection that the search misses: it counts next time.
        earlier = self._welcome
        self._welcome = set()
        known = tuple(self._memory.connections.values())
        expelled = dict(self._memory.expelled)
        try:
            await self._find_sockets(listener, now_s)
        except OSError:
            self._welcome |= earlier
            raise
        welcome = {_normal(peer_address(peer)) for peer in earlier | self._welcome}
        self._forget(known, expelled)
        self._count(now_s, resident_bytes)
        reasons = {_normal(peer_address(peer)): reason for peer, reason in expelled.items()}
        callers = {connection.address: connection for connection in known}
        for socket_id, connection, reason in self._unwanted(welcome, reasons, now_s):
            if (caller := callers.get(connection.peer)) is not None:
                caller.is_expelled = True  # so that its streams know that the client has not left
            self._log.info("grpc_connection_closed peer=%s:%d reason=%s", *connection.peer, reason)
            _shut_down(connection.descriptor, socket_id)
        self._why_all_expelled = ""

    def _forget(self, known: Iterable[GrpcConnection], expelled: Iterable[str]) -> None:
        """Forgets the connections that have ended. `known` and `expelled` are from before the search."""
        memory = self._memory
        open_now = {connection.peer for connection in self._sockets.values() if connection is not None}
        for connection in known:
            if connection.address not in open_now and not memory.calls.amount_of(connection):
                memory.connections.pop(connection.peer, None)
        for peer in expelled:
            del memory.expelled[peer]
            memory.connections.pop(peer, None)

    def _count(self, now_s: float, resident_bytes: int) -> None:
        """Counts each connection and what gRPC holds of its requests, and marks those that must go."""
        callers = {connection.address: connection for connection in self._memory.connections.values()}
        ping_bytes = int(_PING_BYTES_PER_SECOND * (now_s - self._looked_s))
        self._looked_s = now_s
        self._usual_bytes = min(self._usual_bytes, resident_bytes)
        unexplained_bytes = resident_bytes - self._memory.counted_bytes - self._usual_bytes
        is_strict = unexplained_bytes > UNEXPLAINED_BYTES_MAX
        for socket_id, connection in self._sockets.items():
            if connection is None or connection.refusal:
                continue
            caller = callers.get(connection.peer)
            self._estimate_held_bytes(connection, socket_id, caller, ping_bytes)
            user = connection.host if caller is None else caller.user
            self.arriving.set(connection, user, connection.possible_bytes if is_strict else connection.likely_bytes)
            self.places.set(connection, user, 1)
        if self.arriving.is_exceeded:
            self._closed_s = now_s
        elif is_strict and now_s - self._closed_s > 2 * RETURN_SECONDS:  # the broker itself has grown
            self._usual_bytes += unexplained_bytes
        self.arriving.shed()
        self.places.shed()

    def _estimate_held_bytes(
        self, connection: _Connection, socket_id: SocketId, caller: GrpcConnection | None, ping_bytes: int
    ) -> None:
        """Updates how much gRPC likely holds of a connection's requests, and how much it possibly holds."""
        before = connection.received_bytes
        connection.received_bytes = _received_bytes(connection, socket_id)
        change = connection.received_bytes - before
        allowance = ping_bytes if before else 0
        calls = 0
        if caller is not None:
            calls = self._memory.calls.amount_of(caller)
            change -= caller.message_bytes
            allowance += caller.overhead_bytes
            caller.message_bytes = 0
            caller.overhead_bytes = 0

        connection.likely_bytes = max(0, connection.likely_bytes + change - allowance)
        if not connection.received_bytes:  # the kernel does not count
            connection.possible_bytes = calls * GRPC_MESSAGE_BYTES_MAX
        elif calls:
            connection.possible_bytes = max(connection.likely_bytes, connection.possible_bytes + change)
        else:
            connection.possible_bytes = connection.likely_bytes

    async def _find_sockets(self, listener: frozenset[Address], now_s: float) -> None:
        time_slice = TimeSlice()
        open_now = set()
        descriptors = await asyncio.to_thread(open_descriptors)
        self._file_count = len(descriptors)
        for descriptor in descriptors:
            with suppress(OSError):  # it has been closed since
                if (socket_id := _socket_id(descriptor)) is not None:
                    if socket_id not in self._sockets:
                        peer = _peer_at(descriptor, socket_id, listener)
                        must_log_in = self._has_logins and _peer_at(descriptor, socket_id, self._without_logins) is None
                        connection = None if peer is None else _Connection(descriptor, peer, now_s, must_log_in)
                        self._sockets[socket_id] = connection
                    open_now.add(socket_id)
            await time_slice.pause()
        for socket_id in self._sockets.keys() - open_now:
            if (closed := self._sockets.pop(socket_id)) is not None:
                self.arriving.release(closed)
                self.places.release(closed)

    def _unwanted(
        self, welcome: set[Address], expelled: dict[Address, str], now_s: float
    ) -> Iterator[tuple[SocketId, _Connection, str]]:
        """Yields the connections that must be closed, each with the reason.

        Over a limit the oldest connections stay, but of unauthenticated ones the newest: they may be logging in.
        """
        limits = self._limits
        connections = {
            socket_id: connection for socket_id, connection in self._sockets.items() if connection is not None
        }
        unauthenticated: Counter[str] = Counter()
        for connection in connections.values():
            if connection.peer in welcome:
                connection.is_unauthenticated = False
            if connection.is_unauthenticated:
                unauthenticated[connection.host] += 1

        kept: Counter[str] = Counter()
        for socket_id, connection in connections.items():
            host = connection.host
            per_ip_max = limits.per_ip_overrides.get(host, limits.connections_per_ip_max)
            if self._why_all_expelled:
                reason = self._why_all_expelled
            elif connection.refusal or connection.peer in expelled:
                reason = connection.refusal or expelled[connection.peer]
            elif connection.is_unauthenticated and now_s - connection.since_s >= limits.login_seconds_max:
                reason = f"it has not logged in within {limits.login_seconds_max:g} s"
            elif connection.is_unauthenticated and unauthenticated[host] > limits.unauthenticated_per_ip_max:
                reason = f"max.connections.per.ip.before.login is {limits.unauthenticated_per_ip_max}"
            elif per_ip_max is not None and kept[host] >= per_ip_max:
                reason = f"max.connections.per.ip is {per_ip_max}"
            else:
                kept[host] += 1
                continue
            if connection.is_unauthenticated:
                unauthenticated[host] -= 1
            yield socket_id, connection, reason


async def local_addresses(host: str, port: int) -> frozenset[Address]:
    """Returns the addresses at which a listener accepts connections.

    Other listeners may have the same port at other addresses.
    """
    try:
        resolved = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError:  # gRPC has a resolver of its own
        return frozenset({(_ANY_HOST[0], port)})
    hosts = {str(address[0]) for *_, address in resolved}
    if host == "localhost":
        hosts |= {"127.0.0.1", "::1"}
    return frozenset(_normal((address, port)) for address in hosts)


async def _all_local_addresses(listeners: Iterable[Address]) -> frozenset[Address]:
    return frozenset([address for host, port in listeners for address in await local_addresses(host, port)])


def _refuse(connection: _Connection, reason: str) -> None:
    connection.refusal = reason


def _resident_bytes() -> int:
    """Returns the resident memory of this process, on Linux without mapped files.

    :raises OSError: no file descriptor is left
    """
    if sys.platform == "linux":
        _size, resident, shared, *_ = Path("/proc/self/statm").read_bytes().split()
        return (int(resident) - int(shared)) * os.sysconf("SC_PAGE_SIZE")
    import psutil  # imported here, because it would slow down the start of every node

    return psutil.Process().memory_info().rss


def _received_bytes(connection: _Connection, socket_id: SocketId) -> int:
    """Returns how many bytes the socket has received.

    It returns the last known number if the socket is gone, or if the kernel does not tell.
    """
    with suppress(OSError, struct.error), _copy(connection.descriptor, socket_id) as handle:
        info = handle.getsockopt(socket.IPPROTO_TCP, _TCP_INFO, _RECEIVED_BYTES.size)
        (received_bytes,) = _RECEIVED_BYTES.unpack(info)
        return int(received_bytes)
    return connection.received_bytes


def _normal(address: Address) -> Address:
    return normal_host(address[0]), address[1]


def _socket_id(descriptor: int) -> SocketId | None:
    """Returns what identifies the socket with this descriptor, or None if it is not a socket.

    :raises OSError: it is closed, or has neither an inode nor a peer
    """
    status = os.fstat(descriptor)
    if not stat.S_ISSOCK(status.st_mode):
        return None
    if status.st_ino:
        return status.st_ino
    with _as_socket(os.dup(descriptor)) as handle:  # on macOS, TCP sockets have no inodes
        return handle.getsockname()[:2], handle.getpeername()[:2]


def _as_socket(descriptor: int) -> socket.socket:
    """Takes over the descriptor.

    :raises OSError: it is no socket
    """
    try:
        return socket.socket(fileno=descriptor)
    except OSError:
        os.close(descriptor)
        raise


def _copy(descriptor: int, socket_id: SocketId) -> socket.socket:
    """Opens another handle of a socket. Other threads may close the descriptor at any time, and use its number again.

    :raises OSError: it is not this socket any more
    """
    copy = _as_socket(os.dup(descriptor))
    try:
        if _socket_id(copy.fileno()) != socket_id:
            raise FileNotFoundError
        return copy
    except OSError:
        copy.close()
        raise


def _peer_at(descriptor: int, socket_id: SocketId, listener: frozenset[Address]) -> Address | None:
    """Returns the client's address, if the socket is a connection to the listener.

    :raises OSError: it is gone.
    """
    with _copy(descriptor, socket_id) as handle:
        if handle.family not in (socket.AF_INET, socket.AF_INET6):
            return None
        host, port = _normal(handle.getsockname()[:2])
        if listener.isdisjoint((name, port) for name in (host, *_ANY_HOST)):
            return None
        try:
            return _normal(handle.getpeername()[:2])
        except OSError as error:
            if error.errno != errno.ENOTCONN:
                raise
            return None  # it is the listener itself


def _has_hung_up(descriptor: int, socket_id: SocketId) -> bool:
    """Returns True if the client has closed its end. A busy gRPC closes ours only later.

    :raises OSError: it is gone.
    """
    with suppress(BlockingIOError), _copy(descriptor, socket_id) as handle:
        return not handle.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    return False


def _shut_down(descriptor: int, socket_id: SocketId) -> None:
    with suppress(OSError), _copy(descriptor, socket_id) as handle:  # the client may have been faster
        handle.shutdown(socket.SHUT_RDWR)
