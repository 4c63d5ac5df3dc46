"""DeleteGroups (key 42), versions 0 to 3. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DeleteGroupsRequest:
    __slots__ = ()

    groups_names: tuple[str, ...]


@dataclass(slots=True)
class DeleteGroupsResponse:
    throttle_time: timedelta
    results: tuple[DeletableGroupResult, ...]


@dataclass(slots=True)
class DeletableGroupResult:
    group_id: str
    error_code: ErrorCode
    error_message: str | None = None  # version 3
