"""The sessions of a classic group's members, and their requests that wait for an answer. Pure.

A member has at most one JoinGroup and one SyncGroup that wait. Each answer, and each sign of life, begins its session
again. What the group does when a session ends is decided in `rebalance.py`.
"""

from typing import Any

from ....proto.errors import ErrorCode
from ...coordination.effects import Effects, Reply, Ticket
from ..group_request import JoinResult, SyncResult
from .members import Member, Members


class Sessions:
    """Answers are collected in `effects`."""

    def __init__(self, pending_max: int) -> None:
        self.members = Members()
        self.effects: Effects = []
        self.wake_ms: int | None = None  # no later than any deadline of the group
        self._pending_max = pending_max

    def take_effects(self) -> Effects:
        effects, self.effects = self.effects, []
        return effects

    def reply(self, ticket: Ticket, result: Any) -> None:
        self.effects.append(Reply(ticket, result))

    # --- time ---

    def arm(self, deadline_ms: int) -> None:
        """Takes a new deadline into account."""
        self.wake_ms = deadline_ms if self.wake_ms is None else min(self.wake_ms, deadline_ms)

    def touch(self, member: Member, now_ms: int, timeout_ms: int | None = None) -> None:
        """Restarts the session of a member that has given a sign of life."""
        deadline = now_ms + (member.session_timeout_ms if timeout_ms is None else timeout_ms)
        member.session_deadline_ms = deadline
        self.arm(deadline)

    def deadlines(self) -> list[int]:
        """Returns the ends of all sessions that may expire, and of member ids that were not used yet."""
        ends = [member.session_deadline_ms for member in self.members if not member.waits]
        return [*ends, *self.members.pending.values()]

    # --- members that join, wait and leave ---

    def add(self, member: Member, now_ms: int, timeout_ms: int | None = None) -> None:
        """Adds a member, and begins its session."""
        self.members.add(member)
        self.touch(member, now_ms, timeout_ms)

    def add_pending(self, member_id: str, deadline_ms: int) -> None:
        """Notes that a client was given a member id. Beyond the highest number of members, the oldest id is dropped."""
        pending = self.members.pending
        if len(pending) >= self._pending_max:
            del pending[next(iter(pending))]
        pending[member_id] = deadline_ms
        self.arm(deadline_ms)

    def await_join(self, member: Member, ticket: Ticket) -> None:
        """Lets a member that joins again wait for the response.

        If an earlier request of it still waits, its client has given up on that one.
        """
        if member.join_ticket is not None:
            self.reply(member.join_ticket, JoinResult(ErrorCode.REBALANCE_IN_PROGRESS, member.member_id))
        self.members.set_joined(member, True, ticket)

    def await_sync(self, member: Member, ticket: Ticket) -> None:
        """Lets a member wait for its assignment, like `await_join`."""
        if member.sync_ticket is not None:
            self.reply(member.sync_ticket, SyncResult(ErrorCode.REBALANCE_IN_PROGRESS))
        member.syncing = True
        member.sync_ticket = ticket

    def respond_to_join(self, member: Member, result: JoinResult, now_ms: int) -> None:
        """Answers the JoinGroup of a member, if its client still waits. Its session begins again."""
        if member.join_ticket is not None:
            self.reply(member.join_ticket, result)
        self.members.set_joined(member, False)
        member.is_new = False
        member.member_epoch = None
        self.touch(member, now_ms)

    def respond_to_sync(self, member: Member, result: SyncResult, now_ms: int) -> None:
        """Answers the SyncGroup of a member in the same way."""
        if member.sync_ticket is not None:
            self.reply(member.sync_ticket, result)
        if member.syncing:
            member.syncing = False
            member.sync_ticket = None
            self.touch(member, now_ms)

    def remove(self, member: Member) -> None:
        """Removes a member and answers its waiting requests. The caller then sees to the rebalance."""
        if member.join_ticket is not None:
            self.reply(member.join_ticket, JoinResult(ErrorCode.UNKNOWN_MEMBER_ID))
        if member.sync_ticket is not None:
            self.reply(member.sync_ticket, SyncResult(ErrorCode.UNKNOWN_MEMBER_ID))
        self.members.remove(member.member_id)
