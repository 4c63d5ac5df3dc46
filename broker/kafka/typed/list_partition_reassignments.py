"""ListPartitionReassignments (key 46), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class ListPartitionReassignmentsRequest:
    __slots__ = ()

    timeout: timedelta
    topics: tuple[RequestListPartitionReassignmentsTopics, ...] | None


class RequestListPartitionReassignmentsTopics:
    __slots__ = ()

    name: str
    partition_indexes: tuple[int, ...]


@dataclass(slots=True)
class ListPartitionReassignmentsResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
    topics: tuple[OngoingTopicReassignment, ...]


@dataclass(slots=True)
class OngoingTopicReassignment:
    name: str
    partitions: tuple[OngoingPartitionReassignment, ...]


@dataclass(slots=True)
class OngoingPartitionReassignment:
    partition_index: int
    replicas: tuple[int, ...] = ()
    adding_replicas: tuple[int, ...] = ()
    removing_replicas: tuple[int, ...] = ()
