"""Hints to the new leader, sent with NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH. Pure.

They save the client a metadata request (KIP-951).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from .....cluster.image import BrokerRegistration, MetadataImage
from .....proto.identifiers import NONE_ID, BrokerId
from .....proto.kafka_types import NO_TAGS, WireWriter, tagged

_NO_TAGGED_FIELDS: Final = b"\0"


class LeaderHints:
    """The hints of one response. It has the address of each leader once, at its end."""

    def __init__(self, image: MetadataImage, listener: str) -> None:
        """`listener` is the name of the one that the client uses."""
        self._image = image
        self._listener = listener
        self._leaders: dict[BrokerId, BrokerRegistration] = {}

    def current_leader_tag(self, tag: int, topic: str, number: int) -> bytes:
        """The tagged field CurrentLeader. Empty for a partition that is not in the metadata image."""
        found = self._image.topics.get(topic)
        if found is None or not 0 <= number < len(found.partitions):
            return b""
        partition = found.partitions[number]
        result = WireWriter(True)
        result.int32(NONE_ID if partition.leader is None else partition.leader)
        result.int32(partition.leader_epoch)
        result.raw(_NO_TAGGED_FIELDS)
        broker = None if partition.leader is None else self._image.brokers.get(partition.leader)
        if broker is not None and self._listener in broker.endpoints:
            self._leaders[broker.broker_id] = broker
        return tagged(tag, result.getvalue())

    def node_endpoints_tag(self, tag: int) -> Sequence[bytes]:
        """The tagged field NodeEndpoints. No field if no leader was named."""
        if not self._leaders:
            return NO_TAGS
        result = WireWriter(True)
        result.count(len(self._leaders))
        for broker_id, broker in self._leaders.items():
            endpoint = broker.endpoints[self._listener]
            result.int32(broker_id)
            result.string(endpoint.host)
            result.int32(endpoint.port)
            result.nullable_string(broker.rack)
            result.raw(_NO_TAGGED_FIELDS)
        return (tagged(tag, result.getvalue()),)
