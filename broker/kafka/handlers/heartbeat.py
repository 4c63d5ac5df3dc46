"""Heartbeat (key 12), versions 0 to 4: keeps a member of the classic protocol alive, and tells it when to rejoin.

1    throttle time
3    group.instance.id (KIP-345)
4    flexible
"""

from __future__ import annotations

from typing import Any

from ...groups.group_request import HeartbeatRequest
from ..context import RequestContext
from ..messages import NO_THROTTLE, get, make


def handle(request: Any, context: RequestContext) -> Any:
    """Responds at once."""
    error = context.groups.heartbeat(
        HeartbeatRequest(
            group_id=request.group_id,
            generation_id=request.generation_id,
            member_id=request.member_id,
            group_instance_id=get(request, "group_instance_id", None),
        )
    )
    context.note_member_errors(request.group_id, request.generation_id, [error])
    return make(context.schema.HeartbeatResponse, throttle_time=NO_THROTTLE, error_code=error)
