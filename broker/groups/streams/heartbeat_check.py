"""The checks of a StreamsGroupHeartbeat that do not depend on the group. Pure.

Error codes and messages are Kafka's where it has the check. It has no limits on sizes, and finds a topology that can
never run only after it has stored it.
"""

from collections.abc import Iterator

from ....cluster.topic_names import CLUSTER_METADATA_TOPIC, is_internal_topic, topic_name_error
from ....proto.errors import ErrorCode
from ...coordination.keys import fits
from ..modern.membership import JOIN_EPOCH, LEAVE_FOR_A_WHILE_EPOCH, Refused, blank_field
from .layout import input_counts
from .request import StreamsHeartbeatRequest
from .topology import TASKS_MAX, Subtopology, Topology


def check_request(request: StreamsHeartbeatRequest) -> Refused | None:
    """Returns the refusal for an invalid request, or None."""
    wrong = _wrong_field(request) or _wrong_size(request)
    if wrong is not None:
        return Refused(ErrorCode.INVALID_REQUEST, wrong)
    if request.topology is None:
        return None
    if any(part.source_topic_regex for part in request.topology.subtopologies):
        message = "Regular expressions for source topics are not supported; name them, or use group.protocol=classic."
        return Refused(ErrorCode.INVALID_REQUEST, message)
    wrong = next(_mistakes(request.topology), None)
    return None if wrong is None else Refused(ErrorCode.STREAMS_INVALID_TOPOLOGY, wrong)


def _wrong_field(request: StreamsHeartbeatRequest) -> str | None:
    ids = {"MemberId": request.member_id, "GroupId": request.group_id, "InstanceId": request.group_instance_id}
    if blank := blank_field(ids | {"RackId": request.rack_id}):
        return blank
    if request.member_epoch == JOIN_EPOCH:
        return _wrong_in_join(request)
    if request.member_epoch == LEAVE_FOR_A_WHILE_EPOCH and request.group_instance_id is None:
        return "InstanceId can't be null."
    if request.member_epoch < LEAVE_FOR_A_WHILE_EPOCH:
        return f"MemberEpoch is {request.member_epoch}, but must be greater than or equal to -2."
    if len({tasks is None for tasks in (request.active_tasks, request.standby_tasks, request.warmup_tasks)}) > 1:
        return "If one task-type is non-null, all must be non-null."
    return None if request.topology is None else "Topology can only be provided when (re-)joining."


def _wrong_in_join(request: StreamsHeartbeatRequest) -> str | None:
    if request.rebalance_timeout_ms is None:
        return "RebalanceTimeoutMs must be provided in first request."
    roles = {"Active": request.active_tasks, "Standby": request.standby_tasks, "Warmup": request.warmup_tasks}
    for role, tasks in roles.items():
        if tasks is None or tasks:
            return f"{role}Tasks must be empty when (re-)joining."
    return "Topology must be non-null when (re-)joining." if request.topology is None else None


def _wrong_size(request: StreamsHeartbeatRequest) -> str | None:
    """Returns what is too large in the request, or None.

    What the group keeps must fit into records, and into memory.
    """
    texts = [
        ("MemberId", request.member_id),
        ("InstanceId", request.group_instance_id),
        ("RackId", request.rack_id),
        ("ProcessId", request.process_id),
        ("UserEndpoint", None if request.endpoint is None else request.endpoint.host),
        *(("A client tag", text) for tag in request.client_tags or () for text in tag),
    ]
    for name, text in texts:
        if text is not None and not fits(text):
            return f"{name} is too long."
    if request.rebalance_timeout_ms is not None and request.rebalance_timeout_ms < 0:
        return "RebalanceTimeoutMs can't be negative."
    if max(len(request.task_offsets or ()), len(request.task_end_offsets or ())) > TASKS_MAX:
        return f"There are offsets for more than {TASKS_MAX} tasks."
    return None


def _mistakes(topology: Topology) -> Iterator[str]:
    """Yields the mistakes. Only the first one counts: later checks rely on the earlier ones."""
    if topology.epoch < 0:
        yield "The epoch of the topology can't be negative."
    if max(len(topology.subtopologies), len(topology.topic_names)) > TASKS_MAX:
        yield f"The topology has more than {TASKS_MAX} subtopologies or topics."
    if len(topology.input_topics) < len(topology.subtopologies):
        yield "Two subtopologies have the same id."
    for name in sorted(topology.topic_names):
        if is_internal_topic(name) or name == CLUSTER_METADATA_TOPIC:
            yield f"Use of Kafka internal topics {name} in a Kafka Streams topology is prohibited."
        if topic_name_error(name) is not None:
            yield f"Topic names {name[:300]} are not valid topic names."
    for name in (name for name, readers in topology.readers.items() if len(readers) > 1):
        yield f"The topology reads topic {name} more than once, but a group has one offset for each partition."
    for part in topology.subtopologies:
        yield from _mistakes_in(part)
    for name in topology.readers.keys() - input_counts(topology, dict.fromkeys(topology.source_topics, 1)).keys():
        yield f"Failed to compute the number of partitions of repartition topic {name}: no records can reach it."


def _mistakes_in(part: Subtopology) -> Iterator[str]:
    topics = (*part.changelog_topics, *part.repartition_source_topics)
    if not all(
        map(fits, (part.subtopology_id, *(text for topic in topics for pair in topic.configs for text in pair)))
    ):
        yield "The id of a subtopology, or a setting of one of its topics, is too long."
    if not part.input_topics:
        yield f"Subtopology {part.subtopology_id} reads no topic."
    for topic in part.changelog_topics:
        if topic.partitions:
            yield (
                f"Changelog topic {topic.name} must have an undefined partition count, "
                f"but it is set to {topic.partitions}."
            )
    for topic in part.repartition_source_topics:
        if topic.partitions < 0:
            yield f"Repartition topic {topic.name} has a negative partition count."
    lists = (part.source_topics, part.source_topic_regex, part.repartition_source_topics)
    for group in part.copartition_groups:
        if any(not 0 <= index < len(named) for indexes, named in zip(group, lists, strict=True) for index in indexes):
            yield f"A copartition group of subtopology {part.subtopology_id} names a topic that it does not read."
