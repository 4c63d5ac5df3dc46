"""An interceptor that refuses requests with more entries than their client's permissions can justify.

The limit is that of `access/view.py`. A request beyond it is not even parsed. A broker without an authorizer
has no such guard, because there every client has all permissions.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any, Final, override

import grpc
import grpc.aio

from ...proto import broker_pb2, records_pb2
from ...proto.errors import InvalidRequestError
from ...proto.kafka_types import ELEMENTS_FOR_ANYBODY
from ...transport.ended_calls import read
from .entry_count import has_lists, has_more_entries
from .errors import Context, abort_with

_SERVICES: Final = (
    broker_pb2.DESCRIPTOR.services_by_name["Broker"],
    records_pb2.DESCRIPTOR.services_by_name["Records"],
)
_WITH_LISTS: Final = {
    f"/{service.full_name}/{method.name}": method.input_type
    for service in _SERVICES
    for method in service.methods
    if has_lists(method.input_type)
}

type _Parse = Callable[[bytes, Context], Any]


class EntryGuard(grpc.aio.ServerInterceptor):
    """It comes after `LoginGuard`, which says who the client is."""

    def __init__(self, entries_max: Callable[[Context], int]) -> None:
        """Creates the guard. `entries_max` returns the limit for the client of a call."""
        self._entries_max = entries_max
        self._handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}

    @override
    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any] | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        method = handler_call_details.method
        if method not in self._handlers:
            handler = await continuation(handler_call_details)
            if handler is None or method not in _WITH_LISTS:
                return handler
            self._handlers[method] = self._guarded(handler, _WITH_LISTS[method])
        return self._handlers[method]

    def _guarded(self, handler: Any, kind: Any) -> grpc.RpcMethodHandler[Any, Any]:
        def parse(data: bytes, context: Context) -> Any:
            if has_more_entries(data, kind, ELEMENTS_FOR_ANYBODY):
                limit = self._entries_max(context)
                if limit == ELEMENTS_FOR_ANYBODY or has_more_entries(data, kind, limit):
                    raise InvalidRequestError(
                        f"with the permissions of this client, a request may have {limit} entries"
                    )
            return handler.request_deserializer(data)

        serializer = handler.response_serializer
        if handler.unary_unary is not None:
            return grpc.unary_unary_rpc_method_handler(_call(handler.unary_unary, parse), None, serializer)
        if handler.stream_stream is not None:
            return grpc.stream_stream_rpc_method_handler(_stream(handler.stream_stream, parse), None, serializer)
        raise NotImplementedError(f"{kind.name} has lists, but its kind of call has no guard")


def _call(behaviour: Callable[..., Awaitable[Any]], parse: _Parse) -> Callable[..., Awaitable[Any]]:
    async def guarded(data: bytes, context: Context) -> Any:
        try:
            request = parse(data, context)
        except InvalidRequestError as error:
            await abort_with(context, error)
        return await behaviour(request, context)

    return guarded


def _stream(behaviour: Callable[..., Any], parse: _Parse) -> Callable[..., AsyncIterator[Any]]:
    """Wraps a method that takes a stream of requests.

    Reading the requests raises InvalidRequestError, so that the method can still answer the earlier ones.
    """

    async def parsed(requests: AsyncIterator[bytes], context: Context) -> AsyncIterator[Any]:
        async with read(requests) as arriving:
            async for data in arriving:
                yield parse(data, context)
                del data  # an idle stream must not keep it

    async def guarded(requests: AsyncIterator[bytes], context: Context) -> AsyncIterator[Any]:
        async with aclosing(behaviour(parsed(requests, context), context)) as responses:
            async for response in responses:
                yield response
                del response  # an idle stream must not keep it

    return guarded
