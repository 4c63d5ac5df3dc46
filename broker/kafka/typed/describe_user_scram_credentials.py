"""DescribeUserScramCredentials (key 50), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeUserScramCredentialsRequest:
    __slots__ = ()

    users: tuple[RequestUserName, ...] | None


class RequestUserName:
    __slots__ = ()

    name: str


@dataclass(slots=True)
class DescribeUserScramCredentialsResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
    results: tuple[DescribeUserScramCredentialsResult, ...]


@dataclass(slots=True)
class DescribeUserScramCredentialsResult:
    user: str
    error_code: ErrorCode
    error_message: str | None
    credential_infos: tuple[CredentialInfo, ...]


@dataclass(slots=True)
class CredentialInfo:
    mechanism: int
    iterations: int
