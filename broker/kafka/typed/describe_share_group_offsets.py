"""DescribeShareGroupOffsets (key 90), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class DescribeShareGroupOffsetsRequest:
    __slots__ = ()

    groups: tuple[DescribeShareGroupOffsetsRequestGroup, ...]


class DescribeShareGroupOffsetsRequestGroup:
    __slots__ = ()

    group_id: str
    topics: tuple[DescribeShareGroupOffsetsRequestTopic, ...] | None


class DescribeShareGroupOffsetsRequestTopic:
    __slots__ = ()

    topic_name: str
    partitions: tuple[int, ...]


@dataclass(slots=True)
class DescribeShareGroupOffsetsResponse:
    throttle_time: timedelta
    groups: tuple[DescribeShareGroupOffsetsResponseGroup, ...]


@dataclass(slots=True)
class DescribeShareGroupOffsetsResponseGroup:
    group_id: str
    topics: tuple[DescribeShareGroupOffsetsResponseTopic, ...]
    error_code: ErrorCode
    error_message: str | None = None


@dataclass(slots=True)
class DescribeShareGroupOffsetsResponseTopic:
    topic_name: str
    topic_id: UUID | None
    partitions: tuple[DescribeShareGroupOffsetsResponsePartition, ...]


@dataclass(slots=True)
class DescribeShareGroupOffsetsResponsePartition:
    partition_index: int
    start_offset: int
    leader_epoch: int
    error_code: ErrorCode
    lag: int = -1  # version 1
    error_message: str | None = None
