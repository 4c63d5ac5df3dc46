"""DescribeShareGroupOffsets (key 90), versions 0 and 1: the start offsets of share groups (KIP-932).

    1    the lag (KIP-1226)

Both come from the leaders of the partitions, so they are right at once; Kafka shows what was last stored. As in Kafka,
a group that does not exist has no offsets, and gets no error.
"""

from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID
from ...groups.ask_each import ask_each
from ...groups.share.offset_requests import DescribedOffsets, DescribedPartition
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.describe_share_group_offsets import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
)


async def handle(
    request: DescribeShareGroupOffsetsRequest, context: RequestContext
) -> DescribeShareGroupOffsetsResponse:
    """Describes the groups in the order of the request. If a group is named twice, its last entry is used."""
    asked = {group.group_id: group for group in request.groups}.values()
    groups = await ask_each(asked, lambda group: _group(group, context))
    return DescribeShareGroupOffsetsResponse(throttle_time=NO_THROTTLE, groups=tuple(groups))


async def _group(
    group: DescribeShareGroupOffsetsRequestGroup, context: RequestContext
) -> DescribeShareGroupOffsetsResponseGroup:
    wanted = None
    if group.topics is not None:
        wanted = list(
            dict.fromkeys((topic.topic_name, number) for topic in group.topics for number in topic.partitions)
        )
    result = await context.share_offsets.describe(group.group_id, wanted)
    if result.error is ErrorCode.GROUP_ID_NOT_FOUND:
        result = DescribedOffsets(
            ErrorCode.NONE, "", tuple(DescribedPartition(*partition) for partition in wanted or ())
        )
    by_topic: dict[str, list[DescribedPartition]] = {}
    for partition in result.partitions:
        by_topic.setdefault(partition.topic, []).append(partition)
    return DescribeShareGroupOffsetsResponseGroup(
        group_id=group.group_id,
        error_code=result.error,
        error_message=result.message or None,
        topics=tuple(_topic(name, partitions, context) for name, partitions in by_topic.items()),
    )


def _topic(
    name: str, partitions: list[DescribedPartition], context: RequestContext
) -> DescribeShareGroupOffsetsResponseTopic:
    """Describes one topic.

    Only a topic that the group knows is shown with its id: the client may have no permission to the others.
    """
    topic = context.broker.image().topics.get(name) if any(partition.is_known for partition in partitions) else None
    return DescribeShareGroupOffsetsResponseTopic(
        topic_name=name,
        topic_id=None if topic is None else topic.topic_id,
        partitions=tuple(
            DescribeShareGroupOffsetsResponsePartition(
                partition_index=partition.partition,
                start_offset=NONE_ID
                if (seen := partition.progress or partition.snapshot) is None
                else seen.start_offset,
                leader_epoch=topic.partitions[partition.partition].leader_epoch
                if topic and partition.is_known
                else NONE_ID,
                lag=NONE_ID if partition.progress is None else partition.progress.lag,
                error_code=partition.error,
                error_message=partition.error.message or None,
            )
            for partition in partitions
        ),
    )
