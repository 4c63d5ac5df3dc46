"""ListOffsets (key 2), versions 0 to 11. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class ListOffsetsRequest:
    __slots__ = ()

    replica_id: int
    isolation_level: int = 0  # versions 2 to 11
    topics: tuple[RequestListOffsetsTopic, ...]
    timeout: timedelta = timedelta(0)  # versions 10 to 11


class RequestListOffsetsTopic:
    __slots__ = ()

    name: str
    partitions: tuple[RequestListOffsetsPartition, ...]


class RequestListOffsetsPartition:
    __slots__ = ()

    partition_index: int
    current_leader_epoch: int = -1  # versions 4 to 11
    timestamp: int
    max_num_offsets: int = 1  # version 0


@dataclass(slots=True)
class ListOffsetsResponse:
    throttle_time: timedelta  # versions 2 to 11
    topics: tuple[ListOffsetsTopicResponse, ...]


@dataclass(slots=True)
class ListOffsetsTopicResponse:
    name: str
    partitions: tuple[ListOffsetsPartitionResponse, ...]


@dataclass(slots=True)
class ListOffsetsPartitionResponse:
    partition_index: int
    error_code: ErrorCode
    timestamp: int = -1  # versions 1 to 11
    offset: int = -1  # versions 1 to 11
    leader_epoch: int = -1  # versions 4 to 11
    old_style_offsets: tuple[int, ...] = ()  # version 0
