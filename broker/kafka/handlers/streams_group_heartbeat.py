"""StreamsGroupHeartbeat (key 88), versions 0 and 1: a thread of Kafka Streams joins, stays in or leaves (KIP-1071).

    1    the status MISSING_CLIENT_TAGS; the recovery lag has 64 bits; the broker may ask for a description of the
         topology (KIP-1331), which it never does

The rules are in `groups/streams/`.
"""

from collections.abc import Iterable
from datetime import timedelta
from itertools import groupby
from typing import Final

from ....proto import identifiers
from ...access.streams_groups import ClientStreamsGroups
from ...groups.streams import records
from ...groups.streams.request import (
    EndpointPartitions,
    StatusCode,
    StreamsHeartbeatRequest,
    StreamsHeartbeatResult,
    TaskOffsets,
)
from ...groups.streams.topology import CopartitionGroup, InternalTopic, Subtopology, TaskId, Topology, by_subtopology
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.streams_group_heartbeat import (
    Endpoint,
    EndpointToPartitions,
    RequestCopartitionGroup,
    RequestKeyValue,
    RequestTaskIds,
    RequestTaskOffset,
    RequestTopicInfo,
    RequestTopology,
    Status,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    TaskIds,
    TopicPartition,
)
from .shared.fields import error_message, milliseconds

_UNCHANGED_MS: Final = -1
_KNOWS_CLIENT_TAGS: Final = 1
_INT32_MAX: Final = 2**31 - 1
_NO_LAG: Final = -1
"""The acceptable recovery lag in a response with an error, from version 1 on."""
_DETAIL_LENGTH_MAX: Final = 8_000
"""A status may quote an id that is as long as the longest string that Java reads."""


async def handle(request: StreamsGroupHeartbeatRequest, context: RequestContext) -> StreamsGroupHeartbeatResponse:
    """Responds with the member's state in its group. An error refuses the whole request."""
    return _response(await ClientStreamsGroups(context).heartbeat(_asked(request, context)), context)


def _asked(request: StreamsGroupHeartbeatRequest, context: RequestContext) -> StreamsHeartbeatRequest:
    timeout_ms = milliseconds(request.rebalance_timeout)
    endpoint = request.user_endpoint
    return StreamsHeartbeatRequest(
        group_id=request.group_id,
        member_id=request.member_id,
        member_epoch=request.member_epoch,
        group_instance_id=request.instance_id,
        rack_id=request.rack_id,
        rebalance_timeout_ms=None if timeout_ms == _UNCHANGED_MS else timeout_ms,
        topology=None if request.topology is None else _topology(request.topology),
        active_tasks=_tasks(request.active_tasks),
        standby_tasks=_tasks(request.standby_tasks),
        warmup_tasks=_tasks(request.warmup_tasks),
        process_id=request.process_id,
        endpoint=None if endpoint is None else records.Endpoint(endpoint.host, endpoint.port),
        client_tags=None if request.client_tags is None else _pairs(request.client_tags),
        task_offsets=_offsets(request.task_offsets),
        task_end_offsets=_offsets(request.task_end_offsets),
        endpoints_epoch=request.endpoint_information_epoch,
        shutdown_application=request.shutdown_application,
        client_id=context.client_id,
        client_host=context.client_host,
        connection_id=context.connection_id,
    )


def _topology(topology: RequestTopology) -> Topology:
    """Converts a topology. It is sorted where the order means nothing, because topologies are compared."""
    parts = (
        Subtopology(
            subtopology_id=part.subtopology_id,
            source_topics=tuple(part.source_topics),
            source_topic_regex=tuple(part.source_topic_regex),
            changelog_topics=tuple(sorted(map(_topic, part.state_changelog_topics))),
            repartition_sink_topics=tuple(sorted(part.repartition_sink_topics)),
            repartition_source_topics=tuple(map(_topic, part.repartition_source_topics)),
            copartition_groups=tuple(sorted(map(_copartition_group, part.copartition_groups))),
        )
        for part in topology.subtopologies
    )
    return Topology(topology.epoch, tuple(sorted(parts)))


def _topic(topic: RequestTopicInfo) -> InternalTopic:
    return InternalTopic(topic.name, topic.partitions, topic.replication_factor, _pairs(topic.topic_configs))


def _copartition_group(group: RequestCopartitionGroup) -> CopartitionGroup:
    return CopartitionGroup(
        source_topics=tuple(sorted(group.source_topics)),
        source_topic_regex=tuple(sorted(group.source_topic_regex)),
        repartition_source_topics=tuple(sorted(group.repartition_source_topics)),
    )


def _pairs(pairs: Iterable[RequestKeyValue]) -> tuple[tuple[str, str], ...]:
    return tuple(sorted((pair.key, pair.value) for pair in pairs))


def _tasks(listed: Iterable[RequestTaskIds] | None) -> frozenset[TaskId] | None:
    if listed is None:
        return None
    return frozenset(TaskId(tasks.subtopology_id, partition) for tasks in listed for partition in tasks.partitions)


def _offsets(listed: Iterable[RequestTaskOffset] | None) -> TaskOffsets | None:
    return None if listed is None else {TaskId(task.subtopology_id, task.partition): task.offset for task in listed}


def _response(result: StreamsHeartbeatResult, context: RequestContext) -> StreamsGroupHeartbeatResponse:
    tasks = result.tasks
    is_old = context.api_version < _KNOWS_CLIENT_TAGS
    statuses = [status for status in result.statuses if not (is_old and status.code is StatusCode.MISSING_CLIENT_TAGS)]
    endpoints = None if result.endpoints is None else tuple(_endpoint(endpoint) for endpoint in result.endpoints)
    recovery_lag = min(result.acceptable_recovery_lag, _INT32_MAX)
    return StreamsGroupHeartbeatResponse(
        throttle_time=NO_THROTTLE,
        error_code=result.error,
        error_message=error_message(result.error, result.message),
        member_id=result.member_id,
        member_epoch=result.member_epoch,
        heartbeat_interval=timedelta(milliseconds=result.heartbeat_interval_ms),
        acceptable_recovery_lag=_NO_LAG if result.error else recovery_lag,
        acceptable_recovery_lag_legacy=recovery_lag,
        task_offset_interval=timedelta(milliseconds=result.task_offset_interval_ms),
        status=tuple(
            Status(status_code=int(status.code), status_detail=status.detail[:_DETAIL_LENGTH_MAX])
            for status in statuses
        ),
        active_tasks=None if tasks is None else _task_ids(tasks.active),
        standby_tasks=None if tasks is None else _task_ids(tasks.standby),
        warmup_tasks=None if tasks is None else (),
        endpoint_information_epoch=result.endpoints_epoch,
        partitions_by_user_endpoint=endpoints,
    )


def _endpoint(served: EndpointPartitions) -> EndpointToPartitions:
    def by_topic(partitions: Iterable[identifiers.TopicPartition]) -> tuple[TopicPartition, ...]:
        return tuple(
            TopicPartition(topic=topic, partitions=tuple(partition.partition for partition in of_topic))
            for topic, of_topic in groupby(partitions, lambda partition: partition.topic)
        )

    return EndpointToPartitions(
        user_endpoint=Endpoint(host=served.endpoint.host, port=served.endpoint.port),
        active_partitions=by_topic(served.active),
        standby_partitions=by_topic(served.standby),
    )


def _task_ids(tasks: Iterable[TaskId]) -> tuple[TaskIds, ...]:
    return tuple(
        TaskIds(subtopology_id=subtopology_id, partitions=tuple(partitions))
        for subtopology_id, partitions in by_subtopology(tasks).items()
    )
