"""DeleteShareGroupOffsets (key 92), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class DeleteShareGroupOffsetsRequest:
    __slots__ = ()

    group_id: str
    topics: tuple[DeleteShareGroupOffsetsRequestTopic, ...]


class DeleteShareGroupOffsetsRequestTopic:
    __slots__ = ()

    topic_name: str


@dataclass(slots=True)
class DeleteShareGroupOffsetsResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    responses: tuple[DeleteShareGroupOffsetsResponseTopic, ...]
    error_message: str | None = None


@dataclass(slots=True)
class DeleteShareGroupOffsetsResponseTopic:
    topic_name: str
    topic_id: UUID | None
    error_code: ErrorCode
    error_message: str | None = None
