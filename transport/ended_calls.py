"""How a gRPC server reads and refuses calls without keeping their requests in memory."""

import asyncio
import gc
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from inspect import iscoroutine
from traceback import clear_frames
from typing import Any, Final, NoReturn, cast

import grpc
import grpc.aio

type Context = grpc.aio.ServicerContext[Any, Any]

_STATE_OF_A_CALL: Final = "RPCState"


def on_call_end(context: Context, callback: Callable[[Any], object]) -> None:
    """Calls `callback` with the context when the call has ended, like `context.add_done_callback`.

    gRPC keeps its list of callbacks, which refer to the context and so to that list. If this cycle was frozen during a
    long call (node/process/garbage.py), it would keep the call and all that the callbacks refer to.
    """
    # The stubs require a class, but grpc accepts any function.
    context.add_done_callback(partial(_call_and_forget, callback))  # type: ignore[arg-type]


def _call_and_forget(callback: Callable[[Any], object], context: Context) -> None:
    for state in gc.get_referents(context):  # gRPC has no attribute for the state of a call, or for its callbacks
        if type(state).__name__ == _STATE_OF_A_CALL:
            for callbacks in gc.get_referents(state):
                if type(callbacks) is list and callbacks and type(callbacks[0]) is partial:
                    asyncio.get_running_loop().call_soon(callbacks.clear)  # gRPC is still going through them
    callback(context)


async def end_call(
    context: Context, status: grpc.StatusCode, message: str, metadata: tuple[tuple[str, str], ...] = ()
) -> NoReturn:
    """Ends the call like `context.abort`, and lets go of its request.

    gRPC keeps the exception, whose traceback leads to the request and back to gRPC. Python's collector would find this
    cycle after thousands of calls, but some tens of large requests can fill the memory.
    """
    try:
        await context.abort(status, message, metadata)
    except grpc.aio.AbortError as error:
        on_call_end(context, partial(_forget_variables, error))
        raise
    raise AssertionError("abort returned")


def _forget_variables(error: BaseException, _: object) -> None:
    # Not the variables of the context: others may have caught the same exception, and still be at work.
    clear_frames(error.__traceback__)
    error.__context__ = None


def read(requests: AsyncIterator[Any]) -> aclosing[Any]:
    """Wraps a stream that may be read only in part. Otherwise gRPC keeps the last request, as in `end_call`."""
    return aclosing(cast(Any, aiter(requests)))


async def read_next(context: Context) -> Any:
    """Returns the next request, or `grpc.aio.EOF`.

    A deserializer that needs time may return a coroutine for the request.
    """
    request = await context.read()
    return await request if iscoroutine(request) else request


async def read_single(context: Context) -> Any:
    """Returns the request of a call that has only one, but is served as a stream.

    gRPC reads a single request before it calls the method, but not those of a stream. On the wire both are the same, so
    guards serve every request as a stream, and read it once they know the caller: attackers could fill the memory with
    large ones.
    """
    request = await read_next(context)
    if request is grpc.aio.EOF:
        await end_call(context, grpc.StatusCode.INVALID_ARGUMENT, "the call has no request")
    return request


def unread(handler: Any, admit: Callable[[Context], Awaitable[None]] | None = None) -> grpc.RpcMethodHandler[Any, Any]:
    """Answers an empty request instead of that of the client, which could be large, or never come. `Login` needs none.
    For a health check, it stands for the whole server, whose services are always in the same state. `admit` may
    end the call before.
    """

    async def response(_: Any, context: Context) -> Any:
        if admit is not None:
            await admit(context)
        return await handler.unary_unary(handler.request_deserializer(b""), context)

    streaming_handler: grpc.RpcMethodHandler[Any, Any] = grpc.stream_unary_rpc_method_handler(
        response, handler.request_deserializer, handler.response_serializer
    )
    return streaming_handler
