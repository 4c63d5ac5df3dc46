"""JoinGroup (key 11), versions 0 to 9. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class JoinGroupRequest:
    __slots__ = ()

    group_id: str
    session_timeout: timedelta
    rebalance_timeout: timedelta = timedelta(milliseconds=-1)  # versions 1 to 9
    member_id: str
    group_instance_id: str | None = None  # versions 5 to 9
    protocol_type: str
    protocols: tuple[JoinGroupRequestProtocol, ...]
    reason: str | None = None  # versions 8 to 9


class JoinGroupRequestProtocol:
    __slots__ = ()

    name: str
    metadata: bytes


@dataclass(slots=True)
class JoinGroupResponse:
    throttle_time: timedelta  # versions 2 to 9
    error_code: ErrorCode
    protocol_name: str | None
    leader: str
    member_id: str
    members: tuple[JoinGroupResponseMember, ...]
    generation_id: int = -1
    protocol_type: str | None = None  # versions 7 to 9
    skip_assignment: bool = False  # version 9


@dataclass(slots=True)
class JoinGroupResponseMember:
    member_id: str
    metadata: bytes
    group_instance_id: str | None = None  # versions 5 to 9
