"""Middleware in front of the API: refuses cross-site requests, checks the login, and counts requests.

A page in a browser can send requests to any address, also to loopback, and with a login that the browser remembers.
It cannot read the responses, unless it has pointed its own name at the registry (DNS rebinding). So changes that come
from a page are refused, and so are foreign names in requests without a login. The operator can allow pages (CORS).
"""

import re
import time
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from starlette.datastructures import Headers
from starlette.middleware.cors import CORSMiddleware
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ..node.monitoring.http_listener import is_foreign_host
from ..schemas.registry_client import READY_PATH
from ..transport.http_limits import CLIENT
from .access import CALLER
from .app import error_response
from .errors import Code, RegistryError
from .logins import Logins
from .metrics import RequestMetrics
from .settings import RegistrySettings

CERTIFICATE: Final = "klamm.certificate"
"""The listener sets this key to the client's verified certificate."""
_IS_ALLOWED_PAGE: Final = "klamm.is_allowed_page"
_CLIENT_HAS_LEFT: Final = 499  # as nginx logs it
_PORT: Final = re.compile(r":[0-9]*$")
_HEADERS: Final = [(b"x-content-type-options", b"nosniff"), (b"cache-control", b"no-store")]
_EXTRA_HEADERS: Final = {
    Code.UNAUTHORIZED: {"WWW-Authenticate": 'Basic realm="Klamm", charset="UTF-8"'},
    Code.TOO_MANY_LOGINS: {"Retry-After": "60"},
}


def with_readiness(app: ASGIApp, not_ready: Callable[[], str | None], warnings: Callable[[], list[str]]) -> ASGIApp:
    """Adds `/readyz`, for probes that know only the registry's URL. It needs no login, so it gives no reason.

    A registry that is ready may still need a person. The response lists its `warnings`, for `klamm status`.
    """

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        chosen = app
        if scope["path"] == READY_PATH and scope["method"] in ("GET", "HEAD"):
            refusal = RegistryError(Code.UNAVAILABLE, "It is not ready; its log says why")
            readiness = dict.fromkeys(warnings(), True)
            chosen = JSONResponse(readiness) if not_ready() is None else error_response(refusal)
        await chosen(scope, receive, send)

    return serve


def with_cors(app: ASGIApp, settings: RegistrySettings) -> ASGIApp:
    """Lets the pages in `settings.origins` use the API. All others get no header for CORS, and change nothing.

    Only a page that is named in full may use a login that the browser adds by itself. Some browsers show a certificate
    even if the page may not use it, so then only such a page counts as allowed.
    """
    loose = [
        origin for origin in settings.origins if "*" in origin or origin == "null"
    ]  # any page can give itself "null"
    pattern = "|".join(re.escape(pattern).replace(r"\*", ".*") for pattern in loose) or None
    cors = partial(CORSMiddleware, app, allow_methods=settings.page_methods, allow_headers=settings.page_headers)
    named = cors(allow_origins=set(settings.origins).difference(loose), allow_credentials=True)
    others = cors(allow_origins=loose, allow_origin_regex=pattern)

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        origin = Headers(scope=scope).get("origin")
        choices = (named,) if scope.get(CERTIFICATE) else (named, others)
        chosen = next((cors for cors in choices if origin and cors.is_allowed_origin(origin)), None)
        scope[_IS_ALLOWED_PAGE] = chosen is not None and scope["method"] in chosen.allow_methods
        await (chosen or app)(scope, receive, send)

    return serve if settings.origins else app


class RequestMiddleware:
    """An ASGI application in front of the API."""

    def __init__(
        self, app: ASGIApp, logins: Callable[[], Logins | None], names: Collection[str], metrics: RequestMetrics
    ) -> None:
        """Wraps an application.

        `logins` returns None while everybody may do everything. `names` are the registry's own, in lower case.
        """
        self._app = app
        self._logins = logins
        self._names = names
        self._metrics = metrics

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        began_s = time.monotonic()
        status = _CLIENT_HAS_LEFT  # the only reason for the API to send no response

        async def send_with_headers(message: Message) -> None:
            nonlocal status
            if message["type"] == "http.response.start":
                status = message["status"]
                message = {**message, "headers": [*message.get("headers", ()), *_HEADERS]}
            await send(message)

        try:
            await (await self._refusal(scope) or self._app)(scope, receive, send_with_headers)
        except Exception:
            status = 500
            raise
        finally:
            self._metrics.observe(scope["method"], status, time.monotonic() - began_s)

    async def _refusal(self, scope: Scope) -> ASGIApp | None:
        headers = dict(reversed(scope["headers"]))  # the first of each name
        logins = self._logins()
        given = headers.get(b"authorization")
        certificate = scope.get(CERTIFICATE)
        authorization = None if given is None else given.decode("latin-1")
        try:
            if b"origin" in headers and scope["method"] not in ("GET", "HEAD") and not scope.get(_IS_ALLOWED_PAGE):
                raise RegistryError(Code.FORBIDDEN, "Web pages may do this only if access.control.allow.* lets them")
            host = scope["client"][0] if scope.get("client") else ""
            scope[CALLER] = None if logins is None else await logins.caller(authorization, certificate, host)
            has_login = logins is not None and bool(authorization or certificate)
            scope[CLIENT] = scope[CALLER].principal if has_login else host
            if not has_login:
                self._check_host(headers.get(b"host", b"").decode("latin-1"))
        except RegistryError as error:
            response = error_response(error)
            response.headers.update(_EXTRA_HEADERS.get(error.code, {}))
            return response
        return None

    def _check_host(self, host: str) -> None:
        if is_foreign_host(_PORT.sub("", host), *self._names):
            raise RegistryError(Code.MISDIRECTED, "Add this host name to the registry's setting host.name")
