"""DeleteAcls (key 31), versions 0 to 3. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DeleteAclsRequest:
    __slots__ = ()

    filters: tuple[RequestDeleteAclsFilter, ...]


class RequestDeleteAclsFilter:
    __slots__ = ()

    resource_type_filter: int
    resource_name_filter: str | None
    pattern_type_filter: int = 3  # versions 1 to 3
    principal_filter: str | None
    host_filter: str | None
    operation: int
    permission_type: int


@dataclass(slots=True)
class DeleteAclsResponse:
    throttle_time: timedelta
    filter_results: tuple[DeleteAclsFilterResult, ...]


@dataclass(slots=True)
class DeleteAclsFilterResult:
    error_code: ErrorCode
    error_message: str | None
    matching_acls: tuple[DeleteAclsMatchingAcl, ...]


@dataclass(slots=True)
class DeleteAclsMatchingAcl:
    error_code: ErrorCode
    error_message: str | None
    resource_type: int
    resource_name: str
    principal: str
    host: str
    operation: int
    permission_type: int
    pattern_type: int = 3  # versions 1 to 3
