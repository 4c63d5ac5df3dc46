"""OffsetDelete (key 47), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class OffsetDeleteRequest:
    __slots__ = ()

    group_id: str
    topics: tuple[OffsetDeleteRequestTopic, ...]


class OffsetDeleteRequestTopic:
    __slots__ = ()

    name: str
    partitions: tuple[OffsetDeleteRequestPartition, ...]


class OffsetDeleteRequestPartition:
    __slots__ = ()

    partition_index: int


@dataclass(slots=True)
class OffsetDeleteResponse:
    error_code: ErrorCode
    throttle_time: timedelta
    topics: tuple[OffsetDeleteResponseTopic, ...]


@dataclass(slots=True)
class OffsetDeleteResponseTopic:
    name: str
    partitions: tuple[OffsetDeleteResponsePartition, ...]


@dataclass(slots=True)
class OffsetDeleteResponsePartition:
    partition_index: int
    error_code: ErrorCode
