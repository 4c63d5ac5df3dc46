"""What a client knows about the cluster: brokers, topics and leaders. Newer information replaces older, whatever its
source. Pure.

Responses of several brokers can arrive in any order, and a broker that is isolated returns old metadata. A response is
used only if its metadata offset is not lower than that of the known topic. A leader hint (KIP-951) is used only if its
epoch is newer and the topic is the same.
"""

import re
from collections.abc import Container, Iterable
from dataclasses import dataclass, field, replace
from typing import NamedTuple
from uuid import UUID

from ...proto.broker_pb2 import (
    BrokerDescription,
    DescribeClusterResponse,
    LeaderHint,
    MetadataResponse,
    PartitionDescription,
    TopicDescription,
)
from ...proto.errors import ErrorCode, TopicAuthorizationFailedError
from ...proto.identifiers import NONE_ID, TopicPartition
from ...proto.restores import restores_of
from ..structs import DISK_STATES, BrokerAddress, BrokerInfo, BucketInfo, PartitionInfo, TopicInfo
from .refusals import reworded


class Leader(NamedTuple):
    """The leader of a partition and its epoch."""

    broker_id: int
    epoch: int


@dataclass(frozen=True, slots=True)
class _Topic:
    info: TopicInfo
    leaders: tuple[Leader | None, ...]  # by partition
    # The metadata offset and the encoded description of the last response. The description is empty if a hint has
    # changed the leader since.
    end_offset: int = field(compare=False)
    serialized: bytes = field(compare=False)


class MetadataCache:
    """It can be read from any thread, because fields are only replaced as a whole. One thread updates it."""

    def __init__(self) -> None:
        self.cluster_id: str | None = None
        self.is_cluster_replaced = False  # another cluster has responded than at first
        self._first_cluster_id = ""
        self.has_restores = False  # some topic of the cluster was restored
        self.controller_id: int | None = None
        self.end_offset = -1
        self.brokers: dict[int, BrokerInfo] = {}
        self.version = 0  # grows with each change
        self._topics: dict[str, _Topic] = {}
        self.topic_errors: dict[str, ErrorCode] = {}  # errors in the last response, by topic
        self._error_messages: dict[str, str] = {}  # for those of them that the broker has explained

    def leader_of(self, topic_partition: TopicPartition) -> Leader | None:
        """Returns the leader of a partition, or None if it has none or is unknown."""
        topic = self._topics.get(topic_partition.topic)
        if topic is None or not 0 <= topic_partition.partition < len(topic.leaders):
            return None
        return topic.leaders[topic_partition.partition]

    def address_of(self, broker_id: int) -> BrokerAddress | None:
        """Returns the address of a broker, or None if it is unknown or not running."""
        broker = self.brokers.get(broker_id)
        return None if broker is None else BrokerAddress(broker.host, broker.port)

    def topic(self, name: str) -> TopicInfo | None:
        topic = self._topics.get(name)
        return None if topic is None else topic.info

    def topic_names(self) -> set[str]:
        return set(self._topics)

    def matching_topics(self, pattern: re.Pattern[str], *, internal: bool) -> frozenset[str]:
        """Returns the topics whose names match the pattern from the start. Internal topics are left out unless
        requested.
        """
        return frozenset(
            name
            for name, topic in self._topics.items()
            if (internal or not topic.info.is_internal) and pattern.match(name)
        )

    def update(self, response: MetadataResponse, *, asked: Iterable[str] | None) -> bool:
        """Processes a response. `asked` are the requested topics, or None for all. Returns True if anything has
        changed.
        """
        end_offset = response.metadata_end_offset
        if self.cluster_id is not None and response.cluster_id != self.cluster_id:
            self._topics = {}  # another cluster has the same addresses, so everything known is wrong
            self.brokers = {}
            self.end_offset = -1
        before = (self.brokers, self._topics, dict(self.topic_errors))
        self.cluster_id = response.cluster_id
        if response.cluster_id:  # a broker without metadata has none
            self._first_cluster_id = self._first_cluster_id or response.cluster_id
            self.is_cluster_replaced |= response.cluster_id != self._first_cluster_id
        if end_offset >= self.end_offset:
            self.end_offset = end_offset
            self.has_restores = response.has_restores
            self.controller_id = response.controller_id if response.controller_id != NONE_ID else None
            self.brokers = {broker.broker_id: broker_info(broker) for broker in response.brokers}
        topics = dict(self._topics)
        errors = {}
        for description in response.topics:
            errors[description.name] = ErrorCode.of(description.error_code)
            known = topics.get(description.name)
            if known is not None and known.end_offset > end_offset:
                continue
            if description.error_code != ErrorCode.NONE:
                topics.pop(description.name, None)
                continue
            topics[description.name] = _topic(description, end_offset, known)
        if asked is None and end_offset >= self.end_offset:
            topics = {name: topic for name, topic in topics.items() if name in errors}
            self.topic_errors = {}
        self.topic_errors = {name: error for name, error in (self.topic_errors | errors).items() if error}
        messages = self._error_messages | {topic.name: topic.error_message for topic in response.topics}
        self._error_messages = {name: messages.get(name, "") for name in self.topic_errors}
        self._topics = topics
        changed = before != (self.brokers, topics, self.topic_errors)
        self.version += changed
        return changed

    def error_message(self, topic: str) -> str:
        """Returns the text for a topic in `topic_errors`."""
        return reworded(self._error_messages.get(topic, "")) or self.topic_errors[topic].message

    def check_allowed(self, topic: str) -> None:
        """Checks that the topic is not hidden from this user, which would otherwise look as if it did not exist.

        :raises TopicAuthorizationFailedError: the brokers have refused to describe it
        """
        if self.topic_errors.get(topic) is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise TopicAuthorizationFailedError(f"topic {topic!r}: {self.error_message(topic)}")

    def forget_errors(self, *, but_of: Container[str]) -> None:
        """Removes the errors of topics that are no longer needed."""
        self.topic_errors = {name: error for name, error in self.topic_errors.items() if name in but_of}

    def note_leader(self, topic_partition: TopicPartition, hint: LeaderHint) -> bool:
        """Processes a leader hint in the response of a broker that is not the leader. Returns True if it was new."""
        topic = self._topics.get(topic_partition.topic)
        if topic is None or hint.leader_id == NONE_ID or not 0 <= topic_partition.partition < len(topic.leaders):
            return False
        if hint.cluster_id and hint.cluster_id != self.cluster_id:
            return False  # a restored cluster keeps the topic's id, and only its metadata say what was lost
        if hint.topic_id and hint.topic_id != topic.info.topic_id.bytes:
            # The hint is for another topic with this name, usually a deleted one. Its epoch could be higher than ours
            # for a long time.
            return False
        known = topic.info.partitions[topic_partition.partition]
        if hint.leader_epoch <= known.leader_epoch:
            return False
        leaders = list(topic.leaders)
        leaders[topic_partition.partition] = Leader(hint.leader_id, hint.leader_epoch)
        partitions = list(topic.info.partitions)
        partitions[topic_partition.partition] = known._replace(leader=hint.leader_id, leader_epoch=hint.leader_epoch)
        info = topic.info._replace(partitions=tuple(partitions))
        hinted = replace(topic, info=info, leaders=tuple(leaders), serialized=b"")
        self._topics = self._topics | {topic_partition.topic: hinted}
        broker = self.brokers.get(hint.leader_id)
        if hint.host and (broker is None or (broker.host, broker.port) != (hint.host, hint.port)):
            info_of_broker = BrokerInfo(hint.leader_id, hint.host, hint.port, None, NONE_ID, False, False, {})
            self.brokers = self.brokers | {hint.leader_id: info_of_broker}
        self.version += 1
        return True


