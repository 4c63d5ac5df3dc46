"""StreamsGroupHeartbeat and StreamsGroupDescribe as the coordinator takes and answers them (KIP-1071). Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicPartition
from ..group_request import GroupState
from .records import Endpoint, MemberMetadata
from .topology import InternalTopic, TaskId, Tasks, Topology

type TaskOffsets = Mapping[TaskId, int]
"""For each task, the sum of the offsets in its changelog partitions."""


class StatusCode(IntEnum):
    """The values are those of the protocol."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5
    MISSING_CLIENT_TAGS = 6


class Status(NamedTuple):
    """A condition of the group or the member. It is not an error: the member stays in the group."""

    code: StatusCode
    detail: str


class UnevenMerge(NamedTuple):
    """The inputs of one subtopology that have the most and the fewest partitions, if these numbers differ."""

    wide_topic: str
    wide_count: int
    narrow_topic: str
    narrow_count: int


class EndpointPartitions(NamedTuple):
    """The input partitions of the tasks that run at an endpoint. Interactive queries find their host with it."""

    endpoint: Endpoint
    active: tuple[TopicPartition, ...]
    standby: tuple[TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class StreamsHeartbeatRequest:
    """A field that is None has not changed since the last heartbeat."""

    group_id: str
    member_id: str
    member_epoch: int  # 0: join, -1: leave, -2: leave for a while (static member)
    group_instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int | None = None
    topology: Topology | None = None
    active_tasks: frozenset[TaskId] | None = None
    standby_tasks: frozenset[TaskId] | None = None
    warmup_tasks: frozenset[TaskId] | None = None
    process_id: str | None = None
    endpoint: Endpoint | None = None
    client_tags: tuple[tuple[str, str], ...] | None = None
    task_offsets: TaskOffsets | None = None
    task_end_offsets: TaskOffsets | None = None
    endpoints_epoch: int = 0  # of the last response
    shutdown_application: bool = False
    client_id: str = ""
    client_host: str = ""
    connection_id: int = 0
    user: str = field(default="", compare=False)  # whose share of the memory it uses

    @property
    def owned(self) -> Tasks | None:
        """The tasks that the member runs, if it reports them. It is never given warm-up tasks."""
        return None if self.active_tasks is None else Tasks(self.active_tasks, self.standby_tasks or frozenset())


@dataclass(frozen=True, slots=True)
class StreamsHeartbeatResult:
    """`tasks` and `endpoints` are None if the member knows them."""

    error: ErrorCode
    message: str = ""
    member_id: str = ""
    member_epoch: int = 0
    heartbeat_interval_ms: int = 0
    acceptable_recovery_lag: int = 0
    task_offset_interval_ms: int = 0
    statuses: tuple[Status, ...] = ()
    tasks: Tasks | None = None
    endpoints_epoch: int = 0
    endpoints: tuple[EndpointPartitions, ...] | None = None
    # For broker/access, which knows the client's permissions:
    topic_names: frozenset[str] = frozenset()  # those that `statuses` and `endpoints` may name
    topics_to_create: tuple[InternalTopic, ...] = ()
    configured_interval_ms: int = 0  # the heartbeat interval if they cannot be created
    uneven_merge: UnevenMerge | None = None  # for a warning about the client


@dataclass(frozen=True, slots=True)
class DescribedStreamsMember:
    member_id: str
    member_epoch: int
    metadata: MemberMetadata
    tasks: Tasks  # with those that it is giving up
    target: Tasks
    partitions: tuple[TopicPartition, ...]  # that its active tasks read
    task_offsets: TaskOffsets
    task_end_offsets: TaskOffsets


@dataclass(frozen=True, slots=True)
class DescribedStreamsGroup:
    group_id: str
    error: ErrorCode
    message: str = ""
    state: GroupState = GroupState.DEAD
    group_epoch: int = 0
    assignment_epoch: int = 0
    assignor_name: str = ""
    topology: Topology | None = None
    partition_counts: Mapping[str, int] | None = None  # of its topics, as far as they are decided
    members: tuple[DescribedStreamsMember, ...] = ()
