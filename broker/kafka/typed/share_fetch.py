"""ShareFetch (key 78), versions 1 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class ShareFetchRequest:
    __slots__ = ()

    group_id: str | None
    member_id: str | None
    share_session_epoch: int
    max_wait: timedelta
    min_bytes: int
    max_bytes: int
    max_records: int
    batch_size: int
    share_acquire_mode: int = 0  # version 2
    is_renew_ack: bool = False  # version 2
    topics: tuple[RequestFetchTopic, ...]
    forgotten_topics_data: tuple[RequestForgottenTopic, ...]


class RequestForgottenTopic:
    __slots__ = ()

    topic_id: UUID | None
    partitions: tuple[int, ...]


class RequestFetchTopic:
    __slots__ = ()

    topic_id: UUID | None
    partitions: tuple[RequestFetchPartition, ...]


class RequestFetchPartition:
    __slots__ = ()

    partition_index: int
    acknowledgement_batches: tuple[RequestAcknowledgementBatch, ...]


class RequestAcknowledgementBatch:
    __slots__ = ()

    first_offset: int
    last_offset: int
    acknowledge_types: tuple[int, ...]


@dataclass(slots=True)
class ShareFetchResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    acquisition_lock_timeout: timedelta
    responses: tuple[ShareFetchableTopicResponse, ...]
    node_endpoints: tuple[NodeEndpoint, ...]
    error_message: str | None = None


@dataclass(slots=True)
class NodeEndpoint:
    node_id: int
    host: str
    port: int
    rack: str | None = None


@dataclass(slots=True)
class ShareFetchableTopicResponse:
    topic_id: UUID | None
    partitions: tuple[PartitionData, ...]


@dataclass(slots=True)
class PartitionData:
    partition_index: int
    error_code: ErrorCode
    acknowledge_error_code: int
    current_leader: LeaderIdAndEpoch
    records: bytes
    acquired_records: tuple[AcquiredRecords, ...]
    error_message: str | None = None
    acknowledge_error_message: str | None = None


@dataclass(slots=True)
class AcquiredRecords:
    first_offset: int
    last_offset: int
    delivery_count: int


@dataclass(slots=True)
class LeaderIdAndEpoch:
    leader_id: int
    leader_epoch: int
