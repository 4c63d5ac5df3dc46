"""The state machine of a classic group: when it rebalances, which members it waits for, and when it is stable. Pure.

    from                  to                    when
    Empty                 PreparingRebalance    a member joins
    PreparingRebalance    CompletingRebalance   all have joined, or the time-out is over and at least one has
    PreparingRebalance    Empty                 all have left; a generation without members is written
    CompletingRebalance   Stable                the leader's assignment is committed
    CompletingRebalance   PreparingRebalance    a member joins, leaves, fails or never syncs; the write failed
    Stable                PreparingRebalance    a member joins, leaves, fails or never syncs; the leader joins again
    any                   Dead                  the group was removed; final

Each transition to CompletingRebalance or Empty begins the next generation. Rule 22 (in one generation no partition has
two owners) is kept here: a generation has one leader, only the first assignment that it sends is ever written, and no
member is told of an assignment before it is committed.

Deadlines are plain fields, and `wake_ms` is a lower bound of them all. A heartbeat only changes the deadline of its
member, so it takes the same time in a group of any size. When `wake_ms` is reached, about once in a session time-out,
`tick` looks at every member and finds the next bound.
"""

import logging
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final

from ....base.invariant import invariant
from ....proto.errors import ErrorCode
from ...coordination.append_errors import error_of_append
from ...coordination.effects import Append, StateRecord, Ticket, Token
from ..group_config import GroupConfig
from ..group_request import UNKNOWN_MEMBER_ID, GroupState, JoinResult, SyncResult
from ..records import GroupMetadata, MemberMetadata, group_metadata_record
from .members import Member
from .pending_append import AssignmentAppend, EmptyAppend, PendingAppend, PendingAppends
from .sessions import Sessions

logger = logging.getLogger(__name__)

_FROM: Final = {
    GroupState.EMPTY: {GroupState.PREPARING_REBALANCE},
    GroupState.PREPARING_REBALANCE: {GroupState.EMPTY, GroupState.COMPLETING_REBALANCE, GroupState.STABLE},
    GroupState.COMPLETING_REBALANCE: {GroupState.PREPARING_REBALANCE},
    GroupState.STABLE: {GroupState.COMPLETING_REBALANCE},
    GroupState.DEAD: set(GroupState),
}
"""The table above: each state, and those from which it may be entered."""

_REASON_MAX: Final = 400
_POSTPONED_MS_MIN: Final = 1_000
"""A rebalance that nobody has joined is tried again after the rebalance time-out, but not more often than this."""
PENDING_GRACE_MS: Final = 500


