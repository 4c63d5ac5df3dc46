"""OffsetForLeaderEpoch (key 23), versions 0 to 4. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class OffsetForLeaderEpochRequest:
    __slots__ = ()

    replica_id: int = -2  # versions 3 to 4
    topics: tuple[RequestOffsetForLeaderTopic, ...]


class RequestOffsetForLeaderTopic:
    __slots__ = ()

    topic: str
    partitions: tuple[RequestOffsetForLeaderPartition, ...]


class RequestOffsetForLeaderPartition:
    __slots__ = ()

    partition: int
    current_leader_epoch: int = -1  # versions 2 to 4
    leader_epoch: int


@dataclass(slots=True)
class OffsetForLeaderEpochResponse:
    throttle_time: timedelta  # versions 2 to 4
    topics: tuple[OffsetForLeaderTopicResult, ...]


@dataclass(slots=True)
class OffsetForLeaderTopicResult:
    topic: str
    partitions: tuple[EpochEndOffset, ...]


@dataclass(slots=True)
class EpochEndOffset:
    error_code: ErrorCode
    partition: int
    leader_epoch: int = -1  # versions 1 to 4
    end_offset: int = -1
