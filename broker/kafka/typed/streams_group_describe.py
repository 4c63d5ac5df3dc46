"""StreamsGroupDescribe (key 89), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class StreamsGroupDescribeRequest:
    __slots__ = ()

    group_ids: tuple[str, ...]
    include_authorized_operations: bool
    include_topology_description: bool = False  # version 1


@dataclass(slots=True)
class StreamsGroupDescribeResponse:
    throttle_time: timedelta
    groups: tuple[DescribedGroup, ...]


@dataclass(slots=True)
class DescribedGroup:
    error_code: ErrorCode
    group_id: str
    group_state: str
    group_epoch: int
    assignment_epoch: int
    members: tuple[Member, ...]
    error_message: str | None = None
    topology: Topology | None = None
    authorized_operations: int = -2147483648
    topology_description: TopologyDescription | None = None  # version 1
    topology_description_status: int = 0  # version 1
    assignor_name: str | None = None  # version 1


@dataclass(slots=True)
class TopologyDescription:
    subtopologies: tuple[TopologyDescriptionSubtopology, ...]
    global_stores: tuple[TopologyDescriptionGlobalStore, ...]


@dataclass(slots=True)
class TopologyDescriptionGlobalStore:
    source: TopologyDescriptionNode
    processor: TopologyDescriptionNode


@dataclass(slots=True)
class TopologyDescriptionSubtopology:
    subtopology_id: str
    nodes: tuple[TopologyDescriptionNode, ...]


@dataclass(slots=True)
class TopologyDescriptionNode:
    name: str
    node_type: int
    source_topics: tuple[str, ...] = ()
    sink_topic: str | None = None
    stores: tuple[str, ...] = ()
    successors: tuple[str, ...] = ()


@dataclass(slots=True)
class Member:
    member_id: str
    member_epoch: int
    client_id: str
    client_host: str
    topology_epoch: int
    process_id: str
    client_tags: tuple[KeyValue, ...]
    task_offsets: tuple[TaskOffset, ...]
    task_end_offsets: tuple[TaskOffset, ...]
    assignment: Assignment
    target_assignment: Assignment
    is_classic: bool
    instance_id: str | None = None
    rack_id: str | None = None
    user_endpoint: Endpoint | None = None


@dataclass(slots=True)
class Assignment:
    active_tasks: tuple[TaskIds, ...]
    standby_tasks: tuple[TaskIds, ...]
    warmup_tasks: tuple[TaskIds, ...]


@dataclass(slots=True)
class TaskIds:
    subtopology_id: str
    partitions: tuple[int, ...] = ()


@dataclass(slots=True)
class TaskOffset:
    subtopology_id: str
    partition: int
    offset: int


@dataclass(slots=True)
class Endpoint:
    host: str
    port: int


@dataclass(slots=True)
class Topology:
    epoch: int
    subtopologies: tuple[Subtopology, ...] | None


@dataclass(slots=True)
class Subtopology:
    subtopology_id: str
    state_changelog_topics: tuple[TopicInfo, ...]
    repartition_source_topics: tuple[TopicInfo, ...]
    source_topics: tuple[str, ...] = ()
    repartition_sink_topics: tuple[str, ...] = ()


@dataclass(slots=True)
class TopicInfo:
    name: str
    partitions: int
    replication_factor: int
    topic_configs: tuple[KeyValue, ...]


@dataclass(slots=True)
class KeyValue:
    key: str
    value: str
