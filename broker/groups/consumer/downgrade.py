"""Turns a group of KIP-848 back into a classic one, once only members of the classic protocol are left. Pure.

If members have left, or partitions are on their way from one member to another, all members must join again. They are
told so when they next send a heartbeat. Until then they may commit offsets under the epoch that they know. The log
gets a higher generation than any of them knows: if another coordinator takes over now, it makes them join again, too.

If the last member of KIP-848 was a static one, and comes back with the classic protocol, nothing needs to change hands:
the new group continues where the old one was, and the member that came back leads it.
"""

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from ....proto.consumer_protocol import ConsumerProtocolSubscription
from ..classic.group import ClassicGroup
from ..classic.members import Member
from ..group_config import GroupConfig
from ..group_request import CONSUMER_PROTOCOL_TYPE, UNKNOWN_MEMBER_ID, JoinRequest
from ..modern.topics_view import TopicsView
from .classic_join import encoded_assignment
from .member import ConsumerGroupMember, as_partitions
from .records import ClassicMemberMetadata
from .state import ConsumerGroupState

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Downgrade:
    """What it takes to make a classic group of the members of one of KIP-848."""

    state: ConsumerGroupState
    topics: TopicsView
    config: GroupConfig
    new_member_id: Callable[[str], str]
    wall_ms: Callable[[], int]

    def without_members(self, since_wall_ms: int | None) -> ClassicGroup:
        """Returns the classic group that takes the place of an empty one, whatever the policy says.

        It has been empty for as long, as its offsets expire one retention time after that, and its first member may
        never finish to join.
        """
        return ClassicGroup.without_members(
            self.state.group_id,
            generation_id=self.state.group_epoch,
            since_wall_ms=since_wall_ms,
            config=self.config,
            new_member_id=self.new_member_id,
            wall_ms=self.wall_ms,
        )

    def without_those_who_left(self, left: Mapping[str, ConsumerGroupMember], now_ms: int) -> ClassicGroup | None:
        """Returns the classic group of the members that are left; None if the group keeps its type."""
        if not left or not all(member.uses_classic_protocol for member in left.values()) or not self._is_allowed(left):
            return None
        return self._rebalancing(left, now_ms)

    def for_static_member(self, request: JoinRequest, now_ms: int) -> ClassicGroup | None:
        """Returns the classic group that a static member joins when it was the last one of KIP-848 and has restarted
        with the classic protocol; None if this is not so, or the group keeps its type.
        """
        state = self.state
        instance_id = request.group_instance_id
        holder = None if instance_id is None else state.static_member(instance_id)
        if holder is None or holder.uses_classic_protocol or request.member_id != UNKNOWN_MEMBER_ID:
            return None
        others_are_classic = state.classic.count == len(state.members) - 1
        names = [name for name, _ in request.protocols]
        is_understood = request.protocol_type == CONSUMER_PROTOCOL_TYPE and state.classic.all_speak_one_of(
            names, holder
        )
        if not others_are_classic or not is_understood or not self._is_allowed(state.members):
            return None
        # First, as the first member leads: the leader looks for new partitions, and only one that joins learns that it
        # leads. Before version 9 of JoinGroup, it learns it only in a rebalance (KIP-814).
        members = {holder.member_id: self._as_classic(holder, request)}
        members |= {member_id: member for member_id, member in state.members.items() if member is not holder}
        if not self._is_settled(holder) or not request.supports_skipping_assignment:
            return self._rebalancing(members, now_ms)
        return self._group(members, state.group_epoch, now_ms)

    def _is_allowed(self, members: Mapping[str, ConsumerGroupMember]) -> bool:
        if not self.config.consumer.migration_policy.allows_downgrade:
            return False
        if len(members) > self.config.max_size:
            logger.info("group_not_downgraded group=%s members=%d reason=size", self.state.group_id, len(members))
            return False
        return True

    def _as_classic(self, holder: ConsumerGroupMember, request: JoinRequest) -> ConsumerGroupMember:
        """Returns the old member as if it had joined with the protocols of the new one, but for its own topics."""
        regex = self.state.regexes.get(holder.subscribed_topic_regex)
        topics = holder.subscribed_topic_names | (frozenset() if regex is None else regex.topics)
        subscription = ConsumerProtocolSubscription(tuple(topics)).encode()
        protocols = tuple((name, subscription) for name, _ in request.protocols)
        return replace(holder, classic=ClassicMemberMetadata(request.session_timeout_ms, protocols))

    def _is_settled(self, holder: ConsumerGroupMember) -> bool:
        """Returns True if every member has its target assignment.

        That of the holder counts as soon as it is complete.
        """
        state = self.state
        return (
            state.assignment_epoch == state.group_epoch
            and as_partitions(holder.assigned_partitions) == as_partitions(state.target(holder.member_id))
            and all(
                member is holder or member.is_reconciled_to(state.assignment_epoch) for member in state.members.values()
            )
        )

    def _rebalancing(self, members: Mapping[str, ConsumerGroupMember], now_ms: int) -> ClassicGroup:
        group = self._group(members, self.state.group_epoch + 1, now_ms)
        group.rebalance(now_ms, "the last member of the consumer protocol has left")
        return group

    def _group(self, members: Mapping[str, ConsumerGroupMember], generation_id: int, now_ms: int) -> ClassicGroup:
        return ClassicGroup.from_members(
            self.state.group_id,
            [self._converted(member) for member in members.values()],
            generation_id=generation_id,
            config=self.config,
            new_member_id=self.new_member_id,
            wall_ms=self.wall_ms,
            now_ms=now_ms,
        )

    def _converted(self, member: ConsumerGroupMember) -> Member:
        classic = member.classic or ClassicMemberMetadata(0, ())
        held = {**member.assigned_partitions}
        for topic_id, partitions in member.partitions_pending_revocation.items():
            held[topic_id] = {**held.get(topic_id, {}), **partitions}
        return Member(
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            client_id=member.client_id,
            client_host=member.client_host,
            rebalance_timeout_ms=member.rebalance_timeout_ms,
            session_timeout_ms=classic.session_timeout_ms,
            protocols=classic.supported_protocols,
            assignment=encoded_assignment(member, held, self.topics),
            member_epoch=member.member_epoch if member.member_epoch > 0 else None,
        )
