"""Slows down the Kafka clients that exceed their quotas (KIP-219).

The response goes out at once, and says in its throttle time how long the broker will read nothing more from this
connection. Apache Kafka answers a fetch that exceeds its quota without records. Here the records are sent, and the
pause comes after them. Other connections that share the quota get no records until they have waited for that pause too.
"""

import inspect
import struct
from collections.abc import Coroutine, Generator
from dataclasses import fields
from functools import cache
from time import perf_counter
from types import coroutine
from typing import Any, Final, Protocol

from ...base.background import start_awaited
from ...proto.kafka_types import Buffer
from .context import RequestContext
from .messages import response_class
from .route import Deferred, Parts, Route, encoded_response

PRODUCE_KEY: Final = 0
FETCH_KEY: Final = 1
SHARE_FETCH_KEY: Final = 78
_MS: Final = struct.Struct(">i")
_AT_THE_END: Final = -1
_ERROR_BYTES: Final = 2


class Throttled(Protocol):
    """What this needs of a connection."""

    def throttle(self, pause_ms: int) -> None:
        """Reads nothing and begins no more requests for this time. Responses still go out."""


def metered(connection: Throttled, route: Route, context: RequestContext, size: int, begun: float, result: Any) -> Any:
    """Measures what a request has cost, and returns its result with the throttle time in the response.

    :param size: of the request, in bytes
    :param begun: when the handler was called, by `perf_counter`
    :param result: what the handler has returned: a response, or an awaitable of one
    """
    meter = _Meter(connection, route, context, size, perf_counter() - begun)
    if type(result) is Deferred:
        return result._replace(finish=lambda value: meter.answered(result.finish(value)))
    if route.read is None:  # the handler has encoded the response
        return meter.answered(result)
    if not inspect.isawaitable(result):
        return meter.encoded(result)
    response = start_awaited(meter.wait_for(result))
    if isinstance(result, Coroutine):
        response.add_done_callback(lambda _: result.close())  # if the client leaves at once, it has not begun
    return response


class _Meter:
    """For one request."""

    __slots__ = ("_connection", "_context", "_route", "_seconds", "_size")

    def __init__(self, connection: Throttled, route: Route, context: RequestContext, size: int, seconds: float) -> None:
        self._connection = connection
        self._context = context
        self._route = route
        self._size = size
        self._seconds = seconds

    async def wait_for(self, response: Any) -> bytes:
        if isinstance(response, Coroutine):
            response = self._timed(response)
        return self.encoded(await response)

    def encoded(self, response: Any) -> bytes:
        return b"".join(self.answered(encoded_response(self._route, response)) or ())

    @coroutine
    def _timed(self, work: Coroutine[Any, Any, Any]) -> Generator[Any, Any, Any]:
        """Runs a coroutine, and counts the time in which it runs but not that in which it waits."""
        step, argument = work.send, None
        while True:
            begun = perf_counter()
            try:
                awaited = step(argument)
            except StopIteration as end:
                return end.value
            finally:
                argument = None  # an exception would keep this frame, and the frame the exception
                self._seconds += perf_counter() - begun
            step = work.send
            try:
                yield awaited
            except BaseException as error:  # noqa: BLE001  # such as a cancellation: the coroutine must see it
                step, argument = work.throw, error

    def answered(self, parts: Parts | None) -> Parts | None:
        """Counts the request, and pauses the connection if it was too much. None: the client wants no response."""
        context = self._context
        key = self._route.api.key
        pause_ms = context.take_throttle_ms()
        throttle = context.throttle
        if throttle is not None:  # the last quota may have been removed while the request waited
            pause_ms = max(pause_ms, throttle.pause_for_time(self._seconds))
            if key == PRODUCE_KEY:
                pause_ms = max(pause_ms, throttle.pause_for_produced(self._size))
            elif key in (FETCH_KEY, SHARE_FETCH_KEY) and parts is not None:
                pause_ms = max(pause_ms, throttle.pause_for_fetched(sum(map(len, parts))))
        if not pause_ms:
            return parts
        self._connection.throttle(pause_ms)
        return None if parts is None else with_throttle_time(self._route, parts, pause_ms)


def with_throttle_time(route: Route, parts: Parts, pause_ms: int) -> Parts:
    """Replaces the zero that handlers write."""
    throttle_time = _MS.pack(min(pause_ms, 2**31 - 1))
    changed: list[Buffer] = list(parts)
    place = _place_of_throttle_time(route.api.name, route.version)
    if place == _AT_THE_END:
        tags = b"\0" if route.flexible else b""
        last = bytes(changed[-1])
        if last.endswith(bytes(_MS.size) + tags):  # or addresses of new leaders follow it
            changed[-1] = last[: len(last) - _MS.size - len(tags)] + throttle_time + tags
    elif place is not None:
        first = bytes(changed[0])
        changed[0] = first[:place] + throttle_time + first[place + _MS.size :]
    return changed


@cache
def _place_of_throttle_time(name: str, version: int) -> int | None:
    """Returns the position of the throttle time in a response.

    Nearly all begin with it. A few have an error before it, or end with it, as Produce does. The oldest have none.
    """
    kind = response_class(name, version)
    names = [field.name for field in fields(kind) if "tag" not in field.metadata]
    if names[:1] == ["throttle_time"]:
        return 0
    if names[:2] == ["error_code", "throttle_time"]:
        return _ERROR_BYTES
    # In ApiVersions, the features follow it as tagged fields.
    return _AT_THE_END if names[-1:] == ["throttle_time"] and name != "api_versions" else None
