"""What all pages of the console share: templates, the visit behind a request, forms and errors."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlsplit

from jinja2 import Environment, PackageLoader, StrictUndefined
from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, JSONResponse, RedirectResponse, Response

from ..base.times import parse_time_ms
from ..base.units import duration_text, size_text, timestamp_text
from ..base.wording import count_of, partition_list, time_span
from ..deploy.machine.errors import DeployError
from ..operations.retention import held_back
from ..proto.errors import (
    ClusterAuthorizationFailedError,
    EligibleLeadersNotAvailableError,
    GroupAuthorizationFailedError,
    KafkaError,
    NotEnoughReplicasError,
    PreferredLeaderNotAvailableError,
    RetriableError,
    TopicAuthorizationFailedError,
    TransactionalIdAuthorizationFailedError,
    UnknownServerError,
    UnknownTopicIdError,
    UnknownTopicOrPartitionError,
)
from ..schemas.registry_client import RegistryError, RegistryUnavailableError
from ..transport.http_limits import EXCHANGE
from .records.highlighting import colored_schema, excerpt
from .shown_settings import description_parts, input_text, size_hint
from .visitors import Notice, Visit

STATIC: Final = Path(__file__).with_name("static")
SECTIONS: Final = (
    ("/", "Live"),
    ("/topics", "Topics"),
    ("/charts", "Charts"),
    ("/schemas", "Schemas"),
    ("/groups", "Groups"),
    ("/queues", "Queues"),
    ("/transactions", "Transactions"),
    ("/clients", "Clients"),
    ("/brokers", "Brokers"),
    ("/access", "Access"),
    ("/learn", "Learn"),
)

_pages: Final = Environment(
    loader=PackageLoader(__package__), autoescape=True, undefined=StrictUndefined, trim_blocks=True, lstrip_blocks=True
)


_pages.filters["colored_schema"] = colored_schema
_pages.filters["count"] = count_of
_pages.filters["description_parts"] = description_parts
_pages.filters["duration"] = duration_text
_pages.filters["excerpt"] = excerpt
_pages.filters["held_back"] = held_back
_pages.filters["input_text"] = input_text
_pages.filters["number"] = lambda number: "?" if number is None else f"{number:,}"
_pages.filters["partition_list"] = partition_list
_pages.filters["size"] = lambda size_bytes: "?" if size_bytes is None else size_text(int(size_bytes))
_pages.filters["size_hint"] = size_hint
_pages.filters["span"] = time_span
_pages.filters["time"] = lambda time_ms: timestamp_text(time_ms).replace("T", " ").removesuffix("+00:00")
_pages.filters["path"] = lambda text: quote(str(text), safe="")  # one segment of an address


def visit_of(request: Request) -> Visit:
    """Returns the visit that the request belongs to. `app.py` lets no other request through."""
    visit: Visit = request.state.visit
    return visit


def root_of(request: Request) -> str:
    """Returns what every address of the request's visit begins with; empty outside of a visit."""
    return str(request.scope.get("root_path", ""))


def render(request: Request, template: str, status: int = 200, **values: Any) -> Response:
    """Renders a page of the site."""
    visit = getattr(request.state, "visit", None)
    text = _pages.get_template(template).render(
        sections=SECTIONS,
        root=root_of(request),
        path=request.url.path.removeprefix(root_of(request)),
        visit=visit,
        notice=Notice("") if visit is None else visit.take_notice(),
        **values,
    )
    return HTMLResponse(encoded(text), status)


def fragment(request: Request, template: str, **values: Any) -> str:
    """Returns a piece of HTML that a script adds to a page."""
    return _pages.get_template(template).render(root=root_of(request), **values)


def encoded(text: str) -> bytes:
    """Encodes as UTF-8. JSON in a record can contain a lone surrogate, which is then shown as its escape."""
    return text.encode("utf-8", "backslashreplace")


REFUSALS: Final = (ClusterAuthorizationFailedError, GroupAuthorizationFailedError, TopicAuthorizationFailedError)
_RETRIABLE_REFUSALS: Final = (
    EligibleLeadersNotAvailableError,
    NotEnoughReplicasError,
    PreferredLeaderNotAvailableError,
    UnknownTopicIdError,
    UnknownTopicOrPartitionError,
)
"""After other retriable errors, such as a timeout, a change may have been made."""


async def if_allowed[Item](response: Awaitable[Item]) -> Item | None:
    """Awaits a part of a page. Returns None if the visitor may not see it, so that the rest of the page is shown."""
    try:
        return await response
    except REFUSALS:
        return None


type Page = Callable[[Request], Awaitable[Response]]


def failing_fast(page: Page) -> Page:
    """Fails a slow page early while the cluster has a known problem, and names that problem."""

    @wraps(page)
    async def handle(request: Request) -> Response:
        problem = visit_of(request).workspace.watcher.problem
        try:
            async with asyncio.timeout(_FAIL_FAST_S if problem else None):
                return await page(request)
        except TimeoutError:
            raise HTTPException(502, f"The cluster does not answer this now. {problem}") from None

    return handle


_FAIL_FAST_S: Final = 2.0
OFFSETS_MS_MAX: Final = 1_500
"""How long pages wait for offsets. A slower leader may hang, or lack the replicas to know them."""
ROWS_MAX: Final = 100
"""The number of table rows on one page."""


@dataclass(frozen=True, slots=True)
class Rows[Item]:
    """A part of a long list. The addresses lead to the parts before and after it, if there are any."""

    items: Sequence[Item]
    first: int  # counts from 1
    total: int
    previous: str | None
    next: str | None

    @property
    def last(self) -> int:
        return self.first + len(self.items) - 1


