"""ShareAcknowledge (key 79), versions 1 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class ShareAcknowledgeRequest:
    __slots__ = ()

    group_id: str | None
    member_id: str | None
    share_session_epoch: int
    is_renew_ack: bool = False  # version 2
    topics: tuple[RequestAcknowledgeTopic, ...]


class RequestAcknowledgeTopic:
    __slots__ = ()

    topic_id: UUID | None
    partitions: tuple[RequestAcknowledgePartition, ...]


class RequestAcknowledgePartition:
    __slots__ = ()

    partition_index: int
    acknowledgement_batches: tuple[RequestAcknowledgementBatch, ...]


class RequestAcknowledgementBatch:
    __slots__ = ()

    first_offset: int
    last_offset: int
    acknowledge_types: tuple[int, ...]


@dataclass(slots=True)
class ShareAcknowledgeResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    acquisition_lock_timeout: timedelta  # version 2
    responses: tuple[ShareAcknowledgeTopicResponse, ...]
    node_endpoints: tuple[NodeEndpoint, ...]
    error_message: str | None = None


@dataclass(slots=True)
class NodeEndpoint:
    node_id: int
    host: str
    port: int
    rack: str | None = None


@dataclass(slots=True)
class ShareAcknowledgeTopicResponse:
    topic_id: UUID | None
    partitions: tuple[PartitionData, ...]


@dataclass(slots=True)
class PartitionData:
    partition_index: int
    error_code: ErrorCode
    current_leader: LeaderIdAndEpoch
    error_message: str | None = None


@dataclass(slots=True)
class LeaderIdAndEpoch:
    leader_id: int
    leader_epoch: int
