"""One HTTP request, as the routes see it: its parameters, its body, and the caller's permissions."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl

from starlette.requests import Request
from starlette.types import Receive, Scope

from ..node.process.bounded_log import BoundedLog
from ..proto.access_control import ANONYMOUS
from ..transport.http_limits import CLIENT
from . import bodies
from .access import CALLER, Access, Action
from .audit import Author
from .decision import Answers, Decision, Render
from .decision_runner import DecisionRunner
from .errors import Code, RegistryError
from .lookups import LATEST, referenced_subjects, resolve
from .registration import NUMBER_MAX
from .state import State
from .store import Store
from .subjects import ANY_CONTEXT, DEFAULT_CONTEXT, NAME_LENGTH_MAX, join, qualify, split
from .version import Content, Json, Version

BODY_BYTES_MAX: Final = 2 * 1024 * 1024
_MEDIA_TYPES: Final = (
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
    "application/octet-stream",
)


class Services(NamedTuple):
    """What all requests share."""

    store: Store
    runner: DecisionRunner
    access: Access
    denials: BoundedLog


class Call:
    """`context` is the one in the path, as in `/contexts/.staging/subjects`. Each method can raise `RegistryError`."""

    def __init__(self, services: Services, scope: Scope, receive: Receive, context: str | None) -> None:
        self.store, self._runner, self._access, self._denials = services
        self._scope = scope
        self._receive = receive
        self._context = context
        query = scope["query_string"]
        self.pairs: list[tuple[str, str]] = parse_qsl(query.decode("latin-1"), keep_blank_values=True) if query else []
        self.query = dict(self.pairs)

    def flag(self, name: str) -> bool:
        """Returns True if the query parameter is "true", ignoring case."""
        return self.query.get(name, "").lower() == "true"

    def refuse(self, *names: str) -> None:
        """Refuses the request if it uses one of these parameters of Confluent's API, instead of ignoring it."""
        for name, value in self.pairs:
            if name in names and value.lower() not in ("", "false"):
                raise RegistryError(Code.BAD_REQUEST, f"The parameter '{name}' is not supported. Leave it out.")

    def page[Entry](self, entries: list[Entry]) -> list[Entry]:
        """Returns the part of a list that `offset` and `limit` select."""
        try:
            offset = max(0, int(self.query.get("offset") or 0))
            limit = int(self.query.get("limit") or -1)
        except ValueError:
            raise RegistryError(Code.BAD_REQUEST, "'offset' and 'limit' must be whole numbers.") from None
        return entries[offset:] if limit < 0 else entries[offset : offset + limit]

    def qualified(self, subject: str) -> str:
        """Returns the stored name of a subject or scope in this request."""
        return qualify(subject, self._context or DEFAULT_CONTEXT)

    def prefix(self) -> str:
        """Returns the `subjectPrefix`. Without one, all contexts are listed."""
        prefix = self.query.get("subjectPrefix")
        if self._context is None:
            return prefix or ANY_CONTEXT
        return join(self._context, split((prefix or "").removeprefix(ANY_CONTEXT))[1])

    async def subject(self, name: str, action: Action) -> str:
        """Returns the stored name of the subject, or of the target of an alias, if the caller has the permission."""
        subject = self.qualified(name)
        await self.require(action, subject)
        state = await self.store.current()
        if alias := state.configs.get(subject, {}).get("alias"):
            subject = qualify(alias, split(subject)[0])
            await self.require(action, subject)
        return subject

    async def search[Entry](self, name: str, find: Callable[[str], Awaitable[Entry]]) -> Entry:
        """Returns what `find` gets from the subject. Unless the request names a context, it then tries the others.

        Subjects that the caller may not read are skipped, and the error is always that of the default context.
        """
        subject = await self.subject(name, Action.READ)
        try:
            return await find(subject)
        except RegistryError as error:
            if error.code.status != 404 or self._context or name.startswith(":.") or subject.startswith(":."):
                raise
            state = self.store.state
            for other in (join(context, subject) for context in state.contexts() if context != DEFAULT_CONTEXT):
                try:
                    if other in state.subjects and await self.may(Action.READ, other):
                        return await find(other)
                except RegistryError as failure:
                    if failure.code.status >= 500:
                        raise
            raise

    async def require(self, action: Action, *scopes: str) -> None:
        """Refuses the request unless the caller has permission on each subject, context, or "" (the registry)."""
        asked = [scope if split(scope)[1] else None for scope in scopes]
        allowed = await self._access.allowed(self._scope, action, asked) if asked else ()
        for scope, subject in zip(scopes, asked, strict=True):
            if subject not in allowed:
                what = "the registry's settings" if subject is None else f"the subject '{subject}'"
                raise self.denied(action, scope, f"You may not {action} {what}.")

    def denied(self, action: Action, name: str, message: str, kind: str = "subject") -> RegistryError:
        """Logs that the caller lacks a permission on the subject or schema with this name, and returns the error."""
        principal, host, _ = self._author()
        self._denials.info(
            "registry_denied principal=%r host=%s action=%s %s=%r",
            principal,
            host,
            action,
            kind,
            name[:NAME_LENGTH_MAX],
        )
        return RegistryError(Code.FORBIDDEN, message)

    async def write(self, decide: Callable[[State], Decision]) -> Any:
        """Calls `Store.write` for this caller. An operator has no share of the size limit, so that any import fits."""
        is_operator = await self.may(Action.CONFIGURE, None)
        return await self.store.write(decide, self._author("" if is_operator else self._scope.get(CLIENT, "")))

    def _author(self, owner: str = "") -> Author:
        caller = self._scope.get(CALLER)
        client = self._scope.get("client")
        return Author(ANONYMOUS if caller is None else caller.principal, client[0] if client else "", owner)

    async def require_references(self, context: str, content: Content) -> None:
        """Refuses the request unless the caller may read all that the references lead to."""
        await self.require(Action.READ, *referenced_subjects(self.store.state, context, content))

    async def may_read_references(self, subject: str) -> bool:
        """Returns whether the caller may read all that the live versions of a subject refer to."""
        state = self.store.state
        contents = (version.content for version in state.versions(subject))
        targets = set(referenced_subjects(state, split(subject)[0], *contents))
        return not targets or targets <= set(await self._access.allowed(self._scope, Action.READ, targets))

    async def may(self, action: Action, subject: str | None) -> bool:
        """Returns whether the caller has the permission on the subject, or for None on the registry."""
        return subject in await self._access.allowed(self._scope, action, [subject])

    async def readable(self, versions: Iterable[Version]) -> list[Version]:
        """Returns the versions that the caller may read."""
        versions = list(versions)
        subjects = {version.subject for version in versions}
        allowed = await self._access.allowed(self._scope, Action.READ, subjects) if subjects else subjects
        if allowed is subjects:
            return versions
        allowed = set(allowed)
        return [version for version in versions if version.subject in allowed]

    async def body(self) -> Json:
        """Returns the JSON object in the body."""
        request = Request(self._scope, self._receive)
        # A web page can send a form, plain text or a body without a type to any address, but not JSON.
        if request.headers.get("content-type", "").partition(";")[0].strip().lower() not in _MEDIA_TYPES:
            raise RegistryError(Code.UNSUPPORTED_MEDIA_TYPE, f"Send the header 'Content-Type: {_MEDIA_TYPES[0]}'.")
        data = bytearray()
        async for chunk in request.stream():
            data += chunk
            if len(data) > BODY_BYTES_MAX:
                raise RegistryError(Code.BODY_TOO_LARGE, f"The body has more than {BODY_BYTES_MAX} bytes.")
        return bodies.parse(bytes(data))

    async def ask[Entry](self, decide: Callable[[State, Answers], Entry]) -> Entry:
        """Runs a read-only decision on the current state."""

        async def attempt(answers: Answers) -> Entry:
            return decide(self.store.state, answers)

        return await self.run_with_parser(attempt)

    async def run_with_parser[Entry](self, attempt: Callable[[Answers], Awaitable[Entry]]) -> Entry:
        """Calls `DecisionRunner.run` for this client."""
        return await self._runner.run(attempt, self._scope.get(CLIENT, ""))

    async def formatted(self, version: Version) -> Version:
        """Returns the version in the `format` and the `referenceFormat` that are asked for."""
        self.refuse("findTags")
        if self.query.get("referenceFormat") == "qualified":
            references = (
                reference._replace(subject=qualify(reference.subject, version.context))
                for reference in version.content.references
            )
            version = version._replace(content=version.content._replace(references=tuple(references)))
        form = self.query.get("format")
        if not form:
            return version
        if form.lower() == "resolved":
            await self.require_references(version.context, version.content)
        question = Render(resolve(self.store.state, version.context, version.content), form)
        text: Any = await self.ask(lambda _, answers: answers.to(question))
        return version._replace(content=version.content._replace(text=text))


def version_number(text: str) -> int:
    """Reads the version in a path.

    :raises RegistryError: the version is not valid
    """
    if text.lower() in ("latest", "-1"):
        return LATEST
    if text.isascii() and text.isdigit() and len(text) <= 10 and 1 <= int(text) <= NUMBER_MAX:
        return int(text)
    raise RegistryError(Code.INVALID_VERSION, f"A version is a number from 1 to {NUMBER_MAX}, or 'latest'.")
