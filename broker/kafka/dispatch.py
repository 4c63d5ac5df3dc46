"""Dispatches each request: reads its header, finds its route, calls its handler, and applies quotas.

A request ends in one of four ways: with a response, with a response that comes later (a `Slot`), with none (acks=0), or
with a `WireError`, which closes the connection. `connection.py` decides when a request may begin, and in which order
the responses are sent. `sasl_login.py` decides which requests are allowed before a login.
"""

import asyncio
import inspect
import struct
from collections.abc import Callable
from functools import partial
from time import perf_counter
from typing import Any, Final, Never, Protocol

from ...base.background import start_awaited
from ...node.monitoring.metrics import Histogram
from ...proto.kafka_types import ELEMENTS_FOR_ANYBODY, OutdatedVersionError, UnservedVersionError, WireError, WireReader
from ..access.client_warnings import NAME_LENGTH_MAX
from ..access.client_watch import ClientWatch
from ..security.identity import ClientIdentity
from .client_library import ClientLibrary, library_of, software_of
from .context import RequestContext
from .listener_context import ListenerContext
from .lost_membership import LostMembership
from .route import API_VERSIONS_KEY, PLAIN_REQUEST_BYTES_MAX, Deferred, Parts, Route, encoded_response, find_route
from .table import APIS, Api
from .throttling import metered

HEADER: Final = struct.Struct(">hhi")
"""API key, version, correlation id."""
HEADER_SIZE: Final = 8
_KNOWN_HEADER_BYTES_MAX: Final = 256

type Encode = Callable[[Any], Parts | None]
"""Encodes the result that a request has waited for as a response. Returns None if the request needs no response."""


class Slot:
    """A request that has begun: its response is sent once all requests ahead of it are answered."""

    __slots__ = ("begun", "correlation_id", "done", "parts", "route", "size", "work")

    def __init__(self, correlation_id: int, route: Route, size: int, begun: float = 0.0) -> None:
        self.size = size  # the bytes of the request that stay in memory until it is done
        self.begun = begun  # by perf_counter; only needed while `work` is awaited
        self.correlation_id = correlation_id
        self.route = route
        self.work: asyncio.Future[Any] | None = None
        self.parts: Parts | None = None  # stays None if the request needs no response
        self.done = False


class Responder(Protocol):
    """What a dispatcher needs of a connection."""

    def respond(self, correlation_id: int, route: Route, parts: Parts | None) -> None:
        """Sends a response after those to earlier requests. `parts` is None if the request needs no response."""

    def respond_later(self, slot: Slot, work: asyncio.Future[Any], encode: Encode) -> None:
        """Reserves the request's place in the order of responses, and calls `Dispatcher.finish` when `work` is done."""

    def throttle(self, pause_ms: int) -> None:
        """Stops reading and starting requests for `pause_ms`. Responses are still sent."""


class _Header:
    """A cached request header: its decoded form, and its bytes without the correlation id."""

    __slots__ = ("context", "key_and_version", "position", "rest", "route")

    def __init__(
        self, key_and_version: bytes, rest: bytes, route: Route, context: RequestContext, position: int
    ) -> None:
        self.key_and_version = key_and_version
        self.rest = rest
        self.route = route
        self.context = context
        self.position = position  # where the body begins

    def begins(self, frame: bytearray) -> bool:
        return frame.startswith(self.key_and_version) and frame.startswith(self.rest, HEADER_SIZE)