class Rebalance:
    """The state of one classic group and its transitions. The effects are collected in `sessions`."""

    def __init__(
        self, group_id: str, config: GroupConfig, wall_ms: Callable[[], int], epoch_floor: Callable[[], int]
    ) -> None:
        self.group_id = group_id
        self.config = config
        self.wall_ms = wall_ms
        self._epoch_floor = epoch_floor
        self.sessions = Sessions(config.max_size)
        self.members = self.sessions.members
        self.state = GroupState.EMPTY
        self.state_since_wall_ms: int | None = wall_ms()
        self.generation_id = 0
        self.protocol_type: str | None = None  # None: the group never had a member, and only keeps offsets
        self.protocol_name: str | None = None
        self.subscriptions: tuple[bytes, ...] = ()  # of all members of this generation, under its protocol
        self.appends = PendingAppends()
        self._initial: InitialDelay | None = None  # of the first rebalance, while it waits
        self._join_deadline_ms: int | None = None  # in PreparingRebalance
        self._sync_deadline_ms: int | None = None  # while some have not synced
        self._assigned_generation: int | None = None  # the last one whose leader has sent an assignment

    # --- members ---

    def add_member(self, member: Member, ticket: Ticket, now_ms: int) -> None:
        """Adds a member that joins for the first time.

        It sends no heartbeats before it has its answer, so its session is longer than usual. But the session ends, as
        the client may have given up.
        """
        if self._initial is not None:
            self._initial.member_added = True
        self.sessions.add(member, now_ms, self.config.new_member_join_timeout_ms)
        self.members.set_joined(member, True, ticket)

    def resume_stable(self, now_ms: int) -> None:
        """Goes on with the loaded members. If there are more than the limit now allows, a rebalance removes some."""
        self.state = GroupState.STABLE
        self._take_subscriptions()
        if len(self.members) > self.config.max_size:
            self.prepare(now_ms, f"{len(self.members)} members are more than group.max.size allows")

    def synced(self, member: Member) -> None:
        """Notes that a member has asked for its assignment. All members must do so within the rebalance time-out."""
        self.members.pending_sync.discard(member.member_id)
        if not self.members.pending_sync:
            self._sync_deadline_ms = None

    def current_result(
        self, member: Member, *, with_members: bool, leader: str | None = None, skip_assignment: bool = False
    ) -> JoinResult:
        """Returns the answer that tells a member of the current generation."""
        name = self.protocol_name or ""
        return JoinResult(
            error=ErrorCode.NONE,
            member_id=member.member_id,
            generation_id=self.generation_id,
            protocol_type=self.protocol_type,
            protocol_name=self.protocol_name,
            leader=leader if leader is not None else self.members.leader_id or UNKNOWN_MEMBER_ID,
            skip_assignment=skip_assignment,
            members=tuple(other.joined_member(name) for other in self.members) if with_members else (),
        )

    # --- from one generation to the next ---

    def members_changed(self, now_ms: int, reason: str) -> None:
        """Begins a rebalance, or completes the current one if no member is missing any more."""
        if self.state in _FROM[GroupState.PREPARING_REBALANCE]:
            self.prepare(now_ms, reason)
        else:
            self.maybe_complete(now_ms)

    def prepare(self, now_ms: int, reason: str) -> None:
        """Begins a rebalance. Members that wait for an assignment must join again."""
        if self.state is GroupState.COMPLETING_REBALANCE:
            self._fail_syncs(ErrorCode.REBALANCE_IN_PROGRESS, now_ms)
        self.members.pending_sync.clear()
        self._sync_deadline_ms = None
        was_empty = self.state is GroupState.EMPTY
        self._transition(GroupState.PREPARING_REBALANCE)
        logger.info(
            "group_rebalance_began group=%s generation=%d members=%d reason=%r",
            *(self.group_id, self.generation_id, len(self.members), reason[:_REASON_MAX]),
        )
        if was_empty:
            self._begin_initial(now_ms)
        elif self.members.all_joined:
            self._complete(now_ms)
        else:
            self._set_join_deadline(now_ms + self.members.rebalance_timeout_ms)

    def maybe_complete(self, now_ms: int) -> None:
        """Completes the rebalance if no member is missing. The first rebalance of a group is ended by time instead."""
        if self.state is not GroupState.PREPARING_REBALANCE:
            return
        if self._initial is None:
            if self.members.all_joined:
                self._complete(now_ms)
        elif self._initial.waits_for_pending:
            self._look_at_initial(now_ms)

    def _begin_initial(self, now_ms: int) -> None:
        delay_ms = self.config.initial_rebalance_delay_ms
        self._initial = InitialDelay.begin(delay_ms, self.members.rebalance_timeout_ms, now_ms)
        if delay_ms == 0:
            self._look_at_initial(now_ms)
        else:
            self._set_join_deadline(self._initial.deadline_ms)

    def _look_at_initial(self, now_ms: int) -> None:
        initial = self._initial
        round_ms = self.config.initial_rebalance_delay_ms
        if initial is None or initial.is_over(now_ms, any_pending=bool(self.members.pending), round_ms=round_ms):
            self._complete(now_ms)
        else:
            self._set_join_deadline(initial.deadline_ms)

    def _complete(self, now_ms: int) -> None:
        """Goes on with the members that have joined. Static members keep their place until their session ends."""
        self._join_deadline_ms = None
        self._initial = None
        late = [member for member in self.members if not member.joined and not member.is_static]
        for member in late:
            self.sessions.remove(member)
        if late:
            names = ",".join(member.member_id for member in late[:10])
            logger.info("group_members_did_not_join group=%s count=%d members=%r", self.group_id, len(late), names)
        if not self.members.elect_joined_leader() and len(self.members):
            logger.warning("group_rebalance_postponed group=%s members=%d", self.group_id, len(self.members))
            self._set_join_deadline(now_ms + max(self.members.rebalance_timeout_ms, _POSTPONED_MS_MIN))
            return
        self.generation_id = max(self.generation_id, self._epoch_floor()) + 1
        if len(self.members):
            self._begin_generation(now_ms)
        else:
            self._become_empty()

    def _begin_generation(self, now_ms: int) -> None:
        self.protocol_name = self.members.select_protocol()
        self._take_subscriptions()
        self._transition(GroupState.COMPLETING_REBALANCE)
        logger.info(
            "group_generation_began group=%s generation=%d members=%d leader=%s protocol=%s",
            *(self.group_id, self.generation_id, len(self.members), self.members.leader_id, self.protocol_name),
        )
        for member in self.members:
            leads = self.members.is_leader(member.member_id)
            self.sessions.respond_to_join(member, self.current_result(member, with_members=leads), now_ms)
        self.members.pending_sync = {member.member_id for member in self.members}
        self._sync_deadline_ms = now_ms + self.members.rebalance_timeout_ms
        self.sessions.arm(self._sync_deadline_ms)

    def _take_subscriptions(self) -> None:
        name = self.protocol_name or ""
        self.subscriptions = tuple(member.metadata(name) for member in self.members)

    def _become_empty(self) -> None:
        self.protocol_name = None
        self._take_subscriptions()
        self._transition(GroupState.EMPTY)
        logger.info("group_became_empty group=%s generation=%d", self.group_id, self.generation_id)
        self.append(self.record({}), EmptyAppend(self.sessions.reply))

    def _transition(self, state: GroupState) -> None:
        invariant(self.state in _FROM[state], f"group {self.group_id} goes from {self.state} to {state}")
        self.state = state
        self.state_since_wall_ms = self.wall_ms()

    def die(self) -> None:
        """Answers the waiting members of a group that was removed from the log.

        Members that wait for an answer must join again.

        They learn it when they ask for their assignment. Kafka refuses their JoinGroup with REBALANCE_IN_PROGRESS, but
        librdkafka reports that to the application as an error.
        """
        name = self.members.select_protocol() if len(self.members) else None
        for member in self.members:
            if member.join_ticket is not None:
                # client case: join-of-replaced-group
                result = JoinResult(
                    ErrorCode.NONE, member.member_id, self.generation_id, self.protocol_type, protocol_name=name
                )
                self.sessions.reply(member.join_ticket, result)
            if member.sync_ticket is not None:
                self.sessions.reply(member.sync_ticket, SyncResult(ErrorCode.REBALANCE_IN_PROGRESS))
            member.join_ticket = member.sync_ticket = None
        self._transition(GroupState.DEAD)

    # --- the assignment ---

    def take_assignment(self, assignments: Mapping[str, bytes]) -> None:
        """Writes the leader's assignment. Members that are missing in it get nothing.

        Later assignments for this generation are ignored: the first may already be in the log, and must be the only one
        (rule 22).
        """
        if self._assigned_generation == self.generation_id:
            return
        self._assigned_generation = self.generation_id
        mine = {member.member_id: assignments.get(member.member_id, b"") for member in self.members}
        left_out = [member_id for member_id in mine if member_id not in assignments]
        if left_out:
            logger.warning(
                "group_members_without_assignment group=%s generation=%d count=%d members=%r",
                *(self.group_id, self.generation_id, len(left_out), ",".join(left_out[:10])),
            )
        self.append(self.record(mine), AssignmentAppend(self, self.generation_id, mine))

    def stabilize(self, generation_id: int, assignments: Mapping[str, bytes], now_ms: int) -> None:
        """Gives each member its part of this generation's assignment, which is now committed."""
        if not self._awaits_assignment_of(generation_id):
            return
        self._transition(GroupState.STABLE)
        for member in self.members:
            member.assignment = assignments[member.member_id]
            self.sessions.respond_to_sync(member, self.sync_result(member), now_ms)

    def _awaits_assignment_of(self, generation_id: int) -> bool:
        """Returns False once another rebalance has begun: nobody waits for the assignment any more."""
        return self.state is GroupState.COMPLETING_REBALANCE and self.generation_id == generation_id

    def sync_result(self, member: Member) -> SyncResult:
        return SyncResult(ErrorCode.NONE, self.protocol_type, self.protocol_name, member.assignment)

    def assignment_failed(self, generation_id: int, error: ErrorCode, now_ms: int) -> None:
        if not self._awaits_assignment_of(generation_id):
            return
        self._fail_syncs(error, now_ms)
        self.prepare(now_ms, f"the assignment could not be written: {error.name}")

    def _fail_syncs(self, error: ErrorCode, now_ms: int) -> None:
        for member in self.members:
            member.assignment = b""
            self.sessions.respond_to_sync(member, SyncResult(error), now_ms)

    # --- the log ---

    def record(self, assignments: Mapping[str, bytes]) -> StateRecord:
        """Returns the record of the group as it is now, with these assignments by member id."""
        name = self.protocol_name or ""
        members: tuple[MemberMetadata, ...] = tuple(
            member.record(name, assignments[member.member_id]) for member in self.members
        )
        metadata = GroupMetadata(
            protocol_type=self.protocol_type or "",
            generation=self.generation_id,
            protocol=self.protocol_name,
            leader=self.members.leader_id,
            current_state_timestamp_ms=self.state_since_wall_ms,
            members=members,
        )
        return group_metadata_record(self.group_id, metadata, self.wall_ms())

    def append(self, record: StateRecord, pending: PendingAppend) -> None:
        self.sessions.effects.append(Append(self.appends.begin(pending), (record,)))

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> None:
        in_log = self.appends.is_in_log(token)
        logger.warning(
            "group_append_failed group=%s generation=%d error=%s in_log=%s",
            *(self.group_id, self.generation_id, error.name, in_log),
        )
        self.appends.end(token).failed(error_of_append(error), in_log, now_ms)

    # --- time ---

    def _set_join_deadline(self, deadline_ms: int) -> None:
        self._join_deadline_ms = deadline_ms
        self.sessions.arm(deadline_ms)

    def awaited_until_ms(self, member: Member) -> int | None:
        """Returns when the group stops waiting for the member's JoinGroup or SyncGroup; None if it is not waiting."""
        if self.state is GroupState.PREPARING_REBALANCE:
            return None if member.joined else self._join_deadline_ms
        return self._sync_deadline_ms if member.member_id in self.members.pending_sync else None

    def go_on_without(self, member_ids: Collection[str], now_ms: int) -> None:
        """Completes the rebalance if all other members have joined, and there are any."""
        if self.state is not GroupState.PREPARING_REBALANCE or self.members.pending or not self.members.joined_count:
            return
        if all(member.joined or member.member_id in member_ids for member in self.members):
            self._complete(now_ms)

    def tick(self, now_ms: int) -> None:
        """Expires sessions and unused member ids, and ends a rebalance that waits too long for its members."""
        if self.sessions.wake_ms is None or now_ms < self.sessions.wake_ms:
            return
        for member in [m for m in self.members if m.session_deadline_ms <= now_ms and not m.waits]:
            if member.member_id in self.members and not member.waits:
                self.expire(member, now_ms)
        for member_id in [member_id for member_id, end in self.members.pending.items() if end <= now_ms]:
            logger.info("group_pending_member_expired group=%s member=%r", self.group_id, member_id)
            self.members.remove(member_id)
            self.maybe_complete(now_ms)
        if self._join_deadline_ms is not None and self._join_deadline_ms <= now_ms:
            self._join_deadline_ms = None
            self._look_at_initial(now_ms)
        if self._sync_deadline_ms is not None and self._sync_deadline_ms <= now_ms:
            self._expire_syncs(now_ms)
        self._find_wake()

    def expire(self, member: Member, now_ms: int) -> None:
        """Removes a member whose session has ended, and rebalances the group."""
        logger.info("group_member_expired group=%s member=%r", self.group_id, member.member_id)
        self.sessions.remove(member)
        self.members_changed(now_ms, f"the session of {member.member_id} expired")

    def _expire_syncs(self, now_ms: int) -> None:
        """Removes members that have joined but never asked for their assignment, even if they send heartbeats."""
        self._sync_deadline_ms = None
        silent = [member for member in self.members if member.member_id in self.members.pending_sync]
        for member in silent:
            self.sessions.remove(member)
        if silent:
            names = ",".join(member.member_id for member in silent[:10])
            self.prepare(now_ms, f"{len(silent)} members did not sync in time: {names}")

    def _find_wake(self) -> None:
        deadlines = self.sessions.deadlines()
        deadlines += [d for d in (self._join_deadline_ms, self._sync_deadline_ms) if d is not None]
        self.sessions.wake_ms = min(deadlines, default=None)


