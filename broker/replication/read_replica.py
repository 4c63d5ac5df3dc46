"""Chooses the replica that a consumer should read from: one in its own rack, if it has the records (KIP-392). Pure."""

from collections.abc import Mapping

from ...cluster.image import MetadataImage
from ...proto.identifiers import BrokerId, Offset
from .rules.leader import LeaderState
from .rules.offsets import UNKNOWN_OFFSET


def preferred_read_replica(
    image: MetadataImage,
    leader: LeaderState,
    log_starts: Mapping[BrokerId, Offset],
    rack: str,
    fetch_offset: Offset,
    listener: str,
) -> BrokerId | None:
    """Returns a member of the ISR in the consumer's rack that holds `fetch_offset`. None means the leader.

    If there are several, it is the one with the highest log end offset, as in Apache Kafka's RackAwareReplicaSelector.
    A replica outside the ISR is never chosen, because it may fall further behind. Nor is one whose log starts after
    that offset, because the consumer would be sent back and forth. `log_starts` has the known log start offsets.
    """
    own = image.brokers.get(leader.broker_id)
    if own is not None and own.rack == rack:
        return None
    best: tuple[Offset, int, BrokerId] | None = None
    for follower in leader.followers.values():
        broker = image.brokers.get(follower.broker_id)
        if (
            follower.broker_id not in leader.isr.committed
            or not log_starts.get(follower.broker_id, UNKNOWN_OFFSET) <= fetch_offset <= follower.log_end_offset
            or broker is None
            or not broker.active
            or broker.rack != rack
            or listener not in broker.endpoints
        ):
            continue
        caught_up = -1 if follower.last_caught_up_ms is None else follower.last_caught_up_ms
        candidate = follower.log_end_offset, caught_up, follower.broker_id
        if best is None or candidate > best:
            best = candidate
    return None if best is None else best[2]
