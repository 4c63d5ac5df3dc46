"""The coordinator's side of share partitions. It decides where a group starts, and stores the leaders' state.

The rules are in `stored_partitions.py`. A leader sees no state until all in-sync replicas have it (rule 21).
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import Final

from ....base.background import run_together
from ....base.clock import Clock
from ....cluster.group_settings import GroupSettings, offset_reset_duration_ms
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID, TopicIdPartition
from ....proto.share_state_pb2 import SharePartitionRequest, SharePartitionResponse
from ...coordination.metadata_refresh import MetadataRefresh
from ...replication.partition_request import EARLIEST_TIMESTAMP, LATEST_TIMESTAMP
from ...shares.retry_fence import NO_FENCE, RetryFence, encode_fence
from ...shares.snapshot_codec import encode_snapshot
from ...shares.state_requests import partition_of
from ...shares.stored_state import EncodedWrite
from ..group import Group
from ..modern.topics_view import TopicMetadata
from ..shard import GroupShard
from .group import ShareGroup
from .partition_leaders import LEADER_WAIT_MS, PartitionLeaders
from .state_appends import append, commit
from .stored_partitions import NO_STARTS, Starts, StoredPartitions
from .stored_records import OpenStart

_OFFSETS: Final = 1 << 40
_EPOCHS: Final = 1 << 23
_PAUSE_MS: Final = 25
"""The pause before a leader is asked again. The leader of a new topic needs a moment to create its log."""


class StateKeeper:
    """Loads and stores the state of share partitions for this broker's share groups. There is one per broker."""

    def __init__(
        self, shard_of: Callable[[str], GroupShard | ErrorCode], leaders: PartitionLeaders, refresh: MetadataRefresh
    ) -> None:
        self._refresh = refresh
        self._shard_of = shard_of
        self.leaders: Final = leaders

    def find(self, group_id: str) -> tuple[GroupShard, ShareGroup] | ErrorCode:
        """Returns the share group and its shard, if this broker coordinates it now. Call it again after each await."""
        shard = self._shard_of(group_id)
        if isinstance(shard, ErrorCode):
            return shard
        entry_and_group = shard.find(group_id, ShareGroup)
        return (
            ErrorCode.GROUP_ID_NOT_FOUND
            if entry_and_group is None or entry_and_group[1].is_gone
            else (shard, entry_and_group[1])
        )

    # --- where a group begins ---

    async def look_up_starts(self, shard: GroupShard, group_id: str, names: Collection[str]) -> Starts:
        """Asks the leaders where the group would begin if a member subscribed to these topics now. Changes nothing."""
        entry_and_group = shard.find(group_id, ShareGroup)
        stored = StoredPartitions(group_id) if entry_and_group is None else entry_and_group[1].stored
        subscribed = () if entry_and_group is None else entry_and_group[1].subscribed_topics()
        wanted = stored.undecided(_existing(shard, [name for name in names if name not in subscribed]))
        if not wanted:
            return NO_STARTS
        known = shard.context.factory.settings.of(group_id)
        starts, settings = await run_together(
            look_up_starts(self.leaders, group_id, wanted, known, shard.clock), self.current_settings(shard, group_id)
        )
        if settings != known:
            starts = await look_up_starts(self.leaders, group_id, wanted, settings, shard.clock)
        return starts

    async def current_settings(self, shard: GroupShard, group_id: str) -> GroupSettings:
        """Returns the group's settings, after a brief wait for the latest metadata.

        A program may set `share.auto.offset.reset` through another broker, and subscribe immediately afterwards.
        """
        await self._refresh.wait_briefly()
        return shard.context.factory.settings.of(group_id)

    async def _follow_setting(self, group_id: str, partition: TopicIdPartition) -> ErrorCode:
        """Moves the start of a partition that is still unused, if the group has chosen another start than `latest`.

        As in Kafka, that choice takes effect even if it is set after a member has joined.
        """
        shard_and_group = self.find(group_id)
        if isinstance(shard_and_group, ErrorCode) or not shard_and_group[1].stored.is_at_latest(partition):
            return ErrorCode.NONE
        settings = await self.current_settings(shard_and_group[0], group_id)
        if not settings.rewinds_unused_partitions:
            return ErrorCode.NONE
        starts = await look_up_starts(self.leaders, group_id, (partition,), settings, shard_and_group[0].clock)
        start = starts.states[partition]
        if isinstance(start, OpenStart):
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        if isinstance(shard_and_group := self.find(group_id), ErrorCode):
            return shard_and_group
        return append(
            shard_and_group[0], shard_and_group[1].stored, shard_and_group[1].stored.begun_again(partition, start)
        )

    @staticmethod
    def store_starts(shard: GroupShard, group: ShareGroup, names: Collection[str], starts: Starts) -> ErrorCode:
        """Appends an initial state for each partition of these topics that has none.

        A partition that is missing from `starts` is newer than the subscription, so it starts at its first record.
        """
        return append(shard, group.stored, group.stored.begun(_existing(shard, names), starts))

    async def close_starts(self, group_id: str, partitions: Collection[TopicIdPartition]) -> None:
        """Replaces each `OpenStart` with an actual start offset, if the partition's leader responds now."""
        shard_and_group = self.find(group_id)
        if isinstance(shard_and_group, ErrorCode) or not (wanted := shard_and_group[1].stored.open_starts(partitions)):
            return
        looked_up = await self.leaders.start_offsets(group_id, wanted)
        if isinstance(shard_and_group := self.find(group_id), ErrorCode):
            return
        shard = shard_and_group[0]
        stored = shard_and_group[1].stored
        changes = {
            partition: stored.partitions[partition]._replace(state=encode_snapshot(looked_up[partition].snapshot))
            for partition, start in stored.open_starts(looked_up).items()
            if start == wanted[partition]
        }
        append(shard, stored, changes)

    # --- leaders ---

    async def load(self, group_id: str, request: SharePartitionRequest) -> SharePartitionResponse:
        partition = partition_of(request)
        await self.close_starts(group_id, (partition,))
        shard_and_group = await self._follow_setting(group_id, partition) or self.find(group_id)
        if isinstance(shard_and_group, ErrorCode):
            return SharePartitionResponse(error_code=shard_and_group)
        shard, group = shard_and_group
        name = shard.context.factory.topics.name_of(partition.topic_id) or ""
        is_new = partition not in group.stored.partitions and group.is_subscribed_to(name)
        if is_new and (error := self.store_starts(shard, group, (name,), NO_STARTS)):
            return SharePartitionResponse(error_code=error)
        loaded = group.stored.loaded(partition, request.leader_epoch, _new_state_epoch(shard))
        if isinstance(loaded, ErrorCode):
            return SharePartitionResponse(error_code=await confirmed(shard, group.stored) or loaded)
        if isinstance(loaded.state, OpenStart):
            return SharePartitionResponse(error_code=ErrorCode.COORDINATOR_NOT_AVAILABLE)
        if error := await commit(shard, group.stored, {partition: loaded}):
            return SharePartitionResponse(error_code=error)
        return SharePartitionResponse(
            state_epoch=loaded.state_epoch,
            snapshot=loaded.state,
            retry_fence=loaded.retry_fence or encode_fence(NO_FENCE),
        )

    async def write(self, group_id: str, writes: Sequence[EncodedWrite]) -> list[ErrorCode]:
        """Stores the writes, in a single append if they fit."""
        shard_and_group = self.find(group_id)
        if isinstance(shard_and_group, ErrorCode):
            return [shard_and_group] * len(writes)
        shard, group = shard_and_group
        errors, changes = group.stored.written(writes)
        # The leader delivers records based on this response. If nothing is appended, confirm that this broker is still
        # the coordinator.
        error = await commit(shard, group.stored, changes) if changes else await confirmed(shard, group.stored)
        return [error] * len(writes) if error else errors

    async def check(self, group_id: str, request: SharePartitionRequest) -> SharePartitionResponse:
        shard_and_group = self.find(group_id)
        if isinstance(shard_and_group, ErrorCode):
            return SharePartitionResponse(error_code=shard_and_group)
        shard, group = shard_and_group
        error = group.stored.check(partition_of(request), request.state_epoch)
        return SharePartitionResponse(error_code=await confirmed(shard, group.stored) or error)


