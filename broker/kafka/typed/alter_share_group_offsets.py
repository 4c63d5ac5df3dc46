"""AlterShareGroupOffsets (key 91), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class AlterShareGroupOffsetsRequest:
    __slots__ = ()

    group_id: str
    topics: tuple[AlterShareGroupOffsetsRequestTopic, ...]


class AlterShareGroupOffsetsRequestTopic:
    __slots__ = ()

    topic_name: str
    partitions: tuple[AlterShareGroupOffsetsRequestPartition, ...]


class AlterShareGroupOffsetsRequestPartition:
    __slots__ = ()

    partition_index: int
    start_offset: int


@dataclass(slots=True)
class AlterShareGroupOffsetsResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    responses: tuple[AlterShareGroupOffsetsResponseTopic, ...]
    error_message: str | None = None


@dataclass(slots=True)
class AlterShareGroupOffsetsResponseTopic:
    topic_name: str
    topic_id: UUID | None
    partitions: tuple[AlterShareGroupOffsetsResponsePartition, ...]


@dataclass(slots=True)
class AlterShareGroupOffsetsResponsePartition:
    partition_index: int
    error_code: ErrorCode
    error_message: str | None = None
