"""Heartbeat (key 12), versions 0 to 4. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class HeartbeatRequest:
    __slots__ = ()

    group_id: str
    generation_id: int
    member_id: str
    group_instance_id: str | None = None  # versions 3 to 4


@dataclass(slots=True)
class HeartbeatResponse:
    throttle_time: timedelta  # versions 1 to 4
    error_code: ErrorCode