def rows_of[Item](request: Request, items: Sequence[Item], parameter: str = "page") -> Rows[Item]:
    """Returns the part of a list that `?page=2` or the like asks for. A number past the end gives the last part.

    A second list on the same page needs another `parameter`.
    """
    asked = request.query_params.get(parameter, "1")
    last = max(1, -(-len(items) // ROWS_MAX))
    page = min(max(1, int(asked) if asked.isdecimal() and len(asked) < 10 else 1), last)
    start = (page - 1) * ROWS_MAX

    def address(other: int) -> str | None:
        return f"?{request.url.include_query_params(**{parameter: other}).query}" if 1 <= other <= last else None

    return Rows(items[start : start + ROWS_MAX], start + 1, len(items), address(page - 1), address(page + 1))


type Change = Callable[[Request, FormData], Awaitable[str]]


def admit_reader(request: Request) -> None:
    """Counts a request against the limit on readers. Call this before a request reads records.

    :raises HTTPException: the user has too many such requests under way
    """
    exchange = request.scope.get(EXCHANGE)
    if exchange is not None and not exchange.take(request.app.state.readers, 1):
        raise HTTPException(429, "Too many searches are under way. Try again in a moment.")


class UnconfirmedError(Exception):
    """The change deletes data, so the visitor must confirm it. The form then comes again with the field `confirmed`."""

    def __init__(self, verb: str, consequences: Sequence[str]) -> None:
        super().__init__(verb)
        self.verb: Final = verb
        self.consequences: Final = consequences


class _InterruptedChangeError(Exception):
    """A change has failed, perhaps after some of its steps. `__cause__` says why."""


@contextmanager
def in_steps(is_more_than_one: bool = True, *, unless: tuple[type[KafkaError], ...] = ()) -> Iterator[None]:
    """Marks a change that is not atomic. A refusal within it does not mean that nothing was changed.

    :param unless: the errors that come only before the first step
    """
    try:
        yield
    except KafkaError as error:
        if is_more_than_one and not isinstance(error, unless):
            raise _InterruptedChangeError from error
        raise


def change(do: Change) -> Callable[[Request], Awaitable[Response]]:
    """Makes a handler for a form. `do` returns what to tell the user; then the page with the form comes again.

    A script gets JSON instead, so that it can leave the form as it is after an error (static/forms.js).
    Forms of other sites are refused: they do not know the form's token.
    """

    @wraps(do)
    async def handle(request: Request) -> Response:
        visit = visit_of(request)
        is_script = "application/json" in request.headers.get("accept", "")
        async with request.form(max_files=0, max_fields=200) as form:
            check_form(visit, form)
            next_page = within(visit, str(form.get("next", "")) or request.headers.get("referer", ""))
            try:
                notice = Notice(await do(request, form))
            except UnconfirmedError as question:
                values: dict[str, Any] = {
                    "question": question,
                    "action": f"{quote(request.url.path)}?{request.url.query}",
                    "fields": {**form, "next": next_page, "confirmed": "yes"},
                }
                if is_script:
                    return JSONResponse({"question": fragment(request, "question.html", **values)})
                return render(request, "question_page.html", **values)
            except (_InterruptedChangeError, KafkaError, DeployError, RegistryError, ValueError, KeyError) as error:
                notice = Notice(failure_text(error), is_error=True)
            if is_script and (notice.is_error or "next" not in form):
                return JSONResponse(notice._asdict())
            visit.notice = notice
            return JSONResponse({"next": next_page}) if is_script else RedirectResponse(next_page, 303)

    return handle


def failure_text(error: Exception) -> str:
    """Returns what to tell a visitor whose change has failed."""
    cause = error.__cause__ if isinstance(error, _InterruptedChangeError) else error
    is_denied = isinstance(cause, (*REFUSALS, TransactionalIdAuthorizationFailedError))
    why = ", because you lack a permission" if is_denied else ""
    if isinstance(error, _InterruptedChangeError):
        return f"That has failed, at least in part{why}: {cause}"
    is_unanswered = isinstance(error, (RetriableError, UnknownServerError, RegistryUnavailableError))
    if is_unanswered and not isinstance(error, _RETRIABLE_REFUSALS):
        return f"It is not known whether that has worked: {error}"
    return f"Nothing was changed{why}: {error.args[0] if isinstance(error, KeyError) else error}"


def check_form(visit: Visit, form: FormData) -> None:
    """Checks the token of a form.

    :raises HTTPException: the form is not from a page of this visit
    """
    if form.get("token") != visit.form_token:
        raise HTTPException(403, "This form is too old. Go back, load the page again, and repeat your change.")


def within(visit: Visit, address: str) -> str:
    """Maps an address to the same page within this visit, so that a redirect never leads to another site."""
    parts = urlsplit(address)
    path = f"{visit.root}/{parts.path.removeprefix(visit.root).lstrip('/')}"
    return f"{path}?{parts.query}" if parts.query else path


def text_of(form: FormData, name: str) -> str:
    """Returns a field of a form.

    :raises ValueError: it is empty
    """
    value = str(form.get(name, "")).strip()
    if not value and name != "confirmation":
        raise ValueError(f"the field {name.replace('_', ' ')!r} is empty")
    return value


def time_ms_of(text: str) -> int:
    """Returns milliseconds since 1970. The console's fields say that a time without a zone is in UTC.

    :raises ValueError: it is not a time
    """
    return parse_time_ms(text.strip(), int(time.time() * 1000), is_utc=True)


def number_of(form: FormData, name: str) -> int:
    """Returns a whole number in a form.

    :raises ValueError: it is none
    """
    value = text_of(form, name)
    if not value.lstrip("-").isdecimal():
        raise ValueError(f"{name.replace('_', ' ')!r} must be a whole number, not {value!r}")
    return int(value)
