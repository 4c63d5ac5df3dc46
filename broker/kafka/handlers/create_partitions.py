"""CreatePartitions (key 37), versions 0 to 3: adds partitions to topics.

    2    flexible
    3    THROTTLING_QUOTA_EXCEEDED (KIP-599)

The controllers hold the rules (`controller/decisions/partitions.py`).
"""

from collections import Counter
from typing import Final

from ....proto.command_pb2 import Command, CreatePartitionsCommand, CreatePartitionsTopic, ReplicaAssignment
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopicResult,
    RequestCreatePartitionsTopic,
)
from .shared.fields import error_message, milliseconds

_REFUSED_VERSION: Final = 3
"""From here on clients understand THROTTLING_QUOTA_EXCEEDED (KIP-599)."""


async def handle(request: CreatePartitionsRequest, context: RequestContext) -> CreatePartitionsResponse:
    """Decides each topic separately. Responds once this broker has the new partitions in its metadata."""
    times_named = Counter(topic.name for topic in request.topics)
    results = {
        name: _response(name, ErrorCode.INVALID_REQUEST, "Duplicate topic name.")
        for name, times in times_named.items()
        if times > 1
    }
    growing = [topic for topic in request.topics if topic.name not in results]
    if growing:
        image = context.broker.image()
        sizes = {name: len(existing.partitions) for name in times_named if (existing := image.topics.get(name))}
        topics = [_growing(topic, sizes.get(topic.name, 0)) for topic in growing]
        command = CreatePartitionsCommand(topics=topics, validate_only=request.validate_only)
        response = await context.commands.submit(
            Command(create_partitions=command, refuses_excess=context.api_version >= _REFUSED_VERSION),
            milliseconds(request.timeout),
        )
        for topic in growing if response.error_code else ():
            error = ErrorCode.of(response.error_code)
            results[topic.name] = _response(topic.name, error, response.error_message)
        for outcome in response.create_partitions.topics:
            error = ErrorCode.of(outcome.error_code)
            results[outcome.name] = _response(outcome.name, error, outcome.error_message)
    return CreatePartitionsResponse(throttle_time=NO_THROTTLE, results=tuple(results[name] for name in times_named))


def _growing(topic: RequestCreatePartitionsTopic, first_partition: int) -> CreatePartitionsTopic:
    """Returns the command for one topic.

    Kafka's request does not number the new partitions: they follow the existing ones.
    """
    return CreatePartitionsTopic(
        name=topic.name,
        count=topic.count,
        manual=topic.assignments is not None,
        assignments=[
            ReplicaAssignment(partition=number, broker_ids=assignment.broker_ids)
            for number, assignment in enumerate(topic.assignments or (), first_partition)
        ],
    )


def _response(name: str, error: ErrorCode, message: str) -> CreatePartitionsTopicResult:
    return CreatePartitionsTopicResult(name=name, error_code=error, error_message=error_message(error, message))
