"""DeleteTopics (key 20), versions 0 to 6. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class DeleteTopicsRequest:
    __slots__ = ()

    topics: tuple[RequestDeleteTopicState, ...] = ()  # version 6
    timeout: timedelta
    topic_names: tuple[str, ...] = ()  # versions 0 to 5


class RequestDeleteTopicState:
    __slots__ = ()

    name: str | None
    topic_id: UUID | None


@dataclass(slots=True)
class DeleteTopicsResponse:
    throttle_time: timedelta  # versions 1 to 6
    responses: tuple[DeletableTopicResult, ...]


@dataclass(slots=True)
class DeletableTopicResult:
    name: str | None
    topic_id: UUID | None  # version 6
    error_code: ErrorCode
    error_message: str | None = None  # versions 5 to 6
