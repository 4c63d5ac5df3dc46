"""Who may use the console, and with which permissions.

The console has the permissions of whoever started it, so a visitor must show the token in the address that it printed.
With `--login`, visitors log in to the cluster as users of their own instead. Either way, a cookie then names the visit.
A user's visit ends when the cluster no longer accepts its password.

Other web sites cannot use a visit: their requests come without the cookie (SameSite), their forms lack its token, and a
name that they have pointed at this machine is refused.

Browsers send a cookie to every port of its host. So the addresses of each visit begin with a random path, and its
cookie is for that path alone. Another server on the host would have to know the path to get the cookie.
"""

import asyncio
import contextlib
import hmac
import logging
import secrets
import time
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from functools import cached_property, partial
from typing import Any, Final, NamedTuple

from ..base.background import keep_running, start_task
from ..base.login_rate_limit import Attempt, LoginRateLimit
from ..client import AsyncAdmin
from ..client.config import admin_config
from ..client.security import settings_in_file
from ..proto.errors import KafkaError
from ..transport.cancellation import end_tasks
from .load import Load
from .records.contents import Contents
from .verification import Verifier
from .watch.sampler import Sampler
from .watch.watcher import LocalNodes, Watcher

logger = logging.getLogger(__name__)

COOKIE: Final = "klamm_console"
ROOTS: Final = "/visit/"
VISIT_S_MAX: Final = 12 * 3600.0
"""A visit ends after this time without a request. A live view that is open keeps making them."""
VISITS_MAX: Final = 100
"""The limit on visits. Above it, the user with the most visits loses one."""
_USER_LENGTH_MAX: Final = 255
_NEW_LOGINS_MAX: Final = 4
_NEW_LOGIN_PAUSE_S: Final = 0.5
_DRAFTS_MAX: Final = 20
_DRAFTS_LENGTH_MAX: Final = 1_000_000
REQUEST_MS_MAX: Final = 8_000
"""People do not wait longer than this for a page."""


class TooManyLoginsError(Exception):
    """Too many logins from this address have failed a short time ago."""


class VisitEndedError(Exception):
    """The visit has ended during one of its requests."""


class Notice(NamedTuple):
    """What the console has to say about the last change."""

    text: str
    is_error: bool = False


class Workspace:
    """The state that visitors with the same permissions share: the cluster connection, its history, and the load."""

    def __init__(self, settings: Mapping[str, Any], nodes: LocalNodes | None, contents: Contents) -> None:
        """Creates the workspace, with the client's `settings`."""
        self.contents: Final = contents
        self.settings: Final[dict[str, Any]] = {
            "client_id": "klamm-console",
            "request_timeout_ms": REQUEST_MS_MAX,
            **settings,
        }
        self.nodes: Final = nodes
        self._admin: AsyncAdmin | None = None
        self.watcher: Final = Watcher(self.admin, nodes)
        self.sampler: Final = Sampler(self.admin)
        self._load_settings = dict(settings)  # its producer must wait for longer than a page does
        self.load: Final = Load(self._load_settings, self.admin)
        self.verifier: Final = Verifier(self.settings)
        self._tasks: dict[str, asyncio.Task[None]] = {}

    @cached_property
    def user(self) -> str:
        """The user in the client's settings, or in the file that they come from. Empty if there is none."""
        return admin_config(self.settings).sasl_plain_username or ""

    def admin(self) -> AsyncAdmin:
        if self._admin is None:
            self._admin = AsyncAdmin(**self.settings)
        return self._admin

    def begin(self, *, is_visited: bool = True) -> None:
        """Begins to follow the cluster. Before the first visit, only the history of the charts is needed."""
        if "sample" not in self._tasks:
            self._tasks["sample"] = keep_running(self.sampler.run, name="sample-cluster")
        if is_visited and "watch" not in self._tasks:
            self._tasks["watch"] = keep_running(self.watcher.run, name="watch-cluster")

    async def change_password(self, password: str) -> None:
        """Sets the password of the workspace's own user, and goes on with the new one.

        :raises KafkaError: the cluster refuses the change, or does not answer
        """
        # A client that is given a password no longer reads the file with the other settings of its login.
        login = {} if "security_protocol" in self.settings else settings_in_file()
        login |= {"sasl_plain_username": self.user, "sasl_plain_password": password}
        tasks, self._tasks = self._tasks, {}
        await end_tasks(*tasks.values())  # the watcher would end the visit when the old password is refused
        try:
            old_admin = self.admin()
            await old_admin.set_password(self.user, password)
            self.settings.update(login)
            self._load_settings.update(login)
            self.contents.use_password(self.user, password)
            self._admin = await self._admin_with_new_password()
            await old_admin.close()
        finally:
            self.begin()
        if self.load.is_running:
            await self.load.stop()
            await self.load.start()

    async def _admin_with_new_password(self) -> AsyncAdmin | None:
        """Returns a client that has logged in. A broker may learn of the password a moment after the controller."""
        for _ in range(_NEW_LOGINS_MAX):
            admin = AsyncAdmin(**self.settings)
            with contextlib.suppress(KafkaError):
                await admin.check_connection()
                return admin
            await admin.close()
            await asyncio.sleep(_NEW_LOGIN_PAUSE_S)
        return None

    async def close(self) -> None:
        await end_tasks(*self._tasks.values())
        await self.load.stop()
        await self.verifier.stop()
        if self._admin is not None:
            await self._admin.close()


