"""The login of a connection whose client must log in by SASL before anything else is served (KIP-43, KIP-152, KIP-368).

`security/login_state.py` decides which request is allowed when, and `security/sasl/` whether users are who they say.
This module carries tokens between them and the client. While a token is checked, nothing is read.
"""

import asyncio
import struct
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from ...base.background import start_awaited
from ...proto.errors import ErrorCode
from ...proto.kafka_types import WireError
from ..security.login_state import LoginState, LoginStep
from ..security.sasl.exchange import Exchange, Login, LoginError, LoginPostponedError, Response
from .dispatch import HEADER, Dispatcher, Responder, read_client_id
from .framing import FrameReader
from .handlers import api_versions, sasl_authenticate, sasl_handshake
from .listener_context import ListenerContext
from .route import API_VERSIONS_KEY, Deferred, Parts, Route, find_route
from .unauthenticated_limits import UnauthenticatedConnection

REQUESTS_BEFORE_LOGIN_MAX: Final = 12
"""A login takes five at most. Without a limit, anybody could keep a broker busy with requests that it refuses."""

_LENGTH: Final = struct.Struct(">i")
_NO_ERROR: Final = bytes(2)
"""How the response to ApiVersions begins, unless the request was malformed."""
_REASON_LENGTH_MAX: Final = 300
"""A reason may quote what the client has sent."""


