"""A static member that restarts joins without a member id (KIP-345), and takes its place again under a new one. Pure.

Requests that wait under the old id are fenced at once. A stable group does not rebalance if its protocol and the topics
of the member stay the same: the new id is written, and then the member is told of the current generation.
"""

import logging
from dataclasses import dataclass

from ....base.invariant import invariant
from ....proto.consumer_protocol import ConsumerProtocolError, ConsumerProtocolSubscription
from ....proto.errors import ErrorCode
from ...coordination.effects import Ticket
from ..group_request import CONSUMER_PROTOCOL_TYPE, GroupState, JoinRequest, JoinResult, SyncResult
from .members import Member
from .rebalance import Rebalance

logger = logging.getLogger(__name__)


def replace_static_member(rebalance: Rebalance, request: JoinRequest, new_id: str, ticket: Ticket, now_ms: int) -> None:
    """Handles a join of an instance that the group has under another member id."""
    members = rebalance.members
    instance_id = request.group_instance_id or ""
    old_id = members.static_member_id(instance_id)
    invariant(old_id is not None, f"group {rebalance.group_id} has no instance {instance_id}")
    old = members[old_id or ""]
    leader_before = members.leader_id or ""
    logger.info(
        "group_static_member_replaced group=%s instance=%r old=%r new=%r",
        *(request.group_id, instance_id, old.member_id, new_id),
    )
    if old.join_ticket is not None:
        rebalance.sessions.reply(old.join_ticket, JoinResult(ErrorCode.FENCED_INSTANCE_ID, old.member_id))
    if old.sync_ticket is not None:
        rebalance.sessions.reply(old.sync_ticket, SyncResult(ErrorCode.FENCED_INSTANCE_ID))
    member = members.rename_static(old, new_id)
    members.update(member, request.protocols, request.rebalance_timeout_ms, request.session_timeout_ms)
    member.client_id = request.client_id
    member.client_host = request.client_host
    members.set_joined(member, True, ticket)
    rebalance.sessions.touch(member, now_ms)
    if (
        rebalance.state is GroupState.STABLE
        and members.select_protocol() == rebalance.protocol_name
        and not _reads_other_topics(rebalance, old, member)
    ):
        assignments = {other.member_id: other.assignment for other in members}
        pending = StaticMemberAppend(
            rebalance, rebalance.generation_id, old, member, leader_before, request.supports_skipping_assignment
        )
        rebalance.append(rebalance.record(assignments), pending)
    else:
        # The leader may be making an assignment for the old id, so it must begin again.
        rebalance.members_changed(now_ms, f"static member {instance_id} came back as {new_id}")


def _reads_other_topics(rebalance: Rebalance, old: Member, new: Member) -> bool:
    """Returns True if it needs another assignment (KAFKA-12759); False if the subscriptions cannot be read.

    Other parts of the metadata differ after every restart, because the consumer then owns no partitions.
    """
    if rebalance.protocol_type != CONSUMER_PROTOCOL_TYPE:
        return False
    name = rebalance.protocol_name or ""
    try:
        before, now = (ConsumerProtocolSubscription.decode(member.metadata(name)).topics for member in (old, new))
    except ConsumerProtocolError:
        return False
    return set(before) != set(now)


@dataclass(slots=True)
class StaticMemberAppend:
    """The record with the new member id of a static member."""

    rebalance: Rebalance
    generation_id: int
    old: Member
    member: Member
    leader_before: str
    supports_skipping_assignment: bool

    def committed(self, now_ms: int) -> None:
        if not self._is_current():
            return
        rebalance = self.rebalance
        member = self.member
        leads = rebalance.members.is_leader(member.member_id)
        if self.supports_skipping_assignment:
            result = rebalance.current_result(member, with_members=leads, skip_assignment=leads)
        else:
            # The old id of the leader is told, so that a leader that came back does not see itself as the leader, and
            # makes no assignment, which the stable group would ignore. Newer clients are told so (KIP-814).
            result = rebalance.current_result(member, with_members=False, leader=self.leader_before)
        rebalance.sessions.respond_to_join(member, result, now_ms)

    def failed(self, error: ErrorCode, in_log: bool, now_ms: int) -> None:
        """Restores the old member id, unless the log may have the new one: then the client joins and is replaced."""
        if not self._is_current():
            return
        rebalance = self.rebalance
        members = self.rebalance.members
        result = JoinResult(
            error=error,
            generation_id=rebalance.generation_id,
            protocol_type=rebalance.protocol_type,
            protocol_name=rebalance.protocol_name,
            leader=self.leader_before,
        )
        rebalance.sessions.respond_to_join(self.member, result, now_ms)
        if in_log:
            return
        back = members.rename_static(self.member, self.old.member_id)
        members.update(back, self.old.protocols, self.old.rebalance_timeout_ms, self.old.session_timeout_ms)
        back.client_id = self.old.client_id
        back.client_host = self.old.client_host
        rebalance.sessions.touch(back, now_ms)

    def _is_current(self) -> bool:
        """Returns False if the member was replaced again, or another rebalance has begun, which will answer it."""
        rebalance = self.rebalance
        member = self.member
        same = member.member_id in rebalance.members and rebalance.members[member.member_id] is member
        stable = rebalance.state is GroupState.STABLE and rebalance.generation_id == self.generation_id
        return same and stable and member.joined
