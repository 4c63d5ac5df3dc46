"""One client's connection: requests in, responses out in the order of the requests.

A request begins once all requests ahead of it are answered. Only produce requests are pipelined: one may begin while
earlier ones, already appended, wait for replicas. There is no task per connection, and none for a request that is
answered at once.

Backpressure: the broker stops reading from a client that sends too fast or does not read its responses. When a client
disconnects, its waiting requests are cancelled.
"""

from __future__ import annotations

import asyncio
import inspect
import math
import struct
from collections import deque
from functools import partial
from time import perf_counter
from typing import Any, Final, NamedTuple, cast

from ...cluster.process.time_slice import TIME_SLICE_SECONDS
from ...cluster.security.quotas import CONNECTION_CREATION_RATE
from ...proto.kafka_types import UnservedVersionError, WireError, WireReader
from ..security.identity import NOBODY, identify
from ..security.sasl.exchange import LoginError
from .client_library import BegunTransaction, ClientLibrary, library_of
from .context import RequestContext
from .framing import FrameReader
from .listener_context import ListenerContext
from .outbox import Outbox
from .route import (
    API_VERSIONS_KEY,
    PLAIN_REQUEST_BYTES_MAX,
    Deferred,
    Parts,
    Route,
    encoded_response,
    find_route,
)
from .table import APIS
from .throttling import metered
from .wrong_protocol import recognize

QUEUED_REQUESTS_MAX: Final = 16
"""The broker stops reading from a connection that has more waiting requests than this."""
PIPELINED_MAX: Final = 256
"""How many produce requests of one connection may wait for replicas at the same time."""
WRITE_BUFFER_BYTES: Final = 128 * 1024
"""No further request of a connection begins while the kernel has yet to take more than this of its responses."""

_KNOWN_HEADER_BYTES_MAX: Final = 256

HEADER: Final = struct.Struct(">hhi")
"""API key, version, correlation id."""
_PRODUCE: Final = b"\0\0"
_PIPELINED: Final = {key: struct.pack(">h", key) for key, api in APIS.items() if api.pipelined}


class _Header(NamedTuple):
    """The decoded header of the previous request, with its bytes except for the correlation id."""

    key_and_version: bytes
    rest: bytes
    route: Route
    context: RequestContext
    position: int  # where the body begins


class Slot:
    """A request that has begun: its response is sent once all requests ahead of it are answered."""

    __slots__ = ("begun", "correlation_id", "done", "parts", "route", "size", "work")

    def __init__(self, correlation_id: int, route: Route, size: int, begun: float = 0.0) -> None:
        self.size = size
        self.begun = begun  # by perf_counter; only needed while `work` is awaited
        self.correlation_id = correlation_id
        self.route = route
        self.work: asyncio.Future[Any] | None = None
        self.parts: Parts | None = None  # still None when done: the request wants no response
        self.done = False


