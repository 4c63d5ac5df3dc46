"""The method of Admin and AsyncAdmin that lists connected clients. Apache Kafka has none like it."""

from collections.abc import Mapping
from typing import NamedTuple

from ...proto import broker_pb2 as pb
from ...proto.errors import KafkaError
from ..config import CommonConfig
from ..network.cluster_client import ClusterClient
from ..network.every_broker import ask_each_broker_once


class ConnectionInfo(NamedTuple):
    """An open connection of a client to a broker. Texts are empty while the client has not sent them."""

    broker_id: int
    host: str
    port: int
    listener: str
    client_id: str
    software: str
    """The name and version of the client's library (KIP-511), such as "apache-kafka-java 4.3.1"."""
    user: str
    """Such as "User:ann", or "User:ANONYMOUS" at a listener without logins. Empty before the login."""
    age_ms: int
    idle_ms: int | None
    """None for a producer of Klamm's SDK: its requests share one stream, and brokers do not time them."""


class ConnectionList(NamedTuple):
    """Connections, sorted by client id and host, and what is missing from them."""

    connections: tuple[ConnectionInfo, ...]
    left_out: int
    """The number of connections that are not listed. Each broker lists its 2,000 most recently active ones."""
    unanswered: Mapping[int, str]
    """By broker id, the reason why a live broker did not respond."""


class AsyncConnectionAdmin:
    """A part of `AsyncAdmin`."""

    _config: CommonConfig

    def _client(self) -> ClusterClient:
        raise NotImplementedError

    async def list_connections(self, client_id_part: str = "") -> ConnectionList:
        """Returns the open connections of clients to all running brokers and their workers.

        :param client_id_part: only clients whose id contains this text, in upper or lower case
        :raises ClusterAuthorizationFailedError: the user may not describe the cluster
        """
        request = pb.ListConnectionsRequest(client_id_part=client_id_part)
        timeout_ms = self._config.request_timeout_ms
        return joined(await ask_each_broker_once(self._client(), "ListConnections", request, timeout_ms))


def joined(responses: Mapping[int, pb.ListConnectionsResponse | KafkaError]) -> ConnectionList:
    """Merges the brokers' responses into one list."""
    answered = {
        broker_id: response for broker_id, response in responses.items() if not isinstance(response, KafkaError)
    }
    connections = [
        _info(broker_id, connection) for broker_id, response in answered.items() for connection in response.connections
    ]
    return ConnectionList(
        tuple(
            sorted(
                connections,
                key=lambda connection: (connection.client_id, connection.host, connection.broker_id, connection.port),
            )
        ),
        sum(response.left_out for response in answered.values()),
        {broker_id: str(error) for broker_id, error in responses.items() if isinstance(error, KafkaError)},
    )


def _info(broker_id: int, connection: pb.ConnectionDescription) -> ConnectionInfo:
    idle_ms = connection.idle_ms if connection.HasField("idle_ms") else None
    return ConnectionInfo(
        broker_id,
        connection.host,
        connection.port,
        connection.listener,
        connection.client_id,
        connection.software,
        connection.user,
        connection.age_ms,
        idle_ms,
    )
