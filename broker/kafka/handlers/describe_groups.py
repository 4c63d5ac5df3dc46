"""DescribeGroups (key 15), versions 0 to 6: state, protocol and members of groups of the classic protocol.

1    throttle time
3    authorized operations (KIP-430)
4    group.instance.id of members (KIP-345)
5    flexible
6    error message; a missing group gets GROUP_ID_NOT_FOUND, and in older versions the state Dead (KIP-1043)
"""

from typing import Final

from ....cluster.security.acls import ResourceType
from ....proto.errors import ErrorCode
from ...groups import group_request
from ...groups.group_request import GroupState
from ..context import RequestContext
from ..typed.describe_groups import DescribedGroup, DescribedGroupMember, DescribeGroupsRequest
from .shared.authorized_operations import NOT_ASKED, operations_of
from .shared.groups_response import encode_each

_THROTTLE_VERSION: Final = 1
_FLEXIBLE: Final = 5
_NOT_FOUND_VERSION: Final = 6


async def handle(request: DescribeGroupsRequest, context: RequestContext) -> bytes:
    """Describes the groups in the order of the request. A group that is named twice is described once."""
    groups = await context.groups.describe_groups(tuple(dict.fromkeys(request.groups)))
    asked = request.include_authorized_operations
    return await encode_each(
        groups,
        lambda group: _group(group, asked, context),
        version=context.api_version,
        flexible=context.api_version >= _FLEXIBLE,
        has_throttle_time=context.api_version >= _THROTTLE_VERSION,
    )


def _group(group: group_request.DescribedGroup, asked: bool, context: RequestContext) -> DescribedGroup:
    error, message = _error(group, context.api_version)
    state = "" if error not in (ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND) else group.state.value
    may_tell = asked and error is ErrorCode.NONE
    return DescribedGroup(
        error_code=error,
        error_message=message,
        group_id=group.group_id,
        group_state=state,
        protocol_type=group.protocol_type,
        protocol_data=group.protocol_name,
        members=tuple(
            DescribedGroupMember(
                member_id=member.member_id,
                group_instance_id=member.group_instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                member_metadata=member.metadata,
                member_assignment=member.assignment,
            )
            for member in group.members
        ),
        authorized_operations=operations_of(context.permissions, ResourceType.GROUP, group.group_id)
        if may_tell
        else NOT_ASKED,
    )


def _error(group: group_request.DescribedGroup, version: int) -> tuple[ErrorCode, str | None]:
    """Returns the error and its message. The error of a missing group depends on the version."""
    absent = group.error is ErrorCode.GROUP_ID_NOT_FOUND
    absent = absent or (group.error is ErrorCode.NONE and group.state is GroupState.DEAD)
    if absent and version < _NOT_FOUND_VERSION:
        return ErrorCode.NONE, None
    if absent:
        return ErrorCode.GROUP_ID_NOT_FOUND, group.message or f"Group {group.group_id} not found."
    return group.error, group.message or group.error.message or None