class Dispatcher:
    """Calls the handlers for one connection.

    It keeps no reference to the connection. In a reference cycle, the buffers of a closed connection would stay in
    memory until the next garbage collection.
    """

    __slots__ = (
        "_broker",
        "_client_host",
        "_connection_id",
        "_earlier_header",
        "_has_carried_records",
        "_last_header",
        "_library",
        "_listener_name",
        "_lost_membership",
        "_quotas",
        "_request_times",
        "_routes",
        "client",
        "client_id",
        "opened_ms",
        "software",
    )

    def __init__(
        self, listener: ListenerContext, connection_id: int, client: ClientIdentity, address: str, port: int
    ) -> None:
        """Creates the dispatcher of one connection.

        `address` and `port` are the client's, as the socket reports them.
        """
        self._broker = listener.broker
        self._quotas = self._broker.quotas
        self._request_times: dict[str, Histogram] = self._broker.request_times
        self._listener_name = listener.name
        self._connection_id = connection_id
        self._routes = listener.routes(connection_id, port)
        self._client_host = f"/{address}"
        self.opened_ms = self._broker.clock.monotonic_ms()
        self._last_header: _Header | None = None
        self._earlier_header: _Header | None = None  # the most recent header that differs from `_last_header`
        self._has_carried_records = False
        self._library = ClientLibrary.OTHER
        self._lost_membership = LostMembership()
        self.software = ""
        self.client = client
        self.client_id = ""  # from the last request, truncated to `NAME_LENGTH_MAX`

    @property
    def has_seen_header(self) -> bool:
        """True if the client is known to speak Kafka's protocol."""
        return self._last_header is not None

    def logged_in(self, user: str) -> None:
        """Serves further requests as this user, and drops the cached headers, which have the previous identity."""
        self.client = ClientIdentity(f"User:{user}", self.client.host)
        self._last_header = self._earlier_header = None

    def dispatch(self, frame: bytearray, connection: Responder) -> None:
        """Serves one request, and gives its response to `connection`.

        :raises WireError: the request is malformed or not supported, or its handler wants the connection closed.
        """
        if len(frame) < HEADER_SIZE:
            raise WireError(f"a request of {len(frame)} bytes has no header")
        key, version, correlation_id = HEADER.unpack_from(frame)
        known = self._known_header(frame)
        if known is not None:
            route = known.route
            context = known.context
            position = known.position
        else:
            try:
                served_route = _find_route_or_respond(self._routes.find, key, version, correlation_id, connection)
            except UnservedVersionError as error:
                if not 0 <= version < self._routes.oldest_version(APIS[key]):
                    raise
                self._warn_of_old_version(frame, APIS[key], version)
                raise OutdatedVersionError(str(error)) from None
            if served_route is None:
                return
            route = served_route
            context, position = self._read_header(frame, route)
        if len(frame) > PLAIN_REQUEST_BYTES_MAX and not route.api.bulky:
            raise WireError(f"{route.api.name} request of {len(frame)} bytes")
        begun = perf_counter()
        result = self._call_handler(route, frame, position, context)
        if self._quotas.are_set:
            result = metered(connection, route, context, len(frame), begun, result)
        self._deliver(connection, correlation_id, route, result, len(frame), begun)

    def finish(self, slot: Slot, encode: Encode, result: Any) -> None:
        """Puts the response into the slot of a request that has waited.

        :raises WireError: see `dispatch`.
        """
        slot.parts = encode(result)
        slot.done = True
        self._request_times[slot.route.api.name].observe(perf_counter() - slot.begun)

    # --- requests during a login, to which no quota applies because the user is not known yet ----------------

    def dispatch_login(
        self, frame: bytearray, connection: Responder, handle: Callable[[Route, bytearray], Any]
    ) -> None:
        """Dispatches a request like `dispatch`, with the login's own handler.

        `handle` returns an encoded response, or an awaitable of one.
        """
        key, version, correlation_id = HEADER.unpack_from(frame)
        route = _find_route_or_respond(find_route, key, version, correlation_id, connection)
        if route is not None:
            begun = perf_counter()
            result = self._routes.log_in(route, frame, handle)
            self._deliver(connection, correlation_id, route, result, len(frame), begun)

    def dispatch_bare_token(self, frame: bytearray, connection: Responder, response: Deferred) -> None:
        """Delivers the response to a raw SASL token, and counts the token as a SaslAuthenticate request.

        After SaslHandshake version 0, clients send their tokens without a request header.
        """
        self._deliver(connection, 0, _BARE_TOKEN, response, len(frame), perf_counter())

    def api_versions(self, route: Route, frame: bytearray) -> bytes:
        """Returns the encoded response to ApiVersions, the only request with an ordinary handler before a login."""
        context, position = self._read_header(frame, route)
        response: bytes = self._call_handler(route, frame, position, context)
        return response

    # --- the steps -------------------------------------------------------------------------------------------

    def _known_header(self, frame: bytearray) -> _Header | None:
        """Returns the cached header that the frame begins with, or None.

        Most clients repeat one kind of request, or alternate between two, such as a fetch and an acknowledgement.
        """
        last = self._last_header
        earlier = self._earlier_header
        if last is None or last.begins(frame):
            return last
        if earlier is None or not earlier.begins(frame):
            return None
        self._last_header, self._earlier_header = earlier, last
        self.client_id = earlier.context.client_id[:NAME_LENGTH_MAX]
        return earlier

    def _warn_of_old_version(self, frame: bytearray, api: Api, version: int) -> None:
        client_id = WireReader(frame, HEADER_SIZE).nullable_string() or ""
        broker = self._broker
        watch = ClientWatch(broker.client_warnings, broker.image, client_id, self.software, self.client.host)
        watch.sent_old_version(api.name.title().replace("_", ""), version, self._routes.oldest_version(api))

    def _read_header(self, frame: bytearray, route: Route) -> tuple[RequestContext, int]:
        """Returns the context for the handler, and the position of the request's body."""
        client_id, body = read_client_id(frame, route)
        self.client_id = client_id[:NAME_LENGTH_MAX]
        if route.api.has_records and not self._has_carried_records:
            self._has_carried_records = True
            self._last_header = self._earlier_header = None  # their cached contexts say otherwise
        context = RequestContext(
            self._broker,
            self.client,
            route.version,
            client_id,
            self._client_host,
            self._connection_id,
            self.opened_ms,
            self._listener_name,
            self._library,
            self._lost_membership,
            self._has_carried_records,
        )
        context.software = self.software
        position = body.position
        if position <= _KNOWN_HEADER_BYTES_MAX:
            rest = bytes(frame[HEADER_SIZE:position])
            self._earlier_header = self._last_header
            self._last_header = _Header(bytes(frame[:4]), rest, route, context, position)
        return context, position

    def _call_handler(self, route: Route, frame: bytearray, position: int, context: RequestContext) -> Any:
        """Decodes the request and calls its handler. Only this step has effects; `_deliver` sends the response."""
        if route.read is None:  # the handler has a codec of its own
            return route.handle(frame, position, context)
        request = route.read(frame, position, context.entries_max)[0]
        if route.api.key == API_VERSIONS_KEY:
            self._library = library_of(request)
            self.software = software_of(request)
            self._earlier_header = None  # its cached context does not have the client's library
        return route.handle(request, context)

    def _deliver(
        self, connection: Responder, correlation_id: int, route: Route, result: Any, size: int, begun: float
    ) -> None:
        """Passes a handler's response, or an awaitable of one, to the connection. The handler started at `begun`."""
        if route.read is None:
            if type(result) is Deferred:
                slot = Slot(correlation_id, route, size if result.holds_frame else 0, begun)
                connection.respond_later(slot, result.future, result.finish)
                return
            connection.respond(correlation_id, route, result)
        elif type(result) is not bytes and inspect.isawaitable(result):  # `isawaitable` is slow when it returns False
            slot = Slot(correlation_id, route, size, begun)
            connection.respond_later(slot, start_awaited(result), partial(encoded_response, route))
            return
        else:
            connection.respond(correlation_id, route, encoded_response(route, result))
        self._request_times[route.api.name].observe(perf_counter() - begun)


