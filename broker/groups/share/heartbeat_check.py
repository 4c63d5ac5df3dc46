"""The checks of a ShareGroupHeartbeat, with Kafka's error codes and messages. Pure."""

from typing import Final

from ....proto.errors import ErrorCode
from ...coordination.keys import fits
from ..modern.membership import JOIN_EPOCH, LEAVE_EPOCH, Refused, blank_field, fenced_epoch, unknown_member
from ..share_request import ShareHeartbeatRequest
from .records import ShareGroupState

_SUBSCRIPTION_CHARACTERS_MAX: Final = 200_000
"""Not in Kafka. A member's subscription is one record, and so are its partitions."""
_SUBSCRIBED_TOPICS_MAX: Final = 10_000


def check_request(request: ShareHeartbeatRequest) -> Refused | None:
    """Makes the checks that do not depend on the group."""
    wrong = _wrong_field(request)
    return None if wrong is None else Refused(ErrorCode.INVALID_REQUEST, wrong)


def _wrong_field(request: ShareHeartbeatRequest) -> str | None:
    fields = {"MemberId": request.member_id, "GroupId": request.group_id, "RackId": request.rack_id}
    if blank := blank_field(fields):
        return blank
    for name, text in (fields | {"ClientId": request.client_id}).items():
        if text is not None and not fits(text):
            return f"{name} is too long."
    names = request.subscribed_topic_names or ()
    if request.member_epoch == JOIN_EPOCH and not names:
        return "SubscribedTopicNames must be set in first request."
    if request.member_epoch < LEAVE_EPOCH:
        return "MemberEpoch is invalid."
    if len(names) > _SUBSCRIBED_TOPICS_MAX or sum(map(len, names)) > _SUBSCRIPTION_CHARACTERS_MAX:
        return "SubscribedTopicNames has too many names."
    return None if all(map(fits, names)) else "SubscribedTopicNames has a name that is too long."


def check_member(request: ShareHeartbeatRequest, state: ShareGroupState, max_size: int) -> Refused | None:
    """Accepts a join, and every epoch from the one that the member last sent: responses may have been lost."""
    member_id = request.member_id
    received = request.member_epoch
    if member_id not in state.subscriptions:
        if received != JOIN_EPOCH:
            return unknown_member(member_id, state.group_id)
        if len(state.subscriptions) >= max_size:
            message = f"The share group has reached its maximum capacity of {max_size} members."
            return Refused(ErrorCode.GROUP_MAX_SIZE_REACHED, message)
    epoch, previous_epoch, _ = state.assignment_of(member_id)
    if received in (JOIN_EPOCH, LEAVE_EPOCH) or previous_epoch <= received <= epoch:
        return None
    return fenced_epoch("share", received, epoch)
