"""CreateAcls (key 30), versions 0 to 3. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class CreateAclsRequest:
    __slots__ = ()

    creations: tuple[RequestAclCreation, ...]


class RequestAclCreation:
    __slots__ = ()

    resource_type: int
    resource_name: str
    resource_pattern_type: int = 3  # versions 1 to 3
    principal: str
    host: str
    operation: int
    permission_type: int


@dataclass(slots=True)
class CreateAclsResponse:
    throttle_time: timedelta
    results: tuple[AclCreationResult, ...]


@dataclass(slots=True)
class AclCreationResult:
    error_code: ErrorCode
    error_message: str | None
