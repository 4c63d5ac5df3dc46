"""OffsetDelete (key 47), version 0: an administrator deletes a group's offsets for some partitions (KIP-496)."""

from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)


async def handle(request: OffsetDeleteRequest, context: RequestContext) -> OffsetDeleteResponse:
    """Returns an error code for each partition, or one for the whole group and no partitions."""
    partitions = [(topic.name, partition.partition_index) for topic in request.topics for partition in topic.partitions]
    result = await context.groups.delete_offsets(request.group_id, partitions)
    errors = iter(result.errors)
    topics = request.topics if result.error is ErrorCode.NONE else ()
    return OffsetDeleteResponse(
        throttle_time=NO_THROTTLE,
        error_code=result.error,
        topics=tuple(
            OffsetDeleteResponseTopic(
                name=topic.name,
                partitions=tuple(
                    OffsetDeleteResponsePartition(partition_index=partition.partition_index, error_code=next(errors))
                    for partition in topic.partitions
                ),
            )
            for topic in topics
        ),
    )
