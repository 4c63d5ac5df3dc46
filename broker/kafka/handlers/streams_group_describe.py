"""StreamsGroupDescribe (key 89), versions 0 and 1: streams groups with their topologies and members (KIP-1071).

    1    the name of the assignor (KIP-1357); a description of the topology (KIP-1331), which is never stored

A missing group, or one of another type, gets GROUP_ID_NOT_FOUND, as in Apache Kafka.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from ....cluster.security.acls import ResourceType
from ....proto.errors import ErrorCode
from ...access.streams_groups import ClientStreamsGroups
from ...groups.streams.request import DescribedStreamsGroup, DescribedStreamsMember, TaskOffsets
from ...groups.streams.topology import InternalTopic, Tasks, Topology
from ..context import RequestContext
from ..messages import get, make
from .shared.authorized_operations import NOT_ASKED, operations_of
from .shared.fields import error_message
from .shared.groups_response import encode_each
from .shared.streams_fields import task_ids

_DESCRIPTION_NOT_REQUESTED: Final = 0
_DESCRIPTION_NOT_STORED: Final = 1


async def handle(request: Any, context: RequestContext) -> bytes:
    """Describes the groups in the order of the request. A group that is named twice is described once."""
    groups = await ClientStreamsGroups(context).describe(tuple(dict.fromkeys(request.group_ids)))
    return await encode_each(groups, lambda group: _group(group, request, context), flexible=True)


def _group(group: DescribedStreamsGroup, request: Any, context: RequestContext) -> Any:
    schema = context.schema
    exists = group.error is ErrorCode.NONE
    operations = NOT_ASKED
    if request.include_authorized_operations and exists:
        operations = operations_of(context.permissions, ResourceType.GROUP, group.group_id)
    wants_description = exists and get(request, "include_topology_description", False)
    return make(
        schema.DescribedGroup,
        error_code=group.error,
        error_message=error_message(group.error, group.message),
        group_id=group.group_id,
        group_state=group.state.value if exists else "",
        group_epoch=group.group_epoch,
        assignment_epoch=group.assignment_epoch,
        topology=None if group.topology is None else _topology(group.topology, group.partition_counts or {}, schema),
        members=tuple(_member(member, schema) for member in group.members),
        authorized_operations=operations,
        topology_description_status=_DESCRIPTION_NOT_STORED if wants_description else _DESCRIPTION_NOT_REQUESTED,
        assignor_name=group.assignor_name or None,
    )


def _topology(topology: Topology, counts: Mapping[str, int], schema: Any) -> Any:
    def topic(internal: InternalTopic) -> Any:
        return schema.TopicInfo(
            name=internal.name,
            partitions=counts.get(internal.name, internal.partitions),
            replication_factor=internal.replication_factor,
            topic_configs=_pairs(internal.configs, schema),
        )

    parts = tuple(
        schema.Subtopology(
            subtopology_id=part.subtopology_id,
            source_topics=part.source_topics,
            repartition_sink_topics=part.repartition_sink_topics,
            state_changelog_topics=tuple(map(topic, part.changelog_topics)),
            repartition_source_topics=tuple(map(topic, part.repartition_source_topics)),
        )
        for part in topology.subtopologies
    )
    return schema.Topology(epoch=topology.epoch, subtopologies=parts)


def _member(member: DescribedStreamsMember, schema: Any) -> Any:
    said = member.metadata
    return schema.Member(
        member_id=member.member_id,
        member_epoch=member.member_epoch,
        instance_id=said.instance_id,
        rack_id=said.rack_id,
        client_id=said.client_id,
        client_host=said.client_host,
        topology_epoch=said.topology_epoch,
        process_id=said.process_id,
        user_endpoint=None if said.endpoint is None else schema.Endpoint(**said.endpoint._asdict()),
        client_tags=_pairs(said.client_tags, schema),
        task_offsets=_offsets(member.task_offsets, schema),
        task_end_offsets=_offsets(member.task_end_offsets, schema),
        assignment=_assignment(member.tasks, schema),
        target_assignment=_assignment(member.target, schema),
        is_classic=False,
    )


def _pairs(pairs: Iterable[tuple[str, str]], schema: Any) -> tuple[Any, ...]:
    return tuple(schema.KeyValue(key=key, value=value) for key, value in pairs)


def _offsets(offsets: TaskOffsets, schema: Any) -> tuple[Any, ...]:
    return tuple(schema.TaskOffset(**task._asdict(), offset=offset) for task, offset in sorted(offsets.items()))


def _assignment(tasks: Tasks, schema: Any) -> Any:
    active = task_ids(tasks.active, schema)
    standby = task_ids(tasks.standby, schema)
    return schema.Assignment(active_tasks=active, standby_tasks=standby, warmup_tasks=())
