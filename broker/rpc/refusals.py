"""An interceptor that makes each refusal in a response name the user, the operation and the resource.

The methods only set error codes. The text comes from the checks that have really failed, so no second table of
permissions has to be kept up to date. Methods that stream their responses outlive such a list, and call `refusal_text`
themselves.
"""

from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from itertools import islice
from typing import Any, Final, override

import grpc
import grpc.aio
from google.protobuf.message import Message

from ...proto.access_control import ResourceType
from ...proto.refusals import REFUSED_RESOURCE
from ...transport.ended_calls import Context
from ..access.denials import DENIALS_MAX, Denials

DENIALS_OF_CALL: Final[ContextVar[Denials | None]] = ContextVar("denials_of_call", default=None)

_NAME_FIELDS: Final = {
    ResourceType.TOPIC: ("topic", "name", "resource_name"),
    ResourceType.GROUP: ("group_id", "resource_name"),
    ResourceType.TRANSACTIONAL_ID: ("transactional_id", "group_id"),  # FindCoordinator has one field for both
    ResourceType.CLUSTER: (),
}


class RefusalExplainer(grpc.aio.ServerInterceptor):
    """Wraps the methods of the service Broker that have one response. It is the last interceptor."""

    def __init__(self) -> None:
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
            if handler is None or handler.response_streaming or not method.startswith("/klamm.v1.Broker/"):
                return handler
            self._handlers[method] = _explaining(handler)
        return self._handlers[method]


def _explaining(handler: Any) -> grpc.RpcMethodHandler[Any, Any]:
    behaviour = handler.unary_unary or handler.stream_unary

    async def explained(request: Any, context: Context) -> Any:
        denials = Denials()
        DENIALS_OF_CALL.set(denials)  # gRPC runs each call in a task of its own
        response = await behaviour(request, context)
        if denials:
            for entry in islice(_refused_entries(response), DENIALS_MAX):
                entry.error_message = denials.explain(entry.error_code, entry.error_message, _name_in(entry))
        return response

    make = grpc.stream_unary_rpc_method_handler if handler.request_streaming else grpc.unary_unary_rpc_method_handler
    return make(explained, handler.request_deserializer, handler.response_serializer)


def _refused_entries(response: Any) -> Iterator[Any]:
    """Yields the response if it is a refusal, and the refusals in its lists of topics, partitions or groups."""
    if _is_refusal(response):
        yield response
    for field, value in response.ListFields():
        if isinstance(value, Message):  # such as the result of a command
            yield from _refused_entries(value)
        elif field.message_type is not None:
            yield from filter(_is_refusal, value)


def _is_refusal(entry: Any) -> bool:
    return hasattr(entry, "error_message") and entry.error_code in REFUSED_RESOURCE


def _name_in(entry: Any) -> str:
    fields = _NAME_FIELDS[REFUSED_RESOURCE[entry.error_code]]
    return next((getattr(entry, field) for field in fields if hasattr(entry, field)), "")
