"""Logs a client in, and adds the token that it gets to all of its calls.

One login serves for all brokers, but a broker that refuses its token gets a login of its own. Brokers do not accept
each other's tokens if their clocks are far apart, or while only some have learned of a new secret.
"""

import asyncio
import copy
import re
from collections.abc import Awaitable, Callable
from typing import Any, Final

import grpc
import grpc.aio

from ...base.real_time import is_wall_time_faked
from ...base.text_files import read_text
from ...proto.broker_pb2 import LoginRequest, LoginResponse
from ...proto.errors import ErrorCode, KafkaConfigurationError, RequestTimedOutError, SaslAuthenticationFailedError
from ...transport.channels import error_number
from ...transport.login_metadata import LoginMessage
from ..security import OAUTHBEARER, Security
from ..threads import in_thread
from .scram import ScramLogin

_TIMEOUT_SECONDS: Final = 15.0
_RENEWED_AFTER: Final = 0.8
"""A client logs in again once this fraction of the lifetime is over."""
_ATTEMPTS: Final = 3
"""The login attempts of a client whose password worked before. Setting the same password again ends its logins twice,
once for each mechanism.
"""
_TOKEN: Final = re.compile(r"[A-Za-z0-9._~+/=-]+")
_STREAMS: Final = frozenset({"ProduceStream", "FetchStream", "HoldProducerSession", "TakeJobs"})

type Metadata = tuple[tuple[str, str], ...]


class ClientLogin:
    """The login of one client. Lives on one event loop."""

    def __init__(self, security: Security) -> None:
        self._security = security
        self._metadata: Metadata = ()
        self.token = ""
        self._renew_at = 0.0
        self._loop = asyncio.get_running_loop()

    @property
    def metadata(self) -> Metadata:
        """The metadata for a call that cannot wait for a login. Every client has already logged in for
        earlier calls.
        """
        return self._metadata

    @property
    def renew_at_s(self) -> float:
        """When a stream that is opened now must be replaced by another, by the event loop's clock."""
        return self._renew_at

    async def log_in(self, stub: Any, refused: Metadata | None = None) -> Metadata:
        """Returns the metadata for a call, after a login through this stub if one is needed.

        :param refused: the metadata that a broker has just refused
        :raises SaslAuthenticationFailedError: user or password are wrong
        :raises grpc.RpcError: the broker cannot be reached
        """
        if not self.is_good(refused):
            response = await self._exchange(stub)
            self.token = response.token
            self._metadata = (("authorization", f"Bearer {response.token}"),)
            self._renew_at = self._loop.time() + response.lifetime_ms / 1000 * _RENEWED_AFTER
        return self._metadata

    def make_due(self) -> None:
        """Makes the next unary call log in again."""
        self._renew_at = 0.0

    def is_good(self, refused: Metadata | None) -> bool:
        """Returns True if a call needs no new login."""
        return bool(self._metadata) and self._metadata is not refused and self._loop.time() < self._renew_at

    async def _exchange(self, stub: Any) -> LoginResponse:
        security = self._security
        user = security.sasl_plain_username or ""
        password = security.sasl_plain_password or ""
        if security.sasl_mechanism == OAUTHBEARER:
            token = await in_thread(_oauth_token, security.sasl_oauth_token_provider)
            return await self._ask(stub, f"n,,\1auth=Bearer {token}\1\1".encode())
        if security.sasl_mechanism == "PLAIN":
            return await self._ask(stub, f"\0{user}\0{password}".encode())
        scram = ScramLogin(security.sasl_mechanism or "", user, password)
        result = await self._ask(stub, scram.first())
        last = await in_thread(scram.last, result.auth_bytes)  # takes some milliseconds, by design
        response = await self._ask(stub, last, result.exchange_id)
        scram.check(response.auth_bytes)
        return response

    async def _ask(self, stub: Any, auth_bytes: bytes, exchange_id: str = "") -> LoginResponse:
        message = LoginMessage(self._security.sasl_mechanism or "", auth_bytes, exchange_id)
        timeout_s = None if is_wall_time_faked() else _TIMEOUT_SECONDS  # the call that needs the login has its own
        response: LoginResponse = await stub.Login(
            LoginRequest(), metadata=message.metadata(), timeout=timeout_s, wait_for_ready=False
        )
        return response


def _oauth_token(provider: Any) -> str:
    """Returns the token from a provider or a file.

    :raises SaslAuthenticationFailedError: there is none
    """
    try:
        token = provider.token() if hasattr(provider, "token") else read_text(provider, KafkaConfigurationError).strip()
    except Exception as error:
        raise SaslAuthenticationFailedError(f"sasl_oauth_token_provider has no token: {error}") from error
    if not isinstance(token, str) or not _TOKEN.fullmatch(token):
        raise SaslAuthenticationFailedError("sasl_oauth_token_provider: this is not a JSON web token")
    return token


class LoggedInStub:
    """A stub of the Broker service whose calls carry the token of a login."""

    def __init__(self, stub: Any, login: ClientLogin) -> None:
        self._stub = stub
        self.login = login
        self._has_own_login = False
        self._lock = asyncio.Lock()  # one per broker, so that a broker that hangs does not block calls to the others

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._stub, name)
        return self._stream(method) if name in _STREAMS else self._call(method)  # keeping it would be a cycle

    def _call(self, method: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        async def call(request: Any, timeout: float | None = None, **options: Any) -> Any:
            ends_at = None if timeout is None else _now() + timeout
            metadata = None
            attempts = 0
            while True:
                try:
                    metadata = await self._log_in(ends_at, refused=metadata)
                    return await method(request, metadata=metadata, timeout=_left(ends_at), **options)
                except grpc.RpcError as error:
                    attempts += 1
                    is_refused = error_number(error) == ErrorCode.SASL_AUTHENTICATION_FAILED
                    if not (is_refused and self.login.metadata and attempts < _ATTEMPTS):
                        raise

        return call

    async def _log_in(self, ends_at: float | None, refused: Metadata | None = None) -> Metadata:
        """Logs in if that is needed, and returns the metadata for a call. Only one login runs at a time.

        :raises RequestTimedOutError: it takes longer than the call may
        """
        if refused is None and self.login.is_good(None):
            return self.login.metadata
        try:
            async with asyncio.timeout_at(ends_at), self._lock:
                if refused is not None and not self._has_own_login:
                    self._has_own_login = True
                    self.login = copy.copy(self.login)
                    self.login.make_due()
                return await self.login.log_in(self._stub, refused)
        except TimeoutError:
            raise RequestTimedOutError("the broker has not answered the login in time") from None

    def _stream(self, method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            return method(*arguments, metadata=self.login.metadata, **options)

        return call


def _now() -> float:
    return asyncio.get_running_loop().time()


def _left(ends_at: float | None) -> float | None:
    """Returns the seconds that a call still has."""
    return None if ends_at is None else max(0.001, ends_at - _now())
