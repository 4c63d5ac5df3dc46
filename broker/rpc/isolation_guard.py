"""An interceptor that refuses the calls of clients while the broker is isolated (`detection/isolation.py`)."""

from collections.abc import Awaitable, Callable
from typing import Any, Final, override

import grpc
import grpc.aio

from ...transport.ended_calls import end_call
from ..detection.isolation import ISOLATED
from .errors import Context

_OF_CLIENTS: Final = ("/klamm.v1.Broker/", "/klamm.records.v1.Records/")
# Operators need the status most when few nodes are left, and the console shows what an isolated broker believes.
_FOR_STATUS: Final = frozenset(f"/klamm.v1.Broker/{name}" for name in ("Login", "DescribeCluster", "GetMetadata"))
_STATUS_TOOLS: Final = ("klamm/klamm-status ", "klamm/klamm-console ")


class IsolationGuard(grpc.aio.ServerInterceptor):
    """Answers UNAVAILABLE, as a broker that is down does. So every client knows that it should try another one."""

    def __init__(self, is_isolated: Callable[[], bool]) -> None:
        self._is_isolated = is_isolated

    @override
    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any] | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        if self._is_isolated() and _is_refused(handler_call_details):
            return grpc.stream_unary_rpc_method_handler(_refuse)  # on the wire, that fits every kind of call
        return await continuation(handler_call_details)


def _is_refused(call: grpc.HandlerCallDetails) -> bool:
    agent = next((str(value) for key, value in call.invocation_metadata or () if key == "user-agent"), "")
    return call.method.startswith(_OF_CLIENTS) and not (call.method in _FOR_STATUS and agent.startswith(_STATUS_TOOLS))


async def _refuse(_: object, context: Context) -> None:
    await end_call(context, grpc.StatusCode.UNAVAILABLE, f"{ISOLATED}; use another broker")
