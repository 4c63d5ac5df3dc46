"""DescribeGroups (key 15), versions 0 to 6. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeGroupsRequest:
    __slots__ = ()

    groups: tuple[str, ...]
    include_authorized_operations: bool = False  # versions 3 to 6


@dataclass(slots=True)
class DescribeGroupsResponse:
    throttle_time: timedelta  # versions 1 to 6
    groups: tuple[DescribedGroup, ...]


@dataclass(slots=True)
class DescribedGroup:
    error_code: ErrorCode
    group_id: str
    group_state: str
    protocol_type: str
    protocol_data: str
    members: tuple[DescribedGroupMember, ...]
    error_message: str | None = None  # version 6
    authorized_operations: int = -2147483648  # versions 3 to 6


@dataclass(slots=True)
class DescribedGroupMember:
    member_id: str
    client_id: str
    client_host: str
    member_metadata: bytes
    member_assignment: bytes
    group_instance_id: str | None = None  # versions 4 to 6
