"""OAUTHBEARER: the client shows a token that an identity provider has signed (RFC 7628, KIP-255, KIP-768).

    client    n,,<1>auth=Bearer <token><1><1>
    server    nothing, or {"status":"invalid_token"}
    client    after an error: <1>, and then the exchange has failed

Unlike Apache Kafka, it never takes tokens without a signature.
"""

import re
import time
from collections.abc import Callable
from typing import Final

from .exchange import Login, LoginError, LoginPostponedError, Response
from .key_set import KeySet
from .web_token import LENGTH_MAX, ClaimRules, check_claims, read_token

LIFETIME_MS_MIN: Final = 2_000
"""Clocks differ, so a token is taken for a while after its end. A client must be able to use such a login, too."""
_OTHER_PAIRS: Final = r"(?:(?!auth=)[A-Za-z]+=[^\x00\x01]*\x01)*"
"""Such as `host` and `port`. They may come in any order, and are ignored."""
_FIRST: Final = re.compile(
    r"n,(?:a=(?P<as>[^,\x00\x01]+))?,\x01"
    rf"{_OTHER_PAIRS}auth=[Bb]earer +(?P<token>[A-Za-z0-9._~+/=-]+)\x01{_OTHER_PAIRS}\x01"
)
_MESSAGE_BYTES_MAX: Final = 2 * LENGTH_MAX
_REFUSED: Final = b'{"status":"invalid_token"}'


class OAuthBearerExchange:
    """One login."""

    def __init__(self, keys: KeySet, rules: ClaimRules, now_s: Callable[[], float] = time.time) -> None:
        self._keys = keys
        self._rules = rules
        self._now_s = now_s
        self._failure: LoginError | None = None

    async def take(self, token: bytes) -> Response:
        if self._failure is not None:
            raise self._failure
        if len(token) > _MESSAGE_BYTES_MAX:
            raise LoginError(f"a message of {len(token)} bytes")
        try:
            return Response(b"", await self._check(token))
        except LoginPostponedError:
            raise
        except LoginError as error:
            self._failure = error  # the client confirms first that it has understood
            return Response(_REFUSED, refusal=error)

    async def _check(self, message: bytes) -> Login:
        match = _FIRST.fullmatch(message.decode("utf-8", "replace"))
        if match is None:
            raise LoginError("the first message is not valid")
        token = read_token(match["token"])
        await self._keys.check(token)
        now_s = self._now_s()
        user, expires_s = check_claims(token.claims, self._rules, now_s)
        if match["as"] not in (None, user):
            raise LoginError(f"user {user!r} wants to be taken for somebody else")
        return Login(user, max(LIFETIME_MS_MIN, int((expires_s - now_s) * 1000)))
