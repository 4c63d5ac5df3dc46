"""SaslAuthenticate (key 36), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class SaslAuthenticateRequest:
    __slots__ = ()

    auth_bytes: bytes


@dataclass(slots=True)
class SaslAuthenticateResponse:
    error_code: ErrorCode
    error_message: str | None
    auth_bytes: bytes
    session_lifetime: timedelta = timedelta(milliseconds=0)  # versions 1 to 2
