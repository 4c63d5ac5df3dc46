"""The checks of a ConsumerGroupHeartbeat: is the request valid, and may this member send it? Pure.

Their order, error codes and messages are those of Apache Kafka's GroupMetadataManager, as the logs and tests of clients
know them. Each check returns None if it has no objection.
"""

from collections.abc import Collection

from ....proto.errors import ErrorCode
from ...coordination.keys import fits
from ..group_request import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResult, Partitions
from ..modern.membership import (
    JOIN_EPOCH,
    LEAVE_EPOCH,
    LEAVE_FOR_A_WHILE_EPOCH,
    blank_field,
    check_holder,
    fenced_epoch,
    unreleased_instance,
)
from .member import ConsumerGroupMember
from .records import HeldPartitions

SUBSCRIBED_TOPICS_MAX = 100_000
"""More than a cluster of this size has topics."""
OWNED_PARTITIONS_MAX = 1_000_000

type Refusal = ConsumerGroupHeartbeatResult | None


def refuse(error: ErrorCode, message: str) -> ConsumerGroupHeartbeatResult:
    return ConsumerGroupHeartbeatResult(error, message)


def check_request(request: ConsumerGroupHeartbeatRequest, assignors: Collection[str]) -> Refusal:
    """Makes the checks that do not depend on the group."""
    wrong = _wrong_field(request) or _wrong_size(request)
    if wrong is not None:
        return refuse(ErrorCode.INVALID_REQUEST, wrong)
    if request.server_assignor is not None and request.server_assignor not in assignors:
        return refuse(
            ErrorCode.UNSUPPORTED_ASSIGNOR,
            f"ServerAssignor {request.server_assignor} is not supported. Supported assignors: {', '.join(assignors)}.",
        )
    return None


def _wrong_field(request: ConsumerGroupHeartbeatRequest) -> str | None:
    ids = {"MemberId": request.member_id, "GroupId": request.group_id, "InstanceId": request.group_instance_id}
    if blank := blank_field(ids | {"RackId": request.rack_id}):
        return blank
    if request.member_epoch == JOIN_EPOCH:
        return _wrong_in_join(request)
    if request.member_epoch == LEAVE_FOR_A_WHILE_EPOCH and request.group_instance_id is None:
        return "InstanceId can't be null."
    if request.member_epoch < LEAVE_FOR_A_WHILE_EPOCH:
        return "MemberEpoch is invalid."
    return None


def _wrong_in_join(request: ConsumerGroupHeartbeatRequest) -> str | None:
    if request.rebalance_timeout_ms is None:
        return "RebalanceTimeoutMs must be provided in first request."
    if request.owned_partitions is None or request.owned_partitions:
        return "TopicPartitions must be empty when (re-)joining."
    if request.subscribed_topic_names is None and request.subscribed_topic_regex is None:
        return "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
    return None


def _wrong_size(request: ConsumerGroupHeartbeatRequest) -> str | None:
    """Returns what is too large in the request, or None.

    In Kafka, the size of the request is the only limit. What the group keeps must fit into records.
    """
    for value, name in (
        (request.group_id, "GroupId"),
        (request.member_id, "MemberId"),
        (request.group_instance_id, "InstanceId"),
        (request.rack_id, "RackId"),
        (request.subscribed_topic_regex, "SubscribedTopicRegex"),
    ):
        if value is not None and not fits(value):
            return f"{name} is too long."
    if request.rebalance_timeout_ms is not None and request.rebalance_timeout_ms < 0:
        return "RebalanceTimeoutMs can't be negative."
    if request.subscribed_topic_names is not None and len(request.subscribed_topic_names) > SUBSCRIBED_TOPICS_MAX:
        return "SubscribedTopicNames has too many names."
    owned = request.owned_partitions
    if owned is not None and sum(map(len, owned.values())) > OWNED_PARTITIONS_MAX:
        return "TopicPartitions has too many partitions."
    return None


def check_epoch(member: ConsumerGroupMember, received: int, owned: Partitions | None) -> Refusal:
    """Accepts the member's current epoch, and the previous one if the answer with the current one may have been lost.

    Epoch 0 is always accepted: a fenced member has revoked its partitions and joins again (KAFKA-19233).
    """
    if received in (JOIN_EPOCH, member.member_epoch):
        return None
    response_may_be_lost = received < member.member_epoch and received == member.previous_member_epoch
    if response_may_be_lost and owned is not None and _is_within(owned, member.assigned_partitions):
        # It owns no more than the lost answer allowed it: it gets that answer again.
        return None
    return refuse(*fenced_epoch("consumer", received, member.member_epoch))


def _is_within(owned: Partitions, assigned: HeldPartitions) -> bool:
    return all(assigned.get(topic_id, {}).keys() >= set(numbers) for topic_id, numbers in owned.items())


def check_instance(member: ConsumerGroupMember | None, member_id: str, instance_id: str) -> Refusal:
    """Accepts only the member that holds the instance id."""
    refused = check_holder(None if member is None else member.member_id, member_id, instance_id)
    return None if refused is None else refuse(*refused)


def check_released(member: ConsumerGroupMember, member_id: str, instance_id: str) -> Refusal:
    """Checks that the holder of the instance id has left, so that another process may take it over."""
    if member.has_left_for_a_while:
        return None
    return refuse(*unreleased_instance(member.member_id, member_id, instance_id))


def is_leaving(request: ConsumerGroupHeartbeatRequest) -> bool:
    return request.member_epoch in (LEAVE_EPOCH, LEAVE_FOR_A_WHILE_EPOCH)


def is_full(request: ConsumerGroupHeartbeatRequest) -> bool:
    """Returns True if the request is a full one.

    Clients send every field when they join and after any error. They are then told their whole assignment.
    """
    return request.member_epoch == JOIN_EPOCH or (
        request.rebalance_timeout_ms is not None
        and (request.subscribed_topic_names is not None or request.subscribed_topic_regex is not None)
        and request.owned_partitions is not None
    )
