"""The forms of the schema pages: try a new version, register it, delete, and set the compatibility level."""

from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from ...schemas.mistaken_json import refuse_mistaken_json
from ...schemas.registry_client import RegistryError, expected_shape, path_of
from ...schemas.resolver import context_of, get_imports, get_version
from ...schemas.schema import Reference, Schema, SchemaType
from ..site import change, check_form, failure_text, number_of, render, text_of, visit_of
from ..subjects import rules_of
from ..visitors import Notice
from .schemas import LEVELS, compare, registry_of


@dataclass(frozen=True, slots=True)
class _Draft:
    """A schema as it was typed."""

    subject: str
    type: SchemaType
    text: str
    references: tuple[Reference, ...]

    @classmethod
    def of(cls, form: FormData) -> _Draft:
        """Reads a draft from a form.

        :raises ValueError: a field is empty or not valid
        """
        lines = filter(str.strip, str(form.get("references", "")).splitlines())
        text = text_of(form, "schema").replace("\r\n", "\n")  # as browsers send every line
        refuse_mistaken_json(SchemaType(text_of(form, "type")), text)
        return cls(_subject_in(form), SchemaType(text_of(form, "type")), text, tuple(map(_reference, lines)))

    @property
    def body(self) -> dict[str, Any]:
        references = [reference._asdict() for reference in self.references]
        return {"schema": self.text, "schemaType": self.type, "references": references}


def _subject_in(form: FormData) -> str:
    """Returns the subject of a form. It is not stripped, because a trailing space makes it a different subject."""
    text_of(form, "subject")
    return str(form["subject"])


def _reference(line: str) -> Reference:
    name, _, rest = line.strip().partition(" ")
    subject, _, version = rest.strip().rpartition(" ")
    if not subject or not version.isdecimal():
        raise ValueError(f"write a reference as name, subject and version, with spaces between them (not {line!r})")
    return Reference(name, subject.strip(), int(version))


async def send_draft(request: Request) -> Response:
    """Takes the form of a draft, and leads to the page that checks it. A browser cannot go back to a posted page."""
    async with request.form(max_files=0, max_fields=10) as form:
        check_form(visit_of(request), form)
        return _to_trial(request, form)


async def register(request: Request) -> Response:
    """Registers the draft in the same form. If that fails, the form comes again as it was sent."""
    visit = visit_of(request)
    async with request.form(max_files=0, max_fields=10) as form:
        check_form(visit, form)
        try:
            draft = _Draft.of(form)
            visit.notice = Notice(await _register(request, draft))
        except (RegistryError, ValueError) as error:
            visit.notice = Notice(failure_text(error), is_error=True)
            return _to_trial(request, form)
    return RedirectResponse(f"{visit.root}/schemas?{urlencode({'name': draft.subject})}", 303)


def _to_trial(request: Request, form: FormData) -> Response:
    visit = visit_of(request)
    typed = {name: str(form.get(name, "")) for name in ("subject", "type", "schema", "references")}
    return RedirectResponse(f"{visit.root}/schemas/trial?draft={visit.keep_draft(typed)}", 303)


async def trial_page(request: Request) -> Response:
    """Checks a draft without registering it, and shows its form again so that it can be corrected or registered."""
    typed = visit_of(request).drafts.get(request.query_params.get("draft", ""))
    if typed is None:
        raise HTTPException(404, "The console no longer has this draft. It keeps only the newest ones of a visit.")
    try:
        trial = await _try(request, _Draft.of(FormData(typed)))
        error = ""
    except (RegistryError, ValueError, OSError) as refused:
        trial = None
        error = str(refused)
    return render(request, "schema_trial.html", typed=typed, trial=trial, error=error, types=list(SchemaType))


async def _try(request: Request, draft: _Draft) -> dict[str, Any]:
    registry = registry_of(request)
    imports = await registry.ask(get_imports, draft.references, context_of(draft.subject))
    forms = await visit_of(request).workspace.contents.sandbox.check(Schema(draft.type, draft.text, imports))
    try:
        latest = await registry.ask(get_version, draft.subject)
    except RegistryError as error:
        if error.status != 404:
            raise
        # Not every registry checks a subject without versions, so it is asked only if its settings matter.
        verdict = await _verdict(request, draft) if forms.hazard else {"is_compatible": True, "reasons": []}
        return verdict | {"latest": None}
    verdict = await _verdict(request, draft)
    rules = await registry.ask(rules_of, draft.subject)
    new = Schema(draft.type, forms.stored, imports)
    comparison = await compare(request, new, latest.schema, lenient=rules.is_lenient)
    return verdict | {"latest": latest.version, "level": rules.level, "comparison": comparison}


async def _verdict(request: Request, draft: _Draft) -> dict[str, Any]:
    path = path_of("compatibility", "subjects", draft.subject, "versions")
    verdict = await registry_of(request).request("POST", path, draft.body, verbose=True)
    with expected_shape():
        reasons = [*(verdict.get("messages") or ()), *(verdict.get("warnings") or ())]
        return {"is_compatible": verdict["is_compatible"] is True, "reasons": reasons}


async def _register(request: Request, draft: _Draft) -> str:
    response = await registry_of(request).request(
        "POST", path_of("subjects", draft.subject, "versions"), draft.body, verbose=True
    )
    with expected_shape():
        warnings = "".join(f" Warning: {warning}" for warning in response.get("warnings") or ())
        return f"The schema is registered in {draft.subject} with the id {response['id']}.{warnings}"


async def _delete(request: Request, form: FormData) -> str:
    name = _subject_in(form)
    is_permanent = "permanent" in form
    if text_of(form, "confirmation") != name.strip():
        raise ValueError("to delete, type the name of the subject")
    path = path_of("subjects", name)
    what = f"The subject {name}"
    if "version" in form:
        version = number_of(form, "version")
        path = path + path_of("versions", version)
        what = f"Version {version} of {name}"
    await registry_of(request).request("DELETE", path, permanent=is_permanent)
    return (
        f"{what} was deleted{' permanently.' if is_permanent else '. Records that were written with it stay readable.'}"
    )


async def _set_level(request: Request, form: FormData) -> str:
    name = _subject_in(form)
    registry = registry_of(request)
    if "reset" in form:
        await registry.request("DELETE", path_of("config", name))
        return f"{name} has no compatibility settings of its own any more."
    level = text_of(form, "level")
    if level not in LEVELS:
        raise ValueError(f"the level must be one of {', '.join(LEVELS)}")
    body: dict[str, Any] = {"compatibility": level}
    if ("strict" in form) != (await registry.ask(rules_of, name)).is_strict:  # otherwise it stays inherited
        body["strict"] = "strict" in form
    await registry.request("PUT", path_of("config", name), body)
    return f"The level of {name} is now {level}: {LEVELS[level]}."


ROUTES = [
    Route("/schemas/try", send_draft, methods=["POST"]),
    Route("/schemas/trial", trial_page),
    Route("/schemas/register", register, methods=["POST"]),
    Route("/schemas/delete", change(_delete), methods=["POST"]),
    Route("/schemas/level", change(_set_level), methods=["POST"]),
]
