"""ShareGroupHeartbeat (key 76), version 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class ShareGroupHeartbeatRequest:
    __slots__ = ()

    group_id: str
    member_id: str
    member_epoch: int
    rack_id: str | None
    subscribed_topic_names: tuple[str, ...] | None


@dataclass(slots=True)
class ShareGroupHeartbeatResponse:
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
