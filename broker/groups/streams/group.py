"""A streams group (KIP-1071): members send heartbeats, and the coordinator assigns the tasks of their topology. Pure.

The whole state of a group is what its records say (`state.py`). A heartbeat is decided from that state (`admission.py`,
`heartbeats.py`), and takes effect once its records are in the log. The response waits until they are committed.
"""

import logging
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from ....proto.errors import ErrorCode
from ...coordination.effects import Effects, Reply, StateRecord, Ticket, Token
from ..group import MemberTimeouts
from ..group_request import (
    DescribedGroup,
    GroupState,
    GroupType,
    LeaveRequest,
    LeaveResult,
    LeavingMember,
    ListedGroup,
    OffsetCommitRequest,
    OffsetToCommit,
)
from ..group_settings import SettingsOfGroups
from ..modern.heartbeat_pace import HeartbeatPace
from ..modern.member_deadlines import MemberDeadlines, one_batch_of
from ..modern.membership import JOIN_EPOCH, member_to_remove
from ..modern.pending_appends import PendingAppends
from ..modern.succession import IsConnected, Succession, Successor
from ..modern.topics_view import NewestTopics, TopicKey
from . import reports
from .admission import admit
from .change import GroupChange
from .codec import encoded
from .heartbeats import Heartbeats
from .records import CurrentAssignment, MemberState, RecordType, StreamsRecord
from .request import DescribedStreamsGroup, StreamsHeartbeatRequest, StreamsHeartbeatResult
from .state import StreamsGroupState
from .topology import TaskId

logger = logging.getLogger(__name__)


class _TimedMember(NamedTuple):
    member_epoch: int
    revocation_timeout_ms: int | None


