"""Metadata (key 3), versions 0 to 13. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class MetadataRequest:
    __slots__ = ()

    topics: tuple[MetadataRequestTopic, ...] | None
    allow_auto_topic_creation: bool = True  # versions 4 to 13
    include_topic_authorized_operations: bool = False  # versions 8 to 13
    include_cluster_authorized_operations: bool = False  # versions 8 to 10


class MetadataRequestTopic:
    __slots__ = ()

    topic_id: UUID | None = None  # versions 10 to 13
    name: str | None


@dataclass(slots=True)
class MetadataResponse:
    throttle_time: timedelta  # versions 3 to 13
    brokers: tuple[MetadataResponseBroker, ...]
    topics: tuple[MetadataResponseTopic, ...]
    error_code: ErrorCode  # version 13
    cluster_id: str | None = None  # versions 2 to 13
    controller_id: int = -1  # versions 1 to 13
    cluster_authorized_operations: int = -2147483648  # versions 8 to 10


@dataclass(slots=True)
class MetadataResponseTopic:
    error_code: ErrorCode
    name: str | None
    topic_id: UUID | None  # versions 10 to 13
    partitions: tuple[MetadataResponsePartition, ...]
    is_internal: bool = False  # versions 1 to 13
    topic_authorized_operations: int = -2147483648  # versions 8 to 13


@dataclass(slots=True)
class MetadataResponsePartition:
    error_code: ErrorCode
    partition_index: int
    leader_id: int
    leader_epoch: int = -1  # versions 7 to 13
    replica_nodes: tuple[int, ...] = ()
    isr_nodes: tuple[int, ...] = ()
    offline_replicas: tuple[int, ...] = ()  # versions 5 to 13


@dataclass(slots=True)
class MetadataResponseBroker:
    node_id: int
    host: str
    port: int
    rack: str | None = None  # versions 1 to 13
