"""SCRAM-SHA-256 and SCRAM-SHA-512: the password is never sent (RFC 5802, RFC 7677, KIP-84).

    client    n,,n=ann,r=<nonce>
    server    r=<nonce><more>,s=<salt>,i=<iterations>
    client    c=biws,r=<nonce><more>,p=<proof>
    server    v=<signature>

A user that does not exist gets a salt, too, and fails at the end like a wrong password.
"""

import base64
import binascii
import hashlib
import hmac
import re
import secrets
from collections.abc import Callable
from typing import Final

from ....cluster.security.scram_credential import ScramCredential, ScramMechanism
from .credentials import Credentials
from .exchange import Login, LoginError, LoginPostponedError, Response

_NAME: Final = r"(?:[^=,\x00]|=2C|=3D)+"
_NONCE: Final = r"[\x21-\x2B\x2D-\x7E]+"
_BASE64: Final = r"[A-Za-z0-9+/=]+"
_FIRST: Final = re.compile(
    rf"(?P<header>n,(?:a=(?P<as>{_NAME}))?,)(?P<bare>n=(?P<user>{_NAME}),r=(?P<nonce>{_NONCE})(?P<more>,.*)?)"
)
_FINAL: Final = re.compile(
    rf"(?P<without>c=(?P<header>{_BASE64}),r=(?P<nonce>{_NONCE})(?:,[^,]+)*),p=(?P<proof>{_BASE64})"
)
_TOKEN_BYTES_MAX: Final = 4096


def _new_nonce() -> str:
    return secrets.token_urlsafe(24)


class ScramExchange:
    """One login."""

    def __init__(
        self, credentials: Credentials, mechanism: ScramMechanism, new_nonce: Callable[[], str] = _new_nonce
    ) -> None:
        self._credentials = credentials
        self._mechanism = mechanism
        self._new_nonce = new_nonce
        self._begun: tuple[ScramCredential, str, str, str] | None = None  # with header, nonce, messages so far

    def take(self, token: bytes) -> Response:
        if len(token) > _TOKEN_BYTES_MAX:
            raise LoginError(f"a token of {len(token)} bytes")
        try:
            text = token.decode()
        except UnicodeDecodeError as error:
            raise LoginError("a token that is no text") from error
        return self._first(text) if self._begun is None else self._last(text, *self._begun)

    def _first(self, text: str) -> Response:
        match = _FIRST.fullmatch(text)
        if match is None:
            raise LoginError("the first message is not valid")
        if "tokenauth=true" in (match["more"] or ""):
            raise LoginError("delegation tokens are not supported")
        user = _plain_name(match["user"])
        if match["as"] is not None and _plain_name(match["as"]) != user:
            raise LoginError(f"user {user!r} wants to be taken for somebody else")
        credential = self._known(user)
        nonce = match["nonce"] + self._new_nonce()
        response = f"r={nonce},s={base64.b64encode(credential.salt).decode()},i={credential.iterations}"
        self._begun = credential, match["header"], nonce, f"{match['bare']},{response}"
        return Response(response.encode())

    def _last(self, text: str, credential: ScramCredential, header: str, nonce: str, messages: str) -> Response:
        match = _FINAL.fullmatch(text)
        if match is None:
            raise LoginError("the last message is not valid")
        # Without this, an old proof could be sent again (CVE-2024-56128). librdkafka before 2.6.1 puts its own part in
        # front once more. So only the end counts, as in Apache Kafka: it has the fresh part of this server.
        # client case: scram-nonce
        if not match["nonce"].endswith(nonce):
            raise LoginError("the last message has another nonce than the first")
        if match["header"] != base64.b64encode(header.encode()).decode():
            raise LoginError("the last message has another header than the first")
        user = credential.user
        about = f"{messages},{match['without']}".encode()
        digest = self._mechanism.digest
        try:
            proof = base64.b64decode(match["proof"], validate=True)
        except binascii.Error as error:
            raise LoginError("the proof is not valid Base64") from error
        signature = hmac.digest(credential.stored_key, about, digest)
        if len(proof) != len(signature):
            raise LoginError("the proof has the wrong length")
        client_key = (int.from_bytes(signature) ^ int.from_bytes(proof)).to_bytes(len(proof))
        is_right = hmac.compare_digest(hashlib.new(digest, client_key).digest(), credential.stored_key)
        if not is_right or self._credentials.find(user, self._mechanism) is None:
            raise LoginError(f"wrong password for user {user!r}, or no such user")
        if self._known(user) != credential:  # the password may be the same, with another salt
            raise LoginPostponedError(f"the password of user {user!r} has just changed")
        response = base64.b64encode(hmac.digest(credential.server_key, about, digest)).decode()
        return Response(f"v={response}".encode(), Login(user, credential=credential))

    def _known(self, user: str) -> ScramCredential:
        credential = self._credentials.find(user, self._mechanism)
        return credential or self._credentials.pretended(user, self._mechanism)


def _plain_name(name: str) -> str:
    return name.replace("=2C", ",").replace("=3D", "=")
