"""Rejects calls between nodes that the caller's certificate does not permit. `node_identity.py` has the rules."""

import inspect
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import lru_cache
from typing import Any, Final, NoReturn, override

import grpc
import grpc.aio

from .ended_calls import end_call, read, read_single, unread
from .login_metadata import bearer_token
from .node_identity import HEALTH_CHECK, RULES, Caller, NodeName, Rule, node_names
from .node_protection import NodeProtection
from .tls.names import certificate_names, certificate_subject

logger = logging.getLogger(__name__)

_LOG_INTERVAL_S: Final = 1.0
"""At most one line in the log for this time: an attacker must not fill the disk."""

type Context = grpc.aio.ServicerContext[Any, Any]


class NodeGuard(grpc.aio.ServerInterceptor):
    """Use it on a server whose clients must prove that they are nodes."""

    def __init__(self, cluster: str, protection: NodeProtection | None = None) -> None:
        """Creates the guard.

        `cluster` is the name in this node's own certificate. With `protection`, that decides who is a node.
        """
        self._cluster = cluster
        self._protection = protection
        self._handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
        self._logged_at_s = float("-inf")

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
                return None  # there is no such method
            guarded = unread(handler) if method == HEALTH_CHECK else self._guarded(method, handler)
            self._handlers[method] = guarded
        return guarded

    def _guarded(self, method: str, handler: Any) -> grpc.RpcMethodHandler[Any, Any]:
        rule = RULES.get(method)
        responses = "stream" if handler.response_streaming else "unary"
        asks = "stream" if handler.request_streaming else "unary"
        behaviour = getattr(handler, f"{asks}_{responses}")

        async def admit(context: Context) -> _Admitted:
            return await self._admit(method, rule, context)

        guard = _stream if handler.response_streaming and inspect.isasyncgenfunction(behaviour) else _call
        make = getattr(grpc, f"stream_{responses}_rpc_method_handler")  # also for single requests: see `read_single`
        guarded: grpc.RpcMethodHandler[Any, Any] = make(
            guard(behaviour, admit, asks), handler.request_deserializer, handler.response_serializer
        )
        return guarded

    async def _admit(self, method: str, rule: Rule | None, context: Context) -> _Admitted:
        certificate = b"".join(context.auth_context().get("x509_pem_cert", ()))
        if rule is None:
            await self.refuse(method, "this call is not for other nodes", context)
        if self._protection is None:
            caller = Caller(_names(certificate), self._cluster, rule)
            reason = caller.why_refused()
        else:
            caller = Caller(frozenset(), self._cluster, rule, is_any_node=True)
            reason = self._protection.why_refused(
                _subject(certificate), bearer_token(context.invocation_metadata()) or ""
            )
        if reason is not None:
            await self.refuse(method, reason, context)
        return _Admitted(self, method, caller, context)

    async def refuse(self, method: str, reason: str, context: Context) -> NoReturn:
        """Refuses a call, and logs the reason unless another refusal was just logged.

        :raises grpc.aio.AbortError: always.
        """
        now_s = time.monotonic()
        if now_s - self._logged_at_s >= _LOG_INTERVAL_S:
            self._logged_at_s = now_s
            logger.warning("node_refused call=%s peer=%s reason=%s", method, context.peer(), reason)
        await end_call(context, grpc.StatusCode.PERMISSION_DENIED, reason)


class _Admitted:
    """One call that may be made. Each of its messages is still checked."""

    def __init__(self, guard: NodeGuard, method: str, caller: Caller, context: Context) -> None:
        self._guard = guard
        self._method = method
        self._context = context
        self.caller: Final = caller

    async def check(self, message: Any) -> None:
        """Checks that the caller may send this message.

        :raises grpc.aio.AbortError: it speaks in another node's name.
        """
        reason = self.caller.why_message_refused(message)
        if reason is not None:
            await self._guard.refuse(self._method, reason, self._context)

    async def checked(self, messages: AsyncIterator[Any]) -> AsyncIterator[Any]:
        async with read(messages) as arriving:
            async for message in arriving:
                await self.check(message)
                yield message


class _CheckedContext:
    """Wraps the context for methods that read their messages from it."""

    def __init__(self, context: Context, admitted: _Admitted) -> None:
        self._context = context
        self._check = admitted.check
        self.write = context.write

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    async def read(self) -> Any:
        message = await self._context.read()
        if message is not grpc.aio.EOF:
            await self._check(message)
        return message


type Admit = Callable[[Context], Awaitable[_Admitted]]


def _call(behaviour: Callable[..., Awaitable[Any]], admit: Admit, asks: str) -> Callable[..., Awaitable[Any]]:
    """Guards a method that is a coroutine."""

    async def guarded(request: Any, context: Context) -> Any:
        admitted = await admit(context)
        if asks == "unary":
            request = await read_single(context)
            await admitted.check(request)
            return await behaviour(request, context)
        return await behaviour(admitted.checked(request), _CheckedContext(context, admitted))

    return guarded


def _stream(behaviour: Callable[..., AsyncIterator[Any]], admit: Admit, asks: str) -> Callable[..., AsyncIterator[Any]]:
    """Guards a method that is a generator."""

    async def guarded(request: Any, context: Context) -> AsyncIterator[Any]:
        admitted = await admit(context)
        if asks == "unary":
            request = await read_single(context)
            await admitted.check(request)
        else:
            request = admitted.checked(request)
        async with aclosing(behaviour(request, context)) as responses:  # type: ignore[type-var]
            async for response in responses:
                yield response

    return guarded


@lru_cache(maxsize=1_000)
def _names(certificate: bytes) -> frozenset[NodeName]:
    """Returns the nodes that a certificate names.

    A foreign certificate may have names that cannot be read; then it names no node.
    """
    try:
        return node_names(certificate_names(certificate).uris)
    except ValueError:
        return frozenset()


@lru_cache(maxsize=1_000)
def _subject(certificate: bytes) -> str | None:
    try:
        return certificate_subject(certificate)
    except ValueError:
        return None
