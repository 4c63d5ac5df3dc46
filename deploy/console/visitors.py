"""Who may use the console, and with which rights.

The console has the rights of whoever started it, so a visitor must show the token in the address that it printed. With
`--login`, visitors log in to the cluster as users of their own instead. Either way, a cookie then names the visit.

Other web sites cannot use a visit: their requests come without the cookie (SameSite), their forms lack its token, and a
name that they have pointed at this machine is refused (`host_allowed`).
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import secrets
import time
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from ...client import AsyncAdmin
from ...proto.transport.cancellation import end_tasks
from .load import Load
from .records.contents import Contents
from .verification import Verifier
from .watch.watcher import LocalNodes, Watcher

COOKIE: Final = "klamm_console"
VISIT_S_MAX: Final = 12 * 3600.0
"""A visit ends after this time without a request. A live view that is open is one request."""
VISITS_MAX: Final = 100
REQUEST_MS_MAX: Final = 8_000
"""People do not wait longer than this for a page."""


class Notice(NamedTuple):
    """What the console has to say about the last change."""

    text: str
    is_error: bool = False


class Desk:
    """What all visitors with the same rights share: the connection to the cluster, its history, and the load."""

    def __init__(self, settings: Mapping[str, Any], nodes: LocalNodes | None, contents: Contents) -> None:
        """`settings` are those of the client."""
        self.contents: Final = contents
        self.settings: Final = {"client_id": "klamm-console", "request_timeout_ms": REQUEST_MS_MAX, **settings}
        self.nodes: Final = nodes
        self._admin: AsyncAdmin | None = None
        self.watcher: Final = Watcher(self.admin, nodes)
        self.load: Final = Load(settings, self.admin)
        self.verifier: Final = Verifier(self.settings)
        self._watching: asyncio.Task[None] | None = None

    def admin(self) -> AsyncAdmin:
        if self._admin is None:
            self._admin = AsyncAdmin(**self.settings)
        return self._admin

    def begin(self) -> None:
        """Begins to follow the cluster."""
        if self._watching is None:
            self._watching = asyncio.create_task(self.watcher.run(), name="watch-cluster")

    async def close(self) -> None:
        if self._watching is not None:
            await end_tasks(self._watching)
            if not self._watching.cancelled():
                self._watching.result()
        await self.load.stop()
        await self.verifier.stop()
        if self._admin is not None:
            await self._admin.close()


class Visit:
    """One browser."""

    def __init__(self, desk: Desk, user: str = "") -> None:
        self.desk: Final = desk
        self.user: Final = user  # empty: whoever started the console
        self.form_token: Final = secrets.token_urlsafe(24)
        self.notice = Notice("")  # shown once, on the next page
        self._requests = 0  # under way
        self._used_s = time.monotonic()

    @contextlib.contextmanager
    def request(self) -> Iterator[None]:
        """For the time of one request."""
        self._requests += 1
        try:
            yield
        finally:
            self._requests -= 1
            self._used_s = time.monotonic()

    @property
    def idle_s(self) -> float:
        """How long there was no request."""
        return 0.0 if self._requests else time.monotonic() - self._used_s

    def admin(self) -> AsyncAdmin:
        return self.desk.admin()

    def take_notice(self) -> Notice:
        notice, self.notice = self.notice, Notice("")
        return notice


class Visitors:
    """All visits."""

    def __init__(
        self,
        settings: Mapping[str, Any],
        nodes: LocalNodes | None,
        *,
        with_login: bool,
        contents: Contents | None = None,
    ) -> None:
        """`settings` are those of the client. With a login, they lack user and password."""
        self._contents = contents or Contents()
        self.with_login: Final = with_login
        self.token: Final = secrets.token_urlsafe(24)
        self._tickets: set[str] = set()
        self._settings = settings
        self._own = Desk(settings, nodes, self._contents)  # of whoever started the console
        self._visits: dict[str, Visit] = {}

    async def find(self, cookie: str) -> Visit | None:
        """The visit that a cookie names, unless it has ended."""
        visit = self._visits.get(cookie)
        if visit is not None and visit.idle_s > VISIT_S_MAX:
            await self.leave(cookie)
            return None
        return visit

    def ticket(self) -> str:
        """A token for one visit. For the command line of a browser: everybody on this machine can read it, as long as
        the browser runs.
        """
        ticket = secrets.token_urlsafe(24)
        self._tickets.add(ticket)
        return ticket

    async def enter_by_token(self, token: str) -> str | None:
        """Begins a visit, and returns its cookie; None if the token is wrong, or if visitors must log in."""
        if self.with_login:
            return None
        if token in self._tickets:
            self._tickets.remove(token)
        elif not hmac.compare_digest(token.encode(), self.token.encode()):
            return None
        return await self._enter(Visit(self._own))

    async def log_in(self, user: str, password: str) -> str:
        """Begins a visit as a user of the cluster, and returns its cookie.

        :raises KafkaError: user or password are wrong, or the cluster does not answer
        """
        settings = {**self._settings, "sasl_plain_username": user, "sasl_plain_password": password}
        desk = Desk(settings, None, self._contents)  # a user of the cluster may not kill its nodes
        try:
            await desk.admin().check_connection()
        except BaseException:
            await desk.close()
            raise
        return await self._enter(Visit(desk, user))

    async def _enter(self, visit: Visit) -> str:
        for cookie, old in sorted(self._visits.items(), key=lambda item: item[1].idle_s, reverse=True):
            if old.idle_s > VISIT_S_MAX or len(self._visits) >= VISITS_MAX:
                await self.leave(cookie)
        cookie = secrets.token_urlsafe(32)
        self._visits[cookie] = visit
        visit.desk.begin()
        return cookie

    async def leave(self, cookie: str) -> None:
        visit = self._visits.pop(cookie, None)
        if visit is not None and visit.desk is not self._own:
            await visit.desk.close()

    async def close(self) -> None:
        for cookie in tuple(self._visits):
            await self.leave(cookie)
        await self._own.close()
        await self._contents.close()
