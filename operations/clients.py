"""Connected clients: the connections that look alike, taken together."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from ..client.admin.connections import ConnectionInfo


class ConnectedClient(NamedTuple):
    """All connections with the same client id, library, user, host and listener. They may be of several processes."""

    client_id: str
    software: str
    user: str
    host: str
    listener: str
    connections: tuple[ConnectionInfo, ...]

    @property
    def brokers(self) -> list[int]:
        return sorted({connection.broker_id for connection in self.connections})

    @property
    def age_ms(self) -> int:
        """That of the oldest connection."""
        return max(connection.age_ms for connection in self.connections)

    @property
    def idle_ms(self) -> int | None:
        """The time since any of the connections was used. None if that is not known."""
        known = [connection.idle_ms for connection in self.connections if connection.idle_ms is not None]
        return min(known) if len(known) == len(self.connections) else None


def connected_clients(connections: Iterable[ConnectionInfo]) -> list[ConnectedClient]:
    """Returns the clients, sorted by their ids."""
    alike: dict[tuple[str, str, str, str, str], list[ConnectionInfo]] = {}
    for connection in connections:
        alike.setdefault(
            (connection.client_id, connection.software, connection.user, connection.host, connection.listener), []
        ).append(connection)
    return [ConnectedClient(*names, tuple(alike[names])) for names in sorted(alike)]
