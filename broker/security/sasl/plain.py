"""PLAIN: the client sends user and password (RFC 4616), so the connection should be encrypted.

The password is checked against the user's SCRAM credential. So no broker keeps a password, and there is one place where
users are. A listener that has users in JAAS checks those instead, as Apache Kafka does.
"""

import asyncio
import hashlib
import hmac
from collections.abc import Mapping
from typing import Final

from ....cluster.security.scram_credential import ScramCredential, ScramMechanism
from .credentials import Credentials
from .exchange import Login, LoginError, LoginPostponedError, Response

_TOKEN_BYTES_MAX: Final = 4096
CHECKS_MAX: Final = 4
"""Passwords that are checked at the same time, each in a thread for some milliseconds."""
WAITING_MAX: Final = 1000
"""Further logins are refused, so that those who wait are served before they give up."""


class PasswordChecker:
    """Checks passwords away from the event loop. One for each broker."""

    def __init__(self) -> None:
        self._turn = asyncio.Semaphore(CHECKS_MAX)
        self._waiting = 0

    async def is_right(self, credential: ScramCredential, password: str) -> bool:
        """Returns True if the password is right.

        :raises LoginPostponedError: too many logins wait already
        """
        if self._waiting >= WAITING_MAX:
            raise LoginPostponedError(f"{WAITING_MAX} logins wait already")
        self._waiting += 1
        try:
            async with self._turn:
                derived = await asyncio.to_thread(
                    ScramCredential.of_password,
                    credential.user,
                    credential.mechanism,
                    password,
                    credential.salt,
                    credential.iterations,
                )
        finally:
            self._waiting -= 1
        return hmac.compare_digest(derived.stored_key, credential.stored_key)


class PlainExchange:
    """One login, in one step."""

    def __init__(self, credentials: Credentials, checker: PasswordChecker) -> None:
        self._credentials = credentials
        self._checker = checker

    async def take(self, token: bytes) -> Response:
        user, password = _user_and_password(token)
        known = self._credentials.strongest(user)
        credential = known or self._credentials.pretended(user, ScramMechanism.SCRAM_SHA_512)
        is_right = await self._checker.is_right(credential, password)  # takes as long for a user that does not exist
        if known is None or not is_right:
            raise LoginError(f"wrong password for user {user!r}, or no such user")
        if self._credentials.strongest(user) != known:
            raise LoginPostponedError(f"the password of user {user!r} has just changed")
        return Response(b"", Login(user, credential=known))


class JaasPlainExchange:
    """One login of a user whose password is in the listener's settings."""

    def __init__(self, passwords: Mapping[str, str]) -> None:
        self._passwords = passwords

    def take(self, token: bytes) -> Response:
        user, password = _user_and_password(token)
        # By their digests, so that the time does not tell the length. No client can give the empty password.
        given, right = (
            hashlib.sha256(secret.encode()).digest() for secret in (password, self._passwords.get(user, ""))
        )
        if not hmac.compare_digest(given, right):
            raise LoginError(f"wrong password for user {user!r}, or no such user in sasl.jaas.config")
        return Response(b"", Login(user, credential=self._passwords[user]))


def _user_and_password(token: bytes) -> tuple[str, str]:
    """Parses the user and the password. Neither is empty.

    :raises LoginError: the token has another form
    """
    if len(token) > _TOKEN_BYTES_MAX:
        raise LoginError(f"a token of {len(token)} bytes")
    try:
        parts = token.decode().split("\0")
    except UnicodeDecodeError as error:
        raise LoginError("a token that is no text") from error
    if len(parts) != 3 or not parts[1] or not parts[2]:
        raise LoginError("the token must have three parts, with a user and a password")
    wanted, user, password = parts
    if wanted not in ("", user):  # CVE-2017-12610
        raise LoginError(f"user {user!r} wants to be taken for somebody else")
    return user, password