class Visit:
    """One browser."""

    def __init__(self, workspace: Workspace, user: str = "") -> None:
        self.workspace: Final = workspace
        self.user: Final = user  # empty: whoever started the console
        self.form_token: Final = secrets.token_urlsafe(24)
        self.notice = Notice("")  # shown once, on the next page
        self.cookie: Final = secrets.token_urlsafe(32)
        self.root: Final = f"{ROOTS}{secrets.token_urlsafe(12)}"
        self._requests: dict[asyncio.Timeout, object] = {}  # under way, with their tasks
        self._used_s = time.monotonic()
        self.drafts: Final[dict[str, Mapping[str, str]]] = {}
        """The fields of the newest forms that have led to a page, so that Back and Reload can show it again."""

    def keep_draft(self, fields: Mapping[str, str]) -> str:
        """Adds to `drafts`, and returns the key."""
        name = secrets.token_urlsafe(6)
        self.drafts[name] = fields
        while len(self.drafts) > 1 and (
            len(self.drafts) > _DRAFTS_MAX
            or sum(len(text) for draft in self.drafts.values() for text in draft.values()) > _DRAFTS_LENGTH_MAX
        ):
            del self.drafts[next(iter(self.drafts))]
        return name

    @contextlib.asynccontextmanager
    async def request(self) -> AsyncIterator[None]:
        """Tracks a request for the duration of the block.

        :raises VisitEndedError: `end` has cancelled it
        """
        until_end = asyncio.timeout(None)
        self._requests[until_end] = asyncio.current_task()
        try:
            async with until_end:
                yield
        except TimeoutError:
            if until_end.expired():
                raise VisitEndedError from None
            raise
        finally:
            del self._requests[until_end]
            self._used_s = time.monotonic()

    def end(self) -> None:
        """Cancels the requests under way, such as exports, except for the one that calls this."""
        for until_end, task in self._requests.items():
            if task is not asyncio.current_task():
                until_end.reschedule(0)

    @property
    def login(self) -> str:
        """The user whose password the visit works with: the visitor, or whoever started the console. May be empty."""
        return self.user or self.workspace.user

    @property
    def idle_s(self) -> float:
        """How long there was no request."""
        return 0.0 if self._requests else time.monotonic() - self._used_s

    def admin(self) -> AsyncAdmin:
        return self.workspace.admin()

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
        """Starts without any visit. `settings` are those of the client. With a login, they lack user and password."""
        self._contents = contents or Contents()
        self.with_login: Final = with_login
        self.token: Final = secrets.token_urlsafe(24)
        self._tickets: set[str] = set()
        self._rate_limit = LoginRateLimit()
        self._settings = settings
        self._own = Workspace(settings, nodes, self._contents)  # of whoever started the console
        self._visits: dict[str, Visit] = {}
        self._leaving: set[asyncio.Task[None]] = set()

    def begin(self) -> None:
        """Lets the charts fill before anybody looks. With logins, the console has no permissions to do that."""
        if not self.with_login:
            self._own.begin(is_visited=False)

    async def find(self, cookie: str) -> Visit | None:
        """Returns the visit that a cookie names, unless it has ended."""
        visit = self._visits.get(cookie)
        if visit is not None and visit.idle_s > VISIT_S_MAX:
            await self.leave(cookie)
            return None
        return visit

    def ticket(self) -> str:
        """Returns a token that works only once. It is meant for a browser's command line, which every user of this
        machine can read while the browser runs.
        """
        ticket = secrets.token_urlsafe(24)
        self._tickets.add(ticket)
        return ticket

    async def enter_by_token(self, token: str) -> Visit | None:
        """Begins a visit; None if the token is wrong, or if visitors must log in."""
        if self.with_login:
            return None
        if token in self._tickets:
            self._tickets.remove(token)
        elif not hmac.compare_digest(token.encode(), self.token.encode()):
            return None
        return await self._enter(Visit(self._own))

    async def log_in(self, user: str, password: str, address: str) -> Visit:
        """Begins a visit as a user of the cluster. `address` is that of the browser.

        :raises KafkaError: user or password are wrong, or the cluster does not answer
        :raises TooManyLoginsError: the password was not tried
        """
        attempt = Attempt(time.monotonic(), user[:_USER_LENGTH_MAX], address, hash(password))
        if not self._rate_limit.admit(attempt):
            raise TooManyLoginsError("Too many logins have failed. Try again in a minute.")
        await asyncio.sleep(self._rate_limit.delay_s(attempt))
        settings = {**self._settings, "sasl_plain_username": user, "sasl_plain_password": password}
        contents = self._contents.for_user(user, password)
        workspace = Workspace(settings, None, contents)  # a user of the cluster may not kill its nodes
        try:
            await workspace.admin().check_connection()
        except BaseException as error:
            if isinstance(error, KafkaError):
                self._rate_limit.failed(attempt)
                logger.warning("console_login_failed user=%r address=%r", attempt.user, address)
            await workspace.close()
            raise
        self._rate_limit.succeeded(attempt)
        visit = Visit(workspace, user)
        workspace.watcher.on_login_ended = partial(self._expel, visit)
        return await self._enter(visit)

    def _expel(self, visit: Visit) -> None:
        # The watcher cannot await this, because leaving cancels the watcher.
        task = start_task(self.leave(visit.cookie), name="end-visit")
        self._leaving.add(task)
        task.add_done_callback(self._leaving.discard)

    async def _enter(self, visit: Visit) -> Visit:
        for old in tuple(self._visits.values()):
            if old.idle_s > VISIT_S_MAX:
                await self.leave(old.cookie)
        while len(self._visits) >= VISITS_MAX:
            counts = Counter(other.user for other in (*self._visits.values(), visit))
            await self.leave(
                max((counts[other.user], other.idle_s, other.cookie) for other in self._visits.values())[2]
            )
        self._visits[visit.cookie] = visit
        visit.workspace.begin()
        return visit

    async def leave(self, cookie: str) -> None:
        """Ends a visit, and its requests."""
        visit = self._visits.pop(cookie, None)
        if visit is not None:
            visit.end()
            if visit.workspace is not self._own:
                await visit.workspace.close()

    async def end_visits(self) -> None:
        """Ends all visits, and their requests."""
        for cookie in tuple(self._visits):
            await self.leave(cookie)

    async def close(self) -> None:
        await self.end_visits()
        await asyncio.gather(*self._leaving)
        await self._own.close()
        await self._contents.close()
