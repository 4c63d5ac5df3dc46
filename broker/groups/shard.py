"""The groups of one partition of __consumer_offsets, and their committed offsets, in one leader epoch of this broker.

How they are loaded, written and told of time is the runtime's matter (`coordination/shard.py`). This says which groups
there are: how the group of a request is found or made, when it is forgotten, and how much all groups may take.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeVar

from ...proto.errors import ErrorCode
from ...proto.identifiers import Offset, TopicId
from ..coordination.append_errors import error_of_append
from ..coordination.append_queue import Write
from ..coordination.batches import batch_size_bytes
from ..coordination.effects import Effects, StateRecord, Ticket
from ..coordination.shard import Entry, Shard, ShardContext, ShardState
from ..coordination.state_log import StateLog
from .classic.group import ClassicGroup
from .classic.members import size_of
from .committed_offsets import CommittedOffsets
from .consumer.codec import encoded
from .consumer.group import ConsumerGroup
from .consumer.heartbeat_check import check_request
from .consumer.member import JOIN_EPOCH
from .consumer.upgrade import NotUpgradableError, upgrade
from .group import Group
from .group_config import GroupConfig
from .group_factory import GroupFactory
from .group_replay import GroupReplay
from .group_request import (
    UNKNOWN_MEMBER_ID,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResult,
    GroupState,
    JoinRequest,
    JoinResult,
    SyncResult,
)
from .late_commits import LateCommits

logger = logging.getLogger(__name__)

A = TypeVar("A")
ResultWithError = TypeVar("ResultWithError", JoinResult, SyncResult, ConsumerGroupHeartbeatResult)
GroupEntry = Entry[Group]

NO_MEMBERS: Final = (GroupState.EMPTY, GroupState.DEAD)


@dataclass(slots=True, kw_only=True)
class GroupContext(ShardContext):
    """What all shards of a broker's group coordinator share."""

    config: GroupConfig
    factory: GroupFactory
    group_count: int = 0  # in all shards
    metadata_bytes: int = 0  # of all members of classic groups, in all shards
    expiry_due: asyncio.Event = field(default_factory=asyncio.Event)  # set: look for expired offsets now


