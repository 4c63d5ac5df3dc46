"""A share group (KIP-932): members send heartbeats, and the coordinator tells each which partitions to read. Pure.

Several members may read one partition, so nothing is revoked: each heartbeat takes its member straight to the target
assignment, also the first one. The group's epoch grows whenever its members, their subscriptions or that target change.

The group never expires, as in Kafka. It would begin again at `share.auto.offset.reset`, and repeat or skip records.
"""

import logging
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicId
from ...coordination.effects import Effects, Reply, StateRecord, Ticket, Token
from ..group import MemberTimeouts
from ..group_request import (
    DescribedGroup,
    GroupState,
    GroupType,
    LeaveRequest,
    LeaveResult,
    ListedGroup,
    OffsetCommitRequest,
    Partitions,
)
from ..group_settings import SettingsOfGroups
from ..modern.heartbeat_pace import HeartbeatPace
from ..modern.member_deadlines import MemberDeadlines, one_batch_of
from ..modern.membership import FIRST_EPOCH, JOIN_EPOCH, LEAVE_EPOCH, Refused
from ..modern.pending_appends import PendingAppends
from ..modern.topics_view import NO_TOPICS, NewestTopics, TopicKey
from ..share_config import SIMPLE_ASSIGNOR
from ..share_request import (
    GATEWAY_RACK,
    DescribedShareGroup,
    DescribedShareMember,
    ShareHeartbeatRequest,
    ShareHeartbeatResult,
)
from .assignor import all_partitions, assign
from .heartbeat_check import check_member
from .records import ASSIGNMENT, GROUP, MEMBER, Assignment, ShareGroupState, ShareRecord, Subscription, encoded
from .stored_partitions import StoredPartitions
from .topic_aliases import INTERVAL_AFTER_ALIASES_MS, AliasedMembers, with_aliases

logger = logging.getLogger(__name__)

_WAITING_QUIET_MS: Final = 30_000
"""While something is pending, the group counts as changed at most this long ago: a heartbeat comes every second."""


class _Change(NamedTuple):
    records: Sequence[ShareRecord]
    now_ms: int
    target: Mapping[str, Partitions] | None = None  # None: it was not computed again


class _Watched(NamedTuple):
    names: frozenset[str]
    topic_ids: frozenset[TopicId]
    both: frozenset[TopicKey]


