"""AlterUserScramCredentials (key 51), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class AlterUserScramCredentialsRequest:
    __slots__ = ()

    deletions: tuple[RequestScramCredentialDeletion, ...]
    upsertions: tuple[RequestScramCredentialUpsertion, ...]


class RequestScramCredentialUpsertion:
    __slots__ = ()

    name: str
    mechanism: int
    iterations: int
    salt: bytes
    salted_password: bytes


class RequestScramCredentialDeletion:
    __slots__ = ()

    name: str
    mechanism: int


@dataclass(slots=True)
class AlterUserScramCredentialsResponse:
    throttle_time: timedelta
    results: tuple[AlterUserScramCredentialsResult, ...]


@dataclass(slots=True)
class AlterUserScramCredentialsResult:
    user: str
    error_code: ErrorCode
    error_message: str | None
