"""OffsetCommit (key 8), versions 0 to 10. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class OffsetCommitRequest:
    __slots__ = ()

    group_id: str
    generation_id_or_member_epoch: int = -1  # versions 1 to 10
    member_id: str = ""  # versions 1 to 10
    group_instance_id: str | None = None  # versions 7 to 10
    topics: tuple[OffsetCommitRequestTopic, ...]
    retention_time: timedelta = timedelta(milliseconds=-1)  # versions 2 to 4


class OffsetCommitRequestTopic:
    __slots__ = ()

    topic_id: UUID | None = None  # version 10
    partitions: tuple[OffsetCommitRequestPartition, ...]
    name: str = ""  # versions 0 to 9


class OffsetCommitRequestPartition:
    __slots__ = ()

    partition_index: int
    committed_offset: int
    committed_leader_epoch: int = -1  # versions 6 to 10
    committed_metadata: str | None
    commit_timestamp: int = -1  # version 1


@dataclass(slots=True)
class OffsetCommitResponse:
    throttle_time: timedelta  # versions 3 to 10
    topics: tuple[OffsetCommitResponseTopic, ...]


@dataclass(slots=True)
class OffsetCommitResponseTopic:
    topic_id: UUID | None  # version 10
    partitions: tuple[OffsetCommitResponsePartition, ...]
    name: str = ""  # versions 0 to 9


@dataclass(slots=True)
class OffsetCommitResponsePartition:
    partition_index: int
    error_code: ErrorCode
