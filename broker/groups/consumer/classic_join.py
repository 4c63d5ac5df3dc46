"""A member of a KIP-848 group that uses the classic protocol: what its JoinGroup, SyncGroup and Heartbeat mean. Pure.

While a group moves from one protocol to the other, it has members of both. The coordinator assigns the partitions of
all of them. A member of the classic protocol sees the group's state in the terms of that protocol:

    generation                 its member epoch
    REBALANCE_IN_PROGRESS      there is something to revoke or to take: it must join again
    the assignment of a sync   the partitions that it has now; no member is ever the leader

It reports what it owns when it joins. Members with an eager assignor own nothing then.
The answers are those of Apache Kafka's GroupMetadataManager.
"""

import logging
from collections.abc import Callable, Iterable
from dataclasses import replace

from ....proto.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolError,
    ConsumerProtocolSubscription,
)
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicId, TopicPartition
from ..group_config import ConsumerGroupConfig, MigrationPolicy
from ..group_request import (
    CONSUMER_PROTOCOL_TYPE,
    UNKNOWN_MEMBER_ID,
    HeartbeatRequest,
    JoinRequest,
    JoinResult,
    Partitions,
    SyncRequest,
)
from ..modern.topic_regex import InvalidTopicRegexError
from ..modern.topics_view import TopicsView
from .change import GroupChange
from .member import ConsumerGroupMember, MemberState
from .records import ClassicMemberMetadata, HeldPartitions
from .state import ConsumerGroupState
from .step import take_step
from .topic_follower import TopicFollower

logger = logging.getLogger(__name__)


class ClassicJoin:
    """One JoinGroup that has passed `classic.join.check_join`, for the group as it is now."""

    def __init__(
        self,
        request: JoinRequest,
        state: ConsumerGroupState,
        topics: TopicFollower,
        config: ConsumerGroupConfig,
        new_member_id: Callable[[str], str],
    ) -> None:
        self.change = GroupChange(state, topics.topics)
        self._request = request
        self._state = state
        self._topics = topics
        self._config = config
        self._new_member_id = new_member_id

    def decide(self) -> JoinResult:
        """Decides the join, and returns the answer.

        If it is no error, it may go out once the records of `change` are committed.
        """
        request = self._request
        state = self._state
        holder = None if request.group_instance_id is None else state.static_member(request.group_instance_id)
        known = holder or state.members.get(request.member_id)
        error = self._refusal(known)
        if error is not ErrorCode.NONE:
            return JoinResult(error, request.member_id)
        if request.member_id == UNKNOWN_MEMBER_ID and request.group_instance_id is None:
            member_id = self._new_member_id(request.client_id)
            if request.require_known_member_id:  # KIP-394
                return JoinResult(ErrorCode.MEMBER_ID_REQUIRED, member_id)
            return self._join(ConsumerGroupMember(member_id))
        if request.group_instance_id is None:
            return self._join(known or ConsumerGroupMember(request.member_id))
        return self._join_as_static(holder, request.group_instance_id)

    def _refusal(self, known: ConsumerGroupMember | None) -> ErrorCode:
        request = self._request
        state = self._state
        if self._config.migration_policy is MigrationPolicy.DISABLED:
            return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        if known is None and len(state.members) >= self._config.max_size:
            return ErrorCode.GROUP_MAX_SIZE_REACHED
        names = {name for name, _ in request.protocols}
        if request.protocol_type != CONSUMER_PROTOCOL_TYPE or not state.classic.all_speak_one_of(names, known):
            return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        return ErrorCode.NONE

    def _join_as_static(self, holder: ConsumerGroupMember | None, instance_id: str) -> JoinResult:
        """Admits a static member.

        A client without a member id has restarted, and takes over from the last holder of its instance id.
        """
        member_id = self._request.member_id
        if member_id != UNKNOWN_MEMBER_ID:
            error = _check_holder(holder, member_id)
            return JoinResult(error, member_id) if holder is None or error is not ErrorCode.NONE else self._join(holder)
        new_id = self._new_member_id(instance_id)
        if holder is None:
            return self._join(ConsumerGroupMember(new_id))
        successor = replace(holder, member_id=new_id, member_epoch=0, previous_member_epoch=0)
        self.change.replace(holder, successor)
        return self._join(successor)

    def _join(self, member: ConsumerGroupMember) -> JoinResult:
        request = self._request
        change = self.change
        try:
            subscription = ConsumerProtocolSubscription.decode(request.protocols[0][1])
        except ConsumerProtocolError as error:
            logger.info("group_subscription_unreadable group=%s error=%s", self._state.group_id, error)
            return JoinResult(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, request.member_id)
        change.put(
            replace(
                member,
                instance_id=request.group_instance_id,
                rack_id=subscription.rack_id or member.rack_id,
                rebalance_timeout_ms=request.rebalance_timeout_ms,
                server_assignor=None,
                # Topics that the client may not know of count as missing, or its assignment would tell that they exist.
                subscribed_topic_names=frozenset(filter(request.sees_topic or _any_name, subscription.topics)),
                subscribed_topic_regex="",
                client_id=request.client_id,
                client_host=request.client_host,
                classic=ClassicMemberMetadata(request.session_timeout_ms, request.protocols),
            )
        )
        owned = partitions_by_id(subscription.owned_partitions, self._topics.topics)
        try:
            after = take_step(change, self._topics, self._config.assignors, member.member_id, owned)
        except InvalidTopicRegexError as error:  # of another member
            logger.warning("group_regex_not_resolved group=%s error=%s", self._state.group_id, error)
            return JoinResult(ErrorCode.UNKNOWN_SERVER_ERROR, request.member_id)
        if after is None:
            return JoinResult(ErrorCode.UNKNOWN_MEMBER_ID)  # it gives up its partitions, and joins again
        return JoinResult(
            ErrorCode.NONE,
            member_id=after.member_id,
            generation_id=after.member_epoch,
            protocol_type=CONSUMER_PROTOCOL_TYPE,
            protocol_name=request.protocols[0][0],
        )


