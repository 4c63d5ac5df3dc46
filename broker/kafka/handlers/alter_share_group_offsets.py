"""AlterShareGroupOffsets (key 91), version 0: sets the start offsets of a share group without members (KIP-932).

The group is created if it does not exist. All records from a new start offset on count as never delivered.
"""

from ....proto.errors import ErrorCode
from ...groups.share.offset_requests import Outcome, PartitionReset
from ...shares.stored_state import Snapshot
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.alter_share_group_offsets import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
)


async def handle(request: AlterShareGroupOffsetsRequest, context: RequestContext) -> AlterShareGroupOffsetsResponse:
    """Returns an error code for each partition, or one for the whole group and no partitions."""
    resets = [
        PartitionReset(topic.topic_name, partition.partition_index, Snapshot(partition.start_offset))
        for topic in request.topics
        for partition in topic.partitions
    ]
    result = await context.share_offsets.alter(request.group_id, resets)
    outcomes = iter(result.outcomes)
    topics = request.topics if result.error is ErrorCode.NONE else ()
    return AlterShareGroupOffsetsResponse(
        throttle_time=NO_THROTTLE,
        error_code=result.error,
        error_message=result.message or None,
        responses=tuple(_topic(topic, [next(outcomes) for _ in topic.partitions], context) for topic in topics),
    )


def _topic(
    asked: AlterShareGroupOffsetsRequestTopic, outcomes: list[Outcome], context: RequestContext
) -> AlterShareGroupOffsetsResponseTopic:
    is_changed = any(outcome.error is ErrorCode.NONE for outcome in outcomes)
    topic = context.broker.image().topics.get(asked.topic_name) if is_changed else None
    return AlterShareGroupOffsetsResponseTopic(
        topic_name=asked.topic_name,
        topic_id=None if topic is None else topic.topic_id,
        partitions=tuple(
            AlterShareGroupOffsetsResponsePartition(
                partition_index=partition.partition_index, error_code=error, error_message=message or None
            )
            for partition, (error, message) in zip(asked.partitions, outcomes, strict=True)
        ),
    )
