"""OffsetCommit (key 8), versions 0 to 10: stores the offsets up to which a group has read.

    1    the member and its generation, and a time for each commit (in this version only)
    2    a retention time for these offsets, or -1 for the broker's (until version 4, KIP-211)
    3    throttle time
    6    leader epochs (KIP-320)
    7    group.instance.id (KIP-345)
    8    flexible
    9    members of KIP-848, which get UNSUPPORTED_VERSION in older versions; an unknown group gets GROUP_ID_NOT_FOUND,
         and in older versions ILLEGAL_GENERATION
    10   topics by id (KIP-848)

Kafka wrote the offsets of version 0 to ZooKeeper. Here they go to the coordinator, like all others. The time of version
1 is ignored: tools send 0, and their offsets would expire at once.
"""

from itertools import repeat
from operator import attrgetter
from typing import Final

from ....cluster.security.acls import Operation
from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import Offset
from ...groups import group_request
from ...groups.group_request import OffsetToCommit
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from .shared.committed_topics import topic_names
from .shared.fields import leader_epoch, milliseconds
from .shared.full_coordinator import as_policy_violation

_MEMBER_EPOCH_VERSION: Final = 9
_TOPIC_ID_VERSION: Final = 10
_OFFSETS_PER_STEP: Final = 128
_NUMBER: Final = attrgetter("partition_index")


async def handle(request: OffsetCommitRequest, context: RequestContext) -> OffsetCommitResponse:
    """Returns an error code for each partition. If one topic is missing, the offsets of the others are committed."""
    names = topic_names(request.topics, context.broker.image(), by_id=context.api_version >= _TOPIC_ID_VERSION)
    unknown = ErrorCode.UNKNOWN_TOPIC_ID
    if None in names:  # the group comes first, as for all other topics
        unknown = context.permissions.group_error(Operation.READ, request.group_id) or unknown
    generation_id = request.generation_id_or_member_epoch
    result = await context.groups.commit_offsets(
        group_request.OffsetCommitRequest(
            group_id=request.group_id,
            generation_or_member_epoch=context.lost_membership.generation_of_commit(request.group_id, generation_id),
            member_id=request.member_id,
            group_instance_id=request.group_instance_id,
            offsets=await _offsets(request, names, context),
            understands_member_epochs=context.api_version >= _MEMBER_EPOCH_VERSION,
        )
    )
    context.note_member_errors(request.group_id, generation_id, result.errors)
    errors = map(as_policy_violation, result.errors) if any(result.errors) else iter(result.errors)
    topics = []
    for topic, name in zip(request.topics, names, strict=True):
        numbers = map(_NUMBER, topic.partitions)
        own_errors = repeat(unknown) if name is None else errors
        partitions = tuple(map(OffsetCommitResponsePartition, numbers, own_errors, strict=False))
        topics.append(OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=partitions))
    return OffsetCommitResponse(throttle_time=NO_THROTTLE, topics=tuple(topics))


async def _offsets(
    request: OffsetCommitRequest, names: list[str | None], context: RequestContext
) -> tuple[OffsetToCommit, ...]:
    retention_ms = milliseconds(request.retention_time)
    expire_timestamp_ms = None if retention_ms < 0 else context.broker.clock.wall_ms() + retention_ms
    time_slice = TimeSlice()
    offsets = []
    for topic, name in zip(request.topics, names, strict=True):
        if name is None:
            continue
        for partition in topic.partitions:
            number = partition.partition_index
            offset = Offset(partition.committed_offset)
            epoch = leader_epoch(partition.committed_leader_epoch)
            metadata = partition.committed_metadata or ""
            offsets.append(
                OffsetToCommit(name, number, offset, epoch, metadata, topic.topic_id, None, expire_timestamp_ms)
            )
            if not len(offsets) % _OFFSETS_PER_STEP:
                await time_slice.pause()
    return tuple(offsets)
