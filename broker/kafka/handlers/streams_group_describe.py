"""StreamsGroupDescribe (key 89), versions 0 and 1: streams groups with their topologies and members (KIP-1071).

    1    the name of the assignor (KIP-1357); a description of the topology (KIP-1331), which is never stored

A missing group, or one of another type, gets GROUP_ID_NOT_FOUND, as in Apache Kafka.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from ....cluster.security.acls import ResourceType
from ....proto.errors import ErrorCode
from ...access.streams_groups import ClientStreamsGroups
from ...groups.streams import topology as topologies
from ...groups.streams.request import DescribedStreamsGroup, DescribedStreamsMember, TaskOffsets
from ...groups.streams.topology import InternalTopic, TaskId, Tasks, by_subtopology
from ..context import RequestContext
from ..typed.streams_group_describe import (
    Assignment,
    DescribedGroup,
    Endpoint,
    KeyValue,
    Member,
    StreamsGroupDescribeRequest,
    Subtopology,
    TaskIds,
    TaskOffset,
    TopicInfo,
    Topology,
)
from .shared.authorized_operations import NOT_ASKED, operations_of
from .shared.fields import error_message
from .shared.groups_response import encode_each

_DESCRIPTION_NOT_REQUESTED: Final = 0
_DESCRIPTION_NOT_STORED: Final = 1


async def handle(request: StreamsGroupDescribeRequest, context: RequestContext) -> bytes:
    """Describes the groups in the order of the request. A group that is named twice is described once."""
    groups = await ClientStreamsGroups(context).describe(tuple(dict.fromkeys(request.group_ids)))
    return await encode_each(
        groups, lambda group: _group(group, request, context), version=context.api_version, flexible=True
    )


def _group(
    group: DescribedStreamsGroup, request: StreamsGroupDescribeRequest, context: RequestContext
) -> DescribedGroup:
    exists = group.error is ErrorCode.NONE
    operations = NOT_ASKED
    if request.include_authorized_operations and exists:
        operations = operations_of(context.permissions, ResourceType.GROUP, group.group_id)
    wants_description = exists and request.include_topology_description
    return DescribedGroup(
        error_code=group.error,
        error_message=error_message(group.error, group.message),
        group_id=group.group_id,
        group_state=group.state.value if exists else "",
        group_epoch=group.group_epoch,
        assignment_epoch=group.assignment_epoch,
        topology=None if group.topology is None else _topology(group.topology, group.partition_counts or {}),
        members=tuple(_member(member) for member in group.members),
        authorized_operations=operations,
        topology_description_status=_DESCRIPTION_NOT_STORED if wants_description else _DESCRIPTION_NOT_REQUESTED,
        assignor_name=group.assignor_name or None,
    )


def _topology(topology: topologies.Topology, counts: Mapping[str, int]) -> Topology:
    def topic(internal: InternalTopic) -> TopicInfo:
        return TopicInfo(
            name=internal.name,
            partitions=counts.get(internal.name, internal.partitions),
            replication_factor=internal.replication_factor,
            topic_configs=_pairs(internal.configs),
        )

    parts = tuple(
        Subtopology(
            subtopology_id=part.subtopology_id,
            source_topics=part.source_topics,
            repartition_sink_topics=part.repartition_sink_topics,
            state_changelog_topics=tuple(map(topic, part.changelog_topics)),
            repartition_source_topics=tuple(map(topic, part.repartition_source_topics)),
        )
        for part in topology.subtopologies
    )
    return Topology(epoch=topology.epoch, subtopologies=parts)


def _member(member: DescribedStreamsMember) -> Member:
    said = member.metadata
    return Member(
        member_id=member.member_id,
        member_epoch=member.member_epoch,
        instance_id=said.instance_id,
        rack_id=said.rack_id,
        client_id=said.client_id,
        client_host=said.client_host,
        topology_epoch=said.topology_epoch,
        process_id=said.process_id,
        user_endpoint=None if said.endpoint is None else Endpoint(host=said.endpoint.host, port=said.endpoint.port),
        client_tags=_pairs(said.client_tags),
        task_offsets=_offsets(member.task_offsets),
        task_end_offsets=_offsets(member.task_end_offsets),
        assignment=_assignment(member.tasks),
        target_assignment=_assignment(member.target),
        is_classic=False,
    )


def _pairs(pairs: Iterable[tuple[str, str]]) -> tuple[KeyValue, ...]:
    return tuple(KeyValue(key=key, value=value) for key, value in pairs)


def _offsets(offsets: TaskOffsets) -> tuple[TaskOffset, ...]:
    return tuple(
        TaskOffset(subtopology_id=task.subtopology_id, partition=task.partition, offset=offset)
        for task, offset in sorted(offsets.items())
    )


def _assignment(tasks: Tasks) -> Assignment:
    active = _task_ids(tasks.active)
    standby = _task_ids(tasks.standby)
    return Assignment(active_tasks=active, standby_tasks=standby, warmup_tasks=())


def _task_ids(tasks: Iterable[TaskId]) -> tuple[TaskIds, ...]:
    return tuple(
        TaskIds(subtopology_id=subtopology_id, partitions=tuple(partitions))
        for subtopology_id, partitions in by_subtopology(tasks).items()
    )
