"""What a ConsumerGroupHeartbeat does to its group: the change that it makes, and the answer. Pure.

The answers are those of Apache Kafka's GroupMetadataManager.
"""

import logging
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ....proto.errors import ErrorCode
from ..group_config import ConsumerGroupConfig
from ..group_request import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResult
from ..modern.membership import JOIN_EPOCH, LEAVE_FOR_A_WHILE_EPOCH, unknown_member
from ..modern.topic_regex import InvalidTopicRegexError
from .change import GroupChange
from .heartbeat_check import check_epoch, check_instance, check_released, is_full, is_leaving, refuse
from .member import ConsumerGroupMember, as_partitions
from .records import NOTHING_HELD
from .state import ConsumerGroupState
from .step import take_step
from .topic_follower import TopicFollower

logger = logging.getLogger(__name__)


class Heartbeat:
    """One request that has passed `check_request`, for the group as it is now."""

    def __init__(
        self,
        request: ConsumerGroupHeartbeatRequest,
        state: ConsumerGroupState,
        topics: TopicFollower,
        config: ConsumerGroupConfig,
        dead_member_id: str | None = None,
    ) -> None:
        """Prepares the decision.

        `dead_member_id` is a static member that another process may replace although it has not left.
        """
        self.change = GroupChange(state, topics.topics)
        self._request = request
        self._state = state
        self._topics = topics
        self._config = config
        self._dead_member_id = dead_member_id

    def decide(self, *, may_assign: bool) -> ConsumerGroupHeartbeatResult:
        """Decides the heartbeat, and returns the answer.

        If it is no error, it may go out once the records of `change` are committed.

        `may_assign` is that of `take_step`.
        """
        try:
            return self._leave() if is_leaving(self._request) else self._beat(may_assign)
        except InvalidTopicRegexError as error:
            pattern = self._request.subscribed_topic_regex
            message = f"SubscribedTopicRegex `{pattern}` is not a valid regular expression: {error}."
            return refuse(ErrorCode.INVALID_REGULAR_EXPRESSION, message)

    def _beat(self, may_assign: bool) -> ConsumerGroupHeartbeatResult:
        change = self.change
        request = self._request
        member = self._member()
        if isinstance(member, ConsumerGroupHeartbeatResult):
            return member
        change.put(_updated(member, request))
        before_step = change.members[member.member_id]
        after = take_step(
            change,
            self._topics,
            self._config.assignors,
            member.member_id,
            request.owned_partitions,
            may_assign=may_assign,
        )
        if after is None:
            message = "The consumer group member is in a unknown state. The member must abandon all its partitions."
            return refuse(ErrorCode.FENCED_MEMBER_EPOCH, message)
        tell = (
            is_full(request)
            or request.may_follow_a_loss
            or after.assigned_partitions != before_step.assigned_partitions
        )
        return ConsumerGroupHeartbeatResult(
            ErrorCode.NONE,
            member_id=after.member_id,
            member_epoch=after.member_epoch,
            heartbeat_interval_ms=self._config.heartbeat_interval_ms,
            assignment=as_partitions(after.assigned_partitions) if tell else None,
        )

    def _member(self) -> ConsumerGroupMember | ConsumerGroupHeartbeatResult:
        """Returns the member that sent the request, new or known; or why it is refused."""
        state = self._state
        request = self._request
        member_id = request.member_id
        instance_id = request.group_instance_id
        holder = None if instance_id is None else state.static_member(instance_id)
        joins = request.member_epoch == JOIN_EPOCH
        known = state.members.get(member_id)
        if joins and known is None and holder is None and len(state.members) >= self._config.max_size:
            limit = self._config.max_size
            message = f"The consumer group has reached its maximum capacity of {limit} members."
            return refuse(ErrorCode.GROUP_MAX_SIZE_REACHED, message)
        if instance_id is not None and joins and holder is not None:
            return self._take_over(holder, member_id, instance_id)
        if instance_id is not None and not joins:
            refusal = check_instance(holder, member_id, instance_id)
            if refusal is not None:
                return refusal
        if known is None:
            return ConsumerGroupMember(member_id) if joins else _unknown_member(member_id, self._state.group_id)
        # Unchanged partitions are those of the heartbeat that raised the epoch, so it had none left to give up.
        owned = {} if request.may_follow_a_loss and request.owned_partitions is None else request.owned_partitions
        return check_epoch(known, request.member_epoch, owned) or known

    def _take_over(
        self, holder: ConsumerGroupMember, member_id: str, instance_id: str
    ) -> ConsumerGroupMember | ConsumerGroupHeartbeatResult:
        """Decides the join of a static member whose instance id is known.

        The same process may join again, like any member. Another process must wait until the first has left or is known
        to be dead. But a member of the classic protocol never says that it leaves, and is replaced at once, as in a
        classic group.
        """
        if holder.member_id == member_id and not holder.has_left_for_a_while:
            return holder
        may_replace = holder.uses_classic_protocol or holder.member_id == self._dead_member_id
        refusal = None if may_replace else check_released(holder, member_id, instance_id)
        if refusal is not None:
            return refusal
        successor = replace(holder, member_id=member_id, member_epoch=0, previous_member_epoch=0)
        self.change.replace(holder, successor)
        return successor

    def _leave(self) -> ConsumerGroupHeartbeatResult:
        request = self._request
        member_id = request.member_id
        instance_id = request.group_instance_id
        if instance_id is not None:
            member = self._state.static_member(instance_id)
            refusal = check_instance(member, member_id, instance_id)
        else:
            member = self._state.members.get(member_id)
            refusal = None if member is not None else _unknown_member(member_id, self._state.group_id)
        if member is None or refusal is not None:
            return refusal or _unknown_member(member_id, self._state.group_id)
        if request.member_epoch == LEAVE_FOR_A_WHILE_EPOCH:
            # It keeps its partitions until it comes back or its session ends.
            self.change.put_assignment(
                replace(member, member_epoch=LEAVE_FOR_A_WHILE_EPOCH, partitions_pending_revocation=NOTHING_HELD)
            )
        else:
            self.change.fence([member_id])
        logger.info(
            "group_member_left group=%s member=%s epoch=%d", self._state.group_id, member_id, request.member_epoch
        )
        return ConsumerGroupHeartbeatResult(ErrorCode.NONE, member_id=member_id, member_epoch=request.member_epoch)


def _unknown_member(member_id: str, group_id: str) -> ConsumerGroupHeartbeatResult:
    return refuse(*unknown_member(member_id, group_id))


def _updated(member: ConsumerGroupMember, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupMember:
    """Returns the member with all that the request says about it.

    Fields that the request leaves out stay as they are.
    """
    said: Mapping[str, Any] = {
        "instance_id": request.group_instance_id,
        "rack_id": request.rack_id,
        "rebalance_timeout_ms": request.rebalance_timeout_ms,
        "server_assignor": request.server_assignor,
        "subscribed_topic_regex": request.subscribed_topic_regex,
        "subscribed_topic_names": None
        if request.subscribed_topic_names is None
        else frozenset(request.subscribed_topic_names),
    }
    changed = {name: value for name, value in said.items() if value is not None}
    return replace(member, client_id=request.client_id, client_host=request.client_host, classic=None, **changed)
