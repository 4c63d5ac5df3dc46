"""ConsumerGroupHeartbeat (key 68), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class ConsumerGroupHeartbeatRequest:
    __slots__ = ()

    group_id: str
    member_id: str
    member_epoch: int
    instance_id: str | None
    rack_id: str | None
    rebalance_timeout: timedelta
    subscribed_topic_names: tuple[str, ...] | None
    subscribed_topic_regex: str | None = None  # version 1
    server_assignor: str | None
    topic_partitions: tuple[RequestTopicPartitions, ...] | None


class RequestTopicPartitions:
    __slots__ = ()

    topic_id: UUID | None
    partitions: tuple[int, ...]


@dataclass(slots=True)
class ConsumerGroupHeartbeatResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    member_epoch: int
    heartbeat_interval: timedelta
    error_message: str | None = None
    member_id: str | None = None
    assignment: Assignment | None = None


@dataclass(slots=True)
class Assignment:
    topic_partitions: tuple[TopicPartitions, ...]


@dataclass(slots=True)
class TopicPartitions:
    topic_id: UUID | None
    partitions: tuple[int, ...] = ()
