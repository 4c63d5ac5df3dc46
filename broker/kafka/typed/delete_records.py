"""DeleteRecords (key 21), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DeleteRecordsRequest:
    __slots__ = ()

    topics: tuple[RequestDeleteRecordsTopic, ...]
    timeout: timedelta


class RequestDeleteRecordsTopic:
    __slots__ = ()

    name: str
    partitions: tuple[RequestDeleteRecordsPartition, ...]


class RequestDeleteRecordsPartition:
    __slots__ = ()

    partition_index: int
    offset: int


@dataclass(slots=True)
class DeleteRecordsResponse:
    throttle_time: timedelta
    topics: tuple[DeleteRecordsTopicResult, ...]


@dataclass(slots=True)
class DeleteRecordsTopicResult:
    name: str
    partitions: tuple[DeleteRecordsPartitionResult, ...]


@dataclass(slots=True)
class DeleteRecordsPartitionResult:
    partition_index: int
    low_watermark: int
    error_code: ErrorCode
