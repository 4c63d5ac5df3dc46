"""The group coordinator of one broker, with one method for each request of Kafka's clients and the SDK.

Each method finds the group in its shard, and lets the group decide on the request. The code in `coordination/` loads
and writes the state. The rules for groups are in `classic/` and `consumer/`. The rules for committed offsets are in
`offsets.py`, `transaction_offsets.py` and `offset_removal.py`.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from typing import Final, override

from ...base.clock import Clock
from ...cluster.deleting_settings import OFFSETS_RETENTION
from ...cluster.image import MetadataImage
from ...node.process.time_slice import next_turn
from ...proto.command_pb2 import Command
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId, LeaderEpoch, TopicId, TopicPartition
from ...proto.metadata_pb2 import CONFIG_RESOURCE_GROUP
from ...proto.records.transaction_marker import TransactionMarker
from ..coordination.coordinator import Coordinator
from ..coordination.keys import fits
from ..coordination.ledger import StateBudget
from ..coordination.metadata_refresh import MetadataRefresh
from ..coordination.state_log import StateLog, StateLogs
from ..coordination.state_topic import Submit
from ..shares.state_requests import AskBroker
from ..shares.stored_state import EncodedWrite
from . import streams_lookup
from .ask_each import ask_each
from .classic.join import check_join
from .classic_lookup import group_of_member, group_to_join, group_with_members
from .commit_topics import CommitTopics
from .committed_offsets import OffsetsOfGroup
from .consumer_lookup import group_for_heartbeat
from .epoch_floor import EpochFloor
from .group import Group
from .group_config import GroupConfig
from .group_factory import GroupFactory
from .group_listing import describe_consumer_group, describe_group, list_shard
from .group_loaders import GROUP_LOADERS, NewGroupLoader
from .group_request import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResult,
    DescribedConsumerGroup,
    DescribedGroup,
    HeartbeatRequest,
    JoinRequest,
    JoinResult,
    LeaveRequest,
    LeaveResult,
    ListedGroup,
    OffsetCommitRequest,
    OffsetCommitResult,
    OffsetDeleteResult,
    OffsetFetchRequest,
    OffsetFetchResult,
    SyncRequest,
    SyncResult,
    TransactionOffsetCommitRequest,
)
from .group_settings import SettingsOfGroups
from .join_queue import JoinQueue
from .modern.succession import IsConnected
from .modern.topics_view import ImageTopics, changed_topics, deleted_topics
from .offset_removal import OffsetRemoval
from .offsets import ShardOffsets
from .offsets_topic import offsets_topic_config
from .shard import GroupContext, GroupShard
from .share.offset_admin import OffsetAdmin
from .share.partition_leaders import PartitionLeaders
from .share.state_keeper import StateKeeper, follow_topics
from .share_lookup import describe_share_group, share_heartbeat
from .share_request import DescribedShareGroup, ShareHeartbeatRequest, ShareHeartbeatResult
from .streams.request import DescribedStreamsGroup, StreamsHeartbeatRequest, StreamsHeartbeatResult
from .transaction_offsets import TransactionOffsets

logger = logging.getLogger(__name__)

_PRODUCER_EPOCH_MAX: Final = 2**15 - 1
_MINUTE_MS: Final = 60_000


class GroupCoordinator(Coordinator["GroupShard"]):
    """Serves all requests about groups and their offsets. Call `start` before passing it any metadata."""

    def __init__(
        self,
        *,
        broker_id: BrokerId,
        config: GroupConfig,
        logs: StateLogs,
        submit: Submit,
        clock: Clock,
        on_fatal: Callable[[Exception], None],
        is_connected: IsConnected,
        loaders: Sequence[NewGroupLoader] = GROUP_LOADERS,
        ask_broker: AskBroker | None = None,
    ) -> None:
        """Creates the coordinator. Share groups reach the leaders of partitions through `ask_broker`."""
        super().__init__(
            broker_id=broker_id,
            topic=offsets_topic_config(config),
            logs=logs,
            submit=submit,
            clock=clock,
            on_fatal=on_fatal,
            too_long=ErrorCode.INVALID_GROUP_ID,
        )
        self._joins = JoinQueue()
        self._config = config
        self._submit = submit
        self.settings: Final = SettingsOfGroups(config, lambda: self._image)
        self._refresh = MetadataRefresh(lambda: self._image, submit)
        self._commit_topics = CommitTopics(clock, lambda: self._image, self._refresh)
        self._ask_broker = ask_broker
        self._expiry_due = asyncio.Event()
        self.epoch_floor: Final = EpochFloor(lambda: self._image, clock)
        topics = ImageTopics(self._image, self.epoch_floor.current)
        self._context = GroupContext(
            clock=clock,
            timer=self._timer,
            guard=self._guard,
            append_timeout_ms=config.offsets_commit_timeout_ms,
            read_bytes=config.offsets_load_buffer_size,
            config=config,
            offsets_retention_ms=self._offsets_retention_ms,
            factory=GroupFactory(config, clock, topics, is_connected, self.settings),
            loaders=loaders,
            follow_topics=follow_topics,
            expiry_due=self._expiry_due,
            ids=StateBudget("groups", config.max_groups),
            memory=StateBudget("group_state", config.max_bytes),
            members=StateBudget("group_members", config.member_metadata_bytes_max),
        )
        self.budgets: Final = (self._context.ids, self._context.memory, self._context.members)

    async def start(self) -> None:
        """Starts the task that removes expired offsets."""
        self._run_in_background(self._expire, name="offsets-expiry")

    def _offsets_retention_ms(self) -> int:
        return self._image.duration_in_force(OFFSETS_RETENTION, self._config.offsets_retention_ms, _MINUTE_MS)

    async def _expire(self) -> None:
        """Checks all groups at intervals. After the deletion of a topic, it checks only those with offsets for it."""
        loop = asyncio.get_running_loop()
        interval_s = self._config.offsets_retention_check_interval_ms / 1000
        next_check_s = loop.time() + interval_s
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(next_check_s):
                    await self._expiry_due.wait()
            checks_all = not self._expiry_due.is_set() or loop.time() >= next_check_s
            self._expiry_due.clear()
            for shard in tuple(self._shards.values()):
                removal = OffsetRemoval(shard)
                await (removal.expire() if checks_all else removal.remove_outdated())
                await next_turn()  # a removal yields to other tasks only if it runs for a long time
            if checks_all:
                next_check_s = loop.time() + interval_s

    @override
    def _new_shard(self, log: StateLog, topic_id: TopicId) -> GroupShard:
        return GroupShard(log, topic_id, self._context)

    @override
    def _topics_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """Tells the shards that the topics have changed.

        This includes shards whose log is suspended. Such a log may resume in the same epoch, and its groups would
        otherwise miss the change.
        """
        self._context.factory.topics = ImageTopics(new, self.epoch_floor.current)
        changed = changed_topics(old, new)
        deleted = deleted_topics(old, new)
        shards = self._active_shards()
        if deleted:
            groups = (entry.machine for shard in shards for entry in shard.with_members.values())
            self._commit_topics.note_deleted(deleted, groups)
        for shard in shards:
            shard.topics_changed(changed)
            if deleted:
                shard.topics_deleted([topic.name for topic in deleted])

    def _shard_of_group(self, group_id: str) -> GroupShard | ErrorCode:
        """Like `_shard`, but refuses the empty group id. As in Kafka, that id can still be used for offsets."""
        return self._shard(group_id) if group_id else ErrorCode.INVALID_GROUP_ID

    def shard_of(self, group_id: str) -> GroupShard | ErrorCode:
        """Returns the group's shard, or an error if the shard cannot serve requests. Test clusters use this."""
        return self._shard(group_id)

    def age_groups(self, added_age_ms: Callable[[int], int]) -> None:
        """Makes empty groups older than the clock says, as in `ExpiryRule`. Test clusters use this."""
        self._context.added_age_ms = added_age_ms

    # --- the classic protocol ---

    async def join(self, request: JoinRequest) -> JoinResult:
        def refuse(error: ErrorCode) -> JoinResult:
            return JoinResult(error, member_id=request.member_id)

        error = check_join(request, self._config)
        if error is not ErrorCode.NONE:
            return refuse(error)
        shard = self._shard(request.group_id)
        if isinstance(shard, ErrorCode):
            return refuse(shard)
        entry_and_group = group_to_join(shard, request)
        if isinstance(entry_and_group, ErrorCode):
            return replace(refuse(entry_and_group), lacks_room=entry_and_group is shard.refusal)
        entry, group = entry_and_group
        return await shard.ask_committed(
            entry, group, lambda ticket, now_ms: group.join(request, ticket, now_ms), refuse
        )

    async def sync(self, request: SyncRequest) -> SyncResult:
        shard = self._shard_of_group(request.group_id)
        if isinstance(shard, ErrorCode):
            # Consumers treat COORDINATOR_LOAD_IN_PROGRESS as fatal in SyncGroup. As in Kafka, they are told to rejoin
            # instead, because the rebalance is lost anyway.
            is_loading = shard is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            return SyncResult(ErrorCode.REBALANCE_IN_PROGRESS if is_loading else shard)
        entry_and_group = group_of_member(shard, request.group_id)
        if entry_and_group is None:
            return SyncResult(ErrorCode.UNKNOWN_MEMBER_ID)
        entry, group = entry_and_group
        shard.act_for(entry, request.user)
        return await shard.ask_committed(
            entry, group, lambda ticket, now_ms: group.sync(request, ticket, now_ms), SyncResult
        )

    def heartbeat(self, request: HeartbeatRequest) -> ErrorCode:
        shard = self._shard_of_group(request.group_id)
        if isinstance(shard, ErrorCode):
            # As in Kafka, heartbeats succeed while the group is loading, so its members are not disturbed.
            return ErrorCode.NONE if shard is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS else shard
        entry_and_group = group_of_member(shard, request.group_id)
        if entry_and_group is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        entry, group = entry_and_group
        error = group.classic_heartbeat(request, shard.clock.monotonic_ms())
        shard.schedule(entry)
        return error

    async def leave(self, request: LeaveRequest) -> LeaveResult:
        """Removes members from a group. Administrators also use this for groups that are not classic."""
        shard = self._shard_of_group(request.group_id)
        if isinstance(shard, ErrorCode):
            return LeaveResult(shard)
        entry_and_group = group_with_members(shard, request.group_id)
        if entry_and_group is None:
            unknown = tuple((member, ErrorCode.UNKNOWN_MEMBER_ID) for member in request.members)
            return LeaveResult(ErrorCode.NONE, unknown)
        entry, group = entry_and_group
        return await shard.ask(entry, group, lambda ticket, now_ms: group.leave(request, ticket, now_ms), LeaveResult)

    # --- KIP-848 ---

    async def consumer_group_heartbeat(self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResult:
        if not request.group_id or not fits(request.group_id):
            message = "GroupId is too long." if request.group_id else "GroupId can't be empty."
            return ConsumerGroupHeartbeatResult(ErrorCode.INVALID_REQUEST, message)
        await self._joins.wait(request.group_id, request.member_epoch)
        shard = self._shard(request.group_id)
        if isinstance(shard, ErrorCode):
            return ConsumerGroupHeartbeatResult(shard, shard.message)
        lookup = group_for_heartbeat(shard, request)
        if isinstance(lookup, ConsumerGroupHeartbeatResult):
            return lookup
        entry, group, before = lookup
        shard.act_for(entry, request.user)
        return await shard.ask_committed(
            entry,
            group,
            lambda ticket, now_ms: group.heartbeat(request, ticket, now_ms, before),
            ConsumerGroupHeartbeatResult,
        )

    # --- share groups (KIP-932) ---

    @cached_property
    def share_state(self) -> StateKeeper:
        """The object that serves requests from the leaders of share partitions."""
        leaders = PartitionLeaders(lambda: self._image, self._ask_broker)
        return StateKeeper(self._shard_of_group, leaders, self._refresh)

    def write_share_state(self, group_id: str, writes: Sequence[EncodedWrite]) -> Awaitable[list[ErrorCode]]:
        """Stores the state of share partitions; see `StateKeeper.write`."""
        return self.share_state.write(group_id, writes)

    @cached_property
    def share_offsets(self) -> OffsetAdmin:
        """The object that serves operators' requests about the offsets of share groups."""
        return OffsetAdmin(self.share_state, self._shard_of_group)

    async def share_heartbeat(self, request: ShareHeartbeatRequest) -> ShareHeartbeatResult:
        """Joins, stays in or leaves a share group. The result of a join has the member's partitions."""
        if not request.group_id or not fits(request.group_id):
            message = "GroupId is too long." if request.group_id else "GroupId can't be empty."
            return ShareHeartbeatResult(ErrorCode.INVALID_REQUEST, message)
        shard = self._shard(request.group_id)
        if isinstance(shard, ErrorCode):
            return ShareHeartbeatResult(shard, shard.message)
        return await share_heartbeat(shard, self.share_state, self._joins, request)

    async def share_group_describe(self, group_ids: Sequence[str]) -> list[DescribedShareGroup]:
        async def describe(group_id: str) -> DescribedShareGroup:
            shard = self._shard_of_group(group_id)
            if isinstance(shard, ErrorCode):
                return DescribedShareGroup(group_id, shard)
            return await describe_share_group(shard, group_id)

        return await ask_each(group_ids, describe)

    # --- streams groups (KIP-1071) ---

    async def streams_group_heartbeat(self, request: StreamsHeartbeatRequest) -> StreamsHeartbeatResult:
        await self._joins.wait(request.group_id, request.member_epoch)
        return await streams_lookup.heartbeat(self._shard_of_group(request.group_id), request)

    async def streams_group_describe(self, group_ids: Sequence[str]) -> list[DescribedStreamsGroup]:
        return await ask_each(
            group_ids, lambda group_id: streams_lookup.describe(self._shard_of_group(group_id), group_id)
        )

    # --- offsets ---

    async def commit_offsets(self, request: OffsetCommitRequest) -> OffsetCommitResult:
        """Commits offsets. As in Kafka, the empty group id is allowed."""
        return await self._commit(request, self._shard, lambda shard, left: ShardOffsets(shard).commit(left))

    async def commit_transaction_offsets(self, request: TransactionOffsetCommitRequest) -> OffsetCommitResult:
        """Commits offsets that take effect when the producer's transaction commits."""
        offsets = replace(request.offsets, is_transactional=True)
        if request.producer_id < 0 or not 0 <= request.producer_epoch <= _PRODUCER_EPOCH_MAX:
            return OffsetCommitResult((ErrorCode.INVALID_REQUEST,) * len(offsets.offsets))
        return await self._commit(
            offsets,
            self._shard_of_group,
            lambda shard, left: TransactionOffsets(shard).commit(replace(request, offsets=left)),
        )

    async def _commit(
        self,
        request: OffsetCommitRequest,
        shard_of: Callable[[str], GroupShard | ErrorCode],
        write: Callable[[GroupShard, OffsetCommitRequest], Awaitable[OffsetCommitResult]],
    ) -> OffsetCommitResult:
        """Writes the offsets of partitions that exist, and returns an error for each of the others."""
        topics = self._commit_topics
        if not await topics.knows(request.offsets):
            return OffsetCommitResult((ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,) * len(request.offsets))
        accepted, refusals = topics.sort_out(request)
        if not accepted:
            return OffsetCommitResult(tuple(refusals))
        shard = shard_of(request.group_id)
        if isinstance(shard, ErrorCode):
            return OffsetCommitResult(tuple(refusal or shard for refusal in refusals))
        if accepted == request.offsets:
            return await write(shard, request)
        result = await write(shard, replace(request, offsets=accepted))
        errors = iter(result.errors)
        return OffsetCommitResult(tuple(refusal or next(errors) for refusal in refusals))

    async def end_transaction(
        self,
        partition: int,
        marker: TransactionMarker,
        transaction_version: int,
        leader_epoch: LeaderEpoch | None = None,
    ) -> ErrorCode:
        """Writes the marker of a transaction into this partition of __consumer_offsets.

        Returns NONE once every in-sync replica has the marker and offset fetches show its effect. Returns
        NOT_LEADER_OR_FOLLOWER if this broker does not coordinate the partition's groups in `leader_epoch` (None allows
        any epoch). The sender then retries.
        """
        shard = None if self._down else self._shards.get(partition)
        if shard is None or shard.check() is not ErrorCode.NONE or leader_epoch not in (None, shard.log.leader_epoch):
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return await TransactionOffsets(shard).end(marker, transaction_version)

    async def fetch_offsets(self, request: OffsetFetchRequest) -> OffsetFetchResult:
        """Returns a group's offsets.

        The broker first confirms that it is still the coordinator. If it had been replaced without knowing it, it could
        return older offsets than those that its successor has acknowledged (rule 21).
        """
        shard = self._shard(request.group_id)
        if isinstance(shard, ErrorCode):
            return OffsetFetchResult(shard)
        if not await shard.log.still_leads() or self._shard(request.group_id) is not shard:
            return OffsetFetchResult(ErrorCode.NOT_COORDINATOR)
        return await ShardOffsets(shard).fetch(request)

    async def delete_offsets(self, group_id: str, partitions: Sequence[tuple[str, int]]) -> OffsetDeleteResult:
        shard = self._shard_of_group(group_id)
        if isinstance(shard, ErrorCode):
            return OffsetDeleteResult(shard)
        unknown = [self._commit_topics.unknown(*partition) for partition in partitions]
        known = [TopicPartition(*partition) for partition, error in zip(partitions, unknown, strict=True) if not error]
        result = await OffsetRemoval(shard).delete(group_id, known)
        if result.error is not ErrorCode.NONE:
            return result
        errors = iter(result.errors)
        return OffsetDeleteResult(ErrorCode.NONE, tuple(error or next(errors) for error in unknown))

    # --- lists, descriptions, deletion ---

    def groups(self) -> Iterator[Group]:
        """Yields the groups that this broker coordinates. The groups may change during the iteration."""
        for shard in self._active_shards():
            for entry in tuple(shard.entries.values()):
                yield entry.machine

    def group_count(self) -> int:
        """Returns how many groups this broker coordinates."""
        return sum(len(shard.entries) for shard in self._active_shards())

    def recent_groups(self) -> Iterator[Group]:
        """Like `groups`, but leaves out the dormant ones (`shard.py`)."""
        for shard in self._active_shards():
            for entry in shard.recent_entries():
                yield entry.machine

    def is_dormant(self, group_id: str) -> bool:
        """Returns True if this broker coordinates the group, and it is dormant."""
        shard = self._shard(group_id)
        return not isinstance(shard, ErrorCode) and shard.is_dormant(group_id)

    def share_groups(self) -> Iterator[Group]:
        """Like `groups`, but yields only the share groups."""
        for shard in self._active_shards():
            for entry in tuple(shard.share_groups.values()):
                yield entry.machine

    def groups_with_members(self) -> Iterator[tuple[Group, OffsetsOfGroup]]:
        """Yields the groups that have members, with their committed offsets. They may change during the iteration."""
        for shard in self._active_shards():
            shard.settle_offsets()
            for entry in tuple(shard.with_members.values()):
                yield entry.machine, shard.offsets.committed(entry.key)

    def offsets_of(self, group_id: str) -> OffsetsOfGroup | None:
        """Returns the committed offsets of a group, or None unless this broker coordinates it."""
        shard = self._shard(group_id)
        if isinstance(shard, ErrorCode):
            return None
        shard.settle_offsets()
        return shard.offsets.committed(group_id)

    def committed_offsets(self) -> Iterator[tuple[str, OffsetsOfGroup]]:
        """Yields the committed offsets of the groups that are not dormant, even if they have never had members."""
        for shard in self._active_shards():
            shard.settle_offsets()
            for entry in shard.recent_entries():
                yield entry.key, shard.offsets.committed(entry.key)

    async def list_groups(
        self, states: Collection[str], types: Collection[str], served: set[int] | None = None, empty_for_ms: int = 0
    ) -> tuple[ErrorCode, list[ListedGroup]]:
        """Lists the groups that this broker coordinates, filtered by state and type. An empty filter allows all.

        The error is COORDINATOR_LOAD_IN_PROGRESS while any shard is still loading.

        :param served: a set that receives the numbers of the `__consumer_offsets` partitions that the list covers
        :param empty_for_ms: if it is not 0, only groups that have been empty for this long are listed
        """
        if self._down:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE, []
        wanted_states = {state.lower() for state in states}
        wanted_types = {kind.lower() for kind in types}
        shards = dict(self._shards)
        results = await ask_each(
            tuple(shards.values()), lambda shard: list_shard(shard, wanted_states, wanted_types, empty_for_ms)
        )
        groups: list[ListedGroup] = []
        for number, (error, listed) in zip(shards, results, strict=True):
            if error not in (ErrorCode.NONE, ErrorCode.NOT_COORDINATOR):
                return error, []
            groups.extend(listed)
            if served is not None and error is ErrorCode.NONE:
                served.add(number)
        return ErrorCode.NONE, groups

    async def describe_groups(self, group_ids: Sequence[str]) -> list[DescribedGroup]:
        async def describe(group_id: str) -> DescribedGroup:
            shard = self._shard(group_id)
            if isinstance(shard, ErrorCode):
                return DescribedGroup(group_id, shard)
            return await describe_group(shard, group_id)

        return await ask_each(group_ids, describe)

    async def consumer_group_describe(self, group_ids: Sequence[str]) -> list[DescribedConsumerGroup]:
        async def describe(group_id: str) -> DescribedConsumerGroup:
            shard = self._shard_of_group(group_id)
            if isinstance(shard, ErrorCode):
                return DescribedConsumerGroup(group_id, shard)
            return await describe_consumer_group(shard, group_id)

        return await ask_each(group_ids, describe)

    async def delete_groups(self, group_ids: Sequence[str], empty_for_ms: int = 0) -> list[ErrorCode]:
        """Deletes groups that have no members, together with their offsets and settings.

        :param empty_for_ms: a group that has been empty for a shorter time gets NON_EMPTY_GROUP
        """
        if group_ids:  # their settings may just have been changed through another broker
            await self._refresh.wait_briefly()
        return await ask_each(group_ids, lambda group_id: self._delete_group(group_id, empty_for_ms))

    async def _delete_group(self, group_id: str, empty_for_ms: int) -> ErrorCode:
        """Deletes one group.

        A group that has only settings is deleted too, so a retry completes a deletion that was interrupted.
        """
        shard = self._shard(group_id)
        if isinstance(shard, ErrorCode):
            return shard
        if empty_for_ms:
            shard.queue.flush()  # a queued commit keeps the group
            entry = shard.entries.get(group_id)
            if entry is not None and not shard.has_been_empty_for(entry, empty_for_ms):
                return ErrorCode.NON_EMPTY_GROUP
        error = await self.share_offsets.delete_group(shard, group_id)
        settings = self._image.group_overrides(group_id)
        if error not in (ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND) or not settings:
            return error
        logger.info("group_settings_deleted group=%r settings=%r", group_id, dict(settings))
        command = Command()
        resources = command.incremental_alter_configs.resources
        resources.add(resource_type=CONFIG_RESOURCE_GROUP, resource_name=group_id, replace=True)
        response = await self._submit(command, self._config.offsets_commit_timeout_ms)
        return ErrorCode.COORDINATOR_NOT_AVAILABLE if response.error_code else ErrorCode.NONE
