"""Finds the sends that the handler of a service has not awaited. Its record would be committed without their results.

Python only warns of a coroutine that nobody awaits. To see one, we must note the call that creates it.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import wraps
from typing import Any, Final, TypeVar, cast

from ...proto.errors import IllegalStateError

_Send = Coroutine[Any, Any, Any]
_Method = TypeVar("_Method", bound=Callable[..., _Send])


class _HandlerCall(list[tuple[object, _Send]]):
    """The sends of one call of a handler, each with its producer."""

    has_ended = False  # a task that the handler has started inherits the context, and can live on


_current_call: Final[ContextVar[_HandlerCall | None]] = ContextVar("klamm_handler_call", default=None)


def must_be_awaited(method: _Method) -> _Method:
    """Lets `call_handler` see the calls of a producer's async method."""

    @wraps(method)
    def noting(producer: object, /, *arguments: Any, **keywords: Any) -> _Send:
        send = method(producer, *arguments, **keywords)
        call = _current_call.get()
        if call is not None and not call.has_ended:
            call.append((producer, send))
        return send

    # unittest.mock must still make an AsyncMock of it.
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(noting)
    else:
        vars(noting)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return cast("_Method", noting)


async def call_handler(handler: Callable[[Any], object], service_producer: object, record: object) -> None:
    """Calls the handler, and awaits its result if that is possible.

    :raises IllegalStateError: it has returned before a send of the service's producer had ended, or it has called
        another producer's `send` which nothing runs
    """
    call = _HandlerCall()
    token = _current_call.set(call)
    try:
        result = handler(record)
        if inspect.isawaitable(result):
            result = await result
        # After `return producer.send(...)` in an async handler, nothing is sent until that is awaited too.
        while inspect.iscoroutine(result):
            result = await result
    finally:
        call.has_ended = True
        _current_call.reset(token)
    for producer, send in call:
        if inspect.getcoroutinestate(send) == inspect.CORO_CLOSED:
            continue
        await asyncio.sleep(0)  # lets it begin, if it was given to a task
        if producer is service_producer or inspect.getcoroutinestate(send) == inspect.CORO_CREATED:
            raise IllegalStateError(
                "the handler has returned without awaiting a send, so its record is not committed; "
                "write `await producer.send(...)`"
            )