class GroupShard(Shard[Group]):
    """See the module."""

    def __init__(self, log: StateLog, topic_id: TopicId, context: GroupContext) -> None:
        super().__init__(log, topic_id, context)
        self.context: GroupContext = context
        self.offsets = CommittedOffsets()
        self.late_commits = LateCommits(self.clock.monotonic_ms())
        self._metadata_bytes: dict[str, int] = {}  # by group id; their sum is part of the context's

    # --- loading, metadata ---

    def new_replay(self) -> GroupReplay:
        return GroupReplay(str(self), self.context.factory)

    def take_over(self, replay: GroupReplay) -> Iterator[None]:
        """Takes more groups than the limit allows, too: what was acked is kept."""
        self.offsets = replay.offsets
        for group in replay.groups():
            self.add(group.group_id, group)
            yield

    def activated(self) -> None:
        """Also looks for topics that are gone. A commit is taken only for a topic that exists, so a topic whose id does
        not exist now was deleted after it: this broker's metadata are at least as new as those that gave it the
        leadership, and no earlier coordinator took a commit under later ones."""
        self.topics_changed()
        deleted = self.offsets.outdated_topics(self.topic_id_of)
        if deleted:
            self.topics_deleted(deleted)

    def topic_id_of(self, name: str) -> TopicId | None:
        """The id of the topic that has this name now."""
        return self.context.factory.topics.id_of(name)

    def topics_changed(self) -> None:
        """Topics were created, deleted or got more partitions; the factory has the newest."""
        topics, now_ms = self.context.factory.topics, self.clock.monotonic_ms()
        for entry in tuple(self.entries.values()):
            if isinstance(entry.machine, ConsumerGroup):
                self.carry_out(entry, entry.machine, entry.machine.metadata_changed(topics, now_ms))

    def topics_deleted(self, topics: Collection[str]) -> None:
        """Their offsets are no longer shown. The next expiry, which is due now, writes the tombstones group by group;
        it spares the offsets of a topic that was created again under the same name."""
        logger.debug("topics_deleted partition=%s topics=%s", self, topics)
        self.context.expiry_due.set()

    def settle_offsets(self) -> None:
        """Takes up which offsets are committed by now. Done with each commit, as nobody may ever fetch them."""
        self.offsets.commit_through(self.log.high_watermark())

    # --- how many groups there are, and how large ---

    def add(self, key: str, machine: Group) -> GroupEntry:
        entry = super().add(key, machine)
        self.context.group_count += 1
        self.decided(entry)
        return entry

    def add_if_room(self, group: Group) -> GroupEntry | None:
        """None if this broker already holds as many groups as it may."""
        return self.add(group.group_id, group) if self.context.group_count < self.context.config.max_groups else None

    def remove(self, entry: GroupEntry) -> None:
        if self.holds(entry):
            self.context.group_count -= 1
            self.context.metadata_bytes -= self._metadata_bytes.pop(entry.key, 0)
        super().remove(entry)

    def decided(self, entry: GroupEntry) -> None:
        """Takes up how much the group's members say about themselves by now."""
        group = entry.machine
        if self.holds(entry):
            size = group.metadata_bytes
            self.context.metadata_bytes += size - self._metadata_bytes.pop(entry.key, 0)
            if size:
                self._metadata_bytes[entry.key] = size

    def replaced(self, entry: GroupEntry, before: Group) -> None:
        """A group has changed its type. Clients that still wait in the old one are told to join the new one."""
        logger.info("group_type_changed group=%s to=%s", entry.key, entry.machine.type.value)
        self.carry_out(entry, before, before.die())

    def keep(self, group_id: str) -> None:
        """An offset of the group is in the log. The group may have been forgotten while the commit was queued."""
        if group_id not in self.entries and not self.closed:
            self.add(group_id, self.context.factory.classic(group_id))

    def maybe_forget(self, entry: GroupEntry) -> None:
        """Removes a group if nothing is left of it, and nothing in the log but what a later record undoes."""
        group = entry.machine
        left_no_record = isinstance(group, ConsumerGroup) or entry.last_end_offset == 0
        if group.is_gone and left_no_record and not self.offsets.has_any(entry.key):
            self.remove(entry)

    # --- requests ---

    async def ask(
        self,
        entry: GroupEntry,
        machine: Group,
        begin: Callable[[Ticket, int], Effects],
        refuse: Callable[[ErrorCode], A],
    ) -> A:
        """As in the runtime; nothing may be left of the group afterwards."""
        result = await super().ask(entry, machine, begin, refuse)
        self.maybe_forget(entry)
        return result

    async def ask_surely(
        self,
        entry: GroupEntry,
        machine: Group,
        begin: Callable[[Ticket, int], Effects],
        refuse: Callable[[ErrorCode], ResultWithError],
    ) -> ResultWithError:
        """As `ask`, for answers that may take no record of their own.

        An append of unknown outcome may have changed a consumer group, with nobody waiting for it any more. The answer
        must not show what the next coordinator may not have (rule 21).
        """
        rests_on = entry.last_end_offset
        result = await self.ask(entry, machine, begin, refuse)
        if result.error is not ErrorCode.NONE or not isinstance(machine, ConsumerGroup):
            return result
        error = await self.committed_through(rests_on)
        return result if error is ErrorCode.NONE else refuse(error_of_append(error))

    def tick(self, entry: GroupEntry) -> None:
        super().tick(entry)
        if self.state is ShardState.ACTIVE and entry.deadline_ms is None:
            self.maybe_forget(entry)

    def group_to_join(self, request: JoinRequest) -> tuple[GroupEntry, Group] | ErrorCode:
        """The group that a member of the classic protocol wants to join, made if need be."""
        if not self._has_room_for(request):
            return ErrorCode.GROUP_MAX_SIZE_REACHED
        entry = self.entries.get(request.group_id)
        if entry is not None and isinstance(entry.machine, ClassicGroup):
            return entry, entry.machine
        if entry is None and request.member_id != UNKNOWN_MEMBER_ID:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if entry is None:
            new = self.context.factory.classic(request.group_id)
            entry = self.add_if_room(new)
            return ErrorCode.GROUP_MAX_SIZE_REACHED if entry is None else (entry, new)
        group = entry.machine
        assert isinstance(group, ConsumerGroup)  # there is no third type
        downgraded = group.downgraded_for(request, self.clock.monotonic_ms())
        if downgraded is None:
            return entry, group
        records = [*group.tombstones(), downgraded.record()]
        if 0 < self.log.max_batch_bytes < batch_size_bytes(records):  # 0: this broker no longer has the partition
            group.keep_type()
            return entry, group
        error = self._replace(entry, downgraded, records)
        return (entry, downgraded) if error is ErrorCode.NONE else error

    def _has_room_for(self, request: JoinRequest) -> bool:
        """A member may always join again if it does not say more about itself than before."""
        entry = self.entries.get(request.group_id)
        before = 0 if entry is None else entry.machine.metadata_bytes_of(request.member_id, request.group_instance_id)
        more = size_of(request.protocols) - before
        return more <= 0 or self.context.metadata_bytes + more <= self.context.config.member_metadata_bytes_max

    def _replace(self, entry: GroupEntry, successor: Group, records: Sequence[StateRecord]) -> ErrorCode:
        """A group of one type gives way to one of the other, once its tombstones are in the log."""
        outcome = ErrorCode.NONE

        def appended(end_offset: Offset) -> None:
            entry.last_end_offset = end_offset
            before, entry.machine = entry.machine, successor
            self.replaced(entry, before)

        def done(error: ErrorCode, in_log: bool) -> None:
            nonlocal outcome
            outcome = ErrorCode.NONE if in_log else error

        self.queue.now(Write(records, appended, done))
        return error_of_append(outcome)

    def consumer_group_to_ask(
        self, request: ConsumerGroupHeartbeatRequest
    ) -> tuple[GroupEntry, ConsumerGroup, tuple[StateRecord, ...]] | ConsumerGroupHeartbeatResult:
        """The group that a member of KIP-848 speaks to, made if need be, and the records to write ahead of its own:
        they delete the classic group that it takes the place of, and take over its members."""
        entry = self.entries.get(request.group_id)
        if entry is not None and isinstance(entry.machine, ConsumerGroup):
            return entry, entry.machine, ()
        refusal = check_request(request, self.context.config.consumer.assignors)
        if refusal is not None:
            return refusal
        if request.member_epoch > JOIN_EPOCH and entry is not None:
            # It was away while the group went back to the classic protocol. Unlike in Kafka, whose error makes clients
            # give up, it joins again, and changes the type of the group.
            message = f"Member {request.member_id} is not a member of group {request.group_id}."
            return ConsumerGroupHeartbeatResult(ErrorCode.UNKNOWN_MEMBER_ID, message)
        if request.member_epoch != JOIN_EPOCH:
            what = "not found" if entry is None else "is not a consumer group"
            return _no_consumer_group(f"Group {request.group_id} {what}.")
        group = self.context.factory.consumer(request.group_id)
        if entry is not None:
            records = tuple(entry.machine.tombstones())
            if isinstance(entry.machine, ClassicGroup) and entry.machine.state is not GroupState.EMPTY:
                try:
                    records += self._upgrade(entry.machine, group)
                except NotUpgradableError as error:
                    logger.info("group_not_upgraded group=%s reason=%s", request.group_id, error)
                    return _no_consumer_group(
                        f"Cannot upgrade classic group {request.group_id} to consumer group because {error}."
                    )
            return entry, group, records
        entry = self.add_if_room(group)
        if entry is None:
            full = ErrorCode.GROUP_MAX_SIZE_REACHED
            return ConsumerGroupHeartbeatResult(full, "This broker coordinates no more groups.")
        return entry, group, ()

    def _upgrade(self, classic: ClassicGroup, group: ConsumerGroup) -> tuple[StateRecord, ...]:
        """Fills the new group with the members of the classic one. Returns the records that say so.

        :raises NotUpgradableError: the group must stay a classic one.
        """
        config = self.context.config.consumer
        if not config.migration_policy.allows_upgrade:
            raise NotUpgradableError("online upgrade is disabled by group.consumer.migration.policy")
        changes = upgrade(classic, self.context.factory.topics, config.max_size)
        records = tuple(encoded(change) for change in changes)
        if batch_size_bytes(records) > self.log.max_batch_bytes:
            raise NotUpgradableError("its members do not fit into one record batch")
        for change in changes:
            group.replay(change.key, change.value)
        return records


def _no_consumer_group(message: str) -> ConsumerGroupHeartbeatResult:
    return ConsumerGroupHeartbeatResult(ErrorCode.GROUP_ID_NOT_FOUND, message)
