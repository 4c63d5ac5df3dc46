"""Encodes the topics of Metadata responses and caches the bytes, so that requests for thousands of topics are cheap.

A metadata image shares unchanged objects with the image before it. So the bytes of a topic stay valid as long as the
topic is the same object and the same brokers are alive. The general encoder would visit each partition every time.
"""

import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from .....cluster.image import Endpoint, MetadataImage, PartitionImage, TopicImage
from .....cluster.topic_names import is_internal_topic, missing_topic_error
from .....node.process.time_slice import TimeSlice
from .....proto.errors import ErrorCode
from .....proto.identifiers import BrokerId, TopicId
from .....proto.kafka_types import encoded_count, encoded_nullable_string
from ...messages import response_writer
from .authorized_operations import NOT_ASKED
from .topic_view import LeaderView, alive_brokers, leader_of, offline_replicas

if TYPE_CHECKING:
    from ...typed.metadata import MetadataResponse

_VARIANTS_MAX: Final = 12
_WITHOUT_OPERATIONS: Final = frozenset({ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.TOPIC_AUTHORIZATION_FAILED})
_REPLICA_SETS_MAX: Final = 10_000
_HEAD: Final = struct.Struct(">hii")  # error, partition, leader
_HEAD_WITH_EPOCH: Final = struct.Struct(">hiii")
_INT16: Final = struct.Struct(">h")
_INT32: Final = struct.Struct(">i")


@dataclass(slots=True)
class TopicDescriptions:
    """The encoded topics for each listener and version that clients use. One per broker; lives on its event loop."""

    _variants: dict[tuple[str, int, int], EncodedTopics] = field(default_factory=dict)
    _brokers: object = None  # the image's own mapping of brokers, from which the variants were made
    _signature: object = None

    def of(self, image: MetadataImage, listener: str, version: int, operations: int) -> EncodedTopics:
        """Returns the encoder for topics of this image, for a listener, in one version and with these authorized
        operations.
        """
        if self._brokers is not image.brokers:
            self._take_brokers(image)
        key = listener, version, operations
        variant = self._variants.pop(key, None) or EncodedTopics(*key)
        self._variants[key] = variant  # the most recently used one is last
        if len(self._variants) > _VARIANTS_MAX:
            del self._variants[next(iter(self._variants))]
        variant.take(image)
        return variant

    def _take_brokers(self, image: MetadataImage) -> None:
        """Clears the cache if brokers were added, removed, fenced or unfenced, or if their listeners changed."""
        signature = {
            broker_id: (broker.fenced, frozenset(broker.endpoints)) for broker_id, broker in image.brokers.items()
        }
        if signature != self._signature:
            self._variants.clear()
        self._brokers = image.brokers
        self._signature = signature


