"""CreatePartitions (key 37), versions 0 to 3. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class CreatePartitionsRequest:
    __slots__ = ()

    topics: tuple[RequestCreatePartitionsTopic, ...]
    timeout: timedelta
    validate_only: bool


class RequestCreatePartitionsTopic:
    __slots__ = ()

    name: str
    count: int
    assignments: tuple[RequestCreatePartitionsAssignment, ...] | None


class RequestCreatePartitionsAssignment:
    __slots__ = ()

    broker_ids: tuple[int, ...]


@dataclass(slots=True)
class CreatePartitionsResponse:
    throttle_time: timedelta
    results: tuple[CreatePartitionsTopicResult, ...]


@dataclass(slots=True)
class CreatePartitionsTopicResult:
    name: str
    error_code: ErrorCode
    error_message: str | None = None
