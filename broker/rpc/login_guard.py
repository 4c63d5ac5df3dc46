"""An interceptor that refuses gRPC calls without a login, and limits those of clients that are logging in."""

import asyncio
import inspect
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, override

import grpc
import grpc.aio

from ...cluster.security.acls import ANONYMOUS
from ...transport.ended_calls import end_call, on_call_end, read, read_single, unread
from ...transport.node_identity import HEALTH_CHECK
from ..security.sasl.exchange import LoginError
from .errors import Context
from .logins import GrpcLogins
from .peer import client_host

UNAUTHENTICATED_CALLS_MAX: Final = 200
"""Logins and health checks from one address that are under way at the same time."""
_RESPONSE_SECONDS_MAX: Final = 30.0
"""How long a stream may go on after its login, to answer what was read before."""
OVERDUE_SECONDS: Final = _RESPONSE_SECONDS_MAX + 10
"""So long after its login, a call can only be open because its client sends no request, or takes no response."""
_LOOK_SECONDS: Final = 5.0
_HAS_ENDED: Final = "the login has ended: log in again"
_WITHOUT_LOGIN: Final = frozenset({"/klamm.v1.Broker/Login", "/klamm.records.v1.Records/Login", HEALTH_CHECK})


@dataclass(slots=True, eq=False)
class _Admitted:
    """A call with a login that can end. Times are those of the event loop."""

    context: Context
    ends_s: float
    has_ended: Callable[[], bool]  # before its time
    is_at_work: bool = False  # the broker has the request, and no response yet
    response_wait: asyncio.Timeout | None = None  # of a stream that waits for its next response


