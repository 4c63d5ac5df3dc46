"""Authenticates the clients of the gRPC listener: by a token, by a certificate, or as anonymous.

A user logs in once with the call `Login`, and gets a token for all others, for which `login_guard.py` asks. Without
security settings, nothing is asked.
"""

import asyncio
import logging
import math
import secrets
from collections import Counter, OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

import grpc
import grpc.aio

from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...cluster.security.acls import normal_host
from ...node.process.bounded_log import BoundedLog
from ...proto import broker_pb2
from ...proto.errors import ErrorCode
from ...proto.identifiers import GRPC_LISTENER
from ...transport.ended_calls import end_call, on_call_end
from ...transport.login_metadata import LoginMessage, bearer_token
from ..listeners import ListenerSecurity
from ..security.identity import ClientIdentity, identify
from ..security.login_counts import LoginCounts
from ..security.sasl.config import OAUTHBEARER, SaslConfig
from ..security.sasl.exchange import LIFETIME_MS_MAX, Exchange, LoginError, LoginPostponedError, Response
from .errors import Context, abort
from .peer import client_host

if TYPE_CHECKING:
    from ...transport.tls.certificates import Certificates
    from ..security.cluster_secret import Submit
    from ..security.sasl.key_set import KeySet

logger = logging.getLogger(__name__)

LOGINS_MAX: Final = 500
"""Calls of `Login` that may be under way at the same time."""
LOGINS_PER_HOST_MAX: Final = 100
"""How many of them may come from one address, so that nobody can keep all others out."""
LOGINS_PER_HOST_MIN: Final = 10
"""An address may have this many even beyond `LOGINS_MAX`, so that guesses from a few addresses lock nobody out."""
EXCHANGES_MAX: Final = 4_000
"""Logins that wait for the client's next message, each with up to 8 KiB. Beyond that, the oldest are forgotten."""
LOGIN_SECONDS_MAX: Final = 10.0


class _Begun(NamedTuple):
    """A login that waits for the client's next message."""

    mechanism: str
    exchange: Exchange
    ends_s: float  # by the event loop's clock


