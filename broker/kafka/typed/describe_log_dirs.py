"""DescribeLogDirs (key 35), versions 0 to 5. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeLogDirsRequest:
    __slots__ = ()

    topics: tuple[RequestDescribableLogDirTopic, ...] | None


class RequestDescribableLogDirTopic:
    __slots__ = ()

    topic: str
    partitions: tuple[int, ...]


@dataclass(slots=True)
class DescribeLogDirsResponse:
    throttle_time: timedelta
    error_code: ErrorCode  # versions 3 to 5
    results: tuple[DescribeLogDirsResult, ...]


@dataclass(slots=True)
class DescribeLogDirsResult:
    error_code: ErrorCode
    log_dir: str
    topics: tuple[DescribeLogDirsTopic, ...]
    total_bytes: int = -1  # versions 4 to 5
    usable_bytes: int = -1  # versions 4 to 5
    is_cordoned: bool = False  # version 5


@dataclass(slots=True)
class DescribeLogDirsTopic:
    name: str
    partitions: tuple[DescribeLogDirsPartition, ...]


@dataclass(slots=True)
class DescribeLogDirsPartition:
    partition_index: int
    partition_size: int
    offset_lag: int
    is_future_key: bool
