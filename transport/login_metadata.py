"""Encodes a client's login message, which travels in the metadata of the call `Login` and not in its request.

gRPC has one limit for the requests of all calls, and takes a request into memory before anybody can look at it. So
attackers could fill a broker's memory with large requests, or keep it waiting for one. Metadata has a small limit of
its own, and is complete when the call begins.
"""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple, Self

METADATA_BYTES_MAX: Final = 32 * 1024
"""The limit for one call. Tokens of identity providers have some kilobytes."""
_MECHANISM: Final = "klamm-sasl-mechanism"
_AUTH_BYTES: Final = "klamm-sasl-bin"
_EXCHANGE_ID: Final = "klamm-sasl-exchange"

type Metadata = tuple[tuple[str, str | bytes], ...]

STREAM_ACCEPTED: Final = "klamm-accepted"
"""In the first metadata that a broker sends on a produce stream, if it has accepted the login."""
_BEARER: Final = "Bearer "


class LoginMessage(NamedTuple):
    """One message of a SASL exchange."""

    mechanism: str
    auth_bytes: bytes
    exchange_id: str = ""  # from the broker's last response; empty in the first message

    def metadata(self) -> Metadata:
        return (_MECHANISM, self.mechanism), (_AUTH_BYTES, self.auth_bytes), (_EXCHANGE_ID, self.exchange_id)

    @classmethod
    def read(cls, metadata: Iterable[tuple[str, str | bytes]]) -> Self:
        """Reads a login from the metadata of a call. Missing fields are empty."""
        values = dict(metadata)
        auth_bytes = values.get(_AUTH_BYTES)
        return cls(
            str(values.get(_MECHANISM, "")),
            auth_bytes if isinstance(auth_bytes, bytes) else b"",
            str(values.get(_EXCHANGE_ID, "")),
        )


def bearer_token(metadata: Iterable[Any] | None) -> str | None:
    """Returns the token in the metadata of a call, if it has one."""
    for key, value in metadata or ():
        if key == "authorization" and isinstance(value, str) and value.startswith(_BEARER):
            return value.removeprefix(_BEARER)
    return None
