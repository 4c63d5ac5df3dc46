"""The gRPC calls that list the clients connected to any listener of this broker, and its warnings about clients."""

from collections.abc import Awaitable, Callable, Iterable, Set
from dataclasses import dataclass
from heapq import nsmallest
from typing import Final

from ...cluster.security.acls import Operation, ResourceType
from ...proto.broker_pb2 import (
    ListClientWarningsRequest,
    ListClientWarningsResponse,
    ListConnectionsRequest,
    ListConnectionsResponse,
)
from ...proto.errors import ErrorCode
from ..access.client import Client
from ..access.client_warnings import NAME_LENGTH_MAX, Finding
from ..access.connections import OpenConnection
from .clients import ServedParts
from .errors import Context, abort, abort_without

LISTED_MAX: Final = 2_000
"""The most connections that one broker lists. This limits the response, and how long it blocks the event loop."""
_NAMES = {"topic": ResourceType.TOPIC, "other_topic": ResourceType.TOPIC, "group": ResourceType.GROUP}
"""The facts of a finding that a client may only see if it may describe the resource."""


@dataclass(frozen=True, slots=True)
class Listeners:
    """What the listeners of a broker know about their connections."""

    grpc_peers: Callable[[], Awaitable[Set[tuple[str, int]]]]
    kafka_connections: Callable[[], Iterable[OpenConnection]]


class ClientListingCalls:
    """A part of the service Broker."""

    _parts: ServedParts
    _listeners: Listeners | None  # None: the service has no ports, as in tests

    async def ListConnections(self, request: ListConnectionsRequest, context: Context) -> ListConnectionsResponse:
        """Lists the connections of clients.

        Needs Describe on the cluster. If there are too many connections, it lists the most recently active ones.
        """
        if not self._parts.seen_by(context).permissions.may(Operation.DESCRIBE, ResourceType.CLUSTER):
            await abort_without(context, Operation.DESCRIBE)
        wanted = request.client_id_part[: NAME_LENGTH_MAX + 1].lower()
        connections = [
            connection for connection in await self._open_connections(context) if wanted in connection.client_id.lower()
        ]
        response = ListConnectionsResponse(left_out=max(0, len(connections) - LISTED_MAX))
        for connection in nsmallest(LISTED_MAX, connections, key=lambda connection: connection.idle_ms or 0):
            response.connections.add(**connection._replace(user=connection.user[:NAME_LENGTH_MAX])._asdict())
        return response

    async def _open_connections(self, context: Context) -> list[OpenConnection]:
        if self._listeners is None:
            return []
        try:
            peers = await self._listeners.grpc_peers()
        except OSError as error:  # the search needs a file descriptor, too
            await abort(context, ErrorCode.UNKNOWN_SERVER_ERROR, f"the broker cannot look at its sockets: {error}")
        return [*self._listeners.kafka_connections(), *self._parts.callers.connections(peers)]

    async def ListClientWarnings(self, _: ListClientWarningsRequest, context: Context) -> ListClientWarningsResponse:
        """Lists the warnings about clients.

        Needs Describe on the cluster. Leaves out warnings with a topic or group that the client may not see.
        """
        client = self._parts.seen_by(context).permissions
        if not client.may(Operation.DESCRIBE, ResourceType.CLUSTER):
            await abort_without(context, Operation.DESCRIBE)
        response = ListClientWarningsResponse()
        for finding in self._parts.client_warnings.current():
            if _may_see(client, finding):
                warning = finding.warning
                response.warnings.add(
                    kind=warning.kind,
                    client_id=warning.client,
                    library=warning.library,
                    host=finding.host,
                    message=warning.message,
                    remedy=warning.remedy,
                    topic=warning.topic,
                    group_id=warning.group,
                    count=finding.count,
                    first_time_ms=finding.first_ms,
                    last_time_ms=finding.last_ms,
                )
        return response


def _may_see(client: Client, finding: Finding) -> bool:
    return all(
        client.may(Operation.DESCRIBE, resource_type, finding.facts[fact], audited=False)
        for fact, resource_type in _NAMES.items()
        if fact in finding.facts
    )
