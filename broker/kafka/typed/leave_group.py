"""LeaveGroup (key 13), versions 0 to 5. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class LeaveGroupRequest:
    __slots__ = ()

    group_id: str
    members: tuple[RequestMemberIdentity, ...] = ()  # versions 3 to 5
    member_id: str = ""  # versions 0 to 2


class RequestMemberIdentity:
    __slots__ = ()

    member_id: str
    group_instance_id: str | None
    reason: str | None = None  # version 5


@dataclass(slots=True)
class LeaveGroupResponse:
    throttle_time: timedelta  # versions 1 to 5
    error_code: ErrorCode
    members: tuple[MemberResponse, ...]  # versions 3 to 5


@dataclass(slots=True)
class MemberResponse:
    member_id: str
    group_instance_id: str | None
    error_code: ErrorCode
