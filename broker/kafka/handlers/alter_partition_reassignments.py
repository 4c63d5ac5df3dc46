"""AlterPartitionReassignments (key 45), versions 0 and 1: moves partitions to other brokers (KIP-455).

    1    the client may forbid a change of the replication factor (KIP-860)

Null replicas cancel a reassignment. The controllers hold the rules (`controller/decisions/reassignment.py`).
"""

from collections.abc import Iterator

from ....proto.command_pb2 import AlterPartitionReassignmentsCommand, Command, ReassignablePartition
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)
from .shared.fields import error_message, milliseconds


async def handle(
    request: AlterPartitionReassignmentsRequest, context: RequestContext
) -> AlterPartitionReassignmentsResponse:
    """Decides each partition separately. Responds once this broker has the changes in its metadata."""
    refusal = context.commands.refusal(Command(alter_partition_reassignments=AlterPartitionReassignmentsCommand()))
    if refusal is not None:
        return _response(request, ErrorCode.of(refusal.error_code), refusal.error_message, [])
    entries = [
        ReassignablePartition(
            topic=topic.name,
            partition=partition.partition_index,
            replicas=partition.replicas or (),
            cancel=partition.replicas is None,
        )
        for topic in request.topics
        for partition in topic.partitions
    ]
    may_change = request.allow_replication_factor_change
    if not entries:
        return _response(request, ErrorCode.NONE, "", [])
    command = AlterPartitionReassignmentsCommand(partitions=entries, keep_replication_factor=not may_change)
    response = await context.commands.submit(
        Command(alter_partition_reassignments=command), milliseconds(request.timeout)
    )
    outcomes = [
        (ErrorCode.of(outcome.error_code), outcome.error_message)
        for outcome in response.alter_partition_reassignments.partitions
    ]
    return _response(request, ErrorCode.of(response.error_code), response.error_message, outcomes)


def _response(
    request: AlterPartitionReassignmentsRequest, error: ErrorCode, message: str, outcomes: list[tuple[ErrorCode, str]]
) -> AlterPartitionReassignmentsResponse:
    remaining = iter(outcomes)
    topics = [
        ReassignableTopicResponse(
            name=topic.name,
            partitions=tuple(_partition(partition.partition_index, remaining) for partition in topic.partitions),
        )
        for topic in (request.topics if not error else ())
    ]
    return AlterPartitionReassignmentsResponse(
        throttle_time=NO_THROTTLE,
        allow_replication_factor_change=request.allow_replication_factor_change,
        error_code=error,
        error_message=error_message(error, message),
        responses=tuple(topics),
    )


def _partition(partition: int, remaining: Iterator[tuple[ErrorCode, str]]) -> ReassignablePartitionResponse:
    error, message = next(remaining)
    return ReassignablePartitionResponse(
        partition_index=partition,
        error_code=error,
        error_message=error_message(error, message),
    )
