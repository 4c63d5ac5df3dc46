"""StreamsGroupHeartbeat (key 88), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class StreamsGroupHeartbeatRequest:
    __slots__ = ()

    group_id: str
    member_id: str
    member_epoch: int
    endpoint_information_epoch: int
    instance_id: str | None
    rack_id: str | None
    rebalance_timeout: timedelta
    topology: RequestTopology | None
    active_tasks: tuple[RequestTaskIds, ...] | None
    standby_tasks: tuple[RequestTaskIds, ...] | None
    warmup_tasks: tuple[RequestTaskIds, ...] | None
    process_id: str | None
    user_endpoint: RequestEndpoint | None
    client_tags: tuple[RequestKeyValue, ...] | None
    task_offsets: tuple[RequestTaskOffset, ...] | None
    task_end_offsets: tuple[RequestTaskOffset, ...] | None
    shutdown_application: bool


class RequestTaskOffset:
    __slots__ = ()

    subtopology_id: str
    partition: int
    offset: int


class RequestEndpoint:
    __slots__ = ()

    host: str
    port: int


class RequestTaskIds:
    __slots__ = ()

    subtopology_id: str
    partitions: tuple[int, ...]


class RequestTopology:
    __slots__ = ()

    epoch: int
    subtopologies: tuple[RequestSubtopology, ...]


class RequestSubtopology:
    __slots__ = ()

    subtopology_id: str
    source_topics: tuple[str, ...]
    source_topic_regex: tuple[str, ...]
    state_changelog_topics: tuple[RequestTopicInfo, ...]
    repartition_sink_topics: tuple[str, ...]
    repartition_source_topics: tuple[RequestTopicInfo, ...]
    copartition_groups: tuple[RequestCopartitionGroup, ...]


class RequestCopartitionGroup:
    __slots__ = ()

    source_topics: tuple[int, ...]
    source_topic_regex: tuple[int, ...]
    repartition_source_topics: tuple[int, ...]


class RequestTopicInfo:
    __slots__ = ()

    name: str
    partitions: int
    replication_factor: int
    topic_configs: tuple[RequestKeyValue, ...]


class RequestKeyValue:
    __slots__ = ()

    key: str
    value: str


@dataclass(slots=True)
class StreamsGroupHeartbeatResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    member_id: str
    member_epoch: int
    heartbeat_interval: timedelta
    task_offset_interval: timedelta
    status: tuple[Status, ...] | None
    active_tasks: tuple[TaskIds, ...] | None
    standby_tasks: tuple[TaskIds, ...] | None
    warmup_tasks: tuple[TaskIds, ...] | None
    endpoint_information_epoch: int
    partitions_by_user_endpoint: tuple[EndpointToPartitions, ...] | None
    error_message: str | None = None
    acceptable_recovery_lag: int = -1  # version 1
    topology_description_required: bool = False  # version 1
    acceptable_recovery_lag_legacy: int = 0  # version 0


@dataclass(slots=True)
class EndpointToPartitions:
    user_endpoint: Endpoint
    active_partitions: tuple[TopicPartition, ...]
    standby_partitions: tuple[TopicPartition, ...]


@dataclass(slots=True)
class TopicPartition:
    topic: str
    partitions: tuple[int, ...] = ()


@dataclass(slots=True)
class Endpoint:
    host: str
    port: int


@dataclass(slots=True)
class TaskIds:
    subtopology_id: str
    partitions: tuple[int, ...] = ()


@dataclass(slots=True)
class Status:
    status_code: int
    status_detail: str
