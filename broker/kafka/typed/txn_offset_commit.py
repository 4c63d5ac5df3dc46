"""TxnOffsetCommit (key 28), versions 0 to 6. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class TxnOffsetCommitRequest:
    __slots__ = ()

    transactional_id: str
    group_id: str
    producer_id: int
    producer_epoch: int
    generation_id_or_member_epoch: int = -1  # versions 3 to 6
    member_id: str = ""  # versions 3 to 6
    group_instance_id: str | None = None  # versions 3 to 6
    topics: tuple[TxnOffsetCommitRequestTopic, ...]


class TxnOffsetCommitRequestTopic:
    __slots__ = ()

    topic_id: UUID | None = None  # version 6
    partitions: tuple[TxnOffsetCommitRequestPartition, ...]
    name: str = ""  # versions 0 to 5


class TxnOffsetCommitRequestPartition:
    __slots__ = ()

    partition_index: int
    committed_offset: int
    committed_leader_epoch: int = -1  # versions 2 to 6
    committed_metadata: str | None


@dataclass(slots=True)
class TxnOffsetCommitResponse:
    throttle_time: timedelta
    topics: tuple[TxnOffsetCommitResponseTopic, ...]


@dataclass(slots=True)
class TxnOffsetCommitResponseTopic:
    topic_id: UUID | None  # version 6
    partitions: tuple[TxnOffsetCommitResponsePartition, ...]
    name: str = ""  # versions 0 to 5


@dataclass(slots=True)
class TxnOffsetCommitResponsePartition:
    partition_index: int
    error_code: ErrorCode