class Connection(asyncio.BufferedProtocol):
    """Made by the listener for each connection that it accepts."""

    __slots__ = (
        "_begun",
        "_broker",
        "_client",
        "_client_host",
        "_closing",
        "_draining",
        "_frames",
        "_last_header",
        "_library",
        "_limits",
        "_listener",
        "_now",
        "_opened_ms",
        "_outbox",
        "_paused",
        "_queue",
        "_requests_bytes",
        "_resting",
        "_running",
        "_throttle",
        "_throttled_until",
        "_transport",
        "_unread_bytes",
        "_unsent_bytes",
        "_writing_paused",
        "active_at",
        "connection_id",
        "peer",
        "unfinished_bytes",
        "whole_bytes",
    )

    def __init__(self, listener: ListenerContext, frames: FrameReader, connection_id: int) -> None:
        self._listener = listener
        self._broker = listener.broker
        self._limits = listener.limits
        self._now = self._limits.now
        self._frames = frames
        self._queue: deque[bytearray] = deque()
        self._running: deque[Slot] = deque()
        self._last_header: _Header | None = None
        self._paused = False
        self._writing_paused = False
        self._closing = False
        self._draining = False
        self._resting = False  # the time slice is over: other tasks run before the next request begins
        self._throttled_until = 0.0  # by the event loop's clock; 0: the client is within its quotas
        self._throttle: asyncio.TimerHandle | None = None
        self._unsent_bytes = 0  # response bytes in memory, since writing was paused
        self._unread_bytes = 0  # how many of them were unread at the last check
        self._requests_bytes = 0  # complete requests that wait, or whose bytes are needed until they are answered
        self._client_host = ""
        self._opened_ms = 0
        self._client = NOBODY
        self._library = ClientLibrary.OTHER
        self._begun = BegunTransaction()
        self.connection_id = connection_id
        self.peer = ""
        # Memory held by the request that is still arriving, and by complete ones, as last reported to `limits`.
        self.unfinished_bytes = 0
        self.whole_bytes = 0
        self.active_at = self._now()

    @property
    def listener_name(self) -> str:
        return self._listener.name

    # --- what the event loop calls ---------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._outbox = Outbox(self._transport)
        self._transport.set_write_buffer_limits(high=WRITE_BUFFER_BYTES)
        address = transport.get_extra_info("peername") or ("", 0)
        self._client_host = f"/{address[0]}"
        self._opened_ms = self._broker.clock.monotonic_ms()
        self.peer = f"{address[0]}:{address[1]}"
        refusal = self._limits.opened(self, address[0])
        try:
            self._client = identify(address[0], self._certificate(), self._listener.principal_rules)
        except LoginError as error:
            refusal = refusal or str(error)
        if refusal:
            self.close(refusal)
        else:
            self._throttle_new(self._limits.pause_for_new(self._listener.name))

    def _certificate(self) -> bytes | None:
        """The certificate that says who the client is, if it has shown one by TLS."""
        tls = self._transport.get_extra_info("ssl_object")
        return None if tls is None else tls.getpeercert(binary_form=True)

    def _throttle_new(self, pause_ms: int) -> None:
        """Lets a connection wait that came too soon after others, and in the end refuses it if its address may not open
        so many (KIP-612)."""
        quotas = self._broker.quotas
        refused_ms = quotas.pause_for_connection(self._client.host) if quotas.are_set else 0
        if refused_ms:
            self.pause_reading()
            reason = f"its address has exceeded {CONNECTION_CREATION_RATE}"
            self._throttle = asyncio.get_running_loop().call_later(refused_ms / 1000, self.close, reason)
            self._throttled_until = math.inf
        elif pause_ms:
            self.throttle(pause_ms)

    def connection_lost(self, exc: Exception | None) -> None:
        self._closing = True
        if self._throttle is not None:
            self._throttle.cancel()
        queue, self._queue = self._queue, deque()
        for frame in queue:
            if frame.startswith(_PRODUCE):  # as in Kafka: a client with acks=0 relies on it
                self._begin(frame)
        for slot in self._running:
            if slot.work is not None:
                slot.work.cancel()
        self._running.clear()
        self._note_unsent(0)
        self._limits.closed(self)

    def eof_received(self) -> bool:
        return False  # close: the client reads no responses

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._frames.buffer()

    def buffer_updated(self, nbytes: int) -> None:
        self.active_at = self._now()
        frames = self._frames.received(nbytes)
        if self._closing:
            return
        ends_at = self.active_at + TIME_SLICE_SECONDS
        for number, frame in enumerate(frames):
            if self._closing:
                break  # an earlier request has closed the connection: later ones must not be served
            if number and not self._resting and self._now() >= ends_at:
                self._rest()
            if self._queue or self._resting or not self._may_begin(frame):
                self._queue.append(frame)
                self._requests_bytes += len(frame)
            else:
                self._begin(frame)
        if self._frames.error is not None and not self._closing:
            self._refuse_frame(str(self._frames.error))
        self._settle()

    def _refuse_frame(self, reason: str) -> None:
        """Closes the connection, after a word to a client that speaks another protocol."""
        other = None if self._last_header is not None else recognize(self._frames.refused)
        if other is not None:
            if other.response:
                self._transport.write(other.response)
            reason = other.reason
        self.close(reason)

    def _settle(self) -> None:
        """Sends the responses that are ready, reports the memory held, and decides whether to continue reading.

        Called after requests have arrived and after responses were produced.
        """
        self._outbox.flush()
        if self._writing_paused:  # the flush may have added to the unread bytes
            self._note_unread()
        whole, unfinished = self._requests_bytes, self._frames.held_bytes
        if whole != self.whole_bytes or unfinished != self.unfinished_bytes:
            self._report_held(whole, unfinished)
        self.control_reading()

    def _report_held(self, whole: int, unfinished: int) -> None:
        self._limits.held(self, whole, unfinished)

    def pause_writing(self) -> None:
        self._writing_paused = True
        self._note_unread()

    def resume_writing(self) -> None:
        self._writing_paused = False
        self._note_unsent(0)
        self.active_at = self._now()
        self._pump()
        self._settle()

    def _note_unread(self) -> None:
        self._unread_bytes = self._transport.get_write_buffer_size()
        # Count whole pieces: each stays in memory until its last byte is sent.
        self._note_unsent(max(self._unsent_bytes, self._unread_bytes, self._outbox.flushed_bytes))

    def _note_unsent(self, size: int) -> None:
        self._limits.unsent(size - self._unsent_bytes)
        self._unsent_bytes = size

    # --- closing ---------------------------------------------------------------------------------------------

    def is_idle(self) -> bool:
        """True if no request is being served, or if the client does not read its responses and so waits for none."""
        return self.has_unread_responses() or not self._running

    def has_unread_responses(self) -> bool:
        """True if responses wait for the client to read them.

        Updates `active_at` if the client has read something since the last check.
        """
        if not (self._writing_paused or self._closing):
            return False
        size = self._transport.get_write_buffer_size()
        if size != self._unread_bytes:  # the client reads, if slowly
            self._unread_bytes = size
            self.active_at = self._now()
        return True

    def close(self, reason: str) -> None:
        """Sends the responses that are ready, and closes the connection."""
        if not self._closing:
            self.log_end(reason)
        self._closing = True
        self._drop_queue()
        self._outbox.flush()
        self._close_transport()

    def _close_transport(self) -> None:
        if not self._transport.is_closing():  # asyncio cannot abort a TLS transport that was closed twice
            self._transport.close()

    def log_end(self, reason: str) -> None:
        """Tells operators why a connection ends."""
        self._limits.log.info("kafka_connection_closed peer=%s reason=%s", self.peer, reason)

    def _drop_queue(self) -> None:
        self._requests_bytes -= sum(map(len, self._queue))
        self._queue.clear()

    def abort(self, reason: str) -> None:
        """Closes the connection at once."""
        self.log_end(reason)
        self._closing = True
        self._transport.abort()
        self._note_unsent(0)

    def drain(self) -> bool:
        """Begins no more requests: the broker is stopping. True once the requests that have begun are answered."""
        self._draining = True
        self._drop_queue()
        self.pause_reading()
        if not self._running:
            self._closing = True
            self._close_transport()
        return not self._running

    # --- requests --------------------------------------------------------------------------------------------

    def _pump(self) -> None:
        """Begins queued requests for up to one time slice."""
        queue = self._queue
        ends_at = self._now() + TIME_SLICE_SECONDS
        while queue and not self._resting and self._may_begin(queue[0]):
            frame = queue.popleft()
            self._requests_bytes -= len(frame)
            self._begin(frame)
            if queue and self._now() >= ends_at:
                self._rest()

    def _rest(self) -> None:
        self._resting = True
        asyncio.get_running_loop().call_soon(self._go_on)

    def _go_on(self) -> None:
        self._resting = False
        if not self._closing:
            self._pump()
            self._settle()

    def _may_begin(self, frame: bytearray) -> bool:
        if self._writing_paused or self._throttled_until:
            return False
        if not self._running:
            return True
        same = _PIPELINED.get(self._running[-1].route.api.key)
        return same is not None and frame.startswith(same) and len(self._running) < PIPELINED_MAX

    def control_reading(self) -> None:
        """Resumes or pauses reading, as the limits now require."""
        if self._closing or self._draining:
            return
        blocked = self._writing_paused or self._throttled_until or len(self._queue) > QUEUED_REQUESTS_MAX
        if blocked or (self._limits.full and not self._limits.may_read(self)):
            self.pause_reading()
        elif self._paused:
            self._paused = False
            self._transport.resume_reading()

    def pause_reading(self) -> None:
        if not self._paused and not self._transport.is_closing():
            self._paused = True
            self._transport.pause_reading()

    def throttle(self, pause_ms: int) -> None:
        """Reads nothing and begins no more requests for this time: the client has exceeded a quota (KIP-219)."""
        if not self._throttled_until:
            self._throttle = asyncio.get_running_loop().call_later(pause_ms / 1000, self._end_throttle)
        self._throttled_until = max(self._throttled_until, self._now() + pause_ms / 1000)
        self.pause_reading()

    def _end_throttle(self) -> None:
        left = self._throttled_until - self._now()
        if left > 0:  # it was extended
            self._throttle = asyncio.get_running_loop().call_later(left, self._end_throttle)
            return
        self._throttled_until, self._throttle = 0.0, None
        self.active_at = self._now()
        if not self._closing:
            self._pump()
            self._settle()

    def _begin(self, frame: bytearray) -> None:
        try:
            self._serve(frame)
        except WireError as error:
            self.close(str(error))
        except Exception:
            self._limits.log.exception("kafka_request_failed peer=%s", self.peer)
            self.close("a request failed")

    def _serve(self, frame: bytearray) -> None:
        if len(frame) < HEADER.size:
            raise WireError(f"a request of {len(frame)} bytes has no header")
        key, version, correlation_id = HEADER.unpack_from(frame)
        last = self._last_header
        # Most requests begin with the same bytes as the one before, except for the correlation id.
        if last is not None and frame.startswith(last.key_and_version) and frame.startswith(last.rest, HEADER.size):
            route, context, position = last.route, last.context, last.position
        else:
            try:
                route = find_route(key, version)
            except UnservedVersionError:
                if key != API_VERSIONS_KEY:
                    raise
                self._respond_unsupported(correlation_id)
                return
            context, position = self._read_header(frame, route)
        if len(frame) > PLAIN_REQUEST_BYTES_MAX and not route.api.bulky:
            raise WireError(f"{route.api.name} request of {len(frame)} bytes")
        begun = perf_counter()
        if route.read is None:
            result = route.handle(frame, position, context)
        else:
            result = self._handle_decoded(route, frame, position, context)
        if self._broker.quotas.are_set:
            result = metered(self, route, context, len(frame), begun, result)
        self._take(correlation_id, route, result, len(frame), begun)

    def _read_header(self, frame: bytearray, route: Route) -> tuple[RequestContext, int]:
        """The context for the handler, and the position of the request's body."""
        client_id, body = read_client_id(frame, route)
        context, position = self._context(route, client_id), body.position
        if position <= _KNOWN_HEADER_BYTES_MAX:
            rest = bytes(frame[HEADER.size : position])
            self._last_header = _Header(bytes(frame[:4]), rest, route, context, position)
        return context, position

    def _context(self, route: Route, client_id: str) -> RequestContext:
        return RequestContext(
            self._broker,
            self._client,
            route.version,
            client_id,
            self._client_host,
            route.schema,
            self.connection_id,
            self._opened_ms,
            self._listener.name,
            self._library,
            self._begun,
        )

    def _handle_decoded(self, route: Route, frame: bytearray, position: int, context: RequestContext) -> Any:
        """Calls the handler of a request that has no codec of its own."""
        assert route.read is not None
        request = route.read(frame, position)[0]
        if route.api.key == API_VERSIONS_KEY:
            self._library = library_of(request, route.version)
        return route.handle(request, context)

    def _respond_unsupported(self, correlation_id: int) -> None:
        """Answers ApiVersions of an unsupported version: in version 0, with the supported versions (KIP-511)."""
        from .handlers.api_versions import unsupported_version

        route = find_route(API_VERSIONS_KEY, 0)
        self._respond(correlation_id, route, (unsupported_version(),))

    # --- answers ---------------------------------------------------------------------------------------------

    def _take(self, correlation_id: int, route: Route, result: Any, size: int, begun: float) -> None:
        """Takes the result of a handler that was called at `begun`: a response, or an awaitable of one."""
        if route.read is None:
            if type(result) is not Deferred:
                self._respond(correlation_id, route, result)
                self._broker.request_times[route.api.name].observe(perf_counter() - begun)
                return
            future, finish, holds_frame = result
            if not holds_frame:
                size = 0
        elif type(result) is not bytes and inspect.isawaitable(result):  # the second test is slow if it fails
            future = asyncio.ensure_future(result)
            finish = partial(encoded_response, route)
        else:
            self._respond(correlation_id, route, encoded_response(route, result))
            self._broker.request_times[route.api.name].observe(perf_counter() - begun)
            return
        slot = Slot(correlation_id, route, size, begun)
        slot.work = future
        self._requests_bytes += size
        self._running.append(slot)
        future.add_done_callback(partial(self._finish, slot, finish))

    def _finish(self, slot: Slot, finish: Any, future: asyncio.Future[Any]) -> None:
        slot.work = None
        self._requests_bytes -= slot.size
        if self._closing:
            if not future.cancelled():
                future.exception()  # asyncio logs exceptions that nobody has retrieved
            return
        if future.cancelled():
            self.close(f"the {slot.route.api.name} request was cancelled")
            return
        self.active_at = self._now()
        try:
            slot.parts = finish(future.result())
        except WireError as error:
            self.close(str(error))
            return
        except Exception:
            self._limits.log.exception("kafka_request_failed peer=%s api=%s", self.peer, slot.route.api.name)
            self.close("a request failed")
            return
        slot.done = True
        self._broker.request_times[slot.route.api.name].observe(perf_counter() - slot.begun)
        self._send_ready()
        self._pump()
        self._settle()

    def _respond(self, correlation_id: int, route: Route, parts: Parts | None) -> None:
        if not self._running:
            if parts is not None:
                self._outbox.add(correlation_id, route.tagged_response, parts)
            return
        slot = Slot(correlation_id, route, 0)
        slot.parts = parts
        slot.done = True
        self._running.append(slot)

    def _send_ready(self) -> None:
        running = self._running
        while running and running[0].done:
            slot = running.popleft()
            if slot.parts is not None:
                self._outbox.add(slot.correlation_id, slot.route.tagged_response, slot.parts)


def read_client_id(frame: bytearray, route: Route) -> tuple[str, WireReader]:
    """The last part of a request's header, and a reader of the body behind it."""
    cursor = WireReader(frame, HEADER.size)
    client_id = cursor.nullable_string() or ""  # null counts as empty, as in Apache Kafka
    cursor.flexible = route.flexible  # the client id has a classic length in every version
    cursor.skip_tags()
    return client_id, cursor
