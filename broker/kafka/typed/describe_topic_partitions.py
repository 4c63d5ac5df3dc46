"""DescribeTopicPartitions (key 75), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class DescribeTopicPartitionsRequest:
    __slots__ = ()

    topics: tuple[TopicRequest, ...]
    response_partition_limit: int
    cursor: RequestCursor | None


class RequestCursor:
    __slots__ = ()

    topic_name: str
    partition_index: int


class TopicRequest:
    __slots__ = ()

    name: str


@dataclass(slots=True)
class DescribeTopicPartitionsResponse:
    throttle_time: timedelta
    topics: tuple[DescribeTopicPartitionsResponseTopic, ...]
    next_cursor: Cursor | None = None


@dataclass(slots=True)
class Cursor:
    topic_name: str
    partition_index: int


@dataclass(slots=True)
class DescribeTopicPartitionsResponseTopic:
    error_code: ErrorCode
    name: str | None
    topic_id: UUID | None
    partitions: tuple[DescribeTopicPartitionsResponsePartition, ...]
    is_internal: bool = False
    topic_authorized_operations: int = -2147483648


@dataclass(slots=True)
class DescribeTopicPartitionsResponsePartition:
    error_code: ErrorCode
    partition_index: int
    leader_id: int
    leader_epoch: int = -1
    replica_nodes: tuple[int, ...] = ()
    isr_nodes: tuple[int, ...] = ()
    eligible_leader_replicas: tuple[int, ...] | None = None
    last_known_elr: tuple[int, ...] | None = None
    offline_replicas: tuple[int, ...] = ()
