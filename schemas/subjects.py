"""Registers, checks and deletes the schemas of a subject. Every function raises `RegistryError` if a request fails."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from ..base.escaping import Lines, error_lines
from ..base.suggested_command import klamm_command
from .model_schema import has_open_objects, schema_of_model
from .registry_client import RegistryClient, RegistryError, expected_shape, path_of
from .resolver import context_of, get_imports, get_schema, get_version, is_in_context_of
from .rules import check_writable, rules_in
from .schema import Reference, Schema, SchemaType, directions_of
from .sources import imported_names

if TYPE_CHECKING:
    from ..client.serialization.models.model import Model
    from .sandbox import BlockingSandbox

_TRANSITIVE: Final = "_TRANSITIVE"


class Draft(NamedTuple):
    """A schema to register. Its `imports` are local .proto files; `references` are in the registry already."""

    schema: Schema
    references: tuple[Reference, ...] = ()


class Registered(NamedTuple):
    """The result for one subject."""

    subject: str
    version: int
    id: int
    is_new: bool
    warnings: list[str]


@dataclass(slots=True)
class Verdict:
    """The result of the compatibility check of a new version, as sentences."""

    level: str
    problems: list[str] = field(default_factory=list)
    """The changes that are incompatible."""
    warnings: list[str] = field(default_factory=list)
    """The changes that are accepted, but can corrupt data."""
    is_first: bool = False
    """True if the subject has no version to compare with, perhaps because its name is mistyped."""

    def is_accepted(self, *, strict: bool) -> bool:
        return not self.problems and not (strict and self.warnings)


class Summary(NamedTuple):
    """A subject, with the id and the format of its last version."""

    subject: str
    versions: list[int]
    deleted: list[int]
    id: int
    type: str


def list_subjects(client: RegistryClient, *, deleted: bool = False) -> list[Summary]:
    """Returns the subjects of all contexts, by name. With `deleted`, also what is soft-deleted."""
    summaries = []
    with expected_shape():
        for subject in sorted(client.get("/subjects", deleted=deleted)):
            path = path_of("subjects", subject, "versions")
            live = sorted(client.find(path) or ())
            gone = sorted(set(client.find(path, deleted=True) or ()) - set(live)) if deleted else []
            if live or gone:  # or else it was deleted just now
                last = client.get(path + path_of((live or gone)[-1]), deleted=True)
                kind = SchemaType[last.get("schemaType") or "AVRO"]
                summaries.append(Summary(subject, live, gone, int(last["id"]), kind.value))
    return summaries


def suggestion(client: RegistryClient, subject: str) -> str:
    """Returns a question that names the subject which was probably meant, or "" if this one exists or none is close."""
    try:
        with expected_shape():
            names = [str(name) for name in client.get("/subjects")]
    except RegistryError:  # not every user may list them
        return ""
    if subject in names:
        return ""
    close = [f"{subject}-value"] if f"{subject}-value" in names else get_close_matches(subject, names, 1, 0.9)
    return f"Did you mean {close[0]!r}?" if close else ""


def register(client: RegistryClient, subject: str, draft: Draft, *, normalize: bool = False) -> list[Registered]:
    """Registers each import under its path, as serializers do, and then the schema, whose result is the last one."""
    known = {reference.name: reference for reference in draft.references}
    done = []
    for name, text in draft.schema.imports:
        done.append(_register(client, context_of(subject) + name, _import_body(text, known), normalize))
        known[name] = Reference(name, name, done[-1].version)
    return [*done, _register(client, subject, _main_body(draft, known), normalize)]


def register_model(client: RegistryClient, subject: str, model: Model) -> int:
    """Registers the schema of a Python type, and returns its id."""
    schema = schema_of_model(model, is_open=is_open(client, subject))
    try:
        return register(client, subject, Draft(schema))[-1].id
    except RegistryError as error:
        # The registry names that policy for the changes that it would allow.
        if error.status != 409 or '"LENIENT"' not in str(error):
            raise
        command = klamm_command("schemas config", subject, options=["--lenient"])
        advice = f"To let a model gain and lose optional fields, run `{command}`."
        raise RegistryError(Lines(f"{error_lines(error)}\n{advice}"), error.status, error.code) from None


def check_latest_rules(client: RegistryClient, subject: str) -> None:
    """Checks the rules of the latest version, for a writer that brings its own schema.

    That schema could be an older version, from before the subject had rules, or would become a new one with them.

    :raises InvalidSchemaError: a writer would have to apply a rule
    """
    with expected_shape():
        latest = client.find(path_of("subjects", subject, "versions", "latest"))
        check_writable(subject, rules_in(latest or {}))


def writable_schema(client: RegistryClient, schema_id: int, subject: str) -> Schema:
    """Returns the registry's form of a writer's schema. Even a new one can have rules, from the registry's settings.

    :raises InvalidSchemaError: a writer would have to apply a rule
    """
    schema = get_schema(client, schema_id, subject)
    if schema.rules:
        check_latest_rules(client, subject)
        advice = f"Use the latest version of {subject}, which has no rules for writers"
        check_writable(f"schema {schema_id}", schema.rules, advice)
    return schema


def is_open(client: RegistryClient, subject: str) -> bool:
    """Returns True if the latest version is a JSON Schema with open objects."""
    with expected_shape():
        latest = client.find(path_of("subjects", subject, "versions", "latest"))
        return latest is not None and latest.get("schemaType") == SchemaType.JSON and has_open_objects(latest["schema"])


def _register(client: RegistryClient, subject: str, body: dict[str, Any], normalize: bool) -> Registered:
    try:
        with expected_shape():
            before = client.find(path_of("subjects", subject, "versions")) or []
            response = client.request(
                "POST", path_of("subjects", subject, "versions"), body, normalize=normalize, verbose=True
            )
            # Only newer registries say the version.
            version = response.get("version") or _look_up(client, subject, body, normalize)
            if version is None:
                raise RegistryError("the registry does not find the schema that it has just accepted")
            warnings = list(map(str, response.get("warnings") or ()))
            return Registered(subject, version, response["id"], version not in before, warnings)
    except RegistryError as error:
        raise RegistryError(f"{subject}: {error}", error.status, error.code) from None


def _look_up(client: RegistryClient, subject: str, body: dict[str, Any], normalize: bool = False) -> int | None:
    try:
        response = client.request("POST", path_of("subjects", subject), body, normalize=normalize)
        return int(response["version"]) if is_in_context_of(subject, response) else None
    except RegistryError as error:
        if error.status != 404:
            raise
        return None


def _body(schema_type: SchemaType, text: str, references: Sequence[Reference]) -> dict[str, Any]:
    return {"schemaType": schema_type, "schema": text, "references": [reference._asdict() for reference in references]}


def _import_body(text: str, known: Mapping[str, Reference]) -> dict[str, Any]:
    return _body(SchemaType.PROTOBUF, text, [known[name] for name in imported_names(text) if name in known])


def _main_body(draft: Draft, known: Mapping[str, Reference]) -> dict[str, Any]:
    if draft.schema.type is SchemaType.PROTOBUF:
        return _import_body(draft.schema.text, known)
    return _body(draft.schema.type, draft.schema.text, draft.references)


def complete_schema(client: RegistryClient, subject: str, draft: Draft) -> Schema:
    """Returns the schema with the texts of its references, too."""
    registered = get_imports(client, draft.references, context_of(subject))
    local = [imported for imported in draft.schema.imports if imported.name not in dict(registered)]
    return replace(draft.schema, imports=(*registered, *local))


def check(client: RegistryClient, sandbox: BlockingSandbox, subject: str, draft: Draft, *, strict: bool) -> Verdict:
    """Tells whether `register` would succeed, and changes nothing.

    The registry is asked if it has all imports. If not, or with `strict`, for which other registries give no warnings,
    the versions are compared here.
    """
    with expected_shape():
        verdict = Verdict(str(get_config(client, subject)["compatibilityLevel"]))
        verdict.is_first = not client.find(path_of("subjects", subject, "versions"))
        known = _check_imports(client, sandbox, context_of(subject), draft, verdict)
        is_asked = all(imported.name in known for imported in draft.schema.imports)
        if is_asked:
            if _look_up(client, subject, _main_body(draft, known)) is not None:
                return verdict  # registering an old version again always succeeds
            _ask(client, subject, _main_body(draft, known), verdict)
        if not is_asked or (strict and verdict.is_accepted(strict=True)):
            local_verdict = _compare_here(client, sandbox, subject, draft)
            verdict.problems += local_verdict.problems
            verdict.warnings += local_verdict.warnings
        return verdict


def _check_imports(
    client: RegistryClient, sandbox: BlockingSandbox, context: str, draft: Draft, verdict: Verdict
) -> dict[str, Reference]:
    """Returns those that are registered. Each of the others would become a new version of its own subject."""
    known = {reference.name: reference for reference in draft.references}
    for name, text in draft.schema.imports:
        can_be_there = set(imported_names(text)) <= known.keys()
        if can_be_there and (version := _look_up(client, context + name, _import_body(text, known))):
            known[name] = Reference(name, name, version)
            continue
        import_verdict = _compare_here(client, sandbox, context + name, _draft_of_import(draft, text))
        verdict.problems += [f"{name}: {problem}" for problem in import_verdict.problems]
        verdict.warnings += [f"{name}: {warning}" for warning in import_verdict.warnings]
    return known


def _draft_of_import(draft: Draft, text: str) -> Draft:
    """Returns the draft for an imported file, with only the files that it leads to.

    Otherwise it would find types that it lacks once it is registered.
    """
    needed = set(imported_names(text))
    for imported in reversed(draft.schema.imports):
        if imported.name in needed:
            needed.update(imported_names(imported.text))
    schema = Schema(
        SchemaType.PROTOBUF, text, tuple(imported for imported in draft.schema.imports if imported.name in needed)
    )
    return Draft(schema, tuple(reference for reference in draft.references if reference.name in needed))


def _ask(client: RegistryClient, subject: str, body: dict[str, Any], verdict: Verdict) -> None:
    path = path_of("compatibility", "subjects", subject, "versions")
    try:
        response = client.request("POST", path, body, verbose=True)
    except RegistryError as error:
        if error.code not in (404, 405):
            raise
        response = client.request("POST", f"{path}/latest", body, verbose=True)  # Karapace has only this route
    if response["is_compatible"] is not True:
        verdict.problems += map(str, response.get("messages") or ["The registry gives no reason."])
    verdict.warnings += map(str, response.get("warnings") or ())


def _compare_here(client: RegistryClient, sandbox: BlockingSandbox, subject: str, draft: Draft) -> Verdict:
    config = get_config(client, subject)
    new = complete_schema(client, subject, draft)
    level = str(config["compatibilityLevel"])
    numbers = sorted(client.find(path_of("subjects", subject, "versions")) or ())
    earlier = [get_version(client, subject, number).schema for number in numbers[0 if _TRANSITIVE in level else -1 :]]
    lenient = config.get("compatibilityPolicy") == "LENIENT"
    validate = config.get("validateNewSchemas") is not False
    verdict = compare(sandbox, new, earlier, level, lenient=lenient, validate=validate)
    return Verdict(level, verdict.problems + verdict.warnings) if config.get("strict") else verdict


def compare(
    sandbox: BlockingSandbox,
    new: Schema,
    earlier: Sequence[Schema],
    level: str,
    *,
    lenient: bool = False,
    validate: bool = True,
) -> Verdict:
    """Compares a schema with each of the earlier ones, offline.

    :raises InvalidSchemaError: one is invalid
    """
    forms = sandbox.check(new)
    problems: list[str] = []
    warnings: list[str] = []
    if forms.hazard:
        (problems if validate and forms.is_invalid_if_new else warnings).append(forms.hazard)
    for old in earlier:
        for direction in directions_of(level):
            if old.type is not new.type:
                problems.append(f"The format changes from {old.type} to {new.type}. Use a new subject.")
                continue
            for difference in sandbox.compare(new, old, direction, lenient=lenient):
                (problems if difference.is_refused else warnings).append(str(difference))
    return Verdict(level, list(dict.fromkeys(problems)), list(dict.fromkeys(warnings)))


def setting_path(kind: str, subject: str | None) -> str:
    """Returns the path of the "config" or "mode" of a subject or a context, or of the global one."""
    return path_of(kind, subject) if subject else path_of(kind)


def get_config(client: RegistryClient, subject: str | None) -> dict[str, Any]:
    """Returns the settings that apply to a subject, wherever they are set."""
    with expected_shape():
        inherited = client.get("/config")
        own = client.find(setting_path("config", subject), defaultToGlobal=True) if subject else None
        return {name: value for name, value in {**inherited, **(own or {})}.items() if value is not None}


def delete(client: RegistryClient, subject: str, version: int | None, *, permanent: bool) -> list[int]:
    """Deletes one version, or all, and returns their numbers. For `permanent`, it does the soft delete first."""
    path = path_of("subjects", subject) if version is None else path_of("subjects", subject, "versions", version)
    try:
        deleted = client.request("DELETE", path)
    except RegistryError as error:
        if not permanent or error.status != 404:  # it may be soft-deleted already
            raise
    if permanent:
        deleted = client.request("DELETE", path, permanent=True)
    return deleted if isinstance(deleted, list) else [deleted]