def _any_name(_: str) -> bool:
    return True


def find_classic_member(
    state: ConsumerGroupState, request: SyncRequest | HeartbeatRequest
) -> ConsumerGroupMember | ErrorCode:
    """Returns the member that sent the request under its current epoch, or why it is refused."""
    if request.group_instance_id is not None:
        member = state.static_member(request.group_instance_id)
        error = _check_holder(member, request.member_id)
        if error is not ErrorCode.NONE:
            return error
    else:
        member = state.members.get(request.member_id)
    if member is None or member.classic is None:
        return ErrorCode.UNKNOWN_MEMBER_ID
    return member if request.generation_id == member.member_epoch else ErrorCode.ILLEGAL_GENERATION


def _check_holder(holder: ConsumerGroupMember | None, member_id: str) -> ErrorCode:
    if holder is None:
        return ErrorCode.UNKNOWN_MEMBER_ID
    return ErrorCode.NONE if holder.member_id == member_id else ErrorCode.FENCED_INSTANCE_ID


def check_sync(state: ConsumerGroupState, member: ConsumerGroupMember, request: SyncRequest) -> ErrorCode:
    """Returns NONE if the member may be told its assignment.

    While it must revoke partitions, it is told so by what is missing in the assignment, so a later rebalance has to
    wait.
    """
    if request.protocol_type not in (None, CONSUMER_PROTOCOL_TYPE):
        return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    if request.protocol_name is not None and request.protocol_name not in _protocols(member):
        return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    is_behind = state.group_epoch > member.member_epoch and member.state is not MemberState.UNREVOKED_PARTITIONS
    return ErrorCode.REBALANCE_IN_PROGRESS if is_behind else ErrorCode.NONE


def must_join_again(state: ConsumerGroupState, member: ConsumerGroupMember) -> bool:
    """Returns True if there is a new epoch, if the member must revoke partitions, or if those that it waits for are
    free.
    """
    if member.member_epoch < state.group_epoch or member.state is MemberState.UNREVOKED_PARTITIONS:
        return True
    return member.state is MemberState.UNRELEASED_PARTITIONS and not state.awaits_others(member)


def encoded_assignment(member: ConsumerGroupMember, partitions: HeldPartitions, topics: TopicsView) -> bytes:
    """Returns the partitions in the version that the member used for its own subscription.

    Deleted topics are left out.
    """
    try:
        version = ConsumerProtocolSubscription.decode(next(iter(_protocols(member).values()))).version
    except ConsumerProtocolError:  # only the protocol that the group used was ever read
        version = 0
    named = sorted((name, topic_id) for topic_id in partitions if (name := topics.name_of(topic_id)) is not None)
    listed = (TopicPartition(name, number) for name, topic_id in named for number in sorted(partitions[topic_id]))
    return ConsumerProtocolAssignment(tuple(listed), version=version).encode()


def _protocols(member: ConsumerGroupMember) -> dict[str, bytes]:
    return {} if member.classic is None else dict(member.classic.supported_protocols)


def partitions_by_id(partitions: Iterable[TopicPartition], topics: TopicsView) -> Partitions:
    by_topic_id: dict[TopicId, set[int]] = {}
    for topic, number in partitions:
        topic_id = topics.id_of(topic)
        if topic_id is not None:
            by_topic_id.setdefault(topic_id, set()).add(number)
    return {topic_id: tuple(sorted(numbers)) for topic_id, numbers in by_topic_id.items()}
