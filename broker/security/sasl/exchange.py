"""The interface of all SASL mechanisms: they exchange tokens with the client until it has logged in."""

from collections.abc import Awaitable
from dataclasses import dataclass, field
from typing import Final, Protocol

from ....cluster.security.scram_credential import ScramCredential

LIFETIME_MS_MAX: Final = 3_600_000
"""The longest time for which a login over gRPC is valid."""


class LoginError(Exception):
    """The client is not who it says.

    The text is for the broker's log. Clients are told no cause: it would help those who guess names and passwords.
    """


class LoginPostponedError(LoginError):
    """The server cannot tell now. The client must not hear that its credentials are wrong: it would give up."""


@dataclass(frozen=True, slots=True)
class Login:
    """The result of a successful login."""

    user: str
    lifetime_ms: int | None = None  # how long the proof is valid; None: without an end
    credential: ScramCredential | str | None = field(default=None, repr=False, compare=False)
    """What the proof was checked against: a stored credential, or a password in JAAS. None for a provider's token."""


@dataclass(frozen=True, slots=True)
class Response:
    """The server's next token. With `login` the exchange is complete.

    With `refusal` the login has failed, and the token says so in the words of the mechanism. A client that takes error
    codes can be told by one of those instead.
    """

    token: bytes
    login: Login | None = None
    refusal: LoginError | None = None


class Exchange(Protocol):
    """One login by one mechanism."""

    def take(self, token: bytes) -> Response | Awaitable[Response]:
        """Reads the client's next token. Only mechanisms that must wait for something return an awaitable.

        :raises LoginError: the exchange has failed
        """
