"""DescribeAcls (key 29), versions 0 to 3. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeAclsRequest:
    __slots__ = ()

    resource_type_filter: int
    resource_name_filter: str | None
    pattern_type_filter: int = 3  # versions 1 to 3
    principal_filter: str | None
    host_filter: str | None
    operation: int
    permission_type: int


@dataclass(slots=True)
class DescribeAclsResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
    resources: tuple[DescribeAclsResource, ...]


@dataclass(slots=True)
class DescribeAclsResource:
    resource_type: int
    resource_name: str
    acls: tuple[AclDescription, ...]
    pattern_type: int = 3  # versions 1 to 3


@dataclass(slots=True)
class AclDescription:
    principal: str
    host: str
    operation: int
    permission_type: int
