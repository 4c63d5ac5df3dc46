"""DescribeDelegationToken (key 41), versions 0 to 3. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeDelegationTokenRequest:
    __slots__ = ()

    owners: tuple[RequestDescribeDelegationTokenOwner, ...] | None


class RequestDescribeDelegationTokenOwner:
    __slots__ = ()

    principal_type: str
    principal_name: str


@dataclass(slots=True)
class DescribeDelegationTokenResponse:
    error_code: ErrorCode
    tokens: tuple[DescribedDelegationToken, ...]
    throttle_time: timedelta


@dataclass(slots=True)
class DescribedDelegationToken:
    principal_type: str
    principal_name: str
    token_requester_principal_type: str  # version 3
    token_requester_principal_name: str  # version 3
    issue_timestamp: int
    expiry_timestamp: int
    max_timestamp: int
    token_id: str
    hmac: bytes
    renewers: tuple[DescribedDelegationTokenRenewer, ...]


@dataclass(slots=True)
class DescribedDelegationTokenRenewer:
    principal_type: str
    principal_name: str
