"""SaslHandshake (key 17), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass

from ....proto.errors import ErrorCode


class SaslHandshakeRequest:
    __slots__ = ()

    mechanism: str


@dataclass(slots=True)
class SaslHandshakeResponse:
    error_code: ErrorCode
    mechanisms: tuple[str, ...] = ()
