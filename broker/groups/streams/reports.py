"""What a streams group tells its members and administrators, from its state. Pure."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple
from zlib import crc32

from ....cluster.group_settings import GroupSettings
from ....proto.errors import ErrorCode
from .change import tag_names
from .layout import Layout
from .records import Endpoint
from .request import DescribedStreamsGroup, DescribedStreamsMember, EndpointPartitions, Status, StatusCode, TaskOffsets
from .state import StreamsGroupState
from .topology import TaskId


class EndpointMap(NamedTuple):
    """The partitions at each endpoint. A member gets them again when the epoch is not the one that it knows."""

    epoch: int
    endpoints: tuple[EndpointPartitions, ...]


def endpoint_map(state: StreamsGroupState, layout: Layout) -> EndpointMap:
    """Returns the partitions that each endpoint serves.

    The epoch is a checksum. A counter would begin again at a new coordinator, and members could miss a change.
    """
    tasks: dict[Endpoint, tuple[set[TaskId], set[TaskId]]] = {}
    for member_id, member in state.members.items():
        if member.endpoint is not None:
            active, standby = tasks.setdefault(member.endpoint, (set(), set()))
            active.update(state.current(member_id).active)
            standby.update(state.current(member_id).standby)
    endpoints = tuple(
        EndpointPartitions(endpoint, *map(layout.partitions_of, tasks[endpoint])) for endpoint in sorted(tasks)
    )
    return EndpointMap(1 + crc32(repr(endpoints).encode()) // 4 if endpoints else 0, endpoints)


def statuses(
    state: StreamsGroupState, member_id: str, layout: Layout, settings: GroupSettings, *, is_delayed: bool
) -> Iterator[Status]:
    """Yields the statuses that apply to the member now."""
    member = state.members[member_id]
    if member.topology_epoch < state.topology.epoch:
        detail = (
            f"The member's topology epoch {member.topology_epoch} is behind the group's topology epoch "
            f"{state.topology.epoch}."
        )
        yield Status(StatusCode.STALE_TOPOLOGY, detail)
    if layout.problem is not None:
        yield layout.problem
    if state.metadata.shutdown_by is not None:
        detail = f"Streams group member {state.metadata.shutdown_by} has requested a shutdown of the whole application."
        yield Status(StatusCode.SHUTDOWN_APPLICATION, detail)
    if is_delayed:
        yield Status(StatusCode.ASSIGNMENT_DELAYED, "Assignment delayed due to the configured initial rebalance delay.")
    if missing := tag_names(settings).difference(name for name, _ in member.client_tags):
        detail = f"Missing required client tags for rack-aware standby assignment: {', '.join(sorted(missing))}."
        yield Status(StatusCode.MISSING_CLIENT_TAGS, f"{detail} Set them with client.tag.<name>.")


def described(
    state: StreamsGroupState,
    layout: Layout,
    assignor_name: str,
    offsets: Mapping[str, TaskOffsets],
    end_offsets: Mapping[str, TaskOffsets],
) -> DescribedStreamsGroup:
    """Describes the group for StreamsGroupDescribe. The offsets are by member id."""
    members = tuple(
        DescribedStreamsMember(
            member_id=member_id,
            member_epoch=state.current(member_id).member_epoch,
            metadata=member,
            tasks=(held := state.current(member_id).held),
            target=state.target(member_id),
            partitions=layout.partitions_of(held.active),
            task_offsets=offsets.get(member_id, {}),
            task_end_offsets=end_offsets.get(member_id, {}),
        )
        for member_id, member in sorted(state.members.items())
    )
    return DescribedStreamsGroup(
        group_id=state.group_id,
        error=ErrorCode.NONE,
        state=state.state,
        group_epoch=state.metadata.epoch,
        assignment_epoch=state.assignment_epoch,
        assignor_name=assignor_name,
        topology=state.topology,
        partition_counts=layout.partition_counts,
        members=members,
    )
