"""Tokens that a user gets for a login over gRPC and shows with each call, because checking a password takes too long.

A token is signed with a secret that all brokers know, and with the user's credentials. So every broker accepts it, and
it is worthless once the password has changed or the user is gone. Users of an identity provider have no credentials
here: theirs is signed with the secret alone, and ends no later than what the provider has signed. A cluster without a
secret (see `cluster_secret.py`) has no valid tokens: everybody could sign them. Pure.
"""

import base64
import binascii
import hmac
import struct
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from ...cluster.image import MetadataImage
from ...cluster.security.scram_credential import ScramMechanism
from ...proto.identifiers import GRPC_LISTENER
from .sasl.exchange import LIFETIME_MS_MAX, LoginError

_CLOCK_SKEW_MS_MAX: Final = 600_000
"""How far the clock of the broker that has issued a token may be ahead."""
_FORMAT: Final = 1
_OF_PROVIDER: Final = 2
"""The format for users of an identity provider."""
_PROVIDER_KEYS: Final = b"identity provider"
_HEAD: Final = struct.Struct(">Bq")  # format, when it expires
_SIGNATURE: Final = "sha256"
_SIGNATURE_BYTES: Final = 32
_LENGTH_MAX: Final = 8192


class TokenOwner(NamedTuple):
    """What a valid token says."""

    user: str
    expires_ms: int  # wall clock


class LoginTokens:
    """Issues and checks tokens. Times are of the wall clock, because brokers must agree on them."""

    def __init__(
        self,
        image: Callable[[], MetadataImage],
        *,
        has_provider: bool = False,
        jaas_users: Mapping[str, str] | None = None,
        listener: str = GRPC_LISTENER,
    ) -> None:
        """Prepares to issue and check tokens.

        :param has_provider: whether users of an identity provider may log in
        :param jaas_users: the passwords of the users in the listener's settings, by their names
        :param listener: the only one at which the tokens are valid, since another may trust other providers
        """
        self._purpose = f"login token at {listener}\0".encode()
        self._jaas_users = jaas_users or {}
        self._image = image
        self._has_provider = has_provider

    def issue(self, user: str, expires_ms: int, *, of_provider: bool = False) -> str:
        """Returns a token for a user who has logged in.

        :raises LoginError: the user was removed during the login, or the cluster has no secret.
        """
        keys = _PROVIDER_KEYS if of_provider else self._stored_keys(user)
        if not keys:
            raise LoginError(f"user {user!r} does not exist any more")
        if not self._image().secret:
            raise LoginError("the cluster has no secret yet to sign a token with")
        text = _HEAD.pack(_OF_PROVIDER if of_provider else _FORMAT, expires_ms) + user.encode()
        return base64.urlsafe_b64encode(self._signature(text, keys) + text).decode()

    def check(self, token: str, now_ms: int) -> TokenOwner:
        """Returns the owner of a token.

        :raises LoginError: it is not valid, or not any more.
        """
        try:
            data = base64.b64decode(token[:_LENGTH_MAX].encode(), b"-_", validate=True)
            signature = data[:_SIGNATURE_BYTES]
            text = data[_SIGNATURE_BYTES:]
            number, expires_ms = _HEAD.unpack_from(text)
            user = text[_HEAD.size :].decode()
        except binascii.Error, struct.error, ValueError:
            raise LoginError("a token that no broker has issued") from None
        if number != _FORMAT and not (number == _OF_PROVIDER and self._has_provider):
            raise LoginError("a token of another version, or of an identity provider that is not accepted here")
        # Clients are told the reason, so it is the same, after the same work, for a user that does not exist.
        keys = self._stored_keys(user) if number == _FORMAT else _PROVIDER_KEYS
        is_signed = hmac.compare_digest(signature, self._signature(text, keys))
        if not (is_signed and keys and self._image().secret):
            raise LoginError(
                "a token that no broker has issued, or from before the password has changed or the secret was replaced"
            )
        if now_ms >= expires_ms:
            raise LoginError("the login has expired")
        if expires_ms - now_ms > LIFETIME_MS_MAX + _CLOCK_SKEW_MS_MAX:
            raise LoginError("the token lasts longer than a login can; check that the brokers' clocks agree")
        return TokenOwner(user, expires_ms)

    def _stored_keys(self, user: str) -> bytes:
        """Returns the user's keys of all mechanisms, because a token must not outlive a password that has leaked."""
        credentials = self._image().scram_credentials
        keys = b"".join(
            credentials[user, mechanism].stored_key for mechanism in ScramMechanism if (user, mechanism) in credentials
        )
        return keys + self._jaas_users.get(user, "").encode()

    def _signature(self, text: bytes, stored_keys: bytes) -> bytes:
        image = self._image()
        cluster_id = image.cluster_id or ""
        key = hmac.digest(image.secret, cluster_id.encode() + self._purpose + stored_keys, _SIGNATURE)
        return hmac.digest(key, text, _SIGNATURE)
