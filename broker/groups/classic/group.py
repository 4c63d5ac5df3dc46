"""A group of the classic protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup, and who may commit offsets. Pure.

It responds like Apache Kafka's GroupMetadataManager and ClassicGroup. The table shows the result of each request in
each of the states of `rebalance.py`:

    request              Empty               PreparingRebalance      CompletingRebalance     Stable
    join, no id          first rebalance     waits                   rebalance               rebalance
    join, own id         UNKNOWN_MEMBER_ID   waits                   current generation *    current generation **
    sync                 UNKNOWN_MEMBER_ID   REBALANCE_IN_PROGRESS   waits for the leader    its assignment
    heartbeat            UNKNOWN_MEMBER_ID   REBALANCE_IN_PROGRESS   NONE                    NONE
    commit, member       UNKNOWN_MEMBER_ID   NONE                    REBALANCE_IN_PROGRESS   NONE
    commit, non-member   NONE                UNKNOWN_MEMBER_ID       UNKNOWN_MEMBER_ID       UNKNOWN_MEMBER_ID

    *  A rebalance starts instead if the member's metadata have changed.
    ** A rebalance starts instead if the member's metadata have changed, or if it is the leader.

Inside a transaction, a member may also commit during CompletingRebalance, and a non-member may commit at any time.

A group without a protocol type has never had a member, and only stores offsets. Kafka calls it a "simple" group.
"""

import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from ....proto.consumer_protocol import ConsumerProtocolError, ConsumerProtocolSubscription
from ....proto.errors import ErrorCode
from ....proto.kafka_types import WireError
from ...coordination.effects import Effects, StateRecord, Ticket, Token
from ..group import MemberTimeouts
from ..group_config import GroupConfig
from ..group_request import (
    CONSUMER_PROTOCOL_TYPE,
    NO_GENERATION,
    UNKNOWN_MEMBER_ID,
    DescribedGroup,
    DescribedMember,
    GroupState,
    GroupType,
    HeartbeatRequest,
    JoinRequest,
    LeaveRequest,
    LeaveResult,
    LeavingMember,
    ListedGroup,
    OffsetCommitRequest,
    SyncRequest,
    SyncResult,
)
from ..modern.topics_view import NO_TOPICS, TopicKey
from ..records import group_metadata_record, parse_group_metadata
from .join import join
from .members import Member, Members, member_of_record, size_of
from .pending_append import EmptyAppend
from .rebalance import Rebalance

logger = logging.getLogger(__name__)

_NO_MEMBERS: Final = (GroupState.EMPTY, GroupState.DEAD)


