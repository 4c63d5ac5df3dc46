"""The client's side of SCRAM (RFC 5802, RFC 7677): proves that the user knows the password, without sending it.

The server proves in turn that it knows the user, so an impostor is noticed even without TLS.
"""

import base64
import hashlib
import hmac
import secrets
from typing import Final

from ...proto.errors import SaslAuthenticationFailedError

_DIGESTS: Final = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
_ITERATIONS_MIN: Final = 4096
"""As in Kafka's clients. With fewer, an impostor could quickly recover the password from the proof."""
_ITERATIONS_MAX: Final = 1_000_000
"""A server must not be able to keep a client busy for ever."""
_HEADER: Final = "n,,"


class ScramLogin:
    """One login: send `first()`, then `last(answer)`, then `check` the last answer."""

    def __init__(self, mechanism: str, user: str, password: str) -> None:
        self._digest = _DIGESTS[mechanism]
        self._password = password.encode()
        self._nonce = secrets.token_urlsafe(24)
        escaped = user.replace("=", "=3D").replace(",", "=2C")
        self._bare = f"n={escaped},r={self._nonce}"
        self._signature = b""

    def first(self) -> bytes:
        return f"{_HEADER}{self._bare}".encode()

    def last(self, response: bytes) -> bytes:
        """Returns the client's final message, given the server's first one.

        :raises SaslAuthenticationFailedError: the answer is not one of SCRAM
        """
        text = response.decode(errors="replace")
        parts = dict(part.split("=", 1) for part in text.split(",") if "=" in part)
        try:
            nonce = parts["r"]
            salt = base64.b64decode(parts["s"], validate=True)
            iterations = int(parts["i"])
        except KeyError, ValueError:
            raise SaslAuthenticationFailedError("the broker has sent an invalid answer during the login") from None
        if not nonce.startswith(self._nonce) or not _ITERATIONS_MIN <= iterations <= _ITERATIONS_MAX:
            raise SaslAuthenticationFailedError("the broker has sent an invalid answer during the login")
        salted = hashlib.pbkdf2_hmac(self._digest, self._password, salt, iterations)
        client_key = hmac.digest(salted, b"Client Key", self._digest)
        without_proof = f"c={base64.b64encode(_HEADER.encode()).decode()},r={nonce}"
        about = f"{self._bare},{text},{without_proof}".encode()
        signature = hmac.digest(hashlib.new(self._digest, client_key).digest(), about, self._digest)
        proof = bytes(ours ^ theirs for ours, theirs in zip(client_key, signature, strict=True))
        self._signature = hmac.digest(hmac.digest(salted, b"Server Key", self._digest), about, self._digest)
        return f"{without_proof},p={base64.b64encode(proof).decode()}".encode()

    def check(self, response: bytes) -> None:
        """Checks the signature in the server's final message.

        :raises SaslAuthenticationFailedError: the server does not know the user's credential.
        """
        expected = b"v=" + base64.b64encode(self._signature)
        if not self._signature or not hmac.compare_digest(response, expected):
            raise SaslAuthenticationFailedError("this is not the broker that it says it is: it does not know the user")