class LoginGuard(grpc.aio.ServerInterceptor):
    """Lets nobody call a method without a login, except for `Login` itself and single health checks."""

    def __init__(
        self,
        logins: GrpcLogins,
        expel: Callable[[str], None] = lambda _: None,
        identify: Callable[[str, str], None] = lambda *_: None,
    ) -> None:
        """Creates the guard.

        `expel` closes the connection of a peer: gRPC has no other way to end a call whose response is not taken.
        `identify` is told the peer and the principal of each call with a login.
        """
        self._logins = logins
        self._expel = expel
        self._identify = identify
        self._handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
        self._calls: Counter[str] = Counter()  # under way, by address
        self._admitted: dict[int, _Admitted] = {}  # by the id of the context
        logins.on_extended = self._extend
        self._next_look: asyncio.TimerHandle | None = None

    @override
    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any] | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        method = handler_call_details.method
        guarded = self._handlers.get(method)
        if guarded is None:
            handler = await continuation(handler_call_details)
            if handler is None:
                return None
            guarded = (
                unread(handler, self._admit_unauthenticated) if method in _WITHOUT_LOGIN else self._guarded(handler)
            )
            self._handlers[method] = guarded
        return guarded

    def _guarded(self, handler: Any) -> grpc.RpcMethodHandler[Any, Any]:
        asks = "stream" if handler.request_streaming else "unary"
        results = "stream" if handler.response_streaming else "unary"
        behaviour = getattr(handler, f"{asks}_{results}")
        guard = self._stream if inspect.isasyncgenfunction(behaviour) else self._call
        # Every request is served as a stream: see `read_single`.
        make = getattr(grpc, f"stream_{results}_rpc_method_handler")
        guarded: grpc.RpcMethodHandler[Any, Any] = make(
            guard(behaviour, is_single=asks == "unary"), handler.request_deserializer, handler.response_serializer
        )
        return guarded

    async def _admit_unauthenticated(self, context: Context) -> None:
        """Counts a call until gRPC lets go of it, which is when its client has taken the response. Or ends it."""
        who = client_host(context)
        if self._calls[who] >= UNAUTHENTICATED_CALLS_MAX:
            message = f"{UNAUTHENTICATED_CALLS_MAX} calls of {who} are under way already; try again"
            await end_call(context, grpc.StatusCode.UNAVAILABLE, message)
        self._calls[who] += 1
        on_call_end(context, partial(self._ended, who))

    def _ended(self, who: str, _: object) -> None:
        self._calls[who] -= 1
        if not self._calls[who]:
            del self._calls[who]

    async def _admit(self, context: Context, *, is_stream: bool) -> _Admitted | None:
        """Ends the call, or admits it. None: its login has no end."""
        principal, seconds = await self._logins.admit(context, is_stream=is_stream)
        if principal != ANONYMOUS:
            self._identify(context.peer(), principal)
        if seconds is None:
            return None
        loop = asyncio.get_running_loop()
        call = _Admitted(context, loop.time() + seconds, self._logins.watch(context))
        self._admitted[id(context)] = call
        on_call_end(context, lambda _: self._admitted.pop(id(context), None))
        if self._next_look is None:
            self._next_look = loop.call_later(_LOOK_SECONDS, self._look)
        return call

    def _look(self) -> None:
        loop = asyncio.get_running_loop()
        self._next_look = loop.call_later(_LOOK_SECONDS, self._look) if self._admitted else None
        self._look_for_overdue(loop.time())

    def _look_for_overdue(self, now_s: float) -> None:
        """Closes the connections of calls that have outlasted their logins.

        Without this, whoever once had a password could keep all calls of its user busy forever.
        """
        for call in self._admitted.values():
            if call.is_at_work:
                call.ends_s = max(call.ends_s, now_s)
            elif call.ends_s + OVERDUE_SECONDS <= now_s:
                self._expel(call.context.peer())
            elif call.ends_s > now_s and call.has_ended():
                call.ends_s = now_s

    def _call(self, behaviour: Callable[..., Awaitable[Any]], *, is_single: bool) -> Callable[..., Awaitable[Any]]:
        """Wraps a method that has one response.

        If it has a stream of requests, reading them raises LoginError once the login has ended.
        """

        async def guarded(requests: Any, context: Context) -> Any:
            call = await self._admit(context, is_stream=not is_single)
            if is_single:
                requests = await read_single(context)
            elif call is not None:
                requests = _until_end(call, requests)
            if call is not None:
                call.is_at_work = is_single
            try:
                return await behaviour(requests, context)
            except LoginError:  # it has ended since
                if not is_single:
                    await end_call(context, grpc.StatusCode.UNAVAILABLE, _HAS_ENDED)
                await self._logins.admit(context, is_stream=False)
                raise
            finally:
                if call is not None:
                    call.is_at_work = False

        return guarded

    def _stream(self, behaviour: Callable[..., Any], *, is_single: bool) -> Callable[..., AsyncIterator[Any]]:
        """Wraps a method that streams.

        A stream ends with the login, and the client opens it again. What was read before is still answered.
        """

        async def guarded(requests: Any, context: Context) -> AsyncIterator[Any]:
            call = await self._admit(context, is_stream=True)
            if is_single:
                requests = await read_single(context)
            elif call is not None:
                requests = _until_end(call, requests)
            grace_s = 0 if is_single else _RESPONSE_SECONDS_MAX
            try:
                async with aclosing(behaviour(requests, context)) as responses:
                    # No time-out around `yield`, where gRPC sends: if that is cancelled, the client never hears of it.
                    while (response := await _next_in_time(call, grace_s, responses)) is not None:
                        yield response
                        del response  # an idle stream must not keep it
            except LoginError:
                await end_call(context, grpc.StatusCode.UNAVAILABLE, _HAS_ENDED)
            if call is not None and (asyncio.get_running_loop().time() >= call.ends_s or call.has_ended()):
                await end_call(context, grpc.StatusCode.UNAVAILABLE, _HAS_ENDED)

        return guarded

    def _extend(self, context: Context, seconds: float) -> None:
        """Extends the time of a stream that has shown a later login."""
        call = self._admitted.get(id(context))
        if call is None:
            return
        call.ends_s = asyncio.get_running_loop().time() + seconds
        if call.response_wait is not None and not call.response_wait.expired():
            call.response_wait.reschedule(call.ends_s + _RESPONSE_SECONDS_MAX)


async def _next_in_time(call: _Admitted | None, grace_s: float, responses: AsyncIterator[Any]) -> Any:
    """Returns the next response, or None if there is none within `grace_s` after the end of the login."""
    if call is None:
        return await anext(responses, None)
    if asyncio.get_running_loop().time() >= call.ends_s + grace_s:
        return None
    try:
        async with asyncio.timeout_at(call.ends_s + grace_s) as call.response_wait:
            return await anext(responses, None)
    except TimeoutError:
        return None
    finally:
        call.response_wait = None


async def _until_end(call: _Admitted, requests: AsyncIterator[Any]) -> AsyncGenerator[Any]:
    """Yields the requests that arrive before the login ends.

    :raises LoginError: the login has ended before the requests have
    """
    now_s = asyncio.get_running_loop().time
    async with read(requests) as arriving:
        while now_s() < call.ends_s:
            try:
                async with asyncio.timeout_at(call.ends_s):
                    request = await anext(arriving)
            except TimeoutError:
                break
            except StopAsyncIteration:
                return
            if call.has_ended():
                break
            yield request
            del request  # an idle stream must not keep it
    raise LoginError(_HAS_ENDED)
