"""Finds the sends that the handler of a service has not awaited. Its record would be committed without their results.

Python only warns of a coroutine that nobody awaits. To see one, we must note the call that creates it.
"""

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import wraps
from typing import Any, Final, cast

from ...proto.errors import IllegalStateError
from ..results.owners import current_owner

type _Send = Coroutine[Any, Any, Any]


class _HandlerCall:
    """Collects the sends of one call of a handler. A task that the handler starts inherits it, and can outlive it."""

    __slots__ = ("handler", "has_ended", "has_succeeded", "sends")

    def __init__(self, handler: WatchedHandler) -> None:
        self.handler = handler
        self.has_ended = False
        self.has_succeeded = False
        self.sends: list[tuple[object, _Send]] = []

    def add(self, producer: object, send: _Send) -> None:
        if not self.has_ended:
            self.sends.append((producer, send))
        elif producer is self.handler.producer:
            # The other tasks of a failed `gather` go on. That is no mistake, but they must not send during the retry.
            self.handler.has_late_send |= self.has_succeeded
            send.close()
            raise IllegalStateError("this task cannot send any more, because the handler that started it has ended")


_current_call: Final[ContextVar[_HandlerCall | None]] = ContextVar("klamm_handler_call", default=None)


def must_be_awaited[Method: Callable[..., _Send]](method: Method) -> Method:
    """Lets a `WatchedHandler` see the calls of a producer's async method, and makes the caller the record's owner."""

    @wraps(method)
    def noting(producer: object, /, *arguments: Any, **keywords: Any) -> _Send:
        current_owner()  # here, because `gather` runs the coroutine in another task
        send = method(producer, *arguments, **keywords)
        call = _current_call.get()
        if call is not None:
            call.add(producer, send)
        return send

    # unittest.mock must still make an AsyncMock of it.
    inspect.markcoroutinefunction(noting)
    return cast("Method", noting)


class WatchedHandler:
    """The handler of an asyncio service, and the producer that was passed to `run`."""

    def __init__(self, function: Callable[[Any], object], producer: object) -> None:
        self.producer = producer
        self.has_late_send = False
        self._function = function

    async def call(self, record: object) -> None:
        """Calls the handler, and awaits its result if that is possible.

        :raises IllegalStateError: it has returned before a send of the service's producer had ended, or it has called
            another producer's `send` which nothing runs
        """
        call = _HandlerCall(self)
        token = _current_call.set(call)
        task = asyncio.current_task()
        assert task is not None
        try:
            result = self._function(record)
            if inspect.isawaitable(result):
                result = await result
            # After `return producer.send(...)` in an async handler, nothing is sent until that is awaited too.
            while result is not None and inspect.iscoroutine(result):
                result = await result
        except asyncio.CancelledError as error:
            if task.cancelling():
                raise
            # Passing it on would end the service in silence, as if the program had cancelled it.
            raise RuntimeError("the handler has awaited something that was cancelled") from error
        finally:
            call.has_ended = True
            _current_call.reset(token)
        call.has_succeeded = True
        for producer, send in call.sends:
            if inspect.getcoroutinestate(send) != inspect.CORO_CLOSED:
                await self._check_unfinished(producer, send)

    def check_no_late_send(self) -> None:
        """Raises `IllegalStateError` if a task has used the service's producer after its handler had returned."""
        if self.has_late_send:
            raise IllegalStateError(
                "a task has called send after the handler that started it had returned, so a record may have been "
                "committed without its result; await all such tasks in the handler"
            )

    async def _check_unfinished(self, producer: object, send: _Send) -> None:
        await asyncio.sleep(0)  # lets it begin, if it was given to a task
        if producer is self.producer or inspect.getcoroutinestate(send) == inspect.CORO_CREATED:
            raise IllegalStateError(
                "the handler has returned without awaiting a send, so its record is not committed; "
                "write `await producer.send(...)`"
            )
