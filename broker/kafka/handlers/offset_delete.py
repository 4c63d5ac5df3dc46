"""OffsetDelete (key 47), version 0: an administrator deletes a group's offsets for some partitions (KIP-496)."""

from __future__ import annotations

from typing import Any

from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE, make


async def handle(request: Any, context: RequestContext) -> Any:
    """Returns an error code for each partition, or one for the whole group and no partitions."""
    partitions = [(topic.name, partition.partition_index) for topic in request.topics for partition in topic.partitions]
    result = await context.groups.delete_offsets(request.group_id, partitions)
    schema = context.schema
    errors = iter(result.errors)
    topics = request.topics if result.error is ErrorCode.NONE else ()
    return make(
        schema.OffsetDeleteResponse,
        throttle_time=NO_THROTTLE,
        error_code=result.error,
        topics=tuple(
            schema.OffsetDeleteResponseTopic(
                name=topic.name,
                partitions=tuple(
                    schema.OffsetDeleteResponsePartition(
                        partition_index=partition.partition_index, error_code=next(errors)
                    )
                    for partition in topic.partitions
                ),
            )
            for topic in topics
        ),
    )