class StreamsGroup:
    """Implements `Group` and `Rebalances`. `wall_ms` is read only for the time at which it became empty."""

    type = GroupType.STREAMS
    mirrors_log = True
    classic_protocol = None
    may_expire = True

    def __init__(
        self,
        group_id: str,
        *,
        max_size: int,
        settings: SettingsOfGroups,
        topics: NewestTopics,
        wall_ms: Callable[[], int],
        pace: HeartbeatPace,
        is_connected: IsConnected,
        keeps_topology: bool = False,
    ) -> None:
        self.group_id = group_id
        self._state = StreamsGroupState(group_id)
        self._max_size = max_size
        self._settings = settings
        self._wall_ms = wall_ms
        self._heartbeats = Heartbeats(topics, pace)
        self._topics = topics
        self._pending: PendingAppends[tuple[GroupChange, int]] = PendingAppends()  # with the time of the decision
        self._deadlines = MemberDeadlines()
        self._has_untimed_members = False  # members were loaded, and have no deadlines yet
        self._keeps_topology = keeps_topology
        self._succession: Succession[StreamsHeartbeatRequest] = Succession(is_connected)
        self._epoch_since_wall_ms = -1  # when the group got its epoch; -1: unknown

    @property
    def metadata_bytes(self) -> int:
        return self._heartbeats.offset_bytes

    def metadata_growth(self, request: StreamsHeartbeatRequest) -> int:
        """Returns the most that a heartbeat can add to `metadata_bytes`. A member that leaves adds nothing."""
        return 0 if request.member_epoch < 0 else self._heartbeats.offset_growth(request)

    @property
    def state(self) -> GroupState:
        return self._state.state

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
    def is_replaceable(self) -> bool:
        return not self._state.members

    # --- the log ---

    def replay(self, record: StreamsRecord, written_ms: int) -> None:
        """Applies one record while the group is loaded. `written_ms` is its timestamp."""
        self._state.replay(record)
        if record.type is RecordType.GROUP:
            self._epoch_since_wall_ms = written_ms
        self._has_untimed_members = bool(self._state.members)

    def _write(self, change: GroupChange, now_ms: int, before: Sequence[StateRecord] = ()) -> Effects:
        records = [*before, *(encoded(self.group_id, record) for record in change.records)]
        return self._pending.append((change, now_ms), records) if records else []

    def appended(self, token: Token) -> None:
        change, now_ms = self._pending[token]
        before, self._state = self._state, change.state
        self._heartbeats.appended(before, change.state, now_ms)
        if change.state.metadata != before.metadata:
            self._epoch_since_wall_ms = self._wall_ms()
        for member_id in dict.fromkeys(record.member_id for record in change.records):
            if member_id is not None:
                self._set_deadlines(member_id, now_ms)

    def committed(self, token: Token, now_ms: int) -> Effects:
        return self._pending.committed(token)

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> Effects:
        self._heartbeats.forget_all_but(self._state)
        self._succession.forget_all_but(self._state.members)
        self._deadlines.postpone(self._deadlines.overdue(now_ms), now_ms)  # fencing them would fail as well
        return self._pending.failed(token, error)

    def forget_ticket(self, ticket: Ticket) -> None:
        self._succession.give_up(ticket)

    def die(self) -> Effects:
        retry = StreamsHeartbeatResult(ErrorCode.COORDINATOR_NOT_AVAILABLE)
        return [Reply(ticket, retry) for ticket in self._succession.end()]

    # --- time ---

    def next_deadline_ms(self) -> int | None:
        ends = (0 if self._has_untimed_members else None, self._deadlines.next_ms, self._succession.next_ms)
        return min((end_ms for end_ms in ends if end_ms is not None), default=None)

    def tick(self, now_ms: int) -> Effects:
        """Fences overdue members, or decides a join that waited. The rest is left for the next call, due at once."""
        if self._has_untimed_members:
            self._has_untimed_members = False
            for member_id in self._state.members:
                self._set_deadlines(member_id, now_ms)
        overdue = self._deadlines.overdue(now_ms)
        fenced = one_batch_of(self.group_id, overdue)
        self._deadlines.postpone(fenced, now_ms)
        for member_id in fenced:
            logger.info(
                "group_member_fenced group=%s member=%s reason=%s", self.group_id, member_id, overdue[member_id]
            )
        if fenced:
            return self._fence(fenced, now_ms)
        waited = self._succession.take_due(now_ms)
        return [] if waited is None else self._decide_waiting(*waited, now_ms)

    def _decide_waiting(self, ticket: Ticket, waited: Successor[StreamsHeartbeatRequest], now_ms: int) -> Effects:
        """Decides a join that has waited.

        If a repetition of the join has succeeded, this one is outdated: it reports that the member has no tasks.
        """
        if waited.request.member_id in self._state.members:
            return [Reply(ticket, StreamsHeartbeatResult(ErrorCode.COORDINATOR_NOT_AVAILABLE))]
        return self._decide(waited.request, ticket, now_ms, (), waited.asked_ms)

    def _fence(self, member_ids: Collection[str], now_ms: int) -> Effects:
        change = GroupChange(self._state, self._topics().epoch_floor())
        change.fence(member_ids)
        return self._write(change, now_ms)

    def _set_deadlines(self, member_id: str, now_ms: int) -> None:
        member = self._state.members.get(member_id)
        held = self._state.current(member_id)
        timed = None
        if member is None:
            self._succession.gone(member_id)
        else:
            must_revoke = held.state is MemberState.UNREVOKED_TASKS and held.member_epoch > JOIN_EPOCH
            timed = _TimedMember(held.member_epoch, member.rebalance_timeout_ms if must_revoke else None)
        self._deadlines.set(member_id, timed, self._session_ms, now_ms)

    @property
    def _session_ms(self) -> int:
        return self._settings.of(self.group_id).streams_session_timeout_ms

    # --- the protocol ---

    @property
    def watched_topics(self) -> frozenset[TopicKey]:
        """Even a group without members watches its topology's topics, because its description shows them."""
        return self._state.topology.topic_names

    def metadata_changed(self, now_ms: int) -> Effects:
        """As in Kafka, the next heartbeat takes the change into account."""
        self._heartbeats.topics_changed()
        return []

    def heartbeat(
        self, request: StreamsHeartbeatRequest, ticket: Ticket, now_ms: int, before: Sequence[StateRecord] = ()
    ) -> Effects:
        """Replies with a StreamsHeartbeatResult. The request must have passed `check_request`.

        :param before: the tombstones of the group that this one replaces, to be written in the same batch.
        """
        return self._decide(request, ticket, now_ms, before, now_ms)

    def _decide(
        self,
        request: StreamsHeartbeatRequest,
        ticket: Ticket,
        now_ms: int,
        before: Sequence[StateRecord],
        asked_ms: int,
    ) -> Effects:
        holder_id, dead_from_ms = self._dead_holder(request, asked_ms)
        if holder_id is not None and now_ms < dead_from_ms:
            self._succession.wait(ticket, Successor(request, asked_ms, dead_from_ms))
            return []
        change = GroupChange(self._state, self._topics().epoch_floor())
        member_id = request.member_id
        refusal = admit(change, request, self._max_size, holder_id, self._keeps_topology)
        if refusal is not None:
            return [Reply(ticket, StreamsHeartbeatResult(*refusal))]
        if request.member_epoch < JOIN_EPOCH:
            result = StreamsHeartbeatResult(ErrorCode.NONE, member_id=member_id, member_epoch=request.member_epoch)
        else:
            result = self._heartbeats.decide(request, self._state, change, self._settings.of(self.group_id), now_ms)
            if member_id in self._state.members:
                self._deadlines.extend_session(member_id, self._session_ms, now_ms)
            if request.group_instance_id is not None:
                next_ms = now_ms + result.heartbeat_interval_ms
                self._succession.record_heartbeat(member_id, request.connection_id, next_ms)
        return self._pending.then(self._write(change, now_ms, before), ticket, result, StreamsHeartbeatResult)

    def _dead_holder(self, request: StreamsHeartbeatRequest, asked_ms: int) -> tuple[str | None, int]:
        """Returns the static member whose place a join wants, if it seems to have died, and when that is certain."""
        if request.member_epoch != JOIN_EPOCH or request.group_instance_id is None:
            return None, 0
        holder_id = self._state.holder_of(request.group_instance_id, request.member_id)
        if holder_id is None or holder_id == request.member_id or self._state.current(holder_id).member_epoch < 0:
            return None, 0
        dead_from_ms = self._succession.dead_from_ms(holder_id, asked_ms)
        return (None, 0) if dead_from_ms is None else (holder_id, dead_from_ms)

    def leave(self, request: LeaveRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Removes the members that an administrator's LeaveGroup names."""
        resolved = [(member, self._leaving_member(member)) for member in request.members]
        removed = {outcome for _, outcome in resolved if isinstance(outcome, str)}
        errors = tuple(
            (member, outcome if isinstance(outcome, ErrorCode) else ErrorCode.NONE) for member, outcome in resolved
        )
        appends = self._fence(removed, now_ms) if removed else []
        return self._pending.then(appends, ticket, LeaveResult(ErrorCode.NONE, errors), LeaveResult)

    def _leaving_member(self, leaving: LeavingMember) -> str | ErrorCode:
        member_id = leaving.member_id
        instance_id = leaving.group_instance_id
        holder_id = None if instance_id is None else self._state.holder_of(instance_id)
        return member_to_remove(member_id, instance_id, member_id in self._state.members, holder_id)

    def member_timeouts(self, now_ms: int) -> list[MemberTimeouts]:
        """Returns the time left for each member."""
        session_ms = self._session_ms
        timeouts = []
        for member_id, member in self._state.members.items():
            left_ms = (self._deadlines.session_end_ms(member_id) or now_ms + session_ms) - now_ms
            timeouts.append(MemberTimeouts(member_id, member.client_id, left_ms, session_ms - left_ms))
        return timeouts

    def force_rebalance(self, now_ms: int) -> Effects:
        """Begins a rebalance although nothing has changed, for test clusters.

        A new epoch alone would move no task, so each member must give up its active ones.
        """
        self._heartbeats.must_revoke_all = {
            member_id for member_id, held in self._state.assignments.items() if held.active
        }
        change = GroupChange(self._state, self._topics().epoch_floor())
        change.bump()
        return self._write(change, now_ms)

    # --- offsets ---

    def check_offset_commit(self, request: OffsetCommitRequest, now_ms: int) -> ErrorCode:
        """Returns NONE, UNKNOWN_MEMBER_ID, UNSUPPORTED_VERSION or STALE_MEMBER_EPOCH.

        Others may commit in transactions, or if there is no member.

        An earlier epoch is valid for the tasks that the member has had since then, as a commit may cross the heartbeat
        that takes it to its next epoch. Unlike in Kafka, even its current epoch is not valid for the tasks of others.
        """
        epoch = request.generation_or_member_epoch
        if (epoch < 0 and not self._state.members) or (request.is_transactional and request.is_anonymous):
            return ErrorCode.NONE
        if request.member_id not in self._state.members:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if request.is_only_for_classic_members:
            return ErrorCode.UNSUPPORTED_VERSION
        held = self._state.current(request.member_id)
        is_good = epoch <= held.member_epoch and all(
            self._may_commit(held, offset, epoch) for offset in request.offsets
        )
        return ErrorCode.NONE if is_good else ErrorCode.STALE_MEMBER_EPOCH

    def _may_commit(self, held: CurrentAssignment, offset: OffsetToCommit, epoch: int) -> bool:
        readers = self._state.topology.readers.get(offset.topic)
        if readers is None:
            return epoch == held.member_epoch
        since = (held.active_since(TaskId(part.subtopology_id, offset.partition)) for part in readers)
        return any(since_epoch is not None and since_epoch <= epoch for since_epoch in since)

    def check_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        if member_id is None and member_epoch < 0:
            return ErrorCode.NONE
        if member_id is None or member_id not in self._state.members:
            return ErrorCode.UNKNOWN_MEMBER_ID
        is_current = self._state.current(member_id).member_epoch == member_epoch
        return ErrorCode.NONE if is_current else ErrorCode.STALE_MEMBER_EPOCH

    def check_offset_delete(self) -> ErrorCode:
        return ErrorCode.NONE

    def is_subscribed_to(self, topic: str) -> bool:
        return bool(self._state.members) and topic in self._state.topology.readers

    @property
    def committing_topics(self) -> Collection[str]:
        return self._state.topology.readers.keys() if self._state.members else ()

    @property
    def offsets_expire_since_ms(self) -> int | None:
        """The last member to leave has given the group its epoch, so that record tells the time."""
        is_known = not self._state.members and self._epoch_since_wall_ms >= 0
        return self._epoch_since_wall_ms if is_known else None

    # --- lists, deletion ---

    def listed(self) -> ListedGroup:
        return ListedGroup(self.group_id, self.type.value, self.state, self.type)

    def described(self) -> DescribedGroup:
        return DescribedGroup.not_classic(self.group_id, self.type)

    def described_streams_group(self) -> DescribedStreamsGroup:
        beats = self._heartbeats
        assignor_name = self._settings.of(self.group_id).streams_assignor_name
        layout = beats.layout_of(self._state)
        return reports.described(self._state, layout, assignor_name, beats.offsets, beats.end_offsets)

    def check_delete(self) -> ErrorCode:
        return ErrorCode.NON_EMPTY_GROUP if self._state.members else ErrorCode.NONE

    def tombstones(self) -> Sequence[StateRecord]:
        return [encoded(self.group_id, record) for record in self._state.tombstones()]
