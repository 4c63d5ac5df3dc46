"""Topics and brokers as clients of the Kafka listener see them. Shared by Metadata and similar APIs. Pure.

Clients see only the endpoints that brokers have under the name of the client's own listener. A broker that has none, or
that is fenced, is hidden from them, and its replicas count as offline.
"""

from typing import NamedTuple

from .....cluster.image import BrokerRegistration, Endpoint, MetadataImage, PartitionImage
from .....proto.errors import ErrorCode
from .....proto.identifiers import NONE_ID, BrokerId


class LeaderView(NamedTuple):
    """The leader of a partition, as clients of this listener see it: -1 and an error if there is none."""

    leader_id: int
    error: ErrorCode


def endpoint_of(broker: BrokerRegistration | None, listener: str) -> Endpoint | None:
    """Returns the address of the broker's listener with this name, or None if it has none."""
    return None if broker is None else broker.endpoints.get(listener)


def alive_brokers(image: MetadataImage, listener: str) -> dict[BrokerId, Endpoint]:
    """Returns the brokers that are not fenced and their endpoints for this listener, sorted by id."""
    return {
        broker_id: broker.endpoints[listener]
        for broker_id, broker in sorted(image.brokers.items())
        if not broker.fenced and listener in broker.endpoints
    }


def controller_id(broker_id: BrokerId, alive: dict[BrokerId, Endpoint]) -> int:
    """Returns the broker that clients take for the controller. Any live one will do, because brokers forward commands.

    KRaft brokers also name a broker here, as clients cannot reach the controllers.
    """
    if broker_id in alive:
        return broker_id
    return next(iter(alive), NONE_ID)


def leader_of(image: MetadataImage, partition: PartitionImage, listener: str) -> LeaderView:
    """Returns the leader of a partition, by the rules of Kafka's `KRaftMetadataCache.getPartitionMetadata`."""
    leader = partition.leader
    broker = None if leader is None else image.brokers.get(leader)
    if leader is None or broker is None:
        return LeaderView(NONE_ID, ErrorCode.LEADER_NOT_AVAILABLE)
    if listener not in broker.endpoints:
        return LeaderView(NONE_ID, ErrorCode.LISTENER_NOT_FOUND)
    return LeaderView(leader, ErrorCode.NONE)


def offline_replicas(partition: PartitionImage, alive: dict[BrokerId, Endpoint]) -> tuple[BrokerId, ...]:
    """Returns the replicas on brokers that are not alive, or have no such listener."""
    # The loop avoids building a tuple: nearly always no replica is offline.
    for replica in partition.replicas:
        if replica not in alive:
            return tuple(replica for replica in partition.replicas if replica not in alive)
    return ()
