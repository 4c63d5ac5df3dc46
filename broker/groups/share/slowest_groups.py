"""Tells the replicas of compacted partitions how far this broker's groups have read.

Compaction removes tombstones on this answer (`shares/tombstone_holds.py`).
"""

from collections.abc import Iterable, Iterator, Sequence, Set

from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicId
from ....proto.share_state_pb2 import SharePartitionRequest, SharePartitionResponse, ShareStateResponse
from ...shares.state_requests import partition_of
from ..shard import BOOKMARK_PREFIXES, GroupShard
from .group import ShareGroup
from .unfinished_jobs import confirmed_shards, start_of


async def slowest_groups(shards: Iterable[GroupShard], asked: Sequence[SharePartitionRequest]) -> ShareStateResponse:
    """Returns the group with the lowest offset in each partition, and the shards that this covers."""
    serving = [shard for shard in shards if shard.check() is ErrorCode.NONE]
    responses = [await _slowest(serving, request) for request in asked]
    return ShareStateResponse(partitions=responses, shards=await confirmed_shards(serving))


async def _slowest(shards: Sequence[GroupShard], asked: SharePartitionRequest) -> SharePartitionResponse:
    slowest = SharePartitionResponse()
    time_slice = TimeSlice()
    for shard in shards:
        for group_id, offset, is_share_group in _offsets(shard, asked):
            if offset >= 0 and not (slowest.HasField("group_id") and offset >= slowest.start_offset):
                slowest = SharePartitionResponse(group_id=group_id, start_offset=offset, is_share_group=is_share_group)
            await time_slice.pause()
    return slowest


def _offsets(shard: GroupShard, asked: SharePartitionRequest) -> Iterator[tuple[str, int, bool]]:
    """Yields each group, its result of `_held_from`, and whether it is a share group. The caller pauses after each."""
    partition = partition_of(asked)
    shard.settle_offsets()
    for group_id, name in shard.offsets.groups_in(partition):
        offsets = shard.offsets.committed(group_id)
        value = offsets.get(name)
        if value is not None and value.topic_id == partition.topic_id and not group_id.startswith(BOOKMARK_PREFIXES):
            active = {commit.topic_id for commit in offsets.values() if commit.commit_timestamp_ms >= asked.timestamp}
            entry = shard.entries.get(group_id)
            is_subscribed = entry is not None and entry.machine.is_subscribed_to(name.topic)
            yield group_id, _held_from(asked, value.offset, active, is_subscribed), False
    for entry in tuple(shard.share_groups.values()):
        if isinstance(group := entry.machine, ShareGroup) and partition in group.stored.partitions:
            active = {topic_id for topic_id, time_ms in group.stored.changed_ms.items() if time_ms >= asked.timestamp}
            is_subscribed = partition.topic_id in map(shard.topic_id_of, group.subscribed_topics())
            offset = start_of(shard, group, partition).start_offset
            yield group.group_id, _held_from(asked, offset, active, is_subscribed), True


def _held_from(asked: SharePartitionRequest, offset: int, active: Set[TopicId | None], is_subscribed: bool) -> int:
    """Returns the offset from which a group holds tombstones, or -1 if it holds none.

    :param active: the topics for which it has committed recently
    """
    if not active or offset < 0:
        return -1
    if is_subscribed or partition_of(asked).topic_id in active:
        return offset
    # It may have left the topic. But it may also be stopped or assign its partitions itself, and some clients commit
    # nothing for a quiet topic. So it keeps the tombstones that it has not had the whole time to read.
    return max(offset, asked.recent_offset)
