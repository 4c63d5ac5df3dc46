"""CreateDelegationToken (key 38), versions 0 to 3. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from ....proto.errors import ErrorCode


class CreateDelegationTokenRequest:
    __slots__ = ()

    owner_principal_type: str | None = None  # version 3
    owner_principal_name: str | None = None  # version 3
    renewers: tuple[RequestCreatableRenewers, ...]
    max_lifetime: timedelta


class RequestCreatableRenewers:
    __slots__ = ()

    principal_type: str
    principal_name: str


@dataclass(slots=True)
class CreateDelegationTokenResponse:
    error_code: ErrorCode
    principal_type: str
    principal_name: str
    token_requester_principal_type: str  # version 3
    token_requester_principal_name: str  # version 3
    issue_timestamp: datetime
    expiry_timestamp: datetime
    max_timestamp: datetime
    token_id: str
    hmac: bytes
    throttle_time: timedelta
