"""ListGroups (key 16), versions 0 to 5. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class ListGroupsRequest:
    __slots__ = ()

    states_filter: tuple[str, ...] = ()  # versions 4 to 5
    types_filter: tuple[str, ...] = ()  # version 5


@dataclass(slots=True)
class ListGroupsResponse:
    throttle_time: timedelta  # versions 1 to 5
    error_code: ErrorCode
    groups: tuple[ListedGroup, ...]


@dataclass(slots=True)
class ListedGroup:
    group_id: str
    protocol_type: str
    group_state: str  # versions 4 to 5
    group_type: str  # version 5
