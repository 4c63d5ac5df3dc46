"""LeaveGroup (key 13), versions 0 to 5: members leave a group, or an administrator removes them.

1    throttle time
3    several members, each named by member id, group.instance.id or both; an error for each (KIP-345)
4    flexible
5    reason (KIP-800)
"""

from ....proto.errors import ErrorCode
from ...groups.group_request import LeaveRequest, LeaveResult, LeavingMember
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberResponse

_MANY_MEMBERS_VERSION = 3


async def handle(request: LeaveGroupRequest, context: RequestContext) -> LeaveGroupResponse:
    """Responds when the members are removed."""
    if context.api_version >= _MANY_MEMBERS_VERSION:
        members = tuple(
            LeavingMember(member.member_id, member.group_instance_id, member.reason) for member in request.members
        )
    else:
        members = (LeavingMember(request.member_id, None),)
    return _response(await context.groups.leave(LeaveRequest(request.group_id, members)), context)


def _response(result: LeaveResult, context: RequestContext) -> LeaveGroupResponse:
    if context.api_version < _MANY_MEMBERS_VERSION:
        errors = [result.error, *(error for _, error in result.members)]
        first = next((error for error in errors if error is not ErrorCode.NONE), ErrorCode.NONE)
        return LeaveGroupResponse(throttle_time=NO_THROTTLE, error_code=first, members=())
    return LeaveGroupResponse(
        throttle_time=NO_THROTTLE,
        error_code=result.error,
        members=tuple(
            MemberResponse(member_id=member.member_id, group_instance_id=member.group_instance_id, error_code=error)
            for member, error in result.members
        ),
    )