def read_client_id(frame: bytearray, route: Route) -> tuple[str, WireReader]:
    """Returns the client id from a request's header, and a reader positioned at the request's body."""
    cursor = WireReader(frame, HEADER_SIZE, elements_max=ELEMENTS_FOR_ANYBODY)
    client_id = cursor.nullable_string() or ""  # null counts as empty, as in Apache Kafka
    cursor.flexible = route.flexible  # set only now, because the client id never uses the compact encoding
    cursor.skip_tags()
    return client_id, cursor


def _find_route_or_respond(
    find: Callable[[int, int], Route], key: int, version: int, correlation_id: int, connection: Responder
) -> Route | None:
    """Returns the route, or answers an unsupported version of ApiVersions itself and returns None.

    Such a request has no route, but still gets a response in version 0 that lists the supported versions (KIP-511).
    """
    try:
        return find(key, version)
    except UnservedVersionError:
        if key != API_VERSIONS_KEY:
            raise
    from .handlers.api_versions import unsupported_version

    connection.respond(correlation_id, find_route(API_VERSIONS_KEY, 0), (unsupported_version(),))
    return None


def _never(*_: object) -> Never:
    raise AssertionError("a bare token has no handler")


_BARE_TOKEN: Final = Route(APIS[36], 0, flexible=False, tagged_response=False, handle=_never)
