"""Tells the replicas of compacted partitions how far this broker's consumer groups have read.

Compaction removes tombstones on this answer (`shares/tombstone_holds.py`).
"""

from collections.abc import Iterable, Sequence

from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicIdPartition
from ....proto.share_state_pb2 import SharePartitionRequest, SharePartitionResponse, ShareStateResponse
from ...shares.state_requests import partition_of
from ..shard import BOOKMARK_PREFIXES, GroupShard
from .unfinished_jobs import confirmed_shards


async def slowest_groups(shards: Iterable[GroupShard], asked: Sequence[SharePartitionRequest]) -> ShareStateResponse:
    """Returns the group with the lowest offset in each partition, and the shards that this covers."""
    serving = [shard for shard in shards if shard.check() is ErrorCode.NONE]
    responses = [await _slowest(serving, partition_of(request), request.timestamp) for request in asked]
    return ShareStateResponse(partitions=responses, shards=await confirmed_shards(serving))


async def _slowest(shards: Sequence[GroupShard], partition: TopicIdPartition, since_ms: int) -> SharePartitionResponse:
    slowest = SharePartitionResponse()
    time_slice = TimeSlice()
    for shard in shards:
        shard.settle_offsets()
        for group_id, name in shard.offsets.groups_in(partition):
            await time_slice.pause()
            offsets = shard.offsets.committed(group_id)
            value = offsets.get(name)
            if value is None or value.topic_id != partition.topic_id or group_id.startswith(BOOKMARK_PREFIXES):
                continue
            if value.offset < 0 or (slowest.HasField("group_id") and value.offset >= slowest.start_offset):
                continue
            # A commit for any partition counts, because some clients commit only offsets that have changed.
            if any(commit.commit_timestamp_ms >= since_ms for commit in offsets.values()):
                slowest = SharePartitionResponse(group_id=group_id, start_offset=value.offset)
    return slowest
