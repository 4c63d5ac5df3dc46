"""ListPartitionReassignments (key 46), version 0: partitions that are being reassigned (KIP-455)."""

from ....cluster.security.acls import Operation, ResourceType
from ....proto.errors import ErrorCode
from ....proto.identifiers import BrokerId
from ...membership.reassignments import list_reassignments
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)


def handle(request: ListPartitionReassignmentsRequest, context: RequestContext) -> ListPartitionReassignmentsResponse:
    """Lists the reassignments in this broker's metadata image. Null topics stand for all topics.

    Partitions that are not being reassigned, or do not exist, are left out.
    """
    error = ErrorCode.NONE
    if not context.allows(Operation.DESCRIBE, ResourceType.CLUSTER):
        error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    wanted = None
    if request.topics is not None:
        wanted = [(topic.name, partition) for topic in request.topics for partition in topic.partition_indexes]
    topics: dict[str, list[OngoingPartitionReassignment]] = {}
    for moving in () if error else list_reassignments(context.broker.image(), wanted):
        topics.setdefault(moving.topic, []).append(
            OngoingPartitionReassignment(
                partition_index=moving.partition,
                replicas=tuple(map(BrokerId, moving.replicas)),
                adding_replicas=tuple(map(BrokerId, moving.adding_replicas)),
                removing_replicas=tuple(map(BrokerId, moving.removing_replicas)),
            )
        )
    return ListPartitionReassignmentsResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        error_message=error.message or None,
        topics=tuple(
            OngoingTopicReassignment(name=name, partitions=tuple(partitions)) for name, partitions in topics.items()
        ),
    )
