"""Heartbeat (key 12), versions 0 to 4: keeps a member of the classic protocol alive, and tells it when to rejoin.

1    throttle time
3    group.instance.id (KIP-345)
4    flexible
"""

from ...groups import group_request
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.heartbeat import HeartbeatRequest, HeartbeatResponse


def handle(request: HeartbeatRequest, context: RequestContext) -> HeartbeatResponse:
    """Responds at once."""
    error = context.groups.heartbeat(
        group_request.HeartbeatRequest(
            group_id=request.group_id,
            generation_id=request.generation_id,
            member_id=request.member_id,
            group_instance_id=request.group_instance_id,
        )
    )
    context.note_member_errors(request.group_id, request.generation_id, [error])
    return HeartbeatResponse(throttle_time=NO_THROTTLE, error_code=error)
