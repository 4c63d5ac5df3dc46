"""The records of a consumer group of KIP-848 in __consumer_offsets, as values. Pure.

`codec.py` says what each one is for, and encodes them as Apache Kafka does. A tombstone has no value.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from ....proto.identifiers import TopicId
from ..modern.topics_view import TopicMetadata

Assignment = Mapping[TopicId, frozenset[int]]
"""Partitions by topic id. It has no empty sets, and is never changed."""
NO_PARTITIONS: Final[Assignment] = {}
type HeldPartitions = Mapping[TopicId, Mapping[int, int]]
"""The same, with the member epoch in which the member got each partition (KIP-1251)."""
NOTHING_HELD: Final[HeldPartitions] = {}


# --- keys -------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ConsumerGroupMetadataKey:
    group_id: str


@dataclass(frozen=True, slots=True)
class ConsumerGroupPartitionMetadataKey:
    group_id: str


@dataclass(frozen=True, slots=True)
class ConsumerGroupMemberMetadataKey:
    group_id: str
    member_id: str


@dataclass(frozen=True, slots=True)
class ConsumerGroupTargetAssignmentMetadataKey:
    group_id: str


@dataclass(frozen=True, slots=True)
class ConsumerGroupTargetAssignmentMemberKey:
    group_id: str
    member_id: str


@dataclass(frozen=True, slots=True)
class ConsumerGroupCurrentMemberAssignmentKey:
    group_id: str
    member_id: str


@dataclass(frozen=True, slots=True)
class ConsumerGroupRegularExpressionKey:
    group_id: str
    regular_expression: str


type ConsumerGroupKey = (
    ConsumerGroupMetadataKey
    | ConsumerGroupPartitionMetadataKey
    | ConsumerGroupMemberMetadataKey
    | ConsumerGroupTargetAssignmentMetadataKey
    | ConsumerGroupTargetAssignmentMemberKey
    | ConsumerGroupCurrentMemberAssignmentKey
    | ConsumerGroupRegularExpressionKey
)


# --- values -----------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ConsumerGroupMetadataValue:
    epoch: int


@dataclass(frozen=True, slots=True)
class ConsumerGroupPartitionMetadataValue:
    topics: tuple[TopicMetadata, ...]


@dataclass(frozen=True, slots=True)
class ClassicMemberMetadata:
    """Belongs to a member that uses the classic protocol in a KIP-848 group (online migration)."""

    session_timeout_ms: int
    supported_protocols: tuple[tuple[str, bytes], ...]


@dataclass(frozen=True, slots=True)
class ConsumerGroupMemberMetadataValue:
    instance_id: str | None
    rack_id: str | None
    client_id: str
    client_host: str
    subscribed_topic_names: tuple[str, ...]
    subscribed_topic_regex: str | None
    rebalance_timeout_ms: int
    server_assignor: str | None
    classic: ClassicMemberMetadata | None = None


@dataclass(frozen=True, slots=True)
class ConsumerGroupTargetAssignmentMetadataValue:
    assignment_epoch: int


@dataclass(frozen=True, slots=True)
class ConsumerGroupTargetAssignmentMemberValue:
    partitions: Assignment


@dataclass(frozen=True, slots=True)
class ConsumerGroupCurrentMemberAssignmentValue:
    member_epoch: int
    previous_member_epoch: int
    state: int
    assigned_partitions: HeldPartitions
    partitions_pending_revocation: HeldPartitions


@dataclass(frozen=True, slots=True)
class ConsumerGroupRegularExpressionValue:
    topics: frozenset[str]
    version: int  # the metadata offset at which they were resolved
    timestamp_ms: int


type ConsumerGroupValue = (
    ConsumerGroupMetadataValue
    | ConsumerGroupPartitionMetadataValue
    | ConsumerGroupMemberMetadataValue
    | ConsumerGroupTargetAssignmentMetadataValue
    | ConsumerGroupTargetAssignmentMemberValue
    | ConsumerGroupCurrentMemberAssignmentValue
    | ConsumerGroupRegularExpressionValue
)


@dataclass(frozen=True, slots=True)
class ConsumerGroupRecord:
    """One record. A `value` of None is a tombstone."""

    key: ConsumerGroupKey
    value: ConsumerGroupValue | None = None


def record(key: ConsumerGroupKey, value: ConsumerGroupValue | None = None) -> ConsumerGroupRecord:
    return ConsumerGroupRecord(key, value)
