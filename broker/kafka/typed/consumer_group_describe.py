"""ConsumerGroupDescribe (key 69), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class ConsumerGroupDescribeRequest:
    __slots__ = ()

    group_ids: tuple[str, ...]
    include_authorized_operations: bool


@dataclass(slots=True)
class ConsumerGroupDescribeResponse:
    throttle_time: timedelta
    groups: tuple[DescribedGroup, ...]


@dataclass(slots=True)
class DescribedGroup:
    error_code: ErrorCode
    group_id: str
    group_state: str
    group_epoch: int
    assignment_epoch: int
    assignor_name: str
    members: tuple[Member, ...]
    error_message: str | None = None
    authorized_operations: int = -2147483648


@dataclass(slots=True)
class Member:
    member_id: str
    member_epoch: int
    client_id: str
    client_host: str
    assignment: Assignment
    target_assignment: Assignment
    instance_id: str | None = None
    rack_id: str | None = None
    subscribed_topic_names: tuple[str, ...] = ()
    subscribed_topic_regex: str | None = None
    member_type: int = -1  # version 1


@dataclass(slots=True)
class Assignment:
    topic_partitions: tuple[TopicPartitions, ...]


@dataclass(slots=True)
class TopicPartitions:
    topic_id: UUID | None
    topic_name: str
    partitions: tuple[int, ...] = ()
