"""Tells the leaders of partitions where the unfinished jobs of this broker's share groups begin.

Retention deletes records on this answer (`shares/job_holds.py`), so a group in doubt has finished nothing.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence

from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicId, TopicIdPartition
from ....proto.share_state_pb2 import SharePartitionResponse, ShareStateResponse
from ...shares.snapshot_codec import decode_snapshot, encode_snapshot
from ...shares.stored_state import Snapshot
from ..shard import GroupShard
from .group import ShareGroup


async def unfinished_jobs(shards: Iterable[GroupShard], partitions: Sequence[TopicIdPartition]) -> ShareStateResponse:
    """Returns the start offsets of the groups in each partition, and the shards for which that list is complete."""
    by_topic: dict[TopicId, list[TopicIdPartition]] = defaultdict(list)
    for partition in partitions:
        by_topic[partition.topic_id].append(partition)
    # The leader checks a start against its epochs, so only starts with the same epochs can be compared here.
    starts: dict[TopicIdPartition, dict[tuple[int, int], int]] = defaultdict(dict)
    serving = [shard for shard in shards if shard.check() is ErrorCode.NONE]
    time_slice = TimeSlice()
    for shard in serving:
        for entry in tuple(shard.share_groups.values()):
            if isinstance(group := entry.machine, ShareGroup):
                subscribed = map(shard.topic_id_of, group.subscribed_topics())
                topic_ids = group.stored.topic_ids().union(filter(None, subscribed))
                for partition in (partition for topic_id in topic_ids for partition in by_topic.get(topic_id, ())):
                    start = start_of(shard, group, partition)
                    epochs = start.leader_epoch, start.log_epoch
                    lowest = starts[partition]
                    lowest[epochs] = min(start.start_offset, lowest.get(epochs, start.start_offset))
            await time_slice.pause()
    responses = [_response(starts[partition]) for partition in partitions]
    return ShareStateResponse(partitions=responses, shards=await confirmed_shards(serving))


def start_of(shard: GroupShard, group: ShareGroup, partition: TopicIdPartition) -> Snapshot:
    """Returns the stored state, or offset 0 if the start is open or may still move back.

    A partition that was added while the group had no members has no state yet.
    """
    stored = group.stored.partitions.get(partition)
    if stored is None or not isinstance(state := stored.current_state(), bytes):
        return Snapshot(0)
    if stored.is_at_latest and shard.context.factory.settings.of(group.group_id).rewinds_unused_partitions:
        return Snapshot(0)
    return decode_snapshot(state)


async def confirmed_shards(shards: Sequence[GroupShard]) -> list[int]:
    """Returns the numbers of the shards on whose state records may be deleted. Call this after reading that state."""
    are_confirmed = await asyncio.gather(*map(_is_confirmed, shards))
    return [shard.log.partition for shard, is_confirmed in zip(shards, are_confirmed, strict=True) if is_confirmed]


async def _is_confirmed(shard: GroupShard) -> bool:
    """Returns True if the shard's state is committed, with its deletions of groups, and no newer coordinator exists."""
    if shard.check() or await shard.committed_through(shard.log.log_end_offset()):
        return False
    return await shard.log.still_leads()


def _response(starts: dict[tuple[int, int], int]) -> SharePartitionResponse:
    snapshots = (Snapshot(start_offset, (), *epochs) for epochs, start_offset in starts.items())
    return SharePartitionResponse(starts=map(encode_snapshot, snapshots))