class ClassicGroup:
    """A group whose leader assigns the partitions. Implements `ClassicProtocolGroup`.

    `wall_ms` is used only for timestamps in records (rule 28). `new_member_id` returns a unique id with the given
    prefix. Each new generation id is higher than the value of `epoch_floor()`.
    """

    def __init__(
        self,
        group_id: str,
        *,
        config: GroupConfig,
        new_member_id: Callable[[str], str],
        wall_ms: Callable[[], int],
        epoch_floor: Callable[[], int] = lambda: 0,
    ) -> None:
        self._rebalance = Rebalance(group_id, config, wall_ms, epoch_floor)
        self._new_member_id = new_member_id
        # A cache of the subscribed topics, with the generation for which they were parsed.
        self._subscribed: tuple[int, frozenset[str] | None] = (NO_GENERATION, None)

    @classmethod
    def from_record(
        cls,
        group_id: str,
        value: bytes,
        *,
        config: GroupConfig,
        new_member_id: Callable[[str], str],
        wall_ms: Callable[[], int],
        now_ms: int,
        epoch_floor: Callable[[], int] = lambda: 0,
    ) -> ClassicGroup:
        """Returns the group as a GroupMetadata record describes it. The session of each member begins now.

        :raises WireError: the value is not a valid GroupMetadata record.
        """
        group = cls(group_id, config=config, new_member_id=new_member_id, wall_ms=wall_ms, epoch_floor=epoch_floor)
        rebalance = group._rebalance
        metadata = parse_group_metadata(value)
        rebalance.generation_id = metadata.generation
        rebalance.protocol_type = metadata.protocol_type or None
        rebalance.protocol_name = metadata.protocol
        rebalance.state_since_wall_ms = metadata.current_state_timestamp_ms
        instances = [record.group_instance_id for record in metadata.members if record.group_instance_id is not None]
        for ids in ([record.member_id for record in metadata.members], instances):
            if len(set(ids)) < len(ids):
                raise WireError(f"group {group_id} has a member twice")
        for record in metadata.members:
            rebalance.sessions.add(member_of_record(record, metadata.protocol or ""), now_ms)
        if metadata.leader is not None and metadata.leader in rebalance.members:
            rebalance.members.leader_id = metadata.leader
        if metadata.members:
            rebalance.resume_stable(now_ms)
        return group

    @classmethod
    def from_members(
        cls,
        group_id: str,
        members: Iterable[Member],
        *,
        generation_id: int,
        config: GroupConfig,
        new_member_id: Callable[[str], str],
        wall_ms: Callable[[], int],
        now_ms: int,
    ) -> ClassicGroup:
        """Returns a stable group made of the members of a KIP-848 group. They must all support a common protocol."""
        group = cls(group_id, config=config, new_member_id=new_member_id, wall_ms=wall_ms)
        rebalance = group._rebalance
        rebalance.generation_id = generation_id
        rebalance.protocol_type = CONSUMER_PROTOCOL_TYPE
        for member in members:
            rebalance.sessions.add(member, now_ms)
        rebalance.protocol_name = rebalance.members.select_protocol()
        rebalance.resume_stable(now_ms)
        return group

    @classmethod
    def without_members(
        cls,
        group_id: str,
        *,
        generation_id: int,
        since_wall_ms: int | None,
        config: GroupConfig,
        new_member_id: Callable[[str], str],
        wall_ms: Callable[[], int],
    ) -> ClassicGroup:
        """Returns an empty consumer group that replaces an empty KIP-848 group.

        :param since_wall_ms: when the group became empty, or None for now
        """
        group = cls(group_id, config=config, new_member_id=new_member_id, wall_ms=wall_ms)
        rebalance = group._rebalance
        rebalance.generation_id = generation_id
        rebalance.protocol_type = CONSUMER_PROTOCOL_TYPE
        if since_wall_ms is not None:
            rebalance.state_since_wall_ms = since_wall_ms
        return group

    # --- identity and state ---

    @property
    def group_id(self) -> str:
        return self._rebalance.group_id

    @property
    def type(self) -> GroupType:
        return GroupType.CLASSIC

    @property
    def state(self) -> GroupState:
        return self._rebalance.state

    @property
    def generation_id(self) -> int:
        return self._rebalance.generation_id

    @property
    def protocol_type(self) -> str | None:
        return self._rebalance.protocol_type

    @property
    def protocol_name(self) -> str | None:
        """The protocol that was selected for the current generation."""
        return self._rebalance.protocol_name

    @property
    def members(self) -> Members:
        """The group's members. Callers must not change them."""
        return self._rebalance.members

    @property
    def member_count(self) -> int:
        return len(self._rebalance.members)

    @property
    def member_ids(self) -> Collection[str]:
        return [member.member_id for member in self._rebalance.members]

    @property
    def is_gone(self) -> bool:
        never_had_members = self.state in _NO_MEMBERS and self.generation_id == 0
        return never_had_members and self._rebalance.sessions.wake_ms is None

    @property
    def mirrors_log(self) -> bool:
        """Always False, because only complete generations are written. A rebalance exists only in memory."""
        return False

    @property
    def is_replaceable(self) -> bool:
        return self.state is GroupState.EMPTY

    @property
    def classic_protocol(self) -> ClassicGroup:
        return self

    @property
    def metadata_bytes(self) -> int:
        """The approximate memory of all members and pending member ids, in bytes."""
        return self.members.metadata_bytes + self.members.pending_bytes

    def metadata_bytes_of(self, member_id: str, group_instance_id: str | None) -> int:
        """Returns the bytes of one member, named by its id or its instance id; 0 if there is no such member."""
        members = self._rebalance.members
        if group_instance_id is not None:
            member_id = members.static_member_id(group_instance_id) or member_id
        return size_of(members[member_id].protocols) if member_id in members else 0

    # --- the protocol ---

    @property
    def watched_topics(self) -> frozenset[TopicKey]:
        """Empty. The members watch the topics themselves, and join again if they must."""
        return NO_TOPICS

    def metadata_changed(self, now_ms: int) -> Effects:
        return []

    def replacement_for(self, request: JoinRequest, max_batch_bytes: int, now_ms: int) -> None:
        """Returns None, because no JoinGroup changes the type of a classic group."""

    def join(self, request: JoinRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a JoinResult, at once or when the rebalance is complete."""
        join(self._rebalance, self._new_member_id, request, ticket, now_ms)
        return self._rebalance.sessions.take_effects()

    def sync(self, request: SyncRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a SyncResult: at once if the group is stable, else when the leader's assignment is committed."""
        rebalance = self._rebalance
        error = self._check_sync(request)
        if error is not ErrorCode.NONE:
            rebalance.sessions.reply(ticket, SyncResult(error))
            return rebalance.sessions.take_effects()
        member = rebalance.members[request.member_id]
        if rebalance.state is GroupState.COMPLETING_REBALANCE:
            rebalance.sessions.await_sync(member, ticket)
            rebalance.synced(member)
            if rebalance.members.is_leader(member.member_id):
                rebalance.take_assignment(request.assignments)
        else:
            rebalance.synced(member)
            rebalance.sessions.reply(ticket, rebalance.sync_result(member))
        return rebalance.sessions.take_effects()

    def _check_sync(self, request: SyncRequest) -> ErrorCode:
        rebalance = self._rebalance
        error = self._check_member(request)
        if error is not ErrorCode.NONE:
            return error
        if _differ(request.protocol_type, rebalance.protocol_type):
            return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        if _differ(request.protocol_name, rebalance.protocol_name):
            # A KIP-848 group tells each classic member the protocol that this member prefers. If the group has become
            # classic since then, the member must rejoin to learn the common protocol. Consumers treat
            # INCONSISTENT_GROUP_PROTOCOL as fatal.
            member = rebalance.members[request.member_id]
            was_offered = request.generation_id == member.member_epoch and member.supports(request.protocol_name)
            return ErrorCode.REBALANCE_IN_PROGRESS if was_offered else ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        if rebalance.state is GroupState.PREPARING_REBALANCE:
            return ErrorCode.REBALANCE_IN_PROGRESS
        return ErrorCode.NONE

    def _check_member(self, request: SyncRequest | HeartbeatRequest) -> ErrorCode:
        """Returns NONE for a member of the current generation."""
        rebalance = self._rebalance
        if rebalance.state is GroupState.DEAD:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        error = rebalance.members.check(request.member_id, request.group_instance_id)
        if error is not ErrorCode.NONE:
            return error
        if request.generation_id == rebalance.generation_id:
            return ErrorCode.NONE
        known = request.generation_id == rebalance.members[request.member_id].member_epoch
        return ErrorCode.NONE if known else ErrorCode.ILLEGAL_GENERATION

    def classic_heartbeat(self, request: HeartbeatRequest, now_ms: int) -> ErrorCode:
        """Handles a heartbeat in constant time, whatever the size of the group."""
        rebalance = self._rebalance
        error = self._check_member(request)
        if error is not ErrorCode.NONE:
            return error
        member = rebalance.members[request.member_id]
        if not member.is_new:
            rebalance.sessions.touch(member, now_ms)
        if rebalance.state is GroupState.PREPARING_REBALANCE:
            return ErrorCode.REBALANCE_IN_PROGRESS
        return ErrorCode.NONE

    def leave(self, request: LeaveRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a LeaveResult with an entry for each member. Administrators may give only the instance id."""
        rebalance = self._rebalance
        if rebalance.state is GroupState.DEAD:
            rebalance.sessions.reply(ticket, LeaveResult(ErrorCode.COORDINATOR_NOT_AVAILABLE))
            return rebalance.sessions.take_effects()
        before = rebalance.appends.last()
        outcomes = tuple((leaving, self._remove(leaving)) for leaving in request.members)
        left = [leaving for leaving, error in outcomes if error is ErrorCode.NONE]
        if left and rebalance.state is not GroupState.EMPTY:
            names = ",".join(leaving.member_id or leaving.group_instance_id or "" for leaving in left[:10])
            rebalance.members_changed(now_ms, f"left: {names} ({left[0].reason or 'no reason given'})")
        result = LeaveResult(ErrorCode.NONE, outcomes)
        pending = rebalance.appends.last()
        if isinstance(pending, EmptyAppend) and pending is not before:
            pending.then_reply(ticket, result)
        else:
            rebalance.sessions.reply(ticket, result)
        return rebalance.sessions.take_effects()

    def _remove(self, leaving: LeavingMember) -> ErrorCode:
        members = self._rebalance.members
        member_id = leaving.member_id
        if member_id in members.pending:
            members.remove(member_id)
            return ErrorCode.NONE
        if member_id == UNKNOWN_MEMBER_ID:
            if leaving.group_instance_id is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            member_id = members.static_member_id(leaving.group_instance_id) or UNKNOWN_MEMBER_ID
        error = members.check(member_id, leaving.group_instance_id)
        if error is ErrorCode.NONE:
            self._rebalance.sessions.remove(members[member_id])
        return error

    def forget_ticket(self, ticket: Ticket) -> None:
        """Forgets the ticket of a waiting client whose connection is gone.

        The member stays in the group, because the client may reconnect and repeat the request. A client that has not
        received its member id yet cannot do that, so its member expires at the next tick.
        """
        rebalance = self._rebalance
        for member in rebalance.members:
            if member.sync_ticket == ticket:
                member.sync_ticket = None
            if member.join_ticket == ticket:
                member.join_ticket = None
                if member.is_new and member.anonymous:
                    member.session_deadline_ms = 0
                    rebalance.sessions.arm(0)

    # --- time and the log ---

    def next_deadline_ms(self) -> int | None:
        return self._rebalance.sessions.wake_ms

    def tick(self, now_ms: int) -> Effects:
        self._rebalance.tick(now_ms)
        return self._rebalance.sessions.take_effects()

    def appended(self, token: Token) -> None:
        self._rebalance.appends.appended(token)

    def committed(self, token: Token, now_ms: int) -> Effects:
        self._rebalance.appends.end(token).committed(now_ms)
        return self._rebalance.sessions.take_effects()

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> Effects:
        self._rebalance.failed(token, error, now_ms)
        return self._rebalance.sessions.take_effects()

    # --- for test clusters ---

    def member_timeouts(self, now_ms: int) -> list[MemberTimeouts]:
        pending = [
            MemberTimeouts(member_id, None, end_ms - now_ms) for member_id, end_ms in self.members.pending.items()
        ]
        return [*(self._timeouts_of(member, now_ms) for member in self.members), *pending]

    def _timeouts_of(self, member: Member, now_ms: int) -> MemberTimeouts:
        if member.joined or member.syncing:
            is_connected = member.join_ticket is not None or member.sync_ticket is not None
            return MemberTimeouts(member.member_id, member.client_id, member.session_timeout_ms, 0, is_connected)
        left_ms = member.session_deadline_ms - now_ms
        timeouts = MemberTimeouts(member.member_id, member.client_id, left_ms, member.session_timeout_ms - left_ms)
        until_ms = self._rebalance.awaited_until_ms(member)
        if until_ms is None:
            return timeouts
        return timeouts._replace(
            rebalance_left_ms=until_ms - now_ms,
            rebalance_waited_ms=self._rebalance.wall_ms() - (self._rebalance.state_since_wall_ms or 0),
            keeps_place=member.is_static and self.state is GroupState.PREPARING_REBALANCE,
        )

    def force_rebalance(self, now_ms: int) -> Effects:
        self._rebalance.members_changed(now_ms, "a test has asked for it")
        return self._rebalance.sessions.take_effects()

    def go_on_without(self, member_ids: Collection[str], now_ms: int) -> Effects:
        """Ends the rebalance as if it had timed out, provided that it waits only for these members."""
        self._rebalance.go_on_without(member_ids, now_ms)
        return self._rebalance.sessions.take_effects()

    # --- offsets ---

    def check_offset_commit(self, request: OffsetCommitRequest, now_ms: int) -> ErrorCode:
        """Checks that the sender may commit.

        A member may commit with its generation id until the next generation begins, which includes PreparingRebalance.
        """
        rebalance = self._rebalance
        generation_id = request.generation_or_member_epoch
        if rebalance.state is GroupState.DEAD:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        if generation_id < 0 and rebalance.state is GroupState.EMPTY:
            return ErrorCode.NONE
        if request.is_anonymous:  # a non-member wants to commit for a group that has members
            return ErrorCode.NONE if request.is_transactional else ErrorCode.UNKNOWN_MEMBER_ID
        error = rebalance.members.check(request.member_id, request.group_instance_id)
        if error is not ErrorCode.NONE:
            return error
        member = rebalance.members[request.member_id]
        if generation_id != rebalance.generation_id and generation_id != member.member_epoch:
            return ErrorCode.ILLEGAL_GENERATION
        if request.is_transactional:
            return ErrorCode.NONE  # a producer sent this, so it does not show that the consumer is alive
        if rebalance.state is GroupState.COMPLETING_REBALANCE:
            return ErrorCode.REBALANCE_IN_PROGRESS
        rebalance.sessions.touch(member, now_ms)
        return ErrorCode.NONE

    def check_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        """Lets anybody read the offsets of a group that exists."""
        return ErrorCode.GROUP_ID_NOT_FOUND if self.state is GroupState.DEAD else ErrorCode.NONE

    def check_offset_delete(self) -> ErrorCode:
        """Checks that offsets may be deleted.

        Returns NON_EMPTY_GROUP if the members are not consumers, because their topics are then unknown.
        """
        if self.state is GroupState.DEAD:
            return ErrorCode.GROUP_ID_NOT_FOUND
        is_known = self.state is GroupState.EMPTY or self.protocol_type == CONSUMER_PROTOCOL_TYPE
        return ErrorCode.NONE if is_known else ErrorCode.NON_EMPTY_GROUP

    @property
    def may_expire(self) -> bool:
        """True if offsets may expire. They may not during a rebalance, or if the members' topics are unknown."""
        if self.state in _NO_MEMBERS:
            return True
        return self.state is GroupState.STABLE and self.protocol_type == CONSUMER_PROTOCOL_TYPE

    def is_subscribed_to(self, topic: str) -> bool:
        """Returns True if a consumer subscribes to the topic, or if the subscriptions cannot be read (KIP-496)."""
        topics = self._subscribed_topics()
        return topics is None or topic in topics

    @property
    def committing_topics(self) -> Collection[str]:
        return self._subscribed_topics() or ()

    def _subscribed_topics(self) -> frozenset[str] | None:
        """Returns the topics that this generation's members subscribe to; None if a subscription cannot be read."""
        rebalance = self._rebalance
        if rebalance.protocol_type != CONSUMER_PROTOCOL_TYPE:
            return frozenset()
        if self._subscribed[0] != rebalance.generation_id:  # parsed on first use
            self._subscribed = rebalance.generation_id, self._parse_subscriptions()
        return self._subscribed[1]

    def _parse_subscriptions(self) -> frozenset[str] | None:
        topics: set[str] = set()
        for subscription in self._rebalance.subscriptions:
            try:
                topics.update(ConsumerProtocolSubscription.decode(subscription).topics)
            except ConsumerProtocolError as error:
                logger.warning("group_subscription_unreadable group=%s error=%s", self.group_id, error)
                return None
        return frozenset(topics)

    @property
    def offsets_expire_since_ms(self) -> int | None:
        rebalance = self._rebalance
        if rebalance.state is GroupState.EMPTY and rebalance.protocol_type is not None:
            return rebalance.state_since_wall_ms
        return None

    # --- lists, deletion ---

    def listed(self) -> ListedGroup:
        return ListedGroup(self.group_id, self._rebalance.protocol_type or "", self.state, self.type)

    def described(self) -> DescribedGroup:
        """Describes the group. Members' metadata are shown only when it is stable and a protocol has been chosen."""
        rebalance = self._rebalance
        name = rebalance.protocol_name if rebalance.state is GroupState.STABLE else None
        return DescribedGroup(
            group_id=self.group_id,
            error=ErrorCode.NONE,
            state=self.state,
            type=self.type,
            protocol_type=rebalance.protocol_type or "",
            protocol_name=name or "",
            members=tuple(
                DescribedMember(
                    member_id=member.member_id,
                    group_instance_id=member.group_instance_id,
                    client_id=member.client_id,
                    client_host=member.client_host,
                    metadata=member.metadata(name) if name is not None else b"",
                    assignment=member.assignment,
                )
                for member in rebalance.members
            ),
        )

    def check_delete(self) -> ErrorCode:
        """Returns GROUP_ID_NOT_FOUND if the group is dead, NON_EMPTY_GROUP if it has members."""
        if self.state is GroupState.DEAD:
            return ErrorCode.GROUP_ID_NOT_FOUND
        return ErrorCode.NONE if self.state is GroupState.EMPTY else ErrorCode.NON_EMPTY_GROUP

    def tombstones(self) -> Sequence[StateRecord]:
        return (group_metadata_record(self.group_id, None, self._rebalance.wall_ms()),)

    def record(self) -> StateRecord:
        """Returns the record of the group as it is now."""
        return self._rebalance.record({member.member_id: member.assignment for member in self.members})

    def rebalance(self, now_ms: int, reason: str) -> None:
        """Makes all members of a stable group join again."""
        self._rebalance.prepare(now_ms, reason)

    def die(self) -> Effects:
        """Ends the group, because it was removed or another one has taken its place.

        Members that wait for an answer are told to join again. Clients that still use the group are told to look for
        the coordinator again.
        """
        self._rebalance.die()
        return self._rebalance.sessions.take_effects()


def _differ(requested: str | None, own: str | None) -> bool:
    """Returns True if the values differ.

    A value that the request does not have (before version 5 of SyncGroup) is not checked.
    """
    return requested is not None and own is not None and requested != own