def follow_topics(shard: GroupShard, group: Group) -> ErrorCode:
    """Forgets a share group's deleted topics, and starts the new partitions of its topics at their first records.

    If an append fails, the work is repeated when the topics next change, or when a leader loads the partition.
    """
    if not isinstance(group, ShareGroup):
        return ErrorCode.NONE
    topics = shard.context.factory.topics
    stored = group.stored
    gone = dict.fromkeys(partition for partition in stored.partitions if topics.name_of(partition.topic_id) is None)
    begun = stored.begun(_existing(shard, sorted(group.subscribed_topics())), NO_STARTS)
    return append(shard, stored, {**gone, **begun})


async def confirmed(shard: GroupShard, stored: StoredPartitions) -> ErrorCode:
    """Returns NONE if the shard's state at the time of this call is committed, and no newer coordinator exists."""
    return await commit(shard, stored, {}) or (
        ErrorCode.NONE if await shard.log.still_leads() else ErrorCode.NOT_COORDINATOR
    )


def _existing(shard: GroupShard, names: Collection[str]) -> list[TopicMetadata]:
    return [topic for name in dict.fromkeys(names) if (topic := shard.context.factory.topics.topic(name)) is not None]


def _new_state_epoch(shard: GroupShard) -> int:
    """Returns a state epoch that never repeats, even after the group is deleted.

    It is made from the offset at which the record for this load will be written. It also includes the leader epoch,
    because offsets are reused after an unclean election.
    """
    log = shard.log
    return (log.leader_epoch % _EPOCHS) * _OFFSETS + log.log_end_offset() % _OFFSETS


