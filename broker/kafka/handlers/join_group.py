"""JoinGroup (key 11), versions 0 to 9: a member joins a group of the classic protocol, and waits for the other members.

1    rebalance time-out (KIP-62); older versions use the session time-out for it
2    throttle time
4    MEMBER_ID_REQUIRED: a new member joins twice, so that a lost response leaves no dead member behind (KIP-394)
5    group.instance.id: static members (KIP-345)
6    flexible
7    protocol type in the response; a missing protocol name is null, in older versions empty (KIP-559)
8    reason (KIP-800)
9    a leader may be told to skip the assignment (KIP-814)
"""

from ...groups.group_request import JoinRequest, JoinResult
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.join_group import JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember
from .shared.fields import milliseconds
from .shared.full_coordinator import as_policy_violation

_KNOWN_MEMBER_ID_VERSION = 4
_NULL_PROTOCOL_VERSION = 7
_SKIP_ASSIGNMENT_VERSION = 9


async def handle(request: JoinGroupRequest, context: RequestContext) -> JoinGroupResponse:
    """Responds when the join phase of the rebalance is complete."""
    result = await context.groups.join(_request(request, context))
    if not result.error:
        context.lost_membership.note_join(request.group_id)
    return _response(result, context)


def _request(request: JoinGroupRequest, context: RequestContext) -> JoinRequest:
    session_timeout_ms = milliseconds(request.session_timeout)
    has_own = context.api_version >= 1
    return JoinRequest(
        group_id=request.group_id,
        member_id=request.member_id,
        group_instance_id=request.group_instance_id,
        client_id=context.client_id,
        client_host=context.client_host,
        protocol_type=request.protocol_type,
        protocols=tuple((protocol.name, bytes(protocol.metadata)) for protocol in request.protocols),
        session_timeout_ms=session_timeout_ms,
        rebalance_timeout_ms=milliseconds(request.rebalance_timeout) if has_own else session_timeout_ms,
        require_known_member_id=context.api_version >= _KNOWN_MEMBER_ID_VERSION,
        supports_skipping_assignment=context.api_version >= _SKIP_ASSIGNMENT_VERSION,
        reason=request.reason,
    )


def _response(result: JoinResult, context: RequestContext) -> JoinGroupResponse:
    nothing = None if context.api_version >= _NULL_PROTOCOL_VERSION else ""
    return JoinGroupResponse(
        throttle_time=NO_THROTTLE,
        error_code=as_policy_violation(result.error) if result.lacks_room else result.error,
        generation_id=result.generation_id,
        protocol_type=result.protocol_type,
        protocol_name=result.protocol_name or nothing,
        leader=result.leader,
        skip_assignment=result.skip_assignment,
        member_id=result.member_id,
        members=tuple(
            JoinGroupResponseMember(
                member_id=member.member_id,
                group_instance_id=member.group_instance_id,
                metadata=member.metadata,
            )
            for member in result.members
        ),
    )
