"""A connection whose client must log in by SASL before anything else is served (KIP-43, KIP-152, KIP-368).

`security/login_state.py` decides which request is allowed when, and `security/sasl/` whether users are who they say.
This module carries tokens between them and the client. While a token is checked, nothing is read.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Awaitable
from time import perf_counter
from typing import Any, Final, Never

from ...proto.errors import ErrorCode
from ...proto.kafka_types import UnservedVersionError
from ..security.identity import ClientIdentity
from ..security.login_state import LoginState, LoginStep
from ..security.sasl.exchange import Exchange, Login, LoginError, LoginPostponedError, Response
from .connection import HEADER, Connection, Slot, read_client_id
from .framing import FrameReader
from .handlers import api_versions, sasl_authenticate, sasl_handshake
from .listener_context import ListenerContext
from .route import API_VERSIONS_KEY, Deferred, Parts, Route, find_route
from .table import APIS

REQUESTS_BEFORE_LOGIN_MAX: Final = 12
"""A login takes five at most. Without a limit, anybody could keep a broker busy with requests that it refuses."""

_READ_BYTES_MAX: Final = 4096
"""For one read before the login. Cutting it into requests does not wait for a turn."""
_LENGTH: Final = struct.Struct(">i")
_NO_ERROR: Final = bytes(2)
"""How the response to ApiVersions begins, unless the request was malformed."""
_REASON_LENGTH_MAX: Final = 300
"""A reason may quote what the client has sent."""
_GOODBYE_SECONDS: Final = 0.2
"""After the response that a login has failed, until the connection is closed."""


def _never(*_: object) -> Never:
    raise AssertionError("a bare token has no handler")


_BARE_TOKEN: Final = Route(APIS[36], 0, flexible=False, tagged_response=False, handle=_never)
"""For tokens without a request around them. Their answers have no header either."""


class SaslConnection(Connection):
    """Made by the listener for each connection that it accepts."""

    __slots__ = ("_exchange", "_is_open", "_is_unauthenticated", "_login", "_refusal", "_requests_left", "_sasl")

    def __init__(self, listener: ListenerContext, frames: FrameReader, connection_id: int) -> None:
        super().__init__(listener, frames, connection_id)
        sasl = listener.sasl
        assert sasl is not None
        frames.set_limit(sasl.config.request_bytes_max, "sasl.server.max.receive.size")
        self._sasl = sasl
        self._login = LoginState(sasl.config.mechanisms, sasl.config.lifetimes_ms)
        self._exchange: Exchange | None = None
        self._is_open = False  # logged in without an end: requests need no look at the login
        self._is_unauthenticated = True  # until the first login
        self._requests_left = REQUESTS_BEFORE_LOGIN_MAX
        self._refusal: str | None = None  # why the login has failed; the answer waits

    # --- what the event loop calls ---------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        # One that came too soon after others has to wait first, and must not lose the time for its login by that.
        refusal = self._sasl.unauthenticated.arrived(self, self._client.host, self._throttled_until)
        if refusal and not self._closing:
            self.close(refusal)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._refusal is not None and not self._closing:  # most clients close the connection themselves
            self.log_end(f"login failed: {self._refusal}")
        super().connection_lost(exc)
        if self._is_unauthenticated:
            self._sasl.unauthenticated.left(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        buffer = self._frames.buffer()
        return buffer[:_READ_BYTES_MAX] if self._is_unauthenticated else buffer

    def buffer_updated(self, nbytes: int) -> None:
        if not self._is_unauthenticated or self._resting:
            super().buffer_updated(nbytes)
            return
        if self._sasl.unauthenticated.served_at_once(super().buffer_updated, nbytes):
            return
        self._resting = True  # so that whole requests are only queued
        super().buffer_updated(nbytes)
        self._resting = False
        if self._queue:
            self._rest()

    def _rest(self) -> None:
        if self._is_unauthenticated:
            self._resting = True
            self._sasl.unauthenticated.wait_for_turn(self._go_on, has_begun=self._exchange is not None)
        else:
            super()._rest()

    def _certificate(self) -> None:
        """TLS has checked it, but only the login says who the client is. So it needs no name, as in Kafka."""

    # --- limits ----------------------------------------------------------------------------------------------

    def _report_held(self, whole: int, unfinished: int) -> None:
        if not self._is_unauthenticated or self._closing:
            super()._report_held(whole, unfinished)
        else:
            self._sasl.unauthenticated.held(self, whole + unfinished)

    def control_reading(self) -> None:
        """Resumes or pauses reading. Nothing is read while a token is checked: it decides what the next bytes are."""
        if self._refusal is not None or (self._running and not self._login.is_logged_in):
            self.pause_reading()
        else:
            super().control_reading()

    # --- requests --------------------------------------------------------------------------------------------

    def _serve(self, frame: bytearray) -> None:
        if self._is_open or (len(frame) < HEADER.size and not self._login.expects_bare_token):
            super()._serve(frame)  # which raises an error for a request without a header
            return
        if self._is_unauthenticated:
            self._requests_left -= 1
            if self._requests_left < 0:
                self.close(f"more than {REQUESTS_BEFORE_LOGIN_MAX} requests before the login")
                return
        if self._login.expects_bare_token:
            work = asyncio.ensure_future(self._take_bare_token(bytes(frame)))
            self._take(0, _BARE_TOKEN, Deferred(work, self._send_bare_token), len(frame), perf_counter())
            return
        key, version, correlation_id = HEADER.unpack_from(frame)
        step = self._login.step(key, self._now_ms())
        match step:
            case LoginStep.SERVE:
                super()._serve(frame)
            case LoginStep.CLOSE:
                if self._refusal is None:
                    self.close(f"a request for API {key} before the login")
            case LoginStep.EXPIRED:
                self._broker.login_counts.expired[self.listener_name] += 1
                self.close("its login has expired, and it has not logged in again")
            case _:
                self._serve_login(step, frame, key, version, correlation_id)

    def _serve_login(self, step: LoginStep, frame: bytearray, key: int, version: int, correlation_id: int) -> None:
        try:
            route = find_route(key, version)
        except UnservedVersionError:
            if key != API_VERSIONS_KEY or step is LoginStep.REFUSE:
                raise
            self._respond_unsupported(correlation_id)
            return
        begun = perf_counter()
        self._take(correlation_id, route, self._respond_to_login(step, route, frame), len(frame), begun)

    def _respond_to_login(self, step: LoginStep, route: Route, frame: bytearray) -> bytes | Awaitable[bytes]:
        """The encoded response, or an awaitable of it."""
        if step is LoginStep.TAKE_TOKEN:
            return self._take_token(read_client_id(frame, route)[1].byte_string(), route.version)
        if step is LoginStep.BEGIN:
            return self._begin_exchange(read_client_id(frame, route)[1].string(), route.version)
        if step is LoginStep.SEND_VERSIONS:
            return self._tell_versions(route, frame)
        error = ErrorCode.ILLEGAL_SASL_STATE
        if route.api.key == API_VERSIONS_KEY:
            response = api_versions.encode_error(route.version, error)
        else:
            response = sasl_handshake.encode_response(error)
        return self._refuse(response, f"{route.api.name} in the middle of a login")

    def _tell_versions(self, route: Route, frame: bytearray) -> bytes:
        context, position = self._read_header(frame, route)
        response: bytes = self._handle_decoded(route, frame, position, context)
        if response.startswith(_NO_ERROR):
            self._login.versions_sent()
        return response

    def _begin_exchange(self, mechanism: str, version: int) -> bytes | Awaitable[bytes]:
        known = self._sasl.config.mechanisms
        if self._login.begin(mechanism, self._now_ms(), is_framed=version >= 1):
            self._exchange = self._sasl.mechanisms.begin(mechanism)
            return sasl_handshake.encode_response(ErrorCode.NONE, known)
        if self._login.is_renewal:
            known = (self._login.mechanism,)
        return self._refuse(
            sasl_handshake.encode_response(ErrorCode.UNSUPPORTED_SASL_MECHANISM, known),
            f"it wants to log in by {mechanism[:40]!r}, but may use {', '.join(known)}",
        )

    def _take_token(self, token: bytes, version: int) -> bytes | Awaitable[bytes]:
        assert self._exchange is not None
        try:
            response = self._exchange.take(token)
            return (
                self._accept(response, version) if isinstance(response, Response) else self._wait_for(response, version)
            )
        except LoginError as error:
            return self._refuse_token(error, version)

    async def _wait_for(self, response: Awaitable[Response], version: int) -> bytes:
        try:
            return self._accept(await response, version)
        except LoginPostponedError as error:  # clients connect again
            self.close(f"login postponed: {error}")
            return b""
        except LoginError as error:
            return await self._refuse_token(error, version)

    def _accept(self, response: Response, version: int) -> bytes:
        """:raises LoginError: the login has failed"""
        if response.refusal is not None:
            # kafkajs does not read the token: it would take itself for logged in, and connect again and again.
            raise response.refusal
        lifetime_ms = 0 if response.login is None else self._logged_in(response.login)
        return sasl_authenticate.encode_response(version, ErrorCode.NONE, None, response.token, lifetime_ms)

    def _refuse_token(self, error: LoginError, version: int) -> Awaitable[bytes]:
        # No word about the user or the cause: it would help those who guess names and passwords.
        message = (
            f"Authentication failed during {'re-' if self._login.is_renewal else ''}authentication due to invalid "
            f"credentials with SASL mechanism {self._login.mechanism}"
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
            await self._refuse(None, str(error))
            return None

    def _send_bare_token(self, token: bytes | None) -> Parts | None:
        if token is not None:
            self._transport.write(_LENGTH.pack(len(token)) + token)
        return None

    def _logged_in(self, login: Login) -> int:
        """Begins to serve the user, with nothing that was remembered for the one before."""
        lifetime_ms = self._login.finish(login, self._now_ms())
        self._broker.login_counts.successful[self.listener_name] += 1
        self._exchange = None
        self._last_header = None
        self._client = ClientIdentity(f"User:{login.user}", self._client.host)
        self._is_open = not lifetime_ms
        self._is_unauthenticated = False
        self._sasl.unauthenticated.left(self)
        self._frames.set_limit(self._sasl.request_bytes_max, "socket.request.max.bytes")
        return lifetime_ms

    # --- failures --------------------------------------------------------------------------------------------

    async def _refuse(self, response: Any, reason: str) -> Any:
        """The last response of this connection. It waits, so that guessing takes long (KIP-306)."""
        self._login.fail()
        self._broker.login_counts.failed[self.listener_name] += 1
        self._refusal = reason[:_REASON_LENGTH_MAX]
        self._drop_queue()
        self.pause_reading()
        await asyncio.sleep(self._sasl.config.failure_delay_ms / 1000)
        return response

    def _finish(self, slot: Slot, finish: Any, future: asyncio.Future[Any]) -> None:
        super()._finish(slot, finish, future)
        if self._refusal is not None and not self._closing:
            # Some clients throw away what they have received when they see the end of the connection behind it.
            pause = 0 if slot.parts is None else _GOODBYE_SECONDS
            asyncio.get_running_loop().call_later(pause, self.close, f"login failed: {self._refusal}")

    def _now_ms(self) -> int:
        return self._broker.clock.monotonic_ms()
