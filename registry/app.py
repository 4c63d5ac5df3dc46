"""The registry's HTTP API, as an ASGI application. docs/reference/registry-api.md describes it.

Starlette's router is not used: it matches the decoded path, in which the `%2F` of a subject looks like a separator.
"""

import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Final
from urllib.parse import unquote

from starlette.requests import ClientDisconnect
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from ..node.process.bounded_log import BoundedLog
from ..node.process.time_slice import next_turn
from ..node.security import audit_trail
from ..transport.http_limits import EXCHANGE
from . import schema_routes as schemas
from . import setting_routes as settings
from . import subject_routes as subjects
from .access import ALLOW_ALL, Access
from .call import Call, Services
from .decision_runner import DecisionRunner, Parser
from .errors import Code, RegistryError
from .store import Store
from .subjects import context_named

MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
_RESPONSE_TYPES: Final = (MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json")
_WILDCARD: Final = re.compile(r"(?:^|,)\s*(?:application/|\*/)?\*(?!/)")
_PIECE_BYTES: Final = 1024 * 1024
type Handler = Callable[..., Awaitable[object]]

_CONFIG: Final[Mapping[str, Handler]] = {
    "GET": settings.get_config,
    "PUT": settings.set_config,
    "DELETE": settings.delete_config,
}
_MODE: Final[Mapping[str, Handler]] = {
    "GET": settings.get_mode,
    "PUT": settings.set_mode,
    "DELETE": settings.delete_mode,
}
ROUTES: Final[Mapping[str, Mapping[str, Handler]]] = {
    "/schemas/ids/{id}": {"GET": schemas.get_by_id},
    "/schemas/ids/{id}/schema": {"GET": schemas.get_text},
    "/schemas/ids/{id}/subjects": {"GET": schemas.list_subjects},
    "/schemas/ids/{id}/versions": {"GET": schemas.list_versions},
    "/schemas/guids/{guid}": {"GET": schemas.get_by_guid},
    "/schemas/guids/{guid}/ids": {"GET": schemas.list_ids},
    "/schemas/types": {"GET": schemas.list_types},
    "/schemas": {"GET": schemas.list_schemas},
    "/contexts": {"GET": schemas.list_contexts},
    "/contexts/{context}": {"DELETE": schemas.delete_context},
    "/subjects": {"GET": subjects.list_subjects},
    "/subjects/{subject}": {"POST": subjects.look_up, "DELETE": subjects.delete_subject},
    "/subjects/{subject}/metadata": {"GET": subjects.get_by_metadata},
    "/subjects/{subject}/versions": {"GET": subjects.list_versions, "POST": subjects.register},
    "/subjects/{subject}/versions/{version}": {"GET": subjects.get_version, "DELETE": subjects.delete_version},
    "/subjects/{subject}/versions/{version}/schema": {"GET": subjects.get_text},
    "/subjects/{subject}/versions/{version}/referencedby": {"GET": subjects.list_referrers},
    "/compatibility/subjects/{subject}/versions": {"POST": subjects.check_compatibility},
    "/compatibility/subjects/{subject}/versions/{version}": {"POST": subjects.check_compatibility},
    "/config": _CONFIG,
    "/config/{subject}": _CONFIG,
    "/mode": _MODE,
    "/mode/{subject}": _MODE,
    "/": {"GET": settings.get_root, "POST": settings.get_root},
    "/v1/metadata/id": {"GET": settings.get_cluster_id},
    "/v1/metadata/version": {"GET": settings.get_server_version},
    "/associations/resources/{namespace}/{topic}": {"GET": settings.list_associations},
}
"""A handler returns a value for JSON, the entries of a list one by one, a string, which is sent as it is, or None for
no content."""
_PATTERNS: Final = [(re.compile(re.sub(r"\{\w+\}", "([^/]+)", path.rstrip("/")) + "/?"), path) for path in ROUTES]
_IN_CONTEXT: Final = re.compile(r"/contexts/([^/]+)(/.+)")
_dump: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


def create_app(store: Store, sandbox: Parser, access: Access = ALLOW_ALL) -> ASGIApp:
    """Returns the registry's ASGI application.

    The caller starts and closes the store and the sandbox. For metrics, a request's ASGI scope gets the key `route`,
    with its key in `ROUTES`.
    """
    services = Services(store, DecisionRunner(sandbox), access, BoundedLog(audit_trail.logger))

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        media_type = MEDIA_TYPE
        try:
            media_type = _media_type(scope)
            handler, arguments, context = _route(scope)
            result = await handler(Call(services, scope, receive, context), *arguments)
            pieces = _pieces(result)
            first = await anext(pieces)
        except RegistryError as error:
            await error_response(error, media_type)(scope, receive, send)
        except ClientDisconnect:
            pass
        else:
            await _respond(first, pieces, media_type, scope, send)

    return app


def error_response(error: RegistryError, media_type: str = MEDIA_TYPE) -> Response:
    """Returns the response that clients expect for an error."""
    body = _dump({"error_code": error.code.value, "message": error.message})
    return Response(body, error.code.status, media_type=media_type)


def _media_type(scope: Scope) -> str:
    """Returns the most specific type that `Accept` names: a general HTTP library may parse only the one that it asked
    for.
    """
    accepted = b",".join([value for name, value in scope["headers"] if name == b"accept"]).decode("latin-1").lower()
    for media_type in _RESPONSE_TYPES:
        if media_type in accepted:
            return media_type
    if not accepted or _WILDCARD.search(accepted):
        return MEDIA_TYPE
    raise RegistryError(Code.NOT_ACCEPTABLE, f"The registry responds with JSON. Send 'Accept: {MEDIA_TYPE}'.")


async def _pieces(result: object) -> AsyncIterator[tuple[bytes | None, bool]]:
    """Yields each piece of the body, and whether more follows.

    A list can be as large as the registry, so it is never built whole.
    """
    if not isinstance(result, list | AsyncIterator):
        text = result if result is None or isinstance(result, str) else _dump(result)
        yield None if text is None else text.encode(errors="replace"), False
        return
    piece = bytearray(b"[")
    separator = b""
    async for entry in _each(result) if isinstance(result, list) else result:
        piece += separator + _dump(entry).encode()
        separator = b","
        if len(piece) >= _PIECE_BYTES:
            body = bytes(piece)
            piece = bytearray()
            yield body, True
    yield bytes(piece + b"]"), False


async def _each(entries: list[object]) -> AsyncIterator[object]:
    for entry in entries:
        yield entry


async def _respond(
    first: tuple[bytes | None, bool],
    rest: AsyncIterator[tuple[bytes | None, bool]],
    media_type: str,
    scope: Scope,
    send: Send,
) -> None:
    """Sends a response piece by piece.

    After an error in a later piece the response stays incomplete, and the server closes the connection.
    """
    body, has_more = first
    headers = [] if body is None else [(b"content-type", media_type.encode())]
    if body is not None and not has_more:
        headers.append((b"content-length", b"%d" % len(body)))
    await send({"type": "http.response.start", "status": 200 if headers else 204, "headers": headers})
    await send({"type": "http.response.body", "body": body or b"", "more_body": has_more})
    while has_more and not (EXCHANGE in scope and scope[EXCHANGE].transport.is_closing()):
        await next_turn()
        body, has_more = await anext(rest)
        await send({"type": "http.response.body", "body": body, "more_body": has_more})


def _route(scope: Scope) -> tuple[Handler, list[str], str | None]:
    path = scope["raw_path"].decode("latin-1")
    context = None
    if inner := _IN_CONTEXT.fullmatch(path):
        context = context_named(_decoded(inner[1]))
        path = inner[2]
    for pattern, route in _PATTERNS:
        if match := pattern.fullmatch(path):
            scope["route"] = route
            handlers = ROUTES[route]
            handler = handlers.get("GET" if scope["method"] == "HEAD" else scope["method"])
            if handler is None:
                raise RegistryError(Code.METHOD_NOT_ALLOWED, f"This path takes {', '.join(handlers)}.")
            return handler, [_decoded(segment) for segment in match.groups()], context
    raise RegistryError(Code.NO_SUCH_ROUTE, "There is no such path. In a subject, write '/' as %2F.")


def _decoded(segment: str) -> str:
    try:
        return unquote(segment, errors="strict")
    except UnicodeDecodeError:
        raise RegistryError(Code.BAD_REQUEST, "The path is not valid UTF-8.") from None
