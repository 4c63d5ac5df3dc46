"""SyncGroup (key 14), versions 0 to 5. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class SyncGroupRequest:
    __slots__ = ()

    group_id: str
    generation_id: int
    member_id: str
    group_instance_id: str | None = None  # versions 3 to 5
    protocol_type: str | None = None  # version 5
    protocol_name: str | None = None  # version 5
    assignments: tuple[SyncGroupRequestAssignment, ...]


class SyncGroupRequestAssignment:
    __slots__ = ()

    member_id: str
    assignment: bytes


@dataclass(slots=True)
class SyncGroupResponse:
    throttle_time: timedelta  # versions 1 to 5
    error_code: ErrorCode
    assignment: bytes
    protocol_type: str | None = None  # version 5
    protocol_name: str | None = None  # version 5
