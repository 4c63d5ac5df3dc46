"""DescribeTopicPartitions (key 75), version 0: topics page by page, with their eligible leader replicas (KIP-966).

Topics are sorted by name. `next_cursor` says where the next page begins. The response is written partition by
partition.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from typing import Final

from ....cluster.image import MetadataImage, PartitionImage
from ....cluster.security.acls import Operation, ResourceType
from ....cluster.topic_names import is_internal_topic, missing_topic_error
from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicId
from ....proto.kafka_types import NO_TAGS, WireWriter
from ..context import RequestContext
from ..messages import encoded
from ..typed.describe_topic_partitions import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponsePartition,
)
from .shared.authorized_operations import operations_of
from .shared.topic_view import alive_brokers, leader_of, offline_replicas

PARTITIONS_MAX: Final = 2_000
"""The largest number of partitions on one page (Kafka's max.request.partition.size.limit)."""


async def handle(request: DescribeTopicPartitionsRequest, context: RequestContext) -> bytes:
    """Responds with one page of the requested topics, or of all topics."""
    image = context.broker.image()
    cursor = request.cursor
    all_topics = not request.topics
    names: AbstractSet[str] = set(image.topics) if all_topics else {topic.name for topic in request.topics}
    visible = names
    if not context.permissions.is_free:
        visible = context.permissions.topics(Operation.DESCRIBE, names, audited=not all_topics)
        names = visible if all_topics else names
    page = _Page(context, image, max(1, min(PARTITIONS_MAX, request.response_partition_limit)))
    if cursor is not None and (cursor.partition_index < 0 or (not all_topics and cursor.topic_name not in names)):
        for name in sorted(names)[:PARTITIONS_MAX]:
            page.add_without_partitions(name, ErrorCode.INVALID_REQUEST)
        return page.response()
    first, begin = ("", 0) if cursor is None else (cursor.topic_name, cursor.partition_index)
    for name in sorted(name for name in names if name >= first):
        if name not in visible:
            page.add_without_partitions(name, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        elif not await page.add(name, begin if name == first else 0):
            break
    return page.response()


class _Page:
    """Collects topics until `partitions_max` partitions are described. A missing topic counts as one partition."""

    def __init__(self, context: RequestContext, image: MetadataImage, partitions_max: int) -> None:
        self._permissions = context.permissions
        self._version = context.api_version
        self._image = image
        self._listener = context.listener
        self._alive = alive_brokers(image, context.listener)
        self._left = partitions_max
        self._time_slice = TimeSlice()
        self._topics: list[bytes] = []
        self._next: tuple[str, int] | None = None

    async def add(self, name: str, begin: int) -> bool:
        """Adds a topic, from partition `begin` on. Returns False if the page is full."""
        topic = self._image.topics.get(name)
        if self._left == 0:
            self._next = name, 0
            return False
        if topic is None:
            self.add_without_partitions(name, missing_topic_error(name))
            self._left -= 1
            return True
        end = min(begin + self._left, len(topic.partitions))
        partitions = []
        for partition in topic.partitions[begin:end]:
            partitions.append(encoded(self._partition(partition), self._version))
            await self._time_slice.pause()
        self._add(ErrorCode.NONE, name, topic.topic_id, partitions)
        self._left -= len(partitions)
        if end < len(topic.partitions):
            self._next = name, end
            return False
        return True

    def add_without_partitions(self, name: str, error: ErrorCode) -> None:
        """Adds a topic that cannot be described."""
        self._add(error, name, None, ())

    def _add(self, error: ErrorCode, name: str, topic_id: TopicId | None, partitions: Sequence[bytes]) -> None:
        result = WireWriter(flexible=True)
        result.int16(error)
        result.nullable_string(name)
        result.uuid(topic_id)
        result.int8(is_internal_topic(name))
        result.count(len(partitions))
        result.raw(b"".join(partitions))
        # Always included, as in Apache Kafka.
        result.int32(operations_of(self._permissions, ResourceType.TOPIC, name))
        result.tags(NO_TAGS)
        self._topics.append(result.getvalue())

    def response(self) -> bytes:
        """Returns the encoded response."""
        result = WireWriter(flexible=True)
        result.int32(0)  # throttle time
        result.count(len(self._topics))
        result.raw(b"".join(self._topics))
        if self._next is None:
            result.int8(-1)
        else:
            name, partition = self._next
            result.int8(1)  # a cursor follows
            result.raw(encoded(Cursor(topic_name=name, partition_index=partition), self._version))
        result.tags(NO_TAGS)
        return result.getvalue()

    def _partition(self, partition: PartitionImage) -> DescribeTopicPartitionsResponsePartition:
        last_known_leader = partition.last_known_leader
        return DescribeTopicPartitionsResponsePartition(
            error_code=ErrorCode.NONE,
            partition_index=partition.partition,
            leader_id=leader_of(self._image, partition, self._listener).leader_id,
            leader_epoch=partition.leader_epoch,
            replica_nodes=partition.replicas,
            isr_nodes=partition.isr,
            eligible_leader_replicas=partition.eligible_leader_replicas,
            last_known_elr=partition.evidence.last_known_elr
            or (() if last_known_leader is None else (last_known_leader,)),
            offline_replicas=offline_replicas(partition, self._alive),
        )
