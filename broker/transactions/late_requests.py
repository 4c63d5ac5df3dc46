"""Keeps delayed requests of protocol 1 out of the next transaction (KAFKA-17754). Pure.

With protocol 1, all transactions of a producer have the same epoch. If an EndTxn is delayed in the network, the client
sends it again and goes on. When the first one arrives, it looks like the end of the next transaction. In Kafka it ends
that one, so that only a part of its records counts.

Only the connection tells such a request from others. A client waits for the answer, or closes the connection. So when
a transaction begins or ends, no request from before can be under way on the connection that has brought this about, nor
on one that was opened later. On any other connection, the first request that would change something has no effect, and
is answered with CONCURRENT_TRANSACTIONS. All clients repeat their request after this error, which is common. Nobody
repeats a late request, because nobody reads its answer. So a connection is trusted once it has brought a request of the
same kind again, until the next transaction begins or ends.

No request is refused for good, whatever connections a client uses: several for one broker, those of a proxy, or a new
one in the middle of a transaction. A client with a single connection for each broker never notices any of this.
"""

from enum import Enum, auto

from ...cluster.topic_names import is_internal_topic
from ..coordination.client_connection import ClientConnection
from .metadata import ProducerIdAndEpoch
from .requests import AddPartitionsRequest, EndTransactionRequest


class _Kind(Enum):
    """Clients have at most one request of each kind under way."""

    ADD_PARTITIONS = auto()
    ADD_OFFSETS = auto()
    END = auto()


class LateRequests:
    """Tells which requests for one transactional id may be late. Times are monotonic."""

    def __init__(self, producer: ProducerIdAndEpoch, connection: ClientConnection | None, now_ms: int) -> None:
        """Begins to track requests.

        `producer` has just ended a transaction over `connection`, and keeps its epoch. The connection is None if
        another broker was the coordinator.
        """
        self.producer = producer
        self.turned(connection, now_ms)

    def turned(self, connection: ClientConnection | None, now_ms: int) -> None:
        """Notes that the next transaction has begun or ended."""
        self._since_ms = now_ms
        self._trusted = set() if connection is None else {connection.connection_id}
        self._asked_again: set[tuple[int, _Kind]] = set()

    def holds_back(self, request: AddPartitionsRequest | EndTransactionRequest) -> bool:
        """Returns True if the request may be late, and must be sent again before it counts."""
        connection = request.connection
        if connection is None or connection.opened_ms > self._since_ms or connection.connection_id in self._trusted:
            return False
        asked = connection.connection_id, _kind(request)
        if asked in self._asked_again:
            self._trusted.add(connection.connection_id)
            return False
        self._asked_again.add(asked)
        return True


def _kind(request: AddPartitionsRequest | EndTransactionRequest) -> _Kind:
    if isinstance(request, EndTransactionRequest):
        return _Kind.END
    adds_offsets = any(is_internal_topic(partition.topic) for partition in request.partitions)
    return _Kind.ADD_OFFSETS if adds_offsets else _Kind.ADD_PARTITIONS
