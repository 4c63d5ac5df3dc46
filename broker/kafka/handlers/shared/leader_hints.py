"""Hints to the new leader, sent with NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH. Pure.

They save the client a metadata request (KIP-951).
"""

from collections.abc import Sequence
from typing import Final

from .....cluster.image import BrokerRegistration, MetadataImage
from .....proto.errors import ErrorCode
from .....proto.identifiers import NONE_ID, BrokerId
from .....proto.kafka_types import NO_TAGS, WireWriter, tagged

HINTED_ERRORS: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH})
_NO_TAGGED_FIELDS: Final = b"\0"


class LeaderHints:
    """The hints of one response. It has the address of each leader once, at its end."""

    def __init__(self, image: MetadataImage, listener: str) -> None:
        """Begins the hints of one response. `listener` is the name of the one that the client uses."""
        self._image = image
        self._listener = listener
        self._leaders: dict[BrokerId, BrokerRegistration] = {}

    def current_leader(self, topic: str, number: int) -> tuple[int, int] | None:
        """Returns the id of the leader, and its epoch. None for a partition that is not in the metadata image."""
        topic_image = self._image.topics.get(topic)
        if topic_image is None or not 0 <= number < len(topic_image.partitions):
            return None
        partition = topic_image.partitions[number]
        broker = None if partition.leader is None else self._image.brokers.get(partition.leader)
        if broker is not None and self._listener in broker.endpoints:
            self._leaders[broker.broker_id] = broker
        return NONE_ID if partition.leader is None else partition.leader, partition.leader_epoch

    def current_leader_tag(self, tag: int, topic: str, number: int) -> bytes:
        """Returns the tagged field CurrentLeader. Empty for a partition that is not in the metadata image."""
        leader = self.current_leader(topic, number)
        if leader is None:
            return b""
        result = WireWriter(True)
        result.int32(leader[0])
        result.int32(leader[1])
        result.raw(_NO_TAGGED_FIELDS)
        return tagged(tag, result.getvalue())

    def write_node_endpoints(self, result: WireWriter) -> None:
        """Writes the array NodeEndpoints, with the leaders that were named."""
        result.count(len(self._leaders))
        for broker_id, broker in self._leaders.items():
            endpoint = broker.endpoints[self._listener]
            result.int32(broker_id)
            result.string(endpoint.host)
            result.int32(endpoint.port)
            result.nullable_string(broker.rack)
            result.raw(_NO_TAGGED_FIELDS)

    def node_endpoints_tag(self, tag: int) -> Sequence[bytes]:
        """Returns the tagged field NodeEndpoints. No field if no leader was named."""
        if not self._leaders:
            return NO_TAGS
        result = WireWriter(True)
        self.write_node_endpoints(result)
        return (tagged(tag, result.getvalue()),)
