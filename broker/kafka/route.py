"""Finds the handler and the codec for an API key and version. They are imported at the first request.

Importing all handlers and all of kio's messages at startup would take a second and megabytes of memory.
"""

import importlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, NamedTuple

from ...proto.kafka_types import Buffer, UnservedVersionError, WireError
from . import messages
from .table import APIS, Api

API_VERSIONS_KEY: Final = 18
PLAIN_REQUEST_BYTES_MAX: Final = 16 * 1024 * 1024
"""The largest request of an API that carries no user data. Once decoded, a request takes many times its size."""

_USUAL_VERSIONS: Final[Mapping[str, Sequence[int]]] = {
    "api_versions": (3, 4, 0),
    "metadata": (13, 5),
    "get_telemetry_subscriptions": (0,),
    "init_producer_id": (4,),
    "produce": (10, 9, 7),
    "find_coordinator": (2, 6, 1),
    "join_group": (5, 7),
    "sync_group": (3, 5),
    "heartbeat": (3, 4, 1),
    "offset_fetch": (9, 8, 3),
    "list_offsets": (7, 11, 3),
    "fetch": (16, 12, 11),
    "offset_commit": (9, 8, 3),
    "leave_group": (1, 5),
}
"""What confluent-kafka, kafka-python and aiokafka send to produce, and to consume in a group."""

type Parts = Sequence[Buffer]
"""A response's body, in pieces."""


class Deferred(NamedTuple):
    """Returned by a handler that must wait: `finish` encodes the response from the result of `future`."""

    future: Any  # asyncio.Future[T]
    finish: Callable[[Any], Parts | None]  # takes a T; None: the request wants no response
    holds_frame: bool = False  # the request's bytes are needed until the response is made


@dataclass(frozen=True, slots=True)
class Route:
    """The handler and the codec for one version of one API."""

    api: Api
    version: int
    flexible: bool  # the request's header has tagged fields (KIP-482)
    tagged_response: bool  # the response's header has them too
    handle: Callable[..., Any]
    read: Callable[..., tuple[Any, int]] | None = None  # None if the handler decodes and encodes by hand
    write: Callable[[Any], bytes] | None = None


@cache
def find_route(key: int, version: int) -> Route:
    """Returns the route for an API key and version.

    :raises UnservedVersionError: the API is served, but not in this version.
    :raises WireError: the API is not served.
    """
    api = APIS.get(key)
    if api is None:
        raise WireError(f"API key {key} is not supported")
    if not api.min_version <= version <= api.max_version:
        raise UnservedVersionError(
            f"{api.name} version {version} is not supported; versions {api.min_version} to {api.max_version} are"
        )
    handle = _handler(api.name)
    flexible: bool = messages.request_class(api.name, version).__flexible__  # type: ignore[attr-defined]
    # Clients send ApiVersions before they know the broker's versions: its response has the oldest header (KIP-511).
    tagged_response = flexible and key != API_VERSIONS_KEY
    if api.by_hand:
        return Route(api, version, flexible, tagged_response, handle)
    return Route(
        api,
        version,
        flexible,
        tagged_response,
        handle,
        messages.request_reader(api.name, version),
        messages.response_writer(api.name, version),
    )


class Routes:
    """Where one connection finds its handlers. A broker of a test cluster wraps them (`broker/faults/`)."""

    __slots__ = ()

    def find(self, key: int, version: int) -> Route:
        """Returns the route for an API key and version; see `find_route`."""
        return find_route(key, version)

    def oldest_version(self, api: Api) -> int:
        """Returns the lowest version that `find` accepts."""
        return api.min_version

    def log_in(self, route: Route, frame: bytearray, handle: Callable[[Route, bytearray], Any]) -> Any:
        """Calls the handler of a request that belongs to a login."""
        return handle(route, frame)


def plain_routes(connection_id: int, client_port: int) -> Routes:
    """Returns the handlers as they are."""
    return Routes()


def import_usual_routes() -> None:
    """Imports the routes that most tests need. The launcher of local clusters calls this before it forks a broker."""
    for api in APIS.values():
        for version in _USUAL_VERSIONS.get(api.name, ()):
            find_route(api.key, version)


def encoded_response(route: Route, response: Any) -> Parts:
    """Returns the body of a response that a handler has returned."""
    if type(response) is bytes:  # the handler has already encoded it
        return (response,)
    assert route.write is not None
    return (route.write(response),)


def _handler(name: str) -> Callable[..., Any]:
    module = importlib.import_module(f".handlers.{name}", __package__)
    handle: Callable[..., Any] = module.handle
    return handle
