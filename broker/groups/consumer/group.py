"""A group of the consumer protocol of KIP-848: members send heartbeats, the coordinator assigns partitions. Pure.

It answers as Apache Kafka's GroupMetadataManager does. The whole state of a group is what its records say (`state.py`).
A heartbeat is decided from that state (`heartbeat.py`, `change.py`), and takes effect once its records are in the log.
No answer goes out before everything that it depends on is committed (rule 21): if it needs no record of its own, it
waits for the last append that is still on its way.

While a group moves from the classic protocol to this one, or back, it has members of both. Their requests are in
`classic_join.py`, the changes from one type of group to the other in `upgrade.py` and `downgrade.py`.

Deadlines are not in the log: the end of each member's session, and the time by which it must have revoked partitions.
A coordinator that loads a group gives every member a full time-out again.
"""

import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ....proto.errors import ErrorCode
from ...coordination.batches import batch_size_bytes
from ...coordination.effects import Effects, Reply, StateRecord, Ticket, Token
from ..classic.group import ClassicGroup
from ..classic.members import size_of
from ..group import MemberTimeouts, Replacement
from ..group_config import GroupConfig
from ..group_request import (
    CONSUMER_PROTOCOL_TYPE,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResult,
    DescribedConsumerGroup,
    DescribedGroup,
    GroupState,
    GroupType,
    HeartbeatRequest,
    JoinRequest,
    JoinResult,
    LeaveRequest,
    LeaveResult,
    LeavingMember,
    ListedGroup,
    OffsetCommitRequest,
    SyncRequest,
    SyncResult,
)
from ..group_settings import SettingsOfGroups
from ..modern.heartbeat_pace import HeartbeatPace
from ..modern.member_deadlines import MemberDeadlines, one_batch_of
from ..modern.membership import JOIN_EPOCH, member_to_remove
from ..modern.pending_appends import PendingAppends
from ..modern.succession import IsConnected, Succession, Successor
from ..modern.topics_view import ANY_TOPIC, NewestTopics, TopicKey
from .change import GroupChange
from .classic_deadlines import ClassicDeadlines
from .classic_join import ClassicJoin, check_sync, encoded_assignment, find_classic_member, must_join_again
from .codec import encoded
from .downgrade import Downgrade
from .heartbeat import Heartbeat
from .heartbeat_check import check_request, is_leaving, refuse
from .member import ConsumerGroupMember, as_partitions
from .records import (
    ConsumerGroupKey,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMetadataKey,
    ConsumerGroupRecord,
    ConsumerGroupRegularExpressionKey,
    ConsumerGroupValue,
)
from .state import ConsumerGroupState
from .topic_follower import TopicFollower

logger = logging.getLogger(__name__)

_TOO_LARGE: Final = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)
_SUBSCRIPTION_KEYS: Final = (
    ConsumerGroupMetadataKey,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupRegularExpressionKey,
)
_ALL_TOPICS: Final = frozenset({ANY_TOPIC})


@dataclass(slots=True)
class _PendingAppend:
    records: Sequence[ConsumerGroupRecord]
    now_ms: int  # when it was decided
    successor: ClassicGroup | None = None  # takes the place of this group