async def look_up_starts(
    leaders: PartitionLeaders,
    group_id: str,
    partitions: Collection[TopicIdPartition],
    settings: GroupSettings,
    clock: Clock,
) -> Starts:
    """Finds where a share group starts in new partitions, by `share.auto.offset.reset` at the time of the join.

    Kafka looks up the start at the first fetch, and stores it with the first acknowledgement. It therefore skips
    records that are written before that, and does so again after each restart. Klamm stores the start before it assigns
    the partitions. If a leader is unreachable, the time and leader epoch of the join are stored instead (`OpenStart`),
    and the offset is looked up from them later.

    The call takes at most `LEADER_WAIT_MS`, unless a leader is known to be slow.
    """
    reset = settings.share_auto_offset_reset
    read_committed = settings.share_isolation_level == "read_committed"
    since_ms = max(clock.wall_ms() - offset_reset_duration_ms(reset), 0)
    timestamp = {"latest": LATEST_TIMESTAMP, "earliest": EARLIEST_TIMESTAMP}.get(reset, since_ms)
    later = {
        partition: OpenStart(since_ms, leaders.leader_epoch_of(partition), read_committed) for partition in partitions
    }
    ends_ms = clock.monotonic_ms() + LEADER_WAIT_MS
    now = OpenStart(timestamp, NONE_ID, read_committed)
    looked_up = await leaders.start_offsets(group_id, dict.fromkeys(partitions, now))
    # The start must be looked up. With offset 0, records that were deleted before the join would count as lost jobs.
    if reset == "earliest":
        later = dict.fromkeys(partitions, now)
    while (left_ms := ends_ms - clock.monotonic_ms() - _PAUSE_MS) > 0:
        left = {
            partition: start
            for partition, start in later.items()
            if partition not in looked_up and leaders.leader_of(partition) is not None
        }
        if not left:
            break
        await asyncio.sleep(_PAUSE_MS / 1000)
        looked_up |= await leaders.start_offsets(group_id, left, left_ms)
    states = {
        partition: encode_snapshot(looked_up[partition].snapshot) if partition in looked_up else later[partition]
        for partition in partitions
    }
    fences = {
        partition: encode_fence(RetryFence.of_setup(snapshot, end_offset, clock.wall_ms()))
        for partition, (snapshot, end_offset) in looked_up.items()
        if end_offset
    }
    return Starts(states, reset == "latest", fences)
