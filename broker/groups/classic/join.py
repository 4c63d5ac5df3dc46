"""JoinGroup in a classic group: who may join, under which member id, and whether the group rebalances. Pure."""

import logging
from collections.abc import Callable
from typing import Final

from ....proto.errors import ErrorCode
from ...coordination.effects import Ticket
from ...coordination.keys import fits
from ..group_config import GroupConfig
from ..group_request import UNKNOWN_MEMBER_ID, GroupState, JoinRequest, JoinResult
from .members import Member, member_of_request, size_of
from .rebalance import Rebalance
from .static_member import replace_static_member

logger = logging.getLogger(__name__)

type NewMemberId = Callable[[str], str]


_TEXT_BYTES_MAX: Final = 32_000
"""The longest id or name in a request, in bytes. A record's string can have 32,767 bytes. This limit is lower, because
a new member id is longer than the client id or instance id that it begins with."""
_METADATA_BYTES_MAX: Final = 1_000_000
"""The limit for all protocols of one member together. A generation with a larger member would not fit into a record."""


def check_join(request: JoinRequest, config: GroupConfig) -> ErrorCode:
    """Validates a request before its group is looked up or made. `join` relies on it.

    INVALID_GROUP_ID, INVALID_SESSION_TIMEOUT, or INVALID_REQUEST for a member that would not fit into a record.
    """
    if not request.group_id or not fits(request.group_id, _TEXT_BYTES_MAX):
        return ErrorCode.INVALID_GROUP_ID
    if not config.min_session_timeout_ms <= request.session_timeout_ms <= config.max_session_timeout_ms:
        return ErrorCode.INVALID_SESSION_TIMEOUT
    texts = (
        request.member_id,
        request.group_instance_id or "",
        request.client_id,
        request.client_host,
        request.protocol_type,
        *(name for name, _ in request.protocols),
    )
    if not all(fits(text, _TEXT_BYTES_MAX) for text in texts) or size_of(request.protocols) > _METADATA_BYTES_MAX:
        return ErrorCode.INVALID_REQUEST
    return ErrorCode.NONE


def join(rebalance: Rebalance, new_member_id: NewMemberId, request: JoinRequest, ticket: Ticket, now_ms: int) -> None:
    """Handles a request that has passed `check_join`. The answer is among the effects of the sessions, now or later."""
    error = _refusal(rebalance, request)
    if error is not ErrorCode.NONE:
        member_id = UNKNOWN_MEMBER_ID if error is ErrorCode.GROUP_MAX_SIZE_REACHED else request.member_id
        rebalance.sessions.reply(ticket, JoinResult(error, member_id))
        if error is ErrorCode.GROUP_MAX_SIZE_REACHED:
            _turn_away(rebalance, request, now_ms)
    elif request.member_id == UNKNOWN_MEMBER_ID:
        _join_as_new(rebalance, new_member_id, request, ticket, now_ms)
    elif request.member_id in rebalance.members.pending:
        _add(rebalance, request, request.member_id, ticket, now_ms)
    else:
        _join_again(rebalance, request, ticket, now_ms)


def _refusal(rebalance: Rebalance, request: JoinRequest) -> ErrorCode:
    """Returns the reason to refuse the join, or NONE. The checks are made in Kafka's order."""
    if not _has_room(rebalance, request.member_id):
        return ErrorCode.GROUP_MAX_SIZE_REACHED
    if rebalance.state is GroupState.DEAD:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    if not _speaks_with_us(rebalance, request):
        return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    if request.member_id == UNKNOWN_MEMBER_ID:
        return ErrorCode.NONE
    if request.member_id in rebalance.members.pending:
        # The id was given to a dynamic member; a static one cannot use it.
        return ErrorCode.NONE if request.group_instance_id is None else ErrorCode.INVALID_REQUEST
    return rebalance.members.check(request.member_id, request.group_instance_id)


