"""SyncGroup (key 14), versions 0 to 5: the leader sends the assignment, and each member gets its part.

1    throttle time
3    group.instance.id (KIP-345)
4    flexible
5    protocol type and name, required in the request and part of the answer (KIP-559)
"""

from ....proto.errors import ErrorCode
from ...groups.group_request import SyncRequest, SyncResult
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.sync_group import SyncGroupRequest, SyncGroupResponse
from .shared.full_coordinator import as_policy_violation

_PROTOCOL_VERSION = 5


async def handle(request: SyncGroupRequest, context: RequestContext) -> SyncGroupResponse:
    """Responds when the leader's assignment is committed."""
    protocol_type = request.protocol_type
    protocol_name = request.protocol_name
    if context.api_version >= _PROTOCOL_VERSION and (protocol_type is None or protocol_name is None):
        return _response(SyncResult(ErrorCode.INCONSISTENT_GROUP_PROTOCOL))
    result = await context.groups.sync(
        SyncRequest(
            group_id=request.group_id,
            generation_id=request.generation_id,
            member_id=request.member_id,
            group_instance_id=request.group_instance_id,
            protocol_type=protocol_type,
            protocol_name=protocol_name,
            assignments={assignment.member_id: bytes(assignment.assignment) for assignment in request.assignments},
        )
    )
    context.note_member_errors(request.group_id, request.generation_id, [result.error])
    return _response(result)


def _response(result: SyncResult) -> SyncGroupResponse:
    return SyncGroupResponse(
        throttle_time=NO_THROTTLE,
        error_code=as_policy_violation(result.error),
        protocol_type=result.protocol_type,
        protocol_name=result.protocol_name,
        assignment=result.assignment,
    )
