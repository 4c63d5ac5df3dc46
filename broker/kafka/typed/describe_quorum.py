"""DescribeQuorum (key 55), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from uuid import UUID

from ....proto.errors import ErrorCode


class DescribeQuorumRequest:
    __slots__ = ()

    topics: tuple[RequestTopicData, ...]


class RequestTopicData:
    __slots__ = ()

    topic_name: str
    partitions: tuple[RequestPartitionData, ...]


class RequestPartitionData:
    __slots__ = ()

    partition_index: int


@dataclass(slots=True)
class DescribeQuorumResponse:
    error_code: ErrorCode
    error_message: str | None  # version 2
    topics: tuple[TopicData, ...]
    nodes: tuple[Node, ...]  # version 2


@dataclass(slots=True)
class Node:
    node_id: int
    listeners: tuple[Listener, ...]


@dataclass(slots=True)
class Listener:
    name: str
    host: str
    port: int


@dataclass(slots=True)
class TopicData:
    topic_name: str
    partitions: tuple[PartitionData, ...]


@dataclass(slots=True)
class PartitionData:
    partition_index: int
    error_code: ErrorCode
    error_message: str | None  # version 2
    leader_id: int
    leader_epoch: int
    high_watermark: int
    current_voters: tuple[ReplicaState, ...]
    observers: tuple[ReplicaState, ...]


@dataclass(slots=True)
class ReplicaState:
    replica_id: int
    replica_directory_id: UUID | None  # version 2
    log_end_offset: int
    last_fetch_timestamp: int = -1  # versions 1 to 2
    last_caught_up_timestamp: int = -1  # versions 1 to 2
