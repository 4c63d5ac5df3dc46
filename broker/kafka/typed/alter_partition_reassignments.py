"""AlterPartitionReassignments (key 45), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class AlterPartitionReassignmentsRequest:
    __slots__ = ()

    timeout: timedelta
    allow_replication_factor_change: bool = True  # version 1
    topics: tuple[RequestReassignableTopic, ...]


class RequestReassignableTopic:
    __slots__ = ()

    name: str
    partitions: tuple[RequestReassignablePartition, ...]


class RequestReassignablePartition:
    __slots__ = ()

    partition_index: int
    replicas: tuple[int, ...] | None


@dataclass(slots=True)
class AlterPartitionReassignmentsResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
    responses: tuple[ReassignableTopicResponse, ...]
    allow_replication_factor_change: bool = True  # version 1


@dataclass(slots=True)
class ReassignableTopicResponse:
    name: str
    partitions: tuple[ReassignablePartitionResponse, ...]


@dataclass(slots=True)
class ReassignablePartitionResponse:
    partition_index: int
    error_code: ErrorCode
    error_message: str | None