def _has_room(rebalance: Rebalance, member_id: str) -> bool:
    """Checks `group.max.size`. While the next generation gathers, only members that have joined it count. So if the
    limit was lowered below the size of the group, the last to join are refused."""
    members = rebalance.members
    limit = rebalance.config.max_size
    is_member = member_id in members
    if rebalance.state in (GroupState.EMPTY, GroupState.DEAD):
        return True
    if rebalance.state is GroupState.PREPARING_REBALANCE:
        return (is_member and members[member_id].joined) or members.joined_count < limit
    return is_member or len(members) < limit


def _turn_away(rebalance: Rebalance, request: JoinRequest, now_ms: int) -> None:
    logger.info("group_is_full group=%s limit=%d", request.group_id, rebalance.config.max_size)
    if request.member_id in rebalance.members:
        rebalance.sessions.remove(rebalance.members[request.member_id])
    else:
        rebalance.members.remove(request.member_id)  # it may be pending
    rebalance.maybe_complete(now_ms)


def _speaks_with_us(rebalance: Rebalance, request: JoinRequest) -> bool:
    names = {name for name, _ in request.protocols}
    if rebalance.state is GroupState.EMPTY:
        return bool(request.protocol_type) and bool(names)
    return request.protocol_type == rebalance.protocol_type and rebalance.members.all_speak_one_of(names)


def _join_as_new(
    rebalance: Rebalance, new_member_id: NewMemberId, request: JoinRequest, ticket: Ticket, now_ms: int
) -> None:
    instance_id = request.group_instance_id
    member_id = new_member_id(request.client_id if instance_id is None else instance_id)
    if instance_id is not None and rebalance.members.static_member_id(instance_id) is not None:
        replace_static_member(rebalance, request, member_id, ticket, now_ms)
    elif instance_id is None and request.require_known_member_id:
        # KIP-394: otherwise a client whose answers are lost would leave a member behind with each attempt.
        rebalance.sessions.add_pending(member_id, now_ms + request.session_timeout_ms)
        rebalance.sessions.reply(ticket, JoinResult(ErrorCode.MEMBER_ID_REQUIRED, member_id))
    else:
        _add(rebalance, request, member_id, ticket, now_ms)


def _add(rebalance: Rebalance, request: JoinRequest, member_id: str, ticket: Ticket, now_ms: int) -> None:
    if not len(rebalance.members):
        rebalance.protocol_type = request.protocol_type
    rebalance.add_member(member_of_request(request, member_id), ticket, now_ms)
    rebalance.members_changed(now_ms, f"{member_id} joined ({request.reason or 'no reason given'})")


def _join_again(rebalance: Rebalance, request: JoinRequest, ticket: Ticket, now_ms: int) -> None:
    member = rebalance.members[request.member_id]
    reason = _reason_to_rebalance(rebalance, request, member)
    if reason is None:
        # The last answer was lost, or a follower joins again without a change: the generation goes on.
        leads = rebalance.members.is_leader(member.member_id)
        completing = rebalance.state is GroupState.COMPLETING_REBALANCE
        rebalance.sessions.reply(ticket, rebalance.current_result(member, with_members=leads and completing))
        return
    rebalance.members.update(member, request.protocols, request.rebalance_timeout_ms, request.session_timeout_ms)
    rebalance.sessions.await_join(member, ticket)
    rebalance.members_changed(now_ms, reason)


def _reason_to_rebalance(rebalance: Rebalance, request: JoinRequest, member: Member) -> str | None:
    """Returns why the group must rebalance, or None if nothing has changed for it.

    If the leader joins a stable group again, it wants a rebalance: it has seen something that changes the assignment,
    such as new partitions.
    """
    reason = request.reason or "no reason given"
    if rebalance.state is GroupState.PREPARING_REBALANCE:
        return f"{member.member_id} joined again ({reason})"
    if member.protocols != request.protocols:
        return f"{member.member_id} changed its metadata ({reason})"
    if rebalance.state is GroupState.STABLE and rebalance.members.is_leader(member.member_id):
        return f"the leader {member.member_id} joined again ({reason})"
    return None
