"""Decides which requests a SASL connection may send before, during and after its login. Pure.

    in the state      a request                       leads to
    NEW               ApiVersions                     VERSIONS_KNOWN
    NEW               SaslHandshake                   EXCHANGE
    VERSIONS_KNOWN    SaslHandshake                   EXCHANGE
    EXCHANGE          SaslAuthenticate, or a token    EXCHANGE, LOGGED_IN or FAILED
    LOGGED_IN         SaslHandshake                   EXCHANGE, if the login has a lifetime (KIP-368)

Every other request ends the connection, except after the login, when all requests are served. The rules are those of
Kafka's `SaslServerAuthenticator`, but only the three APIs of the table are ever decoded before the login.
"""

from collections.abc import Collection, Mapping
from enum import Enum
from typing import Final

from .sasl.exchange import Login, LoginError

SASL_HANDSHAKE_KEY: Final = 17
API_VERSIONS_KEY: Final = 18
SASL_AUTHENTICATE_KEY: Final = 36

RENEWAL_INTERVAL_MS: Final = 1000
"""A client may log in again at most once in this time."""


class LoginStep(Enum):
    """What to do with a request."""

    SERVE = "serve it: the client is logged in"
    SEND_VERSIONS = "answer ApiVersions"
    BEGIN = "answer SaslHandshake"
    TAKE_TOKEN = "pass the token to the mechanism"
    REFUSE = "answer ILLEGAL_SASL_STATE, and close the connection"
    CLOSE = "close the connection: nothing else is answered before the login"
    EXPIRED = "close the connection: the login has expired"


class _State(Enum):
    NEW = "new"
    VERSIONS_KNOWN = "versions known"
    EXCHANGE = "exchange"
    LOGGED_IN = "logged in"
    FAILED = "failed"


class LoginState:
    """The login of one connection. Times are monotonic."""

    __slots__ = (
        "_begun_ms",
        "_expires_ms",
        "_lifetimes_ms",
        "_mechanism",
        "_mechanisms",
        "_state",
        "_user",
        "is_framed",
    )

    def __init__(self, mechanisms: Collection[str], lifetimes_ms: Mapping[str, int]) -> None:
        """Begins without a login.

        `lifetimes_ms` has the longest lifetime of a login by mechanism; none, or 0, means no limit.
        """
        self._mechanisms = mechanisms
        self._lifetimes_ms = lifetimes_ms
        self._state = _State.NEW
        self._mechanism = ""
        self._user: str | None = None  # of the last login
        self._begun_ms: int | None = None  # when the client last began to log in again
        self._expires_ms: int | None = None
        self.is_framed = True  # False: tokens arrive without a request around them (SaslHandshake version 0)

    @property
    def mechanism(self) -> str:
        """The mechanism of the exchange or login, or "" before."""
        return self._mechanism

    @property
    def is_logged_in(self) -> bool:
        """True between the end of one exchange and the beginning of the next, even if the login has expired."""
        return self._state is _State.LOGGED_IN

    @property
    def is_renewal(self) -> bool:
        """True if the client was logged in before the present exchange."""
        return self._user is not None

    @property
    def expects_bare_token(self) -> bool:
        """True if the next bytes are a token, not a request."""
        return self._state is _State.EXCHANGE and not self.is_framed

    def step(self, api_key: int, now_ms: int) -> LoginStep:
        """Returns what to do with a request for this API."""
        match self._state:
            case _State.LOGGED_IN:
                return self._step_after_login(api_key, now_ms)
            case _State.EXCHANGE:
                if api_key == SASL_AUTHENTICATE_KEY:
                    return LoginStep.TAKE_TOKEN
                return LoginStep.REFUSE if api_key in (API_VERSIONS_KEY, SASL_HANDSHAKE_KEY) else LoginStep.CLOSE
            case _State.NEW if api_key == API_VERSIONS_KEY:
                return LoginStep.SEND_VERSIONS
            case _State.NEW | _State.VERSIONS_KNOWN if api_key == SASL_HANDSHAKE_KEY:
                return LoginStep.BEGIN
        return LoginStep.CLOSE

    def _step_after_login(self, api_key: int, now_ms: int) -> LoginStep:
        if self._expires_ms is None:
            return LoginStep.SERVE
        if api_key == SASL_HANDSHAKE_KEY and (self._begun_ms is None or now_ms - self._begun_ms >= RENEWAL_INTERVAL_MS):
            return LoginStep.BEGIN
        return LoginStep.EXPIRED if now_ms >= self._expires_ms else LoginStep.SERVE

    def versions_sent(self) -> None:
        """Notes that the client has a valid answer to ApiVersions, and may not ask again before its login."""
        self._state = _State.VERSIONS_KNOWN

    def begin(self, mechanism: str, now_ms: int, *, is_framed: bool) -> bool:
        """Begins an exchange, and ends the login before it. False: the client may not use this mechanism."""
        allowed = (self._mechanism,) if self.is_renewal else self._mechanisms
        if mechanism not in allowed:
            self.fail()
            return False
        if self.is_renewal:
            self._begun_ms = now_ms
        self._state = _State.EXCHANGE
        self._mechanism = mechanism
        self.is_framed = is_framed
        return True

    def finish(self, login: Login, now_ms: int) -> int:
        """Completes a login whose exchange has succeeded.

        Returns for how many milliseconds the login is valid; 0 means without an end.

        :raises LoginError: the client was logged in as somebody else before
        """
        if self._user not in (None, login.user):
            raise LoginError(f"user {self._user!r} cannot become {login.user!r} on the same connection")
        limits = (login.lifetime_ms, self._lifetimes_ms.get(self._mechanism) or None)
        lifetime_ms = min((max(1, limit) for limit in limits if limit is not None), default=0)
        self._state = _State.LOGGED_IN
        self._user = login.user
        self._expires_ms = now_ms + lifetime_ms if lifetime_ms else None
        return lifetime_ms

    def fail(self) -> None:
        """Marks the login as failed, so that nothing more is served on this connection."""
        self._state = _State.FAILED