class ShareGroup:
    """Implements `Group`. `stored` has what the leaders of its partitions have stored."""

    type = GroupType.SHARE
    metadata_bytes = 0
    mirrors_log = True
    is_replaceable = False
    classic_protocol = None
    may_expire = False
    offsets_expire_since_ms = None

    def __init__(
        self,
        state: ShareGroupState,
        stored: StoredPartitions,
        *,
        max_size: int,
        settings: SettingsOfGroups,
        topics: NewestTopics,
        pace: HeartbeatPace,
        now_ms: int,
    ) -> None:
        """Creates the group. The sessions of the members in `state` begin now."""
        self.group_id = state.group_id
        self.stored = stored
        self._state = state
        self._max_size = max_size
        self._settings = settings
        self._topics = topics
        self._pace = pace
        self._pending = PendingAppends[_Change]()
        self._deadlines = MemberDeadlines()
        self._aliases = AliasedMembers()
        self._target: Mapping[str, Partitions] = {
            member_id: state.assignment_of(member_id).partitions for member_id in state.subscriptions
        }
        self._is_target_stale = True
        self._assignment_epoch = state.epoch
        self._assigned_ms: int | None = None  # None: not by this coordinator, or not for these members
        self._changed_ms: int | None = None
        self._subscribed: frozenset[str] | None = None  # collected on first use after a member's record
        self._watched = _Watched(frozenset(), frozenset(), NO_TOPICS)
        self._set_deadlines(state.subscriptions, now_ms)

    @property
    def state(self) -> GroupState:
        return GroupState.STABLE if self._state.subscriptions else GroupState.EMPTY

    @property
    def member_count(self) -> int:
        return len(self._state.subscriptions)

    @property
    def member_ids(self) -> Collection[str]:
        return self._state.subscriptions

    @property
    def is_gone(self) -> bool:
        return not (self._state.epoch or self._state.subscriptions or self.stored.partitions or self._pending)

    def subscribed_topics(self) -> frozenset[str]:
        """Returns the names of the topics to which a member subscribes. They need not exist."""
        if self._subscribed is None:
            distinct = {subscription.topic_names for subscription in self._state.subscriptions.values()}
            self._subscribed = frozenset().union(*distinct)
        return self._subscribed

    def create(self, now_ms: int) -> Effects:
        """Writes the record of a group that has none, so that it lasts even without members and partitions."""
        epoch = FIRST_EPOCH + self._topics().epoch_floor()
        records = [] if self._state.epoch else [self._state.epoch_record(epoch)]
        return self._pending.append(_Change(records, now_ms), map(encoded, records)) if records else []

    # --- heartbeats ---

    def check_heartbeat(self, request: ShareHeartbeatRequest) -> Refused | None:
        """Returns why the group would refuse this heartbeat now, or None."""
        return check_member(request, self._state, self._max_size)

    def heartbeat(self, request: ShareHeartbeatRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a ShareHeartbeatResult. The request must have passed `check_request`."""
        if refusal := self.check_heartbeat(request):
            return [Reply(ticket, ShareHeartbeatResult(*refusal))]
        member_id = request.member_id
        if request.member_epoch == LEAVE_EPOCH:
            left = ShareHeartbeatResult(ErrorCode.NONE, member_id=member_id, member_epoch=LEAVE_EPOCH)
            return self._pending.then(self._remove((member_id,), now_ms), ticket, left, ShareHeartbeatResult)
        if member_id in self._state.subscriptions:
            self._deadlines.extend_session(member_id, self._session_ms(), now_ms)
        subscription = self._subscription(request)
        change, assignment = self._decide(request, subscription, now_ms)
        if change.records:
            appends = self._pending.append(change, map(encoded, change.records))
        else:
            appends = []
            self._take_up(change)
        result = self._result(request, assignment, self._interval_ms(change, subscription))
        return self._pending.then(appends, ticket, result, ShareHeartbeatResult)

    def _result(self, request: ShareHeartbeatRequest, assignment: Assignment, interval_ms: int) -> ShareHeartbeatResult:
        epoch, _, partitions = assignment
        is_news = epoch != request.member_epoch or request.subscribed_topic_names is not None
        if request.needs_aliases:
            is_news = True  # its last response may have had aliases
            before = self._state.assignment_of(request.member_id).partitions  # the change is not appended yet
            if self._aliases.decide(request, before, partitions):
                partitions = with_aliases(partitions)
                interval_ms = INTERVAL_AFTER_ALIASES_MS
        return ShareHeartbeatResult(
            ErrorCode.NONE,
            member_id=request.member_id,
            member_epoch=epoch,
            heartbeat_interval_ms=interval_ms,
            assignment=partitions if is_news else None,
        )

    def _subscription(self, request: ShareHeartbeatRequest) -> Subscription:
        known = self._state.subscriptions.get(request.member_id) or Subscription(None, "", "", ())
        names = request.subscribed_topic_names
        return Subscription(
            known.rack_id if request.rack_id is None else request.rack_id,
            request.client_id,
            request.client_host,
            known.topic_names if names is None else tuple(sorted(set(names))),
        )

    def _decide(
        self, request: ShareHeartbeatRequest, subscription: Subscription, now_ms: int
    ) -> tuple[_Change, Assignment]:
        state = self._state
        member_id = request.member_id
        known = state.subscriptions.get(member_id)
        records = [] if subscription == known else [ShareRecord(MEMBER, self.group_id, member_id, subscription)]
        resubscribes = known is not None and known.topic_names != subscription.topic_names
        target = None
        if (known is None or resubscribes or self._is_target_stale) and self._may_assign(now_ms):
            target = self._assign(state.subscriptions | {member_id: subscription})
        epoch = state.epoch
        if known is None or resubscribes or target not in (None, self._target):
            epoch = self._next_epoch()
            records.append(state.epoch_record(epoch))
        assignment = state.assignment_of(member_id)
        if assignment.member_epoch != epoch:
            previous_epoch = assignment.member_epoch if request.member_epoch == JOIN_EPOCH else request.member_epoch
            partitions = self._still_wanted(member_id, subscription) if target is None else target[member_id]
            assignment = Assignment(epoch, previous_epoch, partitions)
            records.append(ShareRecord(ASSIGNMENT, self.group_id, member_id, assignment))
        return _Change(records, now_ms, target), assignment

    def _still_wanted(self, member_id: str, subscription: Subscription) -> Partitions:
        """Returns a member's part of the last target, without the topics that it has given up since then."""
        topic_ids = set(map(self._topics().id_of, subscription.topic_names))
        target = self._target.get(member_id, {})
        return {topic_id: numbers for topic_id, numbers in target.items() if topic_id in topic_ids}

    def _assign(self, subscriptions: Mapping[str, Subscription]) -> dict[str, Partitions]:
        """Spreads the partitions over the Kafka clients alone, and gives each of the gateway's members all of them.

        Those read every partition in turn, so one that was reserved for them would get only a fraction of their work.
        """
        kafka_clients: dict[str, tuple[str, ...]] = {}
        target: dict[str, Partitions] = {}
        for member_id, subscription in subscriptions.items():
            if subscription.rack_id == GATEWAY_RACK:
                target[member_id] = all_partitions(subscription.topic_names, self._topics())
            else:
                kafka_clients[member_id] = subscription.topic_names
        return target | assign(kafka_clients, self._topics(), self._target)

    def _next_epoch(self) -> int:
        return max(self._state.epoch, FIRST_EPOCH, self._topics().epoch_floor()) + 1

    def _may_assign(self, now_ms: int) -> bool:
        """Returns False within share.assignment.interval.ms of the last assignment (KIP-1263)."""
        interval_ms = self._settings.of(self.group_id).assignment_intervals["share"].ms_for(self.member_count)
        return self._assigned_ms is None or now_ms - self._assigned_ms >= interval_ms

    def _interval_ms(self, change: _Change, subscription: Subscription) -> int:
        """Returns the heartbeat interval.

        It is short after a change, and while the member waits for an assignment or for a topic to be created.
        """
        now_ms = change.now_ms
        changed_ms = now_ms if change.records else self._changed_ms
        is_deferred = self._is_target_stale and change.target is None
        if is_deferred or not all(map(self._topics().id_of, subscription.topic_names)):
            recently_ms = now_ms - _WAITING_QUIET_MS
            changed_ms = recently_ms if changed_ms is None else max(changed_ms, recently_ms)
        configured_ms = self._settings.of(self.group_id).share_heartbeat_interval_ms
        return self._pace.interval_ms(changed_ms, configured_ms, now_ms)

    def _remove(self, member_ids: Collection[str], now_ms: int) -> Effects:
        """Removes members. The next heartbeat reassigns their partitions."""
        self._aliases.keep_only(self._state.subscriptions)
        records = [*self._state.removal(member_ids), self._state.epoch_record(self._next_epoch())]
        return self._pending.append(_Change(records, now_ms), map(encoded, records)) if member_ids else []

    @property
    def watched_topics(self) -> frozenset[TopicKey]:
        """The subscribed names, and the ids of the topics whose stored partitions must go when they are deleted."""
        names = self.subscribed_topics()
        topic_ids = self.stored.topic_ids()
        if names is not self._watched.names or topic_ids is not self._watched.topic_ids:
            self._watched = _Watched(names, topic_ids, names | topic_ids)
        return self._watched.both

    def metadata_changed(self, now_ms: int) -> Effects:
        """The next heartbeat takes the change into account."""
        self._is_target_stale = True
        return []

    # --- the log ---

    def appended(self, token: Token) -> None:
        self._take_up(self._pending[token])

    def _take_up(self, change: _Change) -> None:
        for record in change.records:
            self._state.replay(record)
            if record.kind == MEMBER:
                self._subscribed = None
            elif record.kind == GROUP:
                self._changed_ms = change.now_ms
                self._is_target_stale = True
        self._set_deadlines([record.member_id for record in change.records if record.kind == MEMBER], change.now_ms)
        if change.target is not None:
            if change.target != self._target:
                self._assigned_ms = change.now_ms
            self._target = change.target
            self._is_target_stale = False
            self._assignment_epoch = self._state.epoch
        elif not self._target.keys() <= self._state.subscriptions.keys():
            self._target = {
                key: assignment for key, assignment in self._target.items() if key in self._state.subscriptions
            }
        if not self._state.subscriptions:
            self._assigned_ms = None
            self._assignment_epoch = self._state.epoch

    def committed(self, token: Token, now_ms: int) -> Effects:
        return self._pending.committed(token)

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> Effects:
        return self._pending.failed(token, error)

    def forget_ticket(self, ticket: Ticket) -> None:
        """Does nothing. The request is answered all the same, and the shard drops the response."""

    def die(self) -> Effects:
        return []

    # --- time ---

    def _session_ms(self) -> int:
        return self._settings.of(self.group_id).share_session_timeout_ms

    def _set_deadlines(self, member_ids: Collection[str], now_ms: int) -> None:
        for member_id in member_ids:
            member = self._state.assignment_of(member_id) if member_id in self._state.subscriptions else None
            self._deadlines.set(member_id, member, self._session_ms(), now_ms)

    def next_deadline_ms(self) -> int | None:
        return self._deadlines.next_ms

    def tick(self, now_ms: int) -> Effects:
        """Removes members whose session has ended. The rest is left for the next call, which is due at once."""
        fenced = one_batch_of(self.group_id, self._deadlines.overdue(now_ms))
        self._deadlines.postpone(fenced, now_ms)
        for member_id in fenced:
            logger.info("group_member_fenced group=%s member=%s reason=session_expired", self.group_id, member_id)
        return self._remove(fenced, now_ms)

    # --- for test clusters ---

    def member_timeouts(self, now_ms: int) -> list[MemberTimeouts]:
        session_ms = self._session_ms()
        timeouts = []
        for member_id, subscription in self._state.subscriptions.items():
            left_ms = (self._deadlines.session_end_ms(member_id) or now_ms + session_ms) - now_ms
            timeouts.append(MemberTimeouts(member_id, subscription.client_id, left_ms, session_ms - left_ms))
        return timeouts

    def leave(self, request: LeaveRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a LeaveResult."""
        known = {member.member_id for member in request.members} & self._state.subscriptions.keys()
        errors = tuple(
            (member, ErrorCode.NONE if member.member_id in known else ErrorCode.UNKNOWN_MEMBER_ID)
            for member in request.members
        )
        result = LeaveResult(ErrorCode.NONE, errors)
        return self._pending.then(self._remove(sorted(known), now_ms), ticket, result, LeaveResult)

    # --- offsets: a share group has no committed ones ---

    def check_offset_commit(self, request: OffsetCommitRequest, now_ms: int) -> ErrorCode:
        return ErrorCode.GROUP_ID_NOT_FOUND

    def check_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        return ErrorCode.GROUP_ID_NOT_FOUND

    def check_offset_delete(self) -> ErrorCode:
        return ErrorCode.GROUP_ID_NOT_FOUND

    def is_subscribed_to(self, topic: str) -> bool:
        return topic in self.subscribed_topics()

    @property
    def committing_topics(self) -> Collection[str]:
        return ()

    # --- lists, deletion ---

    def listed(self) -> ListedGroup:
        return ListedGroup(self.group_id, GroupType.SHARE.value, self.state, GroupType.SHARE)

    def described(self) -> DescribedGroup:
        return DescribedGroup.not_classic(self.group_id, GroupType.SHARE)

    def described_share_group(self) -> DescribedShareGroup:
        members = []
        for member_id, (rack_id, client_id, host, names) in sorted(self._state.subscriptions.items()):
            epoch, _, partitions = self._state.assignment_of(member_id)
            members.append(DescribedShareMember(member_id, rack_id, epoch, client_id, host, names, partitions))
        epochs = self._state.epoch, self._assignment_epoch
        return DescribedShareGroup(
            self.group_id, ErrorCode.NONE, "", self.state, *epochs, SIMPLE_ASSIGNOR, tuple(members)
        )

    def check_delete(self) -> ErrorCode:
        return ErrorCode.NON_EMPTY_GROUP if self._state.subscriptions else ErrorCode.NONE

    def tombstones(self) -> Sequence[StateRecord]:
        own = [*self._state.removal(self._state.assignments), ShareRecord(GROUP, self.group_id, "", None)]
        return [*self.stored.tombstones(), *map(encoded, own)]
