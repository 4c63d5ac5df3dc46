"""Identifies the client of a gRPC call, and gives it a view of the broker that is limited by its permissions."""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator, Set
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...cluster.security.acls import normal_host
from ...node.process.system_clock import SystemClock
from ...proto.client_warnings.libraries import SDK_SOFTWARE
from ...proto.identifiers import GRPC_LISTENER
from ..access.client_warnings import ClientWarnings
from ..access.connections import OpenConnection
from ..access.view import ClientView
from ..groups.coordinator import GroupCoordinator
from ..membership.commands import AdminCommands
from ..replication.replica_manager import ReplicaManager
from ..security.authorizer import Authorizer
from ..security.client_quotas import ClientQuotas
from ..security.identity import ClientIdentity
from ..transactions.coordinator import TransactionCoordinator
from ..transactions.marker_writer import MarkerWriter
from .errors import Context
from .logins import GrpcLogins
from .peer import client_host, client_id, client_software, peer_address
from .refusals import DENIALS_OF_CALL

CALLERS_MAX: Final = 10_000
"""The caller that has been silent for longest makes room. It is listed again after its next call."""
_TIDY_SECONDS: Final = 60.0
_NEW_CALLERS_MIN: Final = 100
"""Fewer new callers are not worth a search through all sockets."""


@dataclass(frozen=True, slots=True)
class ServedParts:
    """The parts of the broker that serve gRPC clients. See `access/view.py`."""

    admin: AdminCommands
    authorizer: Authorizer
    groups: GroupCoordinator
    marker_writer: MarkerWriter
    replica_manager: ReplicaManager
    transactions: TransactionCoordinator
    quotas: ClientQuotas
    logins: GrpcLogins | None = None  # None: clients need not log in
    client_warnings: ClientWarnings = field(default_factory=lambda: ClientWarnings(SystemClock()))
    callers: Callers = field(default_factory=lambda: Callers(SystemClock()))

    @property
    def image(self) -> Callable[[], MetadataImage]:
        return self.admin.image

    @property
    def listener(self) -> str:
        """The name of the listener whose clients these parts serve. They are told the brokers' addresses at it."""
        return GRPC_LISTENER if self.logins is None else self.logins.listener

    def seen_by(self, context: Context) -> ClientView:
        """Returns the parts as the client that sends this call may use them."""
        if self.logins is None:
            identity = ClientIdentity(host=normal_host(client_host(context)))
        else:
            identity = self.logins.client(context)
        client = ClientView(self, identity)
        client.called = client_id(context)
        client.software = SDK_SOFTWARE
        client.denials = DENIALS_OF_CALL.get()
        self.callers.saw(context, client.called, identity.principal, self.listener)
        return client


@dataclass(slots=True)
class _Caller:
    client_id: str
    software: str
    listener: str
    first_ms: int
    last_ms: int = 0
    user: str = ""


class Callers:
    """Tracks the client of each gRPC connection, for ListConnections.

    gRPC reports neither new connections nor closed ones. So each call leaves a note here, and a list compares the notes
    with the open sockets. A produce stream leaves one note, not one for each request.

    One per broker.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._callers: OrderedDict[str, _Caller] = OrderedDict()  # by gRPC's name of the peer
        self._streams: dict[object, str] = {}  # the peer of each open stream

    def saw(self, context: Context, client_id: str, user: str, listener: str = GRPC_LISTENER) -> None:
        """Notes a call."""
        peer = context.peer()
        now_ms = self._clock.monotonic_ms()
        caller = self._callers.get(peer)
        if caller is None or caller.client_id != client_id:  # another client may get the port of a closed connection
            caller = self._callers[peer] = _Caller(client_id, client_software(context), listener, now_ms)
        caller.last_ms = now_ms
        caller.user = user
        self._callers.move_to_end(peer)
        if len(self._callers) > CALLERS_MAX:
            self._callers.popitem(last=False)

    @contextmanager
    def streaming(self, context: Context) -> Iterator[None]:
        """Marks a connection while it has a produce stream, during which nobody knows whether it is idle."""
        stream = object()
        self._streams[stream] = context.peer()
        try:
            yield
        finally:
            del self._streams[stream]

    async def forget_closed(self, open_peers: Callable[[], Awaitable[Set[tuple[str, int]]]]) -> None:
        """Drops the notes of closed connections now and then, until it is cancelled."""
        kept = 0
        while True:
            await asyncio.sleep(_TIDY_SECONDS)
            if len(self._callers) >= min(kept + _NEW_CALLERS_MIN, CALLERS_MAX):
                with suppress(OSError):  # no file descriptor is left for the search
                    began_ms = self._clock.monotonic_ms()
                    peers = await open_peers()
                    for peer, caller in tuple(self._callers.items()):
                        host, port = peer_address(peer)
                        if caller.last_ms < began_ms and (normal_host(host), port) not in peers:
                            del self._callers[peer]
                    kept = len(self._callers)

    def connections(self, open_peers: Set[tuple[str, int]]) -> Iterator[OpenConnection]:
        """Yields the open connections over which a client has made a call. Hosts have the form of `normal_host`."""
        now_ms = self._clock.monotonic_ms()
        streaming = set(self._streams.values())
        for peer, caller in self._callers.items():
            host, port = peer_address(peer)
            if (host := normal_host(host), port) in open_peers:
                idle_ms = None if peer in streaming else now_ms - caller.last_ms
                names = caller.client_id, caller.software, caller.user
                yield OpenConnection(host, port, caller.listener, *names, now_ms - caller.first_ms, idle_ms)
