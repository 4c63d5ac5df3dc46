"""The console as an ASGI application: its addresses, and what happens before a request reaches a page."""

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from importlib.resources import files
from typing import Final
from urllib.parse import quote, urlencode

from starlette.applications import Starlette
from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ..base.budget import Budget
from ..proto.errors import KafkaError, NodeNotReadyError, UnknownTopicOrPartitionError
from ..schemas.registry_client import RegistryError
from ..transport.http_limits import CLIENT
from .pages import (
    access,
    brokers,
    charts,
    clients,
    dead_letters,
    groups,
    learn,
    live,
    live_records,
    messages,
    queues,
    record,
    repairs,
    schema_changes,
    schemas,
    settings,
    topics,
    transactions,
    write_record,
)
from .site import REFUSALS, STATIC, check_form, render, root_of, visit_of, within
from .visitors import COOKIE, ROOTS, TooManyLoginsError, Visit, VisitEndedError, Visitors

HEADERS: Final = {
    # Records are untrusted input: nothing in them may run, load or send anything.
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
        "form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cache-Control": "no-store",
}
CONNECTIONS_MAX: Final = 500
READERS_MAX: Final = 24
"""Searches, exports and requests for live records at the same time. Each has a consumer with its buffers."""
_CHART_LIBRARY: Final = str(files("chartkick") / "django/static/chartkick")
"""The package chartkick is needed only for its copy of Chart.js."""
_ROOT: Final = re.compile(f"{ROOTS}[^/]+")
_OPEN_TO_ALL: Final = ("/static/", "/login")
_ABOUT_CLUSTER: Final = (
    "/topics",
    "/groups",
    "/queues",
    "/dead-letters",
    "/transactions",
    "/clients",
    "/brokers",
    "/access",
)


def make_app(visitors: Visitors, hosts: Sequence[str]) -> Starlette:
    """Returns the application. `hosts` are the names by which browsers may reach the console."""

    @asynccontextmanager
    async def lifespan(_: Starlette) -> AsyncIterator[None]:
        visitors.begin()
        yield
        await visitors.close()

    async def log_in(request: Request) -> Response:
        return await _log_in(request, visitors)

    async def log_out(request: Request) -> Response:
        visit = visit_of(request)
        async with request.form(max_files=0, max_fields=5) as form:
            check_form(visit, form)
        await visitors.leave(visit.cookie)
        response = RedirectResponse("/login", 303)
        response.delete_cookie(COOKIE, visit.root)
        return response

    app = Starlette(
        lifespan=lifespan,
        routes=[
            Mount("/static/chartkick", StaticFiles(directory=_CHART_LIBRARY)),
            Mount("/static", StaticFiles(directory=STATIC)),
            Route("/login", log_in, methods=["GET", "POST"]),
            Route("/logout", log_out, methods=["POST"]),
            *live_records.ROUTES,
            *(
                route
                for part in (live, topics, messages, groups, transactions, clients, brokers, settings, access, learn)
                for route in part.ROUTES
            ),
            *charts.ROUTES,
            *dead_letters.ROUTES,
            *queues.ROUTES,
            *record.ROUTES,
            *repairs.ROUTES,
            *schemas.ROUTES,
            *schema_changes.ROUTES,
            *write_record.ROUTES,
        ],
        middleware=[
            Middleware(TrustedHostMiddleware, allowed_hosts=list(hosts), www_redirect=False),
            Middleware(LoginMiddleware, visitors=visitors),
        ],
        exception_handlers={HTTPException: _http_error, KafkaError: _cluster_error, RegistryError: _registry_error},
    )
    app.state.readers = Budget("console_readers", READERS_MAX)
    return app