class SaslLogin:
    """One for each connection to a listener with SASL. It sees every request before the dispatcher does."""

    __slots__ = (
        "_broker",
        "_counted",
        "_dispatcher",
        "_exchange",
        "_frames",
        "_listener_name",
        "_login",
        "_requests_left",
        "_sasl",
        "_state",
        "_transport",
        "failure",
        "is_permanent",
        "is_unauthenticated",
    )

    def __init__(
        self, listener: ListenerContext, dispatcher: Dispatcher, frames: FrameReader, transport: asyncio.Transport
    ) -> None:
        sasl = listener.sasl
        assert sasl is not None
        frames.set_limit(sasl.config.request_bytes_max, "sasl.server.max.receive.size")
        self._sasl = sasl
        self._broker = listener.broker
        self._listener_name = listener.name
        self._dispatcher = dispatcher
        self._frames = frames
        self._transport = transport
        self._state = LoginState(sasl.config.mechanisms, sasl.config.lifetimes_ms)
        self._exchange: Exchange | None = None
        self._login: Login | None = None  # the latest one that has succeeded
        self._requests_left = REQUESTS_BEFORE_LOGIN_MAX
        self._counted: UnauthenticatedConnection | None = None  # the connection, while those limits count it
        self.is_unauthenticated = True  # until the first login
        self.is_permanent = False  # logged in without an expiry: requests may skip `step`
        self.failure: str | None = None  # why the connection must be closed after the last response

    # --- limits before the first login -----------------------------------------------------------------------

    def opened(
        self, connection: UnauthenticatedConnection, on_place: Callable[[], None], served_from: float
    ) -> str | None:
        """Counts the connection as unauthenticated. See `UnauthenticatedLimits.arrived`."""
        self._counted = connection
        return self._sasl.unauthenticated.arrived(connection, self._dispatcher.client.host, on_place, served_from)

    def is_queued(self) -> bool:
        """Returns True if the connection waits for a place; see `UnauthenticatedLimits.is_queued`."""
        return self._counted is not None and self._sasl.unauthenticated.is_queued(self._counted)

    def closed(self) -> None:
        """Cleans up after the connection has ended."""
        self._stop_counting()

    def _stop_counting(self) -> None:
        if self._counted is not None:
            self._sasl.unauthenticated.left(self._counted)
            self._counted = None

    def held(self, size: int) -> None:
        """Records how much memory the requests of the unauthenticated connection take."""
        assert self._counted is not None
        self._sasl.unauthenticated.held(self._counted, size)

    def has_begun(self) -> bool:
        """Returns True if the client is in the middle of its login."""
        return self._exchange is not None

    def blocks_reading(self, is_serving: bool) -> bool:
        """Returns True after a failure, in the queue, and while a token is checked: that decides what the next bytes
        are.
        """
        return self.failure is not None or self.is_queued() or (is_serving and not self._state.is_logged_in)

    # --- requests --------------------------------------------------------------------------------------------

    def step(self, frame: bytearray, connection: Responder) -> None:
        """Takes the next request: as a step of the login, or for its handler if the client is logged in.

        :raises WireError: the request is not allowed now, or see `Dispatcher.dispatch`.
        """
        if self.failure is not None:
            return  # closing now could cost the client the response that says why
        is_bare_token = self._state.expects_bare_token
        if len(frame) < HEADER.size and not is_bare_token:
            self._dispatcher.dispatch(frame, connection)  # which raises the error for a request without a header
            return
        if self.is_unauthenticated:
            self._requests_left -= 1
            if self._requests_left < 0:
                raise WireError(f"more than {REQUESTS_BEFORE_LOGIN_MAX} requests before the login")
        if is_bare_token:
            work = start_awaited(self._take_bare_token(bytes(frame)))
            self._dispatcher.dispatch_bare_token(frame, connection, Deferred(work, self._send_bare_token))
            return
        key, version, _ = HEADER.unpack_from(frame)
        step = self._state.step(key, self._now_ms())
        match step:
            case LoginStep.SERVE:
                self._dispatcher.dispatch(frame, connection)
            case LoginStep.CLOSE:
                raise WireError(f"a request for API {key} before the login")
            case LoginStep.EXPIRED:
                self._broker.login_counts.expired[self._listener_name] += 1
                raise WireError("its login has expired, and it has not logged in again")
            case _:
                if step is LoginStep.REFUSE:
                    find_route(key, version)  # raises for an unsupported version: no second try within an exchange
                self._dispatcher.dispatch_login(frame, connection, partial(self._handle, step))

    def _handle(self, step: LoginStep, route: Route, frame: bytearray) -> bytes | Awaitable[bytes]:
        """Returns the encoded response, or an awaitable of it."""
        if step is LoginStep.TAKE_TOKEN:
            return self._take_token(read_client_id(frame, route)[1].byte_string(), route.version)
        if step is LoginStep.BEGIN:
            return self._begin_exchange(read_client_id(frame, route)[1].string(), route.version)
        if step is LoginStep.SEND_VERSIONS:
            return self._send_versions(route, frame)
        error = ErrorCode.ILLEGAL_SASL_STATE
        if route.api.key == API_VERSIONS_KEY:
            response = api_versions.encode_error(route.version, error)
        else:
            response = sasl_handshake.encode_response(error)
        return self._refuse(response, f"{route.api.name} in the middle of a login")

    def _send_versions(self, route: Route, frame: bytearray) -> bytes:
        response = self._dispatcher.api_versions(route, frame)
        if response.startswith(_NO_ERROR):
            self._state.versions_sent()
        return response

    def _begin_exchange(self, mechanism: str, version: int) -> bytes | Awaitable[bytes]:
        known = self._sasl.config.mechanisms
        # Since the connection was opened, the listener may have lost the mechanism.
        if self._state.begin(mechanism, self._now_ms(), is_framed=version >= 1) and mechanism in known:
            self._exchange = self._sasl.mechanisms.begin(mechanism)
            return sasl_handshake.encode_response(ErrorCode.NONE, known)
        self._state.fail()
        if self._state.is_renewal and self._state.mechanism in known:
            known = (self._state.mechanism,)
        return self._refuse(
            sasl_handshake.encode_response(ErrorCode.UNSUPPORTED_SASL_MECHANISM, known),
            f"it wants to log in by {mechanism[:40]!r}, but may use {', '.join(known)}",
        )

    def _take_token(self, token: bytes, version: int) -> bytes | Awaitable[bytes]:
        assert self._exchange is not None
        try:
            response = self._exchange.take(token)
            if isinstance(response, Response):
                return self._accept(response, version)
            waiting = start_awaited(self._wait_for(response, version))
            waiting.add_done_callback(partial(_close, response))
            return waiting
        except LoginPostponedError as error:  # clients connect again
            raise WireError(f"login postponed: {error}") from error
        except LoginError as error:
            return self._refuse_token(error, version)

    async def _wait_for(self, response: Awaitable[Response], version: int) -> bytes:
        try:
            return self._accept(await response, version)
        except LoginPostponedError as error:  # clients connect again
            raise WireError(f"login postponed: {error}") from error
        except LoginError as error:
            refusal = self._refuse_token(error, version)
        return await refusal

    def _accept(self, response: Response, version: int) -> bytes:
        """Encodes the response to a step of the login, and completes the login after the last one.

        :raises LoginError: the login has failed
        """
        # client case: refused-token
        if response.refusal is not None:
            # kafkajs does not read the token: it would take itself for logged in, and connect again and again.
            raise response.refusal
        lifetime_ms = 0 if response.login is None else self._logged_in(response.login)
        return sasl_authenticate.encode_response(version, ErrorCode.NONE, None, response.token, lifetime_ms)

    def _refuse_token(self, error: LoginError, version: int) -> Awaitable[bytes]:
        # No word about the user or the cause: it would help those who guess names and passwords.
        message = (
            f"Authentication failed during {'re-' if self._state.is_renewal else ''}authentication due to invalid "
            f"credentials with SASL mechanism {self._state.mechanism}"
        )
        failed = ErrorCode.SASL_AUTHENTICATION_FAILED
        return self._refuse(sasl_authenticate.encode_response(version, failed, message), str(error))

    async def _take_bare_token(self, token: bytes) -> bytes | None:
        assert self._exchange is not None
        try:
            taken = self._exchange.take(token)
            response = taken if isinstance(taken, Response) else await taken
            if response.login is not None:
                self._logged_in(response.login)
            return response.token
        except LoginError as error:
            reason = str(error)
        await self._refuse(None, reason)
        return None

    def _send_bare_token(self, token: bytes | None) -> Parts | None:
        if token is not None:
            self._transport.write(_LENGTH.pack(len(token)) + token)
        return None

    def _logged_in(self, login: Login) -> int:
        """Begins to serve the user. Returns the lifetime of the login in ms; 0: it does not expire."""
        if self._sasl.mechanisms.is_revoked(login):  # the exchange has begun under older settings
            raise LoginPostponedError(f"the password of user {login.user!r} has just changed")
        lifetime_ms = self._state.finish(login, self._now_ms())
        self._login = login
        self._broker.login_counts.successful[self._listener_name] += 1
        self._exchange = None
        self._dispatcher.logged_in(login.user)
        self.is_permanent = not lifetime_ms
        self.is_unauthenticated = False
        self._stop_counting()
        self._frames.set_limit(self._sasl.request_bytes_max, "socket.request.max.bytes")
        return lifetime_ms

    def end_if_revoked(self) -> str | None:
        """Ends the login if its credential was removed or changed, so that no further request is served.

        Returns the reason if it has ended the login now.
        """
        login = self._login
        if login is None or self.failure is not None or not self._sasl.mechanisms.is_revoked(login):
            return None
        self._state.fail()
        self.is_permanent = False
        self.failure = f"the password of user {login.user!r} was changed or removed"
        return self.failure

    # --- failures --------------------------------------------------------------------------------------------

    async def _refuse(self, response: Any, reason: str) -> Any:
        """Returns the last response of this connection. It waits, so that guessing takes long (KIP-306)."""
        self._state.fail()
        self._broker.login_counts.failed[self._listener_name] += 1
        self.failure = f"login failed: {reason[:_REASON_LENGTH_MAX]}"
        await asyncio.sleep(self._sasl.config.failure_delay_ms / 1000)
        return response

    def _now_ms(self) -> int:
        return self._broker.clock.monotonic_ms()


def _close(check: Any, _: object) -> None:
    """Closes the check of a token. It was never awaited if the connection was closed before its task began."""
    if asyncio.iscoroutine(check):
        check.close()
