"""The console as an ASGI application: its addresses, and what happens before a request reaches a page."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from typing import Final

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

from ...proto.errors import KafkaError, NodeNotReadyError, UnknownTopicOrPartitionError
from .pages import access, brokers, clients, groups, learn, live, messages, topics
from .site import REFUSALS, STATIC, render, visit_of
from .visitors import COOKIE, Visit, Visitors

HEADERS: Final = {
    # Records are written by others: nothing in them may run, load or send anything.
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
        "form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cache-Control": "no-store",
}
_OPEN_TO_ALL: Final = ("/static/", "/login")
_ABOUT_CLUSTER: Final = ("/topics", "/groups", "/clients", "/brokers", "/access")


def make_app(visitors: Visitors, hosts: Sequence[str]) -> Starlette:
    """`hosts` are the names by which browsers may reach the console."""

    @asynccontextmanager
    async def lifespan(_: Starlette) -> AsyncIterator[None]:
        yield
        await visitors.close()

    async def log_in(request: Request) -> Response:
        return await _log_in(request, visitors)

    async def log_out(request: Request) -> Response:
        await visitors.leave(request.cookies.get(COOKIE, ""))
        response = RedirectResponse("/login", 303)
        response.delete_cookie(COOKIE)
        return response

    return Starlette(
        lifespan=lifespan,
        routes=[
            Mount("/static", StaticFiles(directory=STATIC)),
            Route("/login", log_in, methods=["GET", "POST"]),
            Route("/logout", log_out, methods=["POST"]),
            *(
                route
                for part in (live, topics, messages, groups, clients, brokers, access, learn)
                for route in part.ROUTES
            ),
        ],
        middleware=[
            Middleware(TrustedHostMiddleware, allowed_hosts=list(hosts), www_redirect=False),
            Middleware(Entrance, visitors=visitors),
        ],
        exception_handlers={HTTPException: _http_error, KafkaError: _cluster_error},
    )


class Entrance:
    """Lets only requests of a visit through, and adds `HEADERS` to every response."""

    def __init__(self, app: ASGIApp, visitors: Visitors) -> None:
        self._app = app
        self._visitors = visitors

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(HEADERS)
            await send(message)

        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        request = Request(scope)
        refusal = await self._enter(request)
        visit: Visit | None = getattr(request.state, "visit", None)
        with nullcontext() if visit is None else visit.request():
            await (self._app if refusal is None else refusal)(scope, receive, send_with_headers)

    async def _enter(self, request: Request) -> Response | None:
        """Finds the visit of a request, or begins one. Returns a response if the request may not go on."""
        if request.url.path.startswith(_OPEN_TO_ALL):
            return None
        if token := request.query_params.get("token"):
            cookie = await self._visitors.enter_by_token(token)
            if cookie is not None:
                return _welcome(request, cookie, request.url.path)
        visit = await self._visitors.find(request.cookies.get(COOKIE, ""))
        if visit is None:
            return RedirectResponse("/login", 303)
        request.state.visit = visit
        if request.url.path.startswith(_ABOUT_CLUSTER):
            try:
                await visit.admin().check_connection()  # otherwise the page would wait for its own requests to time out
            except KafkaError as error:
                return await _cluster_error(request, error)
        return None


def _welcome(request: Request, cookie: str, path: str) -> Response:
    response = RedirectResponse(path, 303)
    response.set_cookie(COOKIE, cookie, httponly=True, samesite="strict", secure=request.url.scheme == "https")
    return response


async def _log_in(request: Request, visitors: Visitors) -> Response:
    error = ""
    if request.method == "POST" and visitors.with_login:
        async with request.form(max_files=0, max_fields=5) as form:
            user, password = str(form.get("user", "")), str(form.get("password", ""))
        try:
            return _welcome(request, await visitors.log_in(user, password), "/")
        except (KafkaError, ValueError) as refused:
            error = str(refused)
    return render(request, "login.html", 200, with_login=visitors.with_login, error=error)


async def _http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return render(request, "error.html", error.status_code, message=error.detail)


async def _cluster_error(request: Request, error: Exception) -> Response:
    if isinstance(error, NodeNotReadyError):
        return render(request, "error.html", 502, message=f"The cluster does not answer: {error}")
    if isinstance(error, UnknownTopicOrPartitionError):
        return render(request, "error.html", 404, message=f"The cluster answered: {error}")
    if isinstance(error, REFUSALS):
        return render(request, "error.html", 403, message=f"The cluster answered: {error}")
    problem = visit_of(request).desk.watcher.problem
    return render(request, "error.html", 502, message=f"The cluster answered: {error}. {problem}")
