"""OffsetFetch (key 9), versions 0 to 10. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class OffsetFetchRequest:
    __slots__ = ()

    groups: tuple[OffsetFetchRequestGroup, ...] = ()  # versions 8 to 10
    require_stable: bool = False  # versions 7 to 10
    group_id: str = ""  # versions 0 to 7
    topics: tuple[OffsetFetchRequestTopic, ...] | None = None  # versions 0 to 7


class OffsetFetchRequestGroup:
    __slots__ = ()

    group_id: str
    member_id: str | None = None  # versions 9 to 10
    member_epoch: int = -1  # versions 9 to 10
    topics: tuple[OffsetFetchRequestTopics, ...] | None


class OffsetFetchRequestTopics:
    __slots__ = ()

    topic_id: UUID | None = None  # version 10
    partition_indexes: tuple[int, ...]
    name: str = ""  # versions 8 to 9


class OffsetFetchRequestTopic:
    __slots__ = ()

    name: str
    partition_indexes: tuple[int, ...]


@dataclass(slots=True)
class OffsetFetchResponse:
    throttle_time: timedelta  # versions 3 to 10
    groups: tuple[OffsetFetchResponseGroup, ...]  # versions 8 to 10
    topics: tuple[OffsetFetchResponseTopic, ...] = ()  # versions 0 to 7
    error_code: ErrorCode = ErrorCode.NONE  # versions 2 to 7


@dataclass(slots=True)
class OffsetFetchResponseGroup:
    group_id: str
    topics: tuple[OffsetFetchResponseTopics, ...]
    error_code: ErrorCode = ErrorCode.NONE


@dataclass(slots=True)
class OffsetFetchResponseTopics:
    topic_id: UUID | None  # version 10
    partitions: tuple[OffsetFetchResponsePartitions, ...]
    name: str = ""  # versions 8 to 9


@dataclass(slots=True)
class OffsetFetchResponsePartitions:
    partition_index: int
    committed_offset: int
    metadata: str | None
    error_code: ErrorCode
    committed_leader_epoch: int = -1


@dataclass(slots=True)
class OffsetFetchResponseTopic:
    name: str
    partitions: tuple[OffsetFetchResponsePartition, ...]


@dataclass(slots=True)
class OffsetFetchResponsePartition:
    partition_index: int
    committed_offset: int
    metadata: str | None
    error_code: ErrorCode
    committed_leader_epoch: int = -1  # versions 5 to 7