class LoginMiddleware:
    """Lets only requests of a visit through, and adds `HEADERS` to every response."""

    def __init__(self, app: ASGIApp, visitors: Visitors) -> None:
        self._app = app
        self._visitors = visitors

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        has_begun = False

        async def send_with_headers(message: Message) -> None:
            nonlocal has_begun
            if message["type"] == "http.response.start":
                has_begun = True
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                if scope["path"].startswith("/static/"):  # browsers may keep these files, and ask if they have changed
                    headers["Cache-Control"] = "no-cache"
            await send(message)

        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        visit = await self._enter(Request(scope))
        if not isinstance(visit, Visit):
            await (visit or self._app)(scope, receive, send_with_headers)
            return
        scope[CLIENT] = f"User:{visit.user}" if visit.user else "the owner of the console"
        request = Request({**scope, "root_path": visit.root})
        request.state.visit = visit
        try:
            async with visit.request():
                await (await _connection_error(request) or self._app)(request.scope, receive, send_with_headers)
        except VisitEndedError:
            if not has_begun:  # otherwise the connection breaks, so that a file does not look complete
                await RedirectResponse("/login", 303)(scope, receive, send_with_headers)

    async def _enter(self, request: Request) -> Visit | Response | None:
        """Returns the visit of a request, or the response that begins or refuses one.

        None if the page is open to all.
        """
        if request.url.path.startswith(_OPEN_TO_ALL):
            return None
        root = match[0] if (match := _ROOT.match(request.url.path)) else ""
        if (token := request.query_params.get("token")) and (visit := await self._visitors.enter_by_token(token)):
            return _welcome(request, visit, _page_of(request))
        visit = await self._visitors.find(request.cookies.get(COOKIE, ""))
        if visit is not None and visit.root == root:
            return visit
        # A link from another visit, or a bookmark, leads to the same page after the login.
        page = _page_of(request)
        goes_on = self._visitors.with_login and request.method == "GET" and page.strip("/")
        return RedirectResponse(f"/login?{urlencode({'next': page})}" if goes_on else "/login", 303)


def _page_of(request: Request) -> str:
    """Returns the address of the requested page with its query, but without the visit and the token."""
    path = request.scope["path"]
    page = quote(path[match.end() :] if (match := _ROOT.match(path)) else path)
    query = urlencode([(name, value) for name, value in request.query_params.multi_items() if name != "token"])
    return f"{page}?{query}" if query else page


async def _connection_error(request: Request) -> Response | None:
    """Fails fast if the cluster is unreachable, so that a page does not wait for its requests to time out."""
    if request.url.path.removeprefix(root_of(request)).startswith(_ABOUT_CLUSTER):
        try:
            await visit_of(request).admin().check_connection()
        except KafkaError as error:
            return await _cluster_error(request, error)
    return None


def _welcome(request: Request, visit: Visit, page: str) -> Response:
    # The header that claims a TLS proxy can be trusted: a client that lies only loses its own cookie.
    schemes = (request.url.scheme, *(request.headers.get(name, "") for name in ("origin", "x-forwarded-proto")))
    is_secure = any(scheme.startswith("https") for scheme in schemes)
    response = RedirectResponse(within(visit, page), 303)
    response.set_cookie(COOKIE, visit.cookie, path=visit.root, httponly=True, samesite="strict", secure=is_secure)
    return response


async def _log_in(request: Request, visitors: Visitors) -> Response:
    error = ""
    user = ""
    status = 200
    if request.method == "POST" and visitors.with_login:
        if _is_cross_origin(request):  # the other site would log the browser in as a user of its choice
            raise HTTPException(403, "This login form is from another site. Open the console, and log in there.")
        async with request.form(max_files=0, max_fields=5) as form:
            user, password = str(form.get("user", "")), str(form.get("password", ""))
        try:
            visit = await visitors.log_in(user, password, request.client.host if request.client else "")
            return _welcome(request, visit, quote(request.query_params.get("next", "/"), safe="/?&=%+"))
        except TooManyLoginsError as refused:
            error = str(refused)
            status = 429
        except (KafkaError, ValueError) as refused:
            error = str(refused)
    return render(request, "login.html", status, with_login=visitors.with_login, user=user, error=error)


def _is_cross_origin(request: Request) -> bool:
    """Prefers the browser's own verdict, because a proxy may change `Host`. Browsers give none over plain HTTP."""
    if site := request.headers.get("sec-fetch-site"):
        return site not in ("same-origin", "none")
    origin = request.headers.get("origin")
    return origin is not None and origin.partition("://")[2] != request.headers.get("host")


async def _http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return render(request, "error.html", error.status_code, message=error.detail)


async def _registry_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, RegistryError)
    status = {401: 403, 403: 403, 404: 404, 422: 400}.get(error.status, 502)
    return render(request, "error.html", status, message=f"The schemas cannot be shown: {error}")


async def _cluster_error(request: Request, error: Exception) -> Response:
    if isinstance(error, NodeNotReadyError):
        return render(request, "error.html", 502, message=f"The cluster does not answer: {error}")
    if isinstance(error, UnknownTopicOrPartitionError):
        return render(request, "error.html", 404, message=f"The cluster answered: {error}")
    if isinstance(error, REFUSALS):
        return render(
            request, "error.html", 403, message=f"You lack a permission for this. The cluster answered: {error}"
        )
    problem = visit_of(request).workspace.watcher.problem
    return render(request, "error.html", 502, message=f"The cluster answered: {error}. {problem}")
