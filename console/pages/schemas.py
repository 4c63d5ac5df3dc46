"""The subjects of a schema registry: their versions, what has changed between two, and the forms that change them."""

import asyncio
import re
from collections.abc import Callable
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from ...proto.severity import Severity
from ...schemas.registry_client import RegistryClient, RegistryError
from ...schemas.resolver import context_of, get_version, qualified
from ...schemas.schema import Difference, Direction, InvalidSchemaError, Schema, SchemaType
from ...schemas.text_diff import DiffLine, diff_lines, readable_text
from ..lists import Column, Table, numeric, searched
from ..registry_access import RegistryAccess
from ..site import render, root_of, rows_of, visit_of
from ..subjects import (
    DETAILS_S_MAX,
    Latest,
    all_latest_versions,
    describe_subject,
    latest_versions,
    places_of,
    subject_names,
    subjects_of_topic,
)

LEVELS: Final = {
    "BACKWARD": "a new version must read the data of the latest one",
    "BACKWARD_TRANSITIVE": "a new version must read the data of all versions",
    "FORWARD": "the latest version must read the data of a new one",
    "FORWARD_TRANSITIVE": "all versions must read the data of a new one",
    "FULL": "a new version and the latest one must read each other's data",
    "FULL_TRANSITIVE": "a new version and all versions must read each other's data",
    "NONE": "any change is accepted",
}
_NUMBER: Final = re.compile(r"[1-9][0-9]{0,9}")
_GUID: Final = re.compile(r"[0-9a-f-]{36}")
_DEFAULT_CONTEXT: Final = ":.:"


class Comparison(NamedTuple):
    """How two schemas differ. `problem` says why there are no verdicts."""

    lines: list[DiffLine]
    verdicts: dict[Direction, list[Difference]]
    problem: str = ""


def registry_of(request: Request) -> RegistryAccess:
    """Returns the visitor's schema registry.

    :raises HTTPException: the visitor has none
    """
    registry = visit_of(request).workspace.contents.registry
    if registry is None:
        raise HTTPException(404, "The console knows no schema registry that you can use.")
    return registry


def text_of_schema(schema: Schema) -> str:
    """Returns the schema as the pages print it."""
    return readable_text(schema.type, schema.text)


async def compare(request: Request, new: Schema, old: Schema, *, lenient: bool) -> Comparison:
    """Returns the changed lines, and what they mean for readers in both directions."""
    lines = await asyncio.to_thread(lambda: diff_lines(text_of_schema(old), text_of_schema(new)))
    if new.type is not old.type:
        return Comparison(lines, {}, f"The format changes from {old.type} to {new.type}. Neither reads the other.")
    sandbox = visit_of(request).workspace.contents.sandbox
    try:
        return Comparison(
            lines, {direction: await sandbox.compare(new, old, direction, lenient=lenient) for direction in Direction}
        )
    except (InvalidSchemaError, OSError) as error:
        return Comparison(lines, {}, f"The schemas cannot be compared: {error}")


async def of_topic(request: Request, topic: str) -> list[str] | str | None:
    """Returns the subjects of a topic, or why they are not known. None without a registry."""
    if (registry := visit_of(request).workspace.contents.registry) is None:
        return None
    try:
        async with asyncio.timeout(DETAILS_S_MAX):
            return await registry.ask(subjects_of_topic, topic)
    except (RegistryError, TimeoutError) as error:
        return str(error) or "the registry does not answer in time"


async def _findings(registry: RegistryAccess) -> dict[str, Severity]:
    """Returns what `klamm status` says about the instances of the registry."""
    try:
        async with asyncio.timeout(DETAILS_S_MAX):
            health = await registry.ask(RegistryClient.health)
    except TimeoutError:
        return {"an instance of the registry does not answer in time": Severity.WARNING}
    return health.problems | dict.fromkeys(health.warnings, Severity.WARNING)


async def listing(request: Request) -> Response:
    contents = visit_of(request).workspace.contents
    given = request.query_params
    if contents.registry is None:
        return render(request, "no_registry.html", decodes=contents.decodes_by_id)
    context = given.get("context", "")
    names = await contents.registry.ask(subject_names, "deleted" in given)
    context_by_name = {name: context_of(name) or _DEFAULT_CONTEXT for name in names}
    latest: dict[str, Latest | None] = {}

    def of_latest(field: str) -> Callable[[str], Any]:
        return lambda name: getattr(latest.get(name), field, None)

    details = [
        Column("Format", of_latest("type")),
        numeric("Latest version", of_latest("version")),
        numeric("Id", of_latest("id")),
    ]
    in_context = [name for name in names if context in ("", context_by_name[name])]
    subjects = Table(request, in_context, [searched("Subject", str), *details])
    if subjects.sorted_by in details:
        latest |= await contents.registry.ask(all_latest_versions)
    latest |= await contents.registry.ask(latest_versions, [name for name in subjects.rows.items if name not in latest])
    return render(
        request,
        "schemas.html",
        findings=await _findings(contents.registry),
        subjects=subjects,
        latest=latest,
        contexts=list(dict.fromkeys(context_by_name.values())),
        given=given,
        types=list(SchemaType),
    )


def _version_in(request: Request, parameter: str) -> int | None:
    text = request.query_params.get(parameter, "")
    if text and not _NUMBER.fullmatch(text):
        raise HTTPException(400, "A version is a whole number from 1.")
    return int(text) if text else None


async def subject_page(request: Request) -> Response:
    registry = registry_of(request)
    name = request.query_params.get("name", "")
    if not name:
        raise HTTPException(400, "The address names no subject.")
    subject = await registry.ask(describe_subject, name, _version_in(request, "version"))
    shown = subject.shown
    earlier = max((version for version in subject.versions if version < shown.version), default=None)
    other = _version_in(request, "from") or earlier
    comparison = None
    if other is not None:
        old = await registry.ask(get_version, name, other)
        comparison = await compare(request, shown.schema, old.schema, lenient=subject.rules.is_lenient)
    return render(
        request,
        "subject.html",
        subject=subject,
        versions=rows_of(request, subject.versions[::-1]),
        referrers=rows_of(request, subject.referrers, "referrers"),
        references=[
            reference._replace(subject=qualified(reference.subject, context_of(name))) for reference in shown.references
        ],
        text=await asyncio.to_thread(text_of_schema, shown.schema),
        other=other,
        comparison=comparison,
        levels=LEVELS,
        types=list(SchemaType),
    )


async def by_id(request: Request) -> Response:
    """Redirects from a record's schema id to the version that has this schema."""
    text = request.path_params["id"]
    if not (_NUMBER.fullmatch(text) or _GUID.fullmatch(text)):
        raise HTTPException(400, "A schema has a number or a GUID.")
    schema_id = int(text) if text.isdecimal() else text
    places = await registry_of(request).ask(places_of, schema_id, request.query_params.get("subject"))
    if not places:
        raise HTTPException(404, f"No subject that you may see has the schema {text}.")
    query = urlencode({"name": places[0].subject, "version": places[0].version})
    return RedirectResponse(f"{root_of(request)}/schemas/subject?{query}", 303)


# A subject may be any text, such as "a/../b", so it is never a part of a path.
ROUTES = [Route("/schemas", listing), Route("/schemas/subject", subject_page), Route("/schemas/ids/{id}", by_id)]