@dataclass(slots=True)
class InitialDelay:
    """How long the first rebalance of an empty group waits for more members (KIP-134).

    It waits for `group.initial.rebalance.delay.ms`, and again as long as new members arrive, but in total no longer
    than their rebalance time-out.

    Then, unlike Kafka, it waits a moment for clients that were just given a member id (KIP-394) and are about to join
    with it. Kafka's delay of 3 s covers them. With our delay of 0, consumers that start at the same time would
    otherwise join one by one, with a rebalance for each.

    The wait of one first rebalance; times are the clock's monotonic time in ms.
    """

    delay_ms: int  # of the current round
    remaining_ms: int  # for further rounds
    deadline_ms: int
    member_added: bool = False  # in this round
    waits_for_pending: bool = False  # the delay is over, and the moment for pending clients has begun

    @classmethod
    def begin(cls, delay_ms: int, rebalance_timeout_ms: int, now_ms: int) -> InitialDelay:
        return cls(delay_ms, max(rebalance_timeout_ms - delay_ms, 0), now_ms + delay_ms)

    def is_over(self, now_ms: int, *, any_pending: bool, round_ms: int) -> bool:
        """Returns True if the wait is over.

        Call it at the deadline, and at any time while `waits_for_pending`. False: there is a new deadline.
        """
        if self.waits_for_pending:
            return not any_pending or now_ms >= self.deadline_ms
        if self.member_added and min(self.delay_ms, self.remaining_ms) > 0:
            self.member_added = False
            before, self.delay_ms = self.delay_ms, min(round_ms, self.remaining_ms)
            self.remaining_ms = max(self.remaining_ms - before, 0)
            self.deadline_ms = now_ms + self.delay_ms
            return False
        if any_pending:
            self.waits_for_pending = True
            self.deadline_ms = now_ms + PENDING_GRACE_MS
            return False
        return True
