"""Tells the replicas of compacted partitions how far this broker's groups have read.

Compaction removes tombstones on this answer (`shares/tombstone_holds.py`).
"""

from collections.abc import Iterable, Iterator, Sequence

from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicIdPartition
from ....proto.share_state_pb2 import SharePartitionRequest, SharePartitionResponse, ShareStateResponse
from ...shares.state_requests import partition_of
from ..shard import BOOKMARK_PREFIXES, GroupShard
from .group import ShareGroup
from .unfinished_jobs import confirmed_shards, start_of


async def slowest_groups(shards: Iterable[GroupShard], asked: Sequence[SharePartitionRequest]) -> ShareStateResponse:
    """Returns the group with the lowest offset in each partition, and the shards that this covers."""
    serving = [shard for shard in shards if shard.check() is ErrorCode.NONE]
    responses = [await _slowest(serving, partition_of(request), request.timestamp) for request in asked]
    return ShareStateResponse(partitions=responses, shards=await confirmed_shards(serving))


async def _slowest(shards: Sequence[GroupShard], partition: TopicIdPartition, since_ms: int) -> SharePartitionResponse:
    slowest = SharePartitionResponse()
    time_slice = TimeSlice()
    for shard in shards:
        for group_id, offset in _offsets(shard, partition, since_ms):
            if offset >= 0 and not (slowest.HasField("group_id") and offset >= slowest.start_offset):
                slowest = SharePartitionResponse(group_id=group_id, start_offset=offset)
            await time_slice.pause()
    return slowest


def _offsets(shard: GroupShard, partition: TopicIdPartition, since_ms: int) -> Iterator[tuple[str, int]]:
    """Yields groups with their offsets, or with -1 if they do not count, so that the caller can pause after each."""
    shard.settle_offsets()
    for group_id, name in shard.offsets.groups_in(partition):
        offsets = shard.offsets.committed(group_id)
        value = offsets.get(name)
        if value is not None and value.topic_id == partition.topic_id and not group_id.startswith(BOOKMARK_PREFIXES):
            # A commit for any partition counts, because some clients commit only offsets that have changed.
            is_recent = any(commit.commit_timestamp_ms >= since_ms for commit in offsets.values())
            yield group_id, value.offset if is_recent else -1
    for entry in tuple(shard.share_groups.values()):
        if isinstance(group := entry.machine, ShareGroup) and partition in group.stored.partitions:
            is_recent = group.stored.changed_ms >= since_ms
            yield group.group_id, start_of(shard, group, partition).start_offset if is_recent else -1
