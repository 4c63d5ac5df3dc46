"""CreateTopics (key 19), versions 0 to 7. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class CreateTopicsRequest:
    __slots__ = ()

    topics: tuple[RequestCreatableTopic, ...]
    timeout: timedelta
    validate_only: bool = False  # versions 1 to 7


class RequestCreatableTopic:
    __slots__ = ()

    name: str
    num_partitions: int
    replication_factor: int
    assignments: tuple[RequestCreatableReplicaAssignment, ...]
    configs: tuple[RequestCreatableTopicConfig, ...]


class RequestCreatableTopicConfig:
    __slots__ = ()

    name: str
    value: str | None


class RequestCreatableReplicaAssignment:
    __slots__ = ()

    partition_index: int
    broker_ids: tuple[int, ...]


@dataclass(slots=True)
class CreateTopicsResponse:
    throttle_time: timedelta  # versions 2 to 7
    topics: tuple[CreatableTopicResult, ...]


@dataclass(slots=True)
class CreatableTopicResult:
    name: str
    topic_id: UUID | None  # version 7
    error_code: ErrorCode
    error_message: str | None  # versions 1 to 7
    configs: tuple[CreatableTopicConfigs, ...] | None  # versions 5 to 7
    topic_config_error_code: int = 0  # versions 5 to 7
    num_partitions: int = -1  # versions 5 to 7
    replication_factor: int = -1  # versions 5 to 7


@dataclass(slots=True)
class CreatableTopicConfigs:
    name: str
    value: str | None
    read_only: bool
    is_sensitive: bool
    config_source: int = -1