class ConsumerGroup:
    """A group whose coordinator assigns the partitions. Implements `ClassicProtocolGroup`.

    `wall_ms` is read only for timestamps in records (rule 28).
    """

    def __init__(
        self,
        group_id: str,
        *,
        config: GroupConfig,
        settings: SettingsOfGroups,
        topics: NewestTopics,
        new_member_id: Callable[[str], str],
        wall_ms: Callable[[], int],
        pace: HeartbeatPace,
        is_connected: IsConnected,
    ) -> None:
        self._state = ConsumerGroupState(group_id)
        self._config = config
        self._settings = settings
        self._new_member_id = new_member_id
        self._wall_ms = wall_ms
        self._topics = TopicFollower(group_id, topics, wall_ms)
        self._pending: PendingAppends[_PendingAppend] = PendingAppends()
        self._deadlines = MemberDeadlines()
        self._classic_deadlines = ClassicDeadlines()
        self._has_untimed_members = False  # members were loaded, and have no deadlines yet
        self._succession: Succession[ConsumerGroupHeartbeatRequest] = Succession(is_connected)
        self._pace = pace
        self._changed_ms: int | None = None  # None: before this coordinator loaded the group
        self._assigned_ms: int | None = None  # of the last target assignment; None as above
        self._subscribed: frozenset[str] | None = None  # collected on first use after the subscriptions change
        self._is_too_large_to_downgrade = False  # for one batch
        self._epoch_since_wall_ms = -1  # when the group got its epoch; -1: unknown
        self._must_revoke_all: set[str] = set()  # members, with their next heartbeat: see `force_rebalance`

    # --- identity and state ---

    @property
    def group_id(self) -> str:
        return self._state.group_id

    @property
    def type(self) -> GroupType:
        return GroupType.CONSUMER

    @property
    def state(self) -> GroupState:
        return self._state.state

    @property
    def metadata_bytes(self) -> int:
        """The memory that the protocols of all classic members take, about."""
        return self._state.classic.metadata_bytes

    def metadata_bytes_of(self, member_id: str, group_instance_id: str | None) -> int:
        """Returns the bytes of one member, named by its id or its instance id; 0 if there is no such member."""
        holder = None if group_instance_id is None else self._state.static_member(group_instance_id)
        member = holder or self._state.members.get(member_id)
        return 0 if member is None or member.classic is None else size_of(member.classic.supported_protocols)

    @property
    def member_count(self) -> int:
        return len(self._state.members)

    @property
    def member_ids(self) -> Collection[str]:
        return self._state.members

    @property
    def is_gone(self) -> bool:
        return not self._state.exists and not self._state.members and not self._pending

    @property
    def mirrors_log(self) -> bool:
        return True

    @property
    def is_replaceable(self) -> bool:
        return self.state is GroupState.EMPTY

    @property
    def classic_protocol(self) -> ConsumerGroup:
        return self

    # --- the log ---

    def replay(self, key: ConsumerGroupKey, value: ConsumerGroupValue | None, written_ms: int = -1) -> None:
        """Takes up one record while the group is loaded; None is a tombstone. `written_ms` is its timestamp."""
        self._state.replay(key, value)
        if isinstance(key, ConsumerGroupMetadataKey):
            self._epoch_since_wall_ms = written_ms
        self._subscribed = None
        self._has_untimed_members = bool(self._state.members)

    def appended(self, token: Token) -> None:
        pending = self._pending[token]
        assignment_epoch = self._state.assignment_epoch
        self._state.replay_all(pending.records)
        if self._state.assignment_epoch != assignment_epoch:
            self._assigned_ms = pending.now_ms if self._state.members else None
        if any(isinstance(record.key, _SUBSCRIPTION_KEYS) for record in pending.records):
            self._subscribed = None
        if any(isinstance(record.key, ConsumerGroupMetadataKey) for record in pending.records):
            self._epoch_since_wall_ms = self._wall_ms()
            self._changed_ms = pending.now_ms
        touched = {member_id for record in pending.records if (member_id := getattr(record.key, "member_id", None))}
        for member_id in touched:
            self._set_deadlines(member_id, pending.now_ms)

    def committed(self, token: Token, now_ms: int) -> Effects:
        return self._pending.committed(token)

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> Effects:
        self._topics.look_again()
        self._succession.forget_all_but(self._state.members)
        self._deadlines.postpone(self._deadlines.overdue(now_ms), now_ms)  # fencing them would fail as well
        if self._pending[token].successor is not None and error in _TOO_LARGE:
            self._keep_type()
        return self._pending.failed(token, error)

    def forget_ticket(self, ticket: Ticket) -> None:
        """Forgets a client that no longer waits.

        A request whose records are on their way is answered all the same, and the shard drops the answer.
        """
        self._succession.give_up(ticket)

    def die(self) -> Effects:
        """Joins that wait for the place of a static member must ask the classic group that has replaced this one."""
        retry = ConsumerGroupHeartbeatResult(ErrorCode.COORDINATOR_NOT_AVAILABLE)
        return [Reply(ticket, retry) for ticket in self._succession.end()]

    def _write(self, change: GroupChange, now_ms: int, before: Sequence[StateRecord] = ()) -> Effects:
        """Appends the records of a change, if it has any. If it leaves only members of the classic protocol, they
        continue in a classic group instead."""
        successor = None
        if len(change.members) < len(self._state.members) and not self._is_too_large_to_downgrade:
            successor = self._downgrade().without_those_who_left(change.members, now_ms)
        if successor is None and not change.records and not before:
            return []
        records = change.records if successor is None else self._state.tombstones()
        after = () if successor is None else (successor.record(),)
        written = (*before, *(encoded(record) for record in records), *after)
        return self._pending.append(_PendingAppend(records, now_ms, successor), written, successor)

    def _downgrade(self) -> Downgrade:
        return Downgrade(self._state, self._topics.topics, self._config, self._new_member_id, self._wall_ms)

    # --- time ---

    def next_deadline_ms(self) -> int | None:
        if self._has_untimed_members:
            return 0
        ends = (self._deadlines.next_ms, self._classic_deadlines.next_ms, self._succession.next_ms)
        return min((end_ms for end_ms in ends if end_ms is not None), default=None)

    def tick(self, now_ms: int) -> Effects:
        """Fences overdue members, or decides a join that waited. The rest is left for the next call, due at once."""
        if self._has_untimed_members:
            self._has_untimed_members = False
            for member_id in self._state.members:
                self._set_deadlines(member_id, now_ms)
        late = self._classic_deadlines.overdue(now_ms)
        overdue = {member_id: why for member_id, why in late.items() if member_id in self._state.members}
        if not self._pending:
            for member_id in late.keys() - overdue.keys():
                self._classic_deadlines.forget(member_id)  # its join was not written
        overdue |= self._deadlines.overdue(now_ms)
        fenced = one_batch_of(self.group_id, overdue)
        self._deadlines.postpone(fenced, now_ms)
        self._classic_deadlines.postpone(late, now_ms)
        for member_id in fenced:
            logger.info(
                "group_member_fenced group=%s member=%s reason=%s", self.group_id, member_id, overdue[member_id]
            )
        if fenced:
            return self._write(self._fencing(fenced), now_ms)
        waited = self._succession.take_due(now_ms)
        return [] if waited is None else self._decide(waited[1].request, waited[0], now_ms, (), waited[1].asked_ms)

    def _set_deadlines(self, member_id: str, now_ms: int) -> None:
        member = self._state.members.get(member_id)
        self._deadlines.set(member_id, member, self._session_ms(member), now_ms)
        if member is None or not member.uses_classic_protocol:
            self._classic_deadlines.forget(member_id)
        if member is None:
            self._succession.gone(member_id)

    def _session_ms(self, member: ConsumerGroupMember | None) -> int:
        """Returns the member's session timeout. Members of the classic protocol choose it themselves."""
        classic = None if member is None else member.classic
        if classic is not None:
            return classic.session_timeout_ms
        return self._settings.of(self.group_id).consumer_session_timeout_ms

    def _may_assign(self, now_ms: int) -> bool:
        """Returns False within consumer.assignment.interval.ms of the last assignment (KIP-1263).

        Members of the classic protocol would join again and again while they wait.
        """
        if self._assigned_ms is None or not self._state.members or self._state.classic.count:
            return True
        interval = self._settings.of(self.group_id).assignment_intervals["consumer"]
        return now_ms - self._assigned_ms >= interval.ms_for(self.member_count)

    def _change(self) -> GroupChange:
        return GroupChange(self._state, self._topics.topics)

    def _fencing(self, member_ids: Collection[str]) -> GroupChange:
        change = self._change()
        change.fence(member_ids)
        return change

    # --- the protocol ---

    @property
    def watched_topics(self) -> frozenset[TopicKey]:
        """A pattern may match any new topic."""
        return _ALL_TOPICS if self._state.regexes else self._subscribed_topics()

    def metadata_changed(self, now_ms: int) -> Effects:
        """Handles topics that were created, were deleted or got more partitions.

        As in Kafka, the next heartbeat sees to it. That of a classic member does not: if there are no others, they are
        told to join again, and this does.
        """
        self._topics.topics_changed()
        if not self._state.members or self._state.classic.count < len(self._state.members):
            return []
        change = self._change()
        self._topics.follow(change)
        if change.must_bump:
            change.bump()
        return self._write(change, now_ms)

    def heartbeat(
        self,
        request: ConsumerGroupHeartbeatRequest,
        ticket: Ticket,
        now_ms: int,
        before: Sequence[StateRecord] = (),
    ) -> Effects:
        """Replies with a ConsumerGroupHeartbeatResult.

        :param before: records to write before the group's own, in the same batch: they replace a classic group by this
            one. They are not written if the request is refused.
        """
        refusal = check_request(request, self._config.consumer.assignors)
        if refusal is None and not self._state.exists and request.member_epoch != JOIN_EPOCH:
            refusal = refuse(ErrorCode.GROUP_ID_NOT_FOUND, f"Consumer group {self.group_id} not found.")
        if refusal is not None:
            return [Reply(ticket, refusal)]
        return self._decide(request, ticket, now_ms, before, now_ms)

    def _decide(
        self,
        request: ConsumerGroupHeartbeatRequest,
        ticket: Ticket,
        now_ms: int,
        before: Sequence[StateRecord],
        asked_ms: int,
    ) -> Effects:
        known = self._state.members.get(request.member_id)
        loaded = "" if known is None else known.subscribed_topic_regex
        self._topics.asked_by(request.subscribed_topic_regex, request.sees_topic, loaded)
        heartbeat = Heartbeat(request, self._state, self._topics, self._config.consumer)
        result = heartbeat.decide(may_assign=self._may_assign(now_ms))
        if result.error is ErrorCode.UNRELEASED_INSTANCE_ID:
            holder_id = self._state.static_members[request.group_instance_id or ""]
            dead_from_ms = self._succession.dead_from_ms(holder_id, asked_ms)
            if dead_from_ms is not None and now_ms < dead_from_ms:
                self._succession.wait(ticket, Successor(request, asked_ms, dead_from_ms))
                return []
            if dead_from_ms is not None:
                logger.info("group_member_replaced group=%s member=%s reason=disconnected", self.group_id, holder_id)
                heartbeat = Heartbeat(request, self._state, self._topics, self._config.consumer, holder_id)
                result = heartbeat.decide(may_assign=self._may_assign(now_ms))
        if result.error is not ErrorCode.NONE:
            self._topics.look_again()
            return [Reply(ticket, result)]
        if not is_leaving(request):
            if request.member_id in self._must_revoke_all:
                self._must_revoke_all.remove(request.member_id)
                heartbeat.change.revoke_all(request.member_id)
                assigned = heartbeat.change.members[request.member_id].assigned_partitions
                result = replace(result, assignment=as_partitions(assigned))
            result = self._expect_next(request, heartbeat.change, result, now_ms)
        appends = self._write(heartbeat.change, now_ms, before)
        return self._pending.then(appends, ticket, result, ConsumerGroupHeartbeatResult)

    def _expect_next(
        self,
        request: ConsumerGroupHeartbeatRequest,
        change: GroupChange,
        result: ConsumerGroupHeartbeatResult,
        now_ms: int,
    ) -> ConsumerGroupHeartbeatResult:
        """Returns the answer, with the time of the member's next heartbeat."""
        settings = self._settings.of(self.group_id)
        member = change.members[request.member_id]
        if member.member_id in self._state.members:
            self._deadlines.extend_session(member.member_id, settings.consumer_session_timeout_ms, now_ms)
        was_loaded = self._changed_ms is None
        if change.group_epoch > self._state.group_epoch or (
            was_loaded and not member.is_reconciled_to(change.group_epoch)
        ):
            self._changed_ms = now_ms
        interval_ms = self._pace.interval_ms(self._changed_ms, settings.consumer_heartbeat_interval_ms, now_ms)
        if member.instance_id is not None:
            self._succession.record_heartbeat(member.member_id, request.connection_id, now_ms + interval_ms)
        return replace(result, heartbeat_interval_ms=interval_ms)

    def leave(self, request: LeaveRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Removes members.

        LeaveGroup belongs to the classic protocol, but administrators also remove members of this one with it.
        """
        outcomes = [(member, self._leaving_member(member)) for member in request.members]
        removed = {member_id for _, member_id in outcomes if not isinstance(member_id, ErrorCode)}
        if removed:
            logger.info("group_members_removed group=%s members=%s", self.group_id, ",".join(sorted(removed)[:10]))
        errors = tuple(
            (member, outcome if isinstance(outcome, ErrorCode) else ErrorCode.NONE) for member, outcome in outcomes
        )
        appends = self._write(self._fencing(removed), now_ms) if removed else []
        return self._pending.then(appends, ticket, LeaveResult(ErrorCode.NONE, errors), LeaveResult)

    def _leaving_member(self, leaving: LeavingMember) -> str | ErrorCode:
        """Returns the id of the member, which the request names by its id, its instance id or both; or the error."""
        member_id = leaving.member_id
        instance_id = leaving.group_instance_id
        holder_id = None if instance_id is None else self._state.static_members.get(instance_id)
        return member_to_remove(member_id, instance_id, member_id in self._state.members, holder_id)

    # --- members of the classic protocol ---

    def replacement_for(self, request: JoinRequest, max_batch_bytes: int, now_ms: int) -> Replacement | None:
        """Returns the classic group to join instead, if there is one and its records fit into a batch."""
        classic = self.downgraded_for(request, now_ms)
        if classic is None:
            return None
        records = [*self.tombstones(), classic.record()]
        if 0 < max_batch_bytes < batch_size_bytes(records):  # 0: this broker no longer has the partition
            self._keep_type()
            return None
        return Replacement(classic, records)

    def downgraded_for(self, request: JoinRequest, now_ms: int) -> ClassicGroup | None:
        """Returns the classic group to join instead, if this one is empty, or if its last member of KIP-848 comes back
        with the classic protocol.
        """
        if self.state is GroupState.EMPTY:
            return self._downgrade().without_members(self.offsets_expire_since_ms)
        return None if self._is_too_large_to_downgrade else self._downgrade().for_static_member(request, now_ms)

    def _keep_type(self) -> None:
        """Gives up the downgrade, because the records of the classic group do not fit into one batch."""
        logger.warning("group_not_downgraded group=%s members=%d reason=size", self.group_id, len(self._state.members))
        self._is_too_large_to_downgrade = True

    def join(self, request: JoinRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a JoinResult. Nobody waits for other members."""
        self._topics.asked_by(None, request.sees_topic)
        joining = ClassicJoin(request, self._state, self._topics, self._config.consumer, self._new_member_id)
        result = joining.decide()
        if result.error is not ErrorCode.NONE:
            self._topics.look_again()
            return [Reply(ticket, result)]
        if result.member_id in self._state.members:
            self._deadlines.extend_session(result.member_id, request.session_timeout_ms, now_ms)
        appends = self._write(joining.change, now_ms)
        self._classic_deadlines.joined(result.member_id, request.rebalance_timeout_ms, now_ms)
        return self._pending.then(appends, ticket, result, lambda error: JoinResult(error, request.member_id))

    def sync(self, request: SyncRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a SyncResult: the partitions that the member has now."""
        member = find_classic_member(self._state, request)
        if isinstance(member, ErrorCode):
            return [Reply(ticket, SyncResult(member))]
        error = check_sync(self._state, member, request)
        if error is ErrorCode.REBALANCE_IN_PROGRESS:
            self._classic_deadlines.await_rejoin(member.member_id, member.rebalance_timeout_ms, now_ms)
        if error is not ErrorCode.NONE:
            return [Reply(ticket, SyncResult(error))]
        self._deadlines.extend_session(member.member_id, self._session_ms(member), now_ms)
        self._classic_deadlines.forget(member.member_id)
        assignment = encoded_assignment(member, member.assigned_partitions, self._topics.topics)
        result = SyncResult(ErrorCode.NONE, CONSUMER_PROTOCOL_TYPE, request.protocol_name, assignment)
        return self._pending.then([], ticket, result, SyncResult)

    def classic_heartbeat(self, request: HeartbeatRequest, now_ms: int) -> ErrorCode:
        """Takes the same time in a group of any size."""
        member = find_classic_member(self._state, request)
        if isinstance(member, ErrorCode):
            return member
        self._deadlines.extend_session(member.member_id, self._session_ms(member), now_ms)
        if not must_join_again(self._state, member):
            return ErrorCode.NONE
        self._classic_deadlines.await_rejoin(member.member_id, member.rebalance_timeout_ms, now_ms)
        return ErrorCode.REBALANCE_IN_PROGRESS

    # --- for test clusters ---

    def member_timeouts(self, now_ms: int) -> list[MemberTimeouts]:
        return [self._timeouts_of(member, now_ms) for member in self._state.members.values()]

    def _timeouts_of(self, member: ConsumerGroupMember, now_ms: int) -> MemberTimeouts:
        member_id = member.member_id
        session_ms = self._session_ms(member)
        left_ms = (self._deadlines.session_end_ms(member_id) or now_ms + session_ms) - now_ms
        timeouts = MemberTimeouts(member_id, member.client_id, left_ms, session_ms - left_ms)
        until_ms = self._deadlines.must_revoke_by_ms(member_id) or self._classic_deadlines.end_ms(member_id)
        if until_ms is None:
            return timeouts
        waited_ms = member.rebalance_timeout_ms - (until_ms - now_ms)
        return timeouts._replace(rebalance_left_ms=until_ms - now_ms, rebalance_waited_ms=waited_ms)

    def force_rebalance(self, now_ms: int) -> Effects:
        """Makes the members give up their partitions.

        A new epoch alone would move no partition, and no member would notice it. So each must give up all.
        """
        self._must_revoke_all = {
            member.member_id for member in self._state.members.values() if member.assigned_partitions
        }
        change = self._change()
        change.bump()
        return self._write(change, now_ms)

    # --- offsets ---

    def check_offset_commit(self, request: OffsetCommitRequest, now_ms: int) -> ErrorCode:
        """Returns NONE, UNKNOWN_MEMBER_ID, UNSUPPORTED_VERSION or STALE_MEMBER_EPOCH, which is ILLEGAL_GENERATION for
        members of the classic protocol.

        Other clients may commit while the group has no members, and in transactions.

        An earlier epoch is accepted if the member has owned all the partitions since then (KIP-1251), as a commit may
        cross the heartbeat that takes the member to its next epoch.
        """
        member_epoch = request.generation_or_member_epoch
        if member_epoch < 0 and not self._state.members:
            return ErrorCode.NONE
        if request.is_transactional and request.is_anonymous:
            return ErrorCode.NONE
        member = self._state.members.get(request.member_id)
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if request.is_only_for_classic_members and not member.uses_classic_protocol:
            return ErrorCode.UNSUPPORTED_VERSION
        error = self._check_member_epoch(request.member_id, member_epoch)
        if error is ErrorCode.NONE:
            return error
        is_good = member_epoch < member.member_epoch and all(
            (topic := self._topics.topics.topic(offset.topic)) is not None
            and member.may_commit(topic.topic_id, offset.partition, member_epoch)
            for offset in request.offsets
        )
        return ErrorCode.NONE if is_good else error

    def check_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        if member_id is None and member_epoch < 0:
            return ErrorCode.NONE
        return self._check_member_epoch(member_id or "", member_epoch)

    def _check_member_epoch(self, member_id: str, member_epoch: int) -> ErrorCode:
        member = self._state.members.get(member_id)
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if member.member_epoch == member_epoch:
            return ErrorCode.NONE
        return ErrorCode.ILLEGAL_GENERATION if member.uses_classic_protocol else ErrorCode.STALE_MEMBER_EPOCH

    def check_offset_delete(self) -> ErrorCode:
        return ErrorCode.NONE

    @property
    def may_expire(self) -> bool:
        """The coordinator always knows which topics the members read."""
        return True

    def is_subscribed_to(self, topic: str) -> bool:
        return topic in self._subscribed_topics()

    @property
    def committing_topics(self) -> Collection[str]:
        return self._subscribed_topics()

    def _subscribed_topics(self) -> frozenset[str]:
        if self._subscribed is None:
            self._subscribed = self._change().subscribed_topics()
        return self._subscribed

    @property
    def offsets_expire_since_ms(self) -> int | None:
        """The last member to leave has given the group its epoch, so that record tells the time to every coordinator.

        In Kafka each offset expires one retention time after its own commit. If the members of such a group restarted
        after a quiet week, they would find none.
        """
        is_known = self.state is GroupState.EMPTY and self._epoch_since_wall_ms >= 0
        return self._epoch_since_wall_ms if is_known else None

    # --- lists, deletion ---

    def listed(self) -> ListedGroup:
        return ListedGroup(self.group_id, CONSUMER_PROTOCOL_TYPE, self.state, GroupType.CONSUMER)

    def described(self) -> DescribedGroup:
        return DescribedGroup.not_classic(self.group_id, self.type)

    def described_consumer_group(self) -> DescribedConsumerGroup:
        state = self._state
        known = self._config.consumer.assignors
        return DescribedConsumerGroup(
            group_id=self.group_id,
            error=ErrorCode.NONE,
            state=state.state,
            group_epoch=state.group_epoch,
            assignment_epoch=state.assignment_epoch,
            assignor_name=self._change().preferred_assignor(known),
            members=tuple(
                member.described(state.target(member_id)) for member_id, member in sorted(state.members.items())
            ),
        )

    def check_delete(self) -> ErrorCode:
        return ErrorCode.NON_EMPTY_GROUP if self._state.members else ErrorCode.NONE

    def tombstones(self) -> Sequence[StateRecord]:
        return [encoded(record) for record in self._state.tombstones()]
