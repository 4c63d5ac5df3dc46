"""Lets operators describe, reset and delete the offsets of a share group.

Changes need a group without members. Each ends the state epochs of its partitions, and tells their leaders.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Final

from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID, TopicIdPartition
from ...coordination.append_errors import error_of_append
from ...coordination.batches import batch_size_bytes
from ...shares.snapshot_codec import decode_snapshot, snapshot_problem
from ..modern.membership import Refused
from ..modern.topics_view import TopicMetadata, TopicsView
from ..offset_removal import OffsetRemoval
from ..shard import GroupEntry, GroupShard
from ..share_lookup import find_share_group
from .group import ShareGroup
from .offset_requests import ChangedOffsets, DescribedOffsets, DescribedPartition, Outcome, PartitionReset
from .state_appends import BATCH_BYTES, append, commit
from .state_keeper import StateKeeper, confirmed
from .stored_partitions import NO_STARTS, Changes, Starts, StoredPartitions
from .stored_records import StoredPartition

logger = logging.getLogger(__name__)

_UNKNOWN: Final = Outcome(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION.message)
_NOTHING_TO_DELETE: Final = Outcome(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "There is no offset information to delete.")


class OffsetAdmin:
    """One per broker."""

    def __init__(self, keeper: StateKeeper, shard_of: Callable[[str], GroupShard | ErrorCode]) -> None:
        self._keeper = keeper
        self._leaders = keeper.leaders
        self._shard_of = shard_of

    def _find(
        self, group_id: str, *, create: bool = False, user: str = ""
    ) -> tuple[GroupShard, GroupEntry, ShareGroup] | Refused:
        shard = self._shard_of(group_id)
        if isinstance(shard, ErrorCode):
            return Refused(shard, shard.message)
        lookup = find_share_group(shard, group_id, create=create, user=user)
        return lookup if isinstance(lookup, Refused) else (shard, *lookup)

    async def describe(
        self, group_id: str, partitions: Sequence[tuple[str, int]] | None, *, with_progress: bool = True
    ) -> DescribedOffsets:
        """Describes these partitions in their order, or with None all that the group knows."""
        if not isinstance(lookup := self._find(group_id), Refused):
            await self._keeper.close_starts(group_id, lookup[2].stored.partitions)
        if isinstance(lookup := self._find(group_id), Refused):
            return DescribedOffsets(*lookup)
        shard = lookup[0]
        stored = lookup[2].stored
        topics = lookup[0].context.factory.topics
        named = _named(stored, topics)
        wanted = sorted(named) if partitions is None else partitions
        states = {
            named[partition]: stored.partitions[named[partition]].current_state()
            for partition in wanted
            if partition in named
        }
        snapshots = {partition: state for partition, state in states.items() if isinstance(state, bytes)}
        if error := await confirmed(shard, stored):
            return DescribedOffsets(error, error.message)
        progress = await self._leaders.progress(group_id, snapshots) if with_progress else {}

        def described(topic: str, number: int) -> DescribedPartition:
            if (partition := named.get((topic, number))) is None:
                return DescribedPartition(topic, number)
            seen = progress.get(partition)
            snapshot = decode_snapshot(snapshots[partition]) if seen is None and partition in snapshots else None
            return DescribedPartition(topic, number, ErrorCode.NONE, True, snapshot, seen)

        return DescribedOffsets(ErrorCode.NONE, "", tuple(described(*partition) for partition in wanted))

    async def alter(self, group_id: str, resets: Sequence[PartitionReset], user: str = "") -> ChangedOffsets:
        """Replaces snapshots. Creates the group if it does not exist, as Kafka does."""
        replaced = [reset for reset in resets if reset.snapshot is not None]
        epochs = await self._leader_epochs(group_id, replaced)
        starts = NO_STARTS
        begun = {reset.topic for reset in resets if reset.snapshot is None}
        if begun and not isinstance(current := self._shard_of(group_id), ErrorCode):
            starts = await self._keeper.look_up_starts(current, group_id, sorted(begun))
        if isinstance(lookup := self._find(group_id, create=True, user=user), Refused):
            return ChangedOffsets(*lookup)
        shard, entry, group = lookup
        if (replaced or not begun) and (error := group.check_delete()):
            return ChangedOffsets(error, error.message)
        shard.carry_out(entry, group, group.create(shard.clock.monotonic_ms()))
        if group.is_gone:  # its record was refused
            shard.maybe_forget(entry)
            return ChangedOffsets(ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_NOT_AVAILABLE.message)
        outcomes, changes = _reset(shard, group.stored, resets, epochs, starts)
        return await self._change(shard, entry, group.stored, changes, outcomes)

    async def _leader_epochs(self, group_id: str, resets: Sequence[PartitionReset]) -> dict[TopicIdPartition, int]:
        """Returns the current leader epochs.

        They let a leader detect offsets that a later unclean election has reused.
        """
        shard = self._shard_of(group_id)
        if isinstance(shard, ErrorCode):
            return {}
        id_of = shard.context.factory.topics.id_of
        wanted = [
            TopicIdPartition(topic_id, number) for name, number, _ in resets if (topic_id := id_of(name)) is not None
        ]
        return await self._leaders.leader_epochs(group_id, wanted)

    async def delete(self, group_id: str, names: Sequence[str]) -> ChangedOffsets:
        """Forgets all partitions of these topics."""
        if isinstance(lookup := self._find(group_id), Refused):
            return ChangedOffsets(*lookup)
        shard, entry, group = lookup
        if error := group.check_delete():
            return ChangedOffsets(error, error.message)
        ids = [shard.context.factory.topics.id_of(name) for name in names]
        known = group.stored.first_partition_counts().keys() & ids
        outcomes = [
            _UNKNOWN if topic_id is None else Outcome() if topic_id in known else _NOTHING_TO_DELETE for topic_id in ids
        ]
        changes = dict.fromkeys(partition for partition in group.stored.partitions if partition.topic_id in known)
        return await self._change(shard, entry, group.stored, changes, outcomes)

    async def _change(
        self,
        shard: GroupShard,
        entry: GroupEntry,
        stored: StoredPartitions,
        changes: Changes,
        outcomes: Sequence[Outcome],
    ) -> ChangedOffsets:
        rests_on = entry.last_end_offset  # the group may be new
        error = await self._fencing(stored, changes, commit(shard, stored, changes))
        error = error or error_of_append(await shard.committed_through(rests_on))
        if error:
            return ChangedOffsets(error, error.message)
        logger.info("share_offsets_changed group=%s partitions=%d", stored.group_id, len(changes))
        return ChangedOffsets(ErrorCode.NONE, "", tuple(outcomes))

    async def delete_group(self, shard: GroupShard, group_id: str) -> ErrorCode:
        """Removes a group without members, with all its partitions. Other group types are deleted as usual."""
        entry_and_group = shard.find(group_id, ShareGroup)
        if entry_and_group is None or entry_and_group[1].check_delete():
            return await OffsetRemoval(shard).delete_group(group_id)
        stored = entry_and_group[1].stored
        return await self._fencing(stored, stored.partitions, _delete_group(shard, stored))

    async def _fencing(
        self, stored: StoredPartitions, partitions: Iterable[TopicIdPartition], change: Awaitable[ErrorCode]
    ) -> ErrorCode:
        """Makes the change. Then tells the leaders, even after an error: it may be in the log all the same."""
        before = {
            partition: old.state_epoch
            for partition in partitions
            if (old := stored.partitions.get(partition)) is not None
        }
        error = await change
        await self._leaders.fence(
            stored.group_id, {partition: epoch for partition, epoch in before.items() if epoch != NONE_ID}
        )
        return error


async def _delete_group(shard: GroupShard, stored: StoredPartitions) -> ErrorCode:
    """Deletes a share group.

    The tombstones of the partitions go with those of the group, unless they are too many for one batch.
    """
    are_many = batch_size_bytes(stored.tombstones()) > min(BATCH_BYTES, shard.log.max_batch_bytes // 2)
    if are_many and (error := append(shard, stored, dict.fromkeys(stored.partitions))):
        return error
    return await OffsetRemoval(shard).delete_group(stored.group_id)


def _named(stored: StoredPartitions, topics: TopicsView) -> dict[tuple[str, int], TopicIdPartition]:
    return {
        (name, partition.partition): partition
        for partition in stored.partitions
        if (name := topics.name_of(partition.topic_id)) is not None
    }


def _reset(
    shard: GroupShard,
    stored: StoredPartitions,
    resets: Sequence[PartitionReset],
    epochs: Mapping[TopicIdPartition, int],
    starts: Starts,
) -> tuple[list[Outcome], Changes]:
    outcomes: list[Outcome] = []
    changes: dict[TopicIdPartition, StoredPartition] = {}
    begun: dict[str, TopicMetadata] = {}
    for name, number, snapshot in resets:
        topic = shard.context.factory.topics.topic(name)
        if topic is None or not 0 <= number < topic.partition_count:
            outcomes.append(_UNKNOWN)
        elif snapshot is None:
            outcomes.append(Outcome())
            begun[name] = topic
        elif problem := snapshot_problem(snapshot):
            outcomes.append(Outcome(ErrorCode.INVALID_REQUEST, problem))
        else:
            outcomes.append(Outcome())
            partition = TopicIdPartition(topic.topic_id, number)
            state = snapshot._replace(log_epoch=epochs.get(partition, NONE_ID))
            changes[partition] = stored.reset(topic, number, state, shard.clock.wall_ms())
    return outcomes, {**stored.begun(begun.values(), starts), **changes}
