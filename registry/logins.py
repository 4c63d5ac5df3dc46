"""Finds out who sends a request: by Basic, a bearer token or a certificate. The brokers or a password file
decide, and this module caches their answers.

Only different guesses count as failed logins. So an application that repeats an old password does not lock out others
at its address. The rate limit comes before the cache, which would otherwise tell a guesser which guess is right.
"""

import asyncio
import base64
import hmac
import logging
import secrets
import time
from collections.abc import Callable
from typing import Final

from cachetools import TLRUCache

from ..base.background import start_awaited
from ..base.login_rate_limit import WINDOW_S, Attempt, LoginRateLimit
from ..base.shielding import shielded
from ..node.process.bounded_log import BoundedLog
from ..proto.access_control import ANONYMOUS
from ..proto.errors import KafkaError
from .brokers import Brokers, Caller, Credentials, LoginRefusedError
from .errors import Code, RegistryError
from .password_file import PasswordFile

logger = logging.getLogger(__name__)

REFUSAL_S_MAX: Final = 1.0
"""How long a refusal is cached. It is short, so that a login that an operator has just allowed soon works."""
_LOGINS_MAX: Final = 10_000
_CHECKS_AT_ONCE_MAX: Final = 8
"""Fewer than the failures that the rate limit allows, because it counts checks that are under way."""
_HEADER_LENGTH_MAX: Final = 16 * 1024
_USER_LENGTH_MAX: Final = 255
_HOW: Final = "Log in as a user of the cluster: with Basic authentication, a bearer token or a client certificate"


class Logins:
    """Lives on one event loop. It keeps no passwords or tokens, only keyed hashes of them."""

    def __init__(
        self,
        brokers: Brokers,
        cache_s: float,
        monotonic_s: Callable[[], float] = time.monotonic,
        *,
        users: PasswordFile | None = None,
    ) -> None:
        """Starts with an empty cache of logins. With `users`, only they can log in."""
        self.failures = 0
        self.users: Final = users
        self._brokers = brokers
        self._cache_s = cache_s
        self._now_s = monotonic_s
        self._key = secrets.token_bytes(32)
        # The caller, or the reason for the refusal, and when the entry expires.
        self._outcomes = TLRUCache[bytes, tuple[Caller | str, float]](_LOGINS_MAX, lambda _, v, __: v[1], monotonic_s)
        # When the rate limit forgets each wrong login that it has counted.
        self._counted = TLRUCache[bytes, float](_LOGINS_MAX, lambda _, until_s, __: until_s, monotonic_s)
        self._under_way: dict[bytes, asyncio.Task[Caller | str]] = {}
        self._places = asyncio.Semaphore(_CHECKS_AT_ONCE_MAX)
        self._rate_limit = LoginRateLimit()
        self._log = BoundedLog(logger)

    async def caller(self, authorization: str | None, certificate: bytes | None, host: str) -> Caller:
        """Returns the caller. The header takes precedence over the certificate.

        :raises RegistryError: the client is not let in
        """
        if authorization is None and certificate is None:
            if self.users is not None:
                raise RegistryError(Code.UNAUTHORIZED, "Log in with Basic authentication")
            if self._brokers.needs_login:
                raise RegistryError(Code.UNAUTHORIZED, _HOW)
            return Caller(ANONYMOUS, host)
        credentials = Credentials(certificate=certificate or b"") if authorization is None else _parse(authorization)
        shown = (host, credentials.user, credentials.password, credentials.bearer, credentials.certificate)
        digest = hmac.digest(self._key, repr(shown).encode(), "sha256")
        # Tokens and certificates have no user before they are checked, so only the limit of the address applies.
        attempt = Attempt(self._now_s(), credentials.user[:_USER_LENGTH_MAX] or digest.hex(), host, hash(digest))
        if self._rate_limit.must_wait(attempt):
            raise _too_many()
        cached = self._outcomes.get(digest)
        outcome = cached[0] if cached else await self._check_once(digest, credentials, attempt)
        if isinstance(outcome, str):
            raise RegistryError(Code.UNAUTHORIZED, outcome)
        if self.users is not None and credentials.user not in self.users.with_role:
            raise RegistryError(Code.FORBIDDEN, "This user has none of the roles in authentication.roles")
        return outcome

    async def _check_once(self, digest: bytes, credentials: Credentials, attempt: Attempt) -> Caller | str:
        """Requests with the same credentials share one check."""
        task = self._under_way.get(digest)
        if task is None:
            task = self._under_way[digest] = start_awaited(self._check(digest, credentials, attempt))
            task.add_done_callback(lambda _: self._under_way.pop(digest))
        return await shielded(task)

    async def _check(self, digest: bytes, credentials: Credentials, attempt: Attempt) -> Caller | str:
        async with self._places:
            attempt = attempt._replace(time_s=self._now_s())
            is_new = digest not in self._counted
            if is_new and not self._rate_limit.admit(attempt):
                raise _too_many()
            delay_s = self._rate_limit.delay_s(attempt)
            outcome: Caller | str
            try:
                outcome = Caller(await self._principal_of(credentials), attempt.address)
            except LoginRefusedError as error:
                outcome = str(error)
            except KafkaError as error:
                self._rate_limit.withdraw(attempt)
                self._log.warning("registry_login_not_checked error=%s", error)
                raise RegistryError(Code.UNAVAILABLE, "The cluster cannot check the login now; try again") from None
        await asyncio.sleep(delay_s)  # without a place, so that other users do not wait
        if isinstance(outcome, str):
            self._note_failure(digest, credentials, attempt, outcome, is_new=is_new)
        else:
            self._rate_limit.succeeded(attempt)
            self._counted.pop(digest, None)
            self._outcomes[digest] = outcome, attempt.time_s + self._cache_s
        return outcome

    async def _principal_of(self, credentials: Credentials) -> str:
        if self.users is None:
            return await self._brokers.principal_of(credentials)
        if not self.users.accepts(credentials.user, credentials.password):
            raise LoginRefusedError("The user or the password is wrong")
        return f"User:{credentials.user}"

    def _note_failure(self, digest: bytes, credentials: Credentials, attempt: Attempt, why: str, is_new: bool) -> None:
        self._rate_limit.failed(attempt)
        self.failures += 1
        self._outcomes[digest] = why, attempt.time_s + min(self._cache_s, REFUSAL_S_MAX)
        if is_new:
            self._counted[digest] = attempt.time_s + WINDOW_S
        user = credentials.user[:_USER_LENGTH_MAX]
        self._log.warning("registry_login_failed user=%r address=%s reason=%s", user, attempt.address, why)


def _too_many() -> RegistryError:
    return RegistryError(Code.TOO_MANY_LOGINS, "Too many logins have failed. Try again in a minute")


def _parse(authorization: str) -> Credentials:
    """Returns the credentials in an Authorization header.

    :raises RegistryError: it is neither Basic (RFC 7617) nor Bearer (RFC 6750)
    """
    scheme, _, value = authorization.strip().partition(" ")
    if value and len(value) <= _HEADER_LENGTH_MAX:
        if scheme.lower() == "bearer":
            return Credentials(bearer=value.strip())
        try:
            user, _, password = base64.b64decode(value.strip(), validate=True).decode().partition(":")
        except ValueError:
            user = password = ""
        if scheme.lower() == "basic" and user and password:
            return Credentials(user, password)
    raise RegistryError(Code.UNAUTHORIZED, f"The Authorization header is not valid. {_HOW}")