class EncodedTopics:
    """Encodes and caches topics for one listener and one version of Metadata."""

    def __init__(self, listener: str, version: int, operations: int) -> None:
        self._listener = listener
        self._version = version
        self._flexible = version >= 9
        self._operations = operations
        self._tail = b"\x00" if self._flexible else b""  # no tagged fields
        self._encoded: dict[TopicId, tuple[TopicImage, bytes]] = {}
        self._leaders: dict[BrokerId | None, LeaderView] = {}  # valid as long as the brokers are the same
        self._replica_sets: dict[tuple[BrokerId, ...], bytes] = {}
        self._image = MetadataImage.empty()
        self._alive: dict[BrokerId, Endpoint] = {}

    def take(self, image: MetadataImage) -> None:
        """Switches to a newer image with the same brokers. Deleted topics are removed from the cache now and then."""
        self._image = image
        self._alive = alive_brokers(image, self._listener)
        if len(self._encoded) > 2 * len(image.topics) + 100:
            self._encoded = {
                topic_id: entry for topic_id, entry in self._encoded.items() if topic_id in image.topic_names
            }

    def topic(self, topic: TopicImage) -> bytes:
        """Encodes a topic that exists."""
        known = self._encoded.get(topic.topic_id)
        if known is not None and known[0] is topic:
            return known[1]
        partitions = b"".join(map(self._partition, topic.partitions))
        encoded = self._topic(ErrorCode.NONE, topic.name, topic.topic_id.bytes, len(topic.partitions), partitions)
        self._encoded[topic.topic_id] = (topic, encoded)
        return encoded

    def missing(self, name: str) -> bytes:
        """Encodes the error for a name that no topic has."""
        return self._topic(missing_topic_error(name), name, bytes(16), 0, b"")

    def unknown_id(self, topic_id: TopicId) -> bytes:
        """Encodes the error for an id that no topic has."""
        return self._topic(ErrorCode.UNKNOWN_TOPIC_ID, None, topic_id.bytes, 0, b"")

    def hidden(self, name: str | None, topic_id: TopicId | None) -> bytes:
        """Encodes the error for a topic that the client may not know of. It tells neither its other name nor its id."""
        id_bytes = bytes(16) if topic_id is None else topic_id.bytes
        name = name if self._version >= 12 else name or ""
        return self._topic(ErrorCode.TOPIC_AUTHORIZATION_FAILED, name, id_bytes, 0, b"")

    def with_operations(self, topic: bytes, operations: int) -> bytes:
        """Returns the encoded topic with the operations of one client.

        Everything else in it is the same for all clients.
        """
        end = len(topic) - len(self._tail)
        return b"".join((topic[: end - _INT32.size], _INT32.pack(operations), self._tail))

    def refused(self, name: str | None, topic_id: TopicId | None) -> bytes:
        """Encodes the error for a topic that was requested in a way that this version does not support."""
        id_bytes = bytes(16) if topic_id is None else topic_id.bytes
        return self._topic(ErrorCode.INVALID_REQUEST, name or "", id_bytes, 0, b"")

    def _topic(self, error: ErrorCode, name: str | None, topic_id: bytes, count: int, partitions: bytes) -> bytes:
        version = self._version
        parts = [_INT16.pack(error), encoded_nullable_string(name, self._flexible)]
        if version >= 10:
            parts.append(topic_id)
        if version >= 1:
            parts.append(b"\x01" if name is not None and is_internal_topic(name) else b"\x00")
        parts += (self.array_length(count), partitions)
        if version >= 8:
            parts.append(_INT32.pack(NOT_ASKED if error in _WITHOUT_OPERATIONS else self._operations))
        parts.append(self._tail)
        return b"".join(parts)

    def _partition(self, partition: PartitionImage) -> bytes:
        version = self._version
        leader_id, error = self._leader_of(partition)
        replicas = partition.replicas
        isr = partition.isr
        if version == 0:
            replicas = tuple(replica for replica in replicas if replica in self._alive)
            isr = tuple(member for member in isr if member in self._alive)
            lacking = len(replicas) < len(partition.replicas) or len(isr) < len(partition.isr)
            if error is ErrorCode.NONE and lacking:
                error = ErrorCode.REPLICA_NOT_AVAILABLE
        if version >= 7:
            head = _HEAD_WITH_EPOCH.pack(error, partition.partition, leader_id, partition.leader_epoch)
        else:
            head = _HEAD.pack(error, partition.partition, leader_id)
        if version < 5:
            return b"".join((head, self._brokers(replicas), self._brokers(isr), self._tail))
        offline = self._brokers(offline_replicas(partition, self._alive))
        return b"".join((head, self._brokers(replicas), self._brokers(isr), offline, self._tail))

    def _leader_of(self, partition: PartitionImage) -> LeaderView:
        leader = self._leaders.get(partition.leader)
        if leader is None:
            leader = leader_of(self._image, partition, self._listener)
            if leader.error is ErrorCode.LISTENER_NOT_FOUND and self._version < 6:
                leader = LeaderView(leader.leader_id, ErrorCode.LEADER_NOT_AVAILABLE)
            self._leaders[partition.leader] = leader
        return leader

    def _brokers(self, broker_ids: tuple[BrokerId, ...]) -> bytes:
        encoded = self._replica_sets.get(broker_ids)
        if encoded is None:
            encoded = self.array_length(len(broker_ids)) + struct.pack(f">{len(broker_ids)}i", *broker_ids)
            if len(self._replica_sets) < _REPLICA_SETS_MAX:
                self._replica_sets[broker_ids] = encoded
        return encoded

    def array_length(self, count: int) -> bytes:
        """Returns the length in front of an array's elements."""
        return encoded_count(count, self._flexible)

    async def topics(self, topics: Sequence[TopicImage]) -> list[bytes]:
        """Encodes many topics, in time slices, so that other tasks can run."""
        encoded = []
        time_slice = TimeSlice()
        for topic in topics:
            encoded.append(self.topic(topic))
            await time_slice.pause()
        return encoded

    def response(self, result: MetadataResponse, topics: Iterable[bytes]) -> bytes:
        """Encodes `result`, which has no topics, and inserts the encoded `topics`."""
        empty = response_writer("metadata", self._version)(result)
        # Only fields of a fixed size follow the topics: authorized operations, the error, and empty tagged fields.
        behind = (4 if 8 <= self._version <= 10 else 0) + (2 if self._version >= 13 else 0) + len(self._tail)
        split = len(empty) - behind
        parts = list(topics)
        head = empty[: split - len(self.array_length(0))]
        return b"".join((head, self.array_length(len(parts)), *parts, empty[split:]))