def _topic(description: TopicDescription, end_offset: int, known: _Topic | None) -> _Topic:
    serialized = description.SerializeToString()
    if known is not None and serialized == known.serialized:
        # The usual case. Decoding a thousand topics again would take as long as a failover, during which metadata is
        # requested often.
        return replace(known, end_offset=end_offset)
    name = description.name
    topic_id = UUID(bytes=description.topic_id) if len(description.topic_id) == 16 else UUID(int=0)
    same = known is not None and known.info.topic_id == topic_id
    partitions = []
    for partition in sorted(description.partitions, key=lambda entry: entry.partition):
        info = partition_info(name, partition)
        if same and known is not None and partition.partition < len(known.info.partitions):
            before = known.info.partitions[partition.partition]
            if before.leader_epoch > info.leader_epoch:
                info = before  # a leader hint was faster than the metadata of this broker
        partitions.append(info)
    leaders = tuple(None if entry.leader is None else Leader(entry.leader, entry.leader_epoch) for entry in partitions)
    delays_for = UUID(description.delays_for) if description.delays_for else None
    restores = restores_of(description.restores)
    topic = TopicInfo(
        name, topic_id, description.is_internal, tuple(partitions), delays_for, description.is_copy, restores
    )
    return _Topic(topic, leaders, end_offset, serialized)


def partition_info(topic: str, partition: PartitionDescription) -> PartitionInfo:
    """Converts the description of a partition to the public type."""
    return PartitionInfo(
        topic=topic,
        partition=partition.partition,
        leader=partition.leader_id if partition.leader_id != NONE_ID else None,
        leader_epoch=partition.leader_epoch,
        replicas=tuple(partition.replicas),
        isr=tuple(partition.isr),
        offline_replicas=tuple(partition.offline_replicas),
        partition_epoch=partition.partition_epoch,
        adding_replicas=tuple(partition.adding_replicas),
        removing_replicas=tuple(partition.removing_replicas),
        eligible_leader_replicas=tuple(partition.eligible_leader_replicas),
        unclean_leader_epoch=partition.unclean_leader_epoch,
    )


def bucket_info(responses: Iterable[DescribeClusterResponse]) -> BucketInfo | None:
    """Returns the newest that these brokers know about the bucket, or None if none of them names one."""
    with_bucket = [response for response in responses if response.HasField("bucket")]
    if not with_bucket:
        return None
    newest = max(with_bucket, key=lambda response: response.metadata_end_offset).bucket
    ages = (response.bucket.restorable_age_ms for response in with_bucket if response.bucket.restorable_age_ms >= 0)
    return BucketInfo(newest.url, newest.size_bytes, min(ages, default=None))


def broker_info(broker: BrokerDescription) -> BrokerInfo:
    """Converts the description of a broker to the public type."""
    return BrokerInfo(
        broker_id=broker.broker_id,
        host=broker.host,
        port=broker.port,
        rack=broker.rack or None,
        broker_epoch=broker.broker_epoch,
        fenced=broker.fenced,
        in_controlled_shutdown=broker.in_controlled_shutdown,
        endpoints={endpoint.name: f"{endpoint.host}:{endpoint.port}" for endpoint in broker.endpoints},
        disk_state=DISK_STATES.get(broker.disk.state),
        disk_total_bytes=broker.disk.total_bytes if broker.disk.total_bytes > 0 else None,
        disk_free_bytes=broker.disk.free_bytes if broker.disk.total_bytes > 0 else None,
        in_maintenance=broker.in_maintenance,
        worker_of=broker.worker_of if broker.HasField("worker_of") else None,
    )