class GrpcLogins:
    """For one gRPC listener of a broker."""

    def __init__(
        self,
        security: ListenerSecurity,
        image: Callable[[], MetadataImage],
        clock: Clock,
        submit: Submit,
        on_login: Callable[[str], None] = lambda _: None,
        seconds_max: float = LOGIN_SECONDS_MAX,
        listener: str = GRPC_LISTENER,
        counts: LoginCounts | None = None,
    ) -> None:
        """Prepares to serve logins.

        `submit` carries out commands of the broker itself. `on_login` is called with gRPC's name of the peer, for each
        call with a valid token.
        """
        self._on_login = on_login
        self._seconds_max = seconds_max
        self.listener: Final = listener
        self.counts: Final = counts or LoginCounts()
        self.security: Final = security
        self._image = image
        self._clock = clock
        self._log = BoundedLog(logger)
        self._under_way: Counter[str] = Counter()  # logins by address
        self._begun: OrderedDict[str, _Begun] = OrderedDict()  # by exchange id, oldest first
        # From `extend`, by the id of a stream's context. Each entry keeps that alive, so no other call gets the id.
        self._later_tokens: dict[int, tuple[Context, str]] = {}
        self.on_extended: Callable[[Context, float], None] = lambda _context, _seconds: None
        self.certificates: Certificates | None = None  # of the listener, once it is bound
        self.key_set: KeySet | None = None
        if security.sasl is not None:
            self._prepare_sasl(security.sasl, submit)

    def _prepare_sasl(self, settings: SaslConfig, submit: Submit) -> None:
        from ..security.cluster_secret import ClusterSecret
        from ..security.login_token import LoginTokens
        from ..security.sasl.credentials import Credentials
        from ..security.sasl.mechanisms import Mechanisms
        from ..security.sasl.plain import PasswordChecker

        self._tokens = LoginTokens(
            self._image, has_provider=settings.oauth is not None, jaas_users=settings.users, listener=self.listener
        )
        self._secret = ClusterSecret(self._image, submit)
        self._mechanisms = Mechanisms(
            Credentials(self._image), PasswordChecker(), settings.oauth, settings.users, self._trusted_pem
        )
        self.key_set = self._mechanisms.key_set

    def _trusted_pem(self) -> bytes | None:
        return None if self.certificates is None else self.certificates.current.trusted_pem

    @property
    def asks(self) -> bool:
        """True if some calls may be refused."""
        return self.security.sasl is not None or self.security.tls is not None

    def client(self, context: Context) -> ClientIdentity:
        """Returns the client of this call.

        :raises LoginError: the client has not logged in, or its login has ended
        """
        return self._client(context)[0]

    def _client(self, context: Context) -> tuple[ClientIdentity, float | None]:
        """Returns the client, and the seconds until its login ends."""
        host = client_host(context)
        if context.peer().startswith("unix:"):  # a socket that only the user of the nodes can enter
            return ClientIdentity(is_local_operator=True), None
        if self.security.sasl is None:
            shown = b"".join(context.auth_context().get("x509_pem_cert", ())) if self.security.tls is not None else b""
            return identify(host, shown or None, self.security.principal_rules), None
        now_ms = self._clock.wall_ms()
        later = self._later_tokens.get(id(context))
        owner = self._tokens.check(_token(context) if later is None else later[1], now_ms)
        return ClientIdentity(f"User:{owner.user}", normal_host(host)), (owner.expires_ms - now_ms) / 1000

    # --- the call `Login` ----------------------------------------------------------------------------------------

    async def log_in(self, context: Context) -> broker_pb2.LoginResponse:
        """Passes one message of the client to its mechanism, and returns the answer."""
        settings = self.security.sasl
        if settings is None:
            await abort(context, ErrorCode.ILLEGAL_SASL_STATE, "this listener has no logins")
        host = client_host(context)
        logins_max = LOGINS_PER_HOST_MAX if self._under_way.total() < LOGINS_MAX else LOGINS_PER_HOST_MIN
        if self._under_way[host] >= logins_max:
            await end_call(context, grpc.StatusCode.UNAVAILABLE, "too many logins are under way; try again")
        message = LoginMessage.read(context.invocation_metadata() or ())
        begun = await self._exchange_of(message, settings, context)
        self._under_way[host] += 1
        try:
            async with asyncio.timeout_at(begun.ends_s):
                return await self._take(begun, message.auth_bytes, settings, context)
        except TimeoutError:
            await abort(context, ErrorCode.REQUEST_TIMED_OUT, f"the login has taken more than {self._seconds_max:g} s")
        except LoginPostponedError as error:
            await end_call(context, grpc.StatusCode.UNAVAILABLE, f"{error}; try again")
        except LoginError as error:
            self.counts.failed[self.listener] += 1
            self._log.info("grpc_login_failed peer=%s reason=%s", context.peer(), str(error)[:300])
            await asyncio.sleep(settings.failure_delay_ms / 1000)
            await abort(
                context,
                ErrorCode.SASL_AUTHENTICATION_FAILED,
                f"Authentication failed due to invalid credentials with SASL mechanism {begun.mechanism}",
            )
        finally:
            self._under_way[host] -= 1
            if not self._under_way[host]:
                del self._under_way[host]

    async def _exchange_of(self, message: LoginMessage, settings: SaslConfig, context: Context) -> _Begun:
        """Returns the login that a message continues, or a new one. Each exchange id is good for one call."""
        now_s = asyncio.get_running_loop().time()
        while self._begun and next(iter(self._begun.values())).ends_s <= now_s:
            self._begun.popitem(last=False)
        if message.exchange_id:
            begun = self._begun.pop(message.exchange_id, None)
            if begun is None or begun.ends_s <= now_s:  # not a wrong password, after which clients would give up
                await end_call(context, grpc.StatusCode.UNAVAILABLE, "this login has taken too long; begin another")
            return begun
        if message.mechanism not in settings.mechanisms:
            advice = f"use one of {', '.join(settings.mechanisms)}"
            await abort(context, ErrorCode.UNSUPPORTED_SASL_MECHANISM, advice)
        return _Begun(message.mechanism, self._mechanisms.begin(message.mechanism), now_s + self._seconds_max)

    async def _take(
        self, begun: _Begun, auth_bytes: bytes, settings: SaslConfig, context: Context
    ) -> broker_pb2.LoginResponse:
        """Answers one message of a login.

        :raises LoginError: the client is not who it says.
        """
        taken = begun.exchange.take(auth_bytes)
        result = taken if isinstance(taken, Response) else await taken
        if result.refusal is not None:
            raise result.refusal
        if result.login is None:
            return broker_pb2.LoginResponse(auth_bytes=result.token, exchange_id=self._keep(begun))
        limits = (settings.lifetimes_ms.get(begun.mechanism), result.login.lifetime_ms, LIFETIME_MS_MAX)
        lifetime_ms = min(limit for limit in limits if limit)
        expires_ms = self._clock.wall_ms() + lifetime_ms
        if not await self._secret.ensure():  # the client has done nothing wrong, and must not give up
            await end_call(
                context, grpc.StatusCode.UNAVAILABLE, "nobody can log in until the controllers answer; try again"
            )
        if self._mechanisms.is_revoked(result.login):  # during that wait; the token would get the new credential
            raise LoginPostponedError("the password has just changed")
        token = self._tokens.issue(result.login.user, expires_ms, of_provider=begun.mechanism == OAUTHBEARER)
        self.counts.successful[self.listener] += 1
        self._on_login(context.peer())
        return broker_pb2.LoginResponse(auth_bytes=result.token, token=token, lifetime_ms=lifetime_ms)

    def _keep(self, begun: _Begun) -> str:
        """Returns the id by which the client continues this login."""
        if len(self._begun) >= EXCHANGES_MAX:
            self._begun.popitem(last=False)
        exchange_id = secrets.token_urlsafe()
        self._begun[exchange_id] = begun
        return exchange_id

    # --- all other calls -----------------------------------------------------------------------------------------

    async def admit(self, context: Context, *, is_stream: bool) -> tuple[str, float | None]:
        """Ends a call of a client that has not logged in. Returns its principal, and for how many seconds its login is
        still valid.
        """
        try:
            client, seconds = self._client(context)
        except LoginError as error:
            if is_stream:  # clients open it again, and log in before
                await end_call(context, grpc.StatusCode.UNAVAILABLE, f"log in first: {error}")
            await abort(context, ErrorCode.SASL_AUTHENTICATION_FAILED, f"log in first: {error}")
        if seconds is not None:
            self._on_login(context.peer())
        return client.principal, seconds

    def extend(self, context: Context, token: str) -> None:
        """Lets a stream go on with a later login of its user. Without logins, it does nothing.

        :raises LoginError: the stream's login has ended, or the token is not valid, or is another user's
        """
        client, seconds = self._client(context)
        if seconds is None:
            return
        now_ms = self._clock.wall_ms()
        owner = self._tokens.check(token, now_ms)
        if f"User:{owner.user}" != client.principal:
            raise LoginError("the token is not of the user who has opened the stream")
        is_first = id(context) not in self._later_tokens
        self._later_tokens[id(context)] = context, token
        if is_first:
            on_call_end(context, lambda _: self._later_tokens.pop(id(context), None))
        self.on_extended(context, (owner.expires_ms - now_ms) / 1000)

    def watch(self, context: Context) -> Callable[[], bool]:
        """Returns a function that tells whether the login of a stream has ended before its time: the password was
        changed, the user removed, or the secret replaced. It looks at the token only after such a change."""
        credentials = self._image().scram_credentials
        secret = self._image().secret

        def has_ended() -> bool:
            nonlocal credentials, secret
            image = self._image()
            if image.scram_credentials is not credentials or image.secret != secret:
                try:
                    self._client(context)
                except LoginError:
                    return True
                credentials = image.scram_credentials
                secret = image.secret
            return False

        return has_ended

    def checker(self, context: Context) -> Callable[[], None]:
        """Returns a cheap function that raises LoginError once the login of a call has ended, for whatever reason."""
        has_ended = self.watch(context)
        valid_until_ms = 0.0

        def check() -> None:
            nonlocal valid_until_ms
            now_ms = self._clock.wall_ms()
            if now_ms >= valid_until_ms or has_ended():
                seconds = self._client(context)[1]
                valid_until_ms = math.inf if seconds is None else now_ms + 1000 * seconds

        return check


def _token(context: Context) -> str:
    """Returns the token of a call.

    :raises LoginError: the call has none.
    """
    token = bearer_token(context.invocation_metadata())
    if token is None:
        raise LoginError("the client has named no user; set security_protocol=SASL_SSL, and user and password")
    return token
