"""OffsetForLeaderEpoch (key 23), versions 0 to 4: the end offset of a leader epoch, to detect truncation (KIP-320).

1    the epoch that the offset belongs to (KIP-279)
2    checks the leader epoch of the client; throttle time
3    replica id
4    flexible
"""

from ....node.process.time_slice import TimeSlice
from ....proto.identifiers import TopicPartition
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
    RequestOffsetForLeaderPartition,
)
from .shared.fields import leader_epoch, number


async def handle(request: OffsetForLeaderEpochRequest, context: RequestContext) -> OffsetForLeaderEpochResponse:
    """Answers each partition separately."""
    time_slice = TimeSlice()
    topics = []
    for topic in request.topics:
        partitions = []
        for partition in topic.partitions:
            partitions.append(await _response(context, topic.topic, partition))
            await time_slice.pause()
        topics.append(OffsetForLeaderTopicResult(topic=topic.topic, partitions=tuple(partitions)))
    return OffsetForLeaderEpochResponse(throttle_time=NO_THROTTLE, topics=tuple(topics))


async def _response(context: RequestContext, topic: str, partition: RequestOffsetForLeaderPartition) -> EpochEndOffset:
    outcome = await context.partitions.epoch_end_offset(
        TopicPartition(topic, partition.partition),
        partition.leader_epoch,
        leader_epoch(partition.current_leader_epoch),
    )
    return EpochEndOffset(
        error_code=outcome.error,
        partition=partition.partition,
        leader_epoch=number(outcome.leader_epoch),
        end_offset=number(outcome.end_offset),
    )
