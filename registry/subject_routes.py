"""The routes under `/subjects` and `/compatibility`."""

import logging
import time

from . import bodies, deletion, registration
from .access import Action
from .call import Call, version_number
from .compatibility import Verdict
from .decision import Answers, Decision
from .errors import Code, RegistryError
from .lookups import version_of, versions_of
from .registration import Submission
from .state import State
from .subjects import has_prefix, split
from .version import Json, Version

logger = logging.getLogger(__name__)


async def list_subjects(call: Call) -> list[str]:
    """Returns the subjects that the caller may read. A subject counts as deleted if all its versions are."""
    state = await call.store.current()
    prefix = call.prefix()
    subjects = sorted(subject for subject in state.subjects if has_prefix(subject, prefix))
    newest = [(state.versions(subject) or state.versions(subject, deleted=True))[-1] for subject in subjects]
    return call.page([version.subject for version in await call.readable(_selected(call, newest))])


async def list_versions(call: Call, name: str) -> list[int]:
    """Returns the numbers of a subject's versions."""
    subject = await call.subject(name, Action.READ)
    versions = versions_of(call.store.state, subject, deleted=call.flag("deleted") or call.flag("deletedOnly"))
    if call.flag("deletedAsNegative"):
        versions = call.store.state.versions(subject, deleted=True)
        return call.page([-entry.version if entry.deleted else entry.version for entry in versions])
    return call.page([entry.version for entry in _selected(call, versions)])


async def get_version(call: Call, name: str, number: str) -> Json:
    """Returns one version, with its id and schema."""
    return (await call.formatted(await _version(call, name, number))).to_json()


async def get_text(call: Call, name: str, number: str) -> str:
    """Returns only the text of a version's schema."""
    return (await call.formatted(await _version(call, name, number))).content.text


async def list_referrers(call: Call, name: str, number: str) -> list[int]:
    """Returns the ids of the live schemas that have a reference to a version."""
    version = await _version(call, name, number, deleted=True)
    referrers = call.store.state.referrers(version)
    return call.page(sorted({referrer.id for referrer in await call.readable(_selected(call, referrers))}))


async def get_by_metadata(call: Call, name: str) -> Json:
    """Returns the latest version whose metadata has each `key` with its `value`."""
    subject = await call.subject(name, Action.READ)
    keys, values = ([value for key, value in call.pairs if key == wanted] for wanted in ("key", "value"))
    if len(keys) != len(values):
        raise RegistryError(Code.BAD_REQUEST, "Each 'key' needs a 'value'.")
    for version in reversed(versions_of(call.store.state, subject, deleted=call.flag("deleted"))):
        if all(version.properties.get(key) == value for key, value in zip(keys, values, strict=True)):
            return (await call.formatted(version)).to_json()
    raise RegistryError(Code.SCHEMA_NOT_FOUND, f"No version of '{subject}' has this metadata.")


async def register(call: Call, name: str) -> Json:
    """Adds a version, or finds it."""
    subject = await call.subject(name, Action.WRITE)
    submission = (await _to_compare(call, subject))._replace(force=call.flag("force"))
    now_ms = time.time_ns() // 1_000_000
    may_evolve = await call.may(Action.EVOLVE, subject)
    may_configure = await call.may(Action.CONFIGURE, subject)
    is_operator = await call.may(Action.CONFIGURE, None)

    def decide(state: State, answers: Answers) -> Decision:
        decision = registration.register(state, answers, submission, now_ms)
        if decision.change is None:
            return decision
        if subject in state.subjects and not may_evolve:
            raise call.denied(Action.EVOLVE, subject, f"You may not add a version to the subject '{subject}'.")
        # Even a version that inherits the rules can defeat them, by dropping a tag or renaming a field.
        # An import is left to the next check.
        if not may_configure and not submission.id and (contract := registration.contract_of(state, subject)):
            problem = f"'{contract.subject}' has rules, so a new version needs the permission to configure the subject."
            raise call.denied(Action.CONFIGURE, subject, problem)
        # Taking the highest id would leave none for others, and a context can never be removed.
        if not is_operator and (submission.id is not None or not state.has_context(split(subject)[0])):
            what = "create a context" if submission.id is None else "choose an id"
            raise call.denied(
                Action.CONFIGURE, subject, f"To {what}, you need the permission to configure the registry."
            )
        return decision

    response: Json = await call.run_with_parser(lambda answers: call.write(lambda state: decide(state, answers)))
    for warning in response.get("warnings", ()):
        call.store.counters["warnings"] += 1
        logger.warning("schema_hazard subject=%r version=%d %r", submission.subject, response["version"], warning)
    if call.query.get("format"):
        stored = bodies.submission(subject, response, normalize=False).content
        formatted = await call.formatted(Version(subject, response["version"], response["id"], "", stored))
        response["schema"] = formatted.content.text
    if call.flag("verbose"):
        return response
    return {key: value for key, value in response.items() if key != "warnings"}  # a client may refuse unknown keys


async def look_up(call: Call, name: str) -> Json:
    """Returns the version that has the schema in the body."""
    await call.subject(name, Action.READ)  # before the body is read
    body = await call.body()
    deleted = call.flag("deleted")

    async def find(subject: str) -> Version:
        if body.get("schema") in (None, ""):
            versions_of(call.store.state, subject, deleted=deleted)
            raise RegistryError(Code.SCHEMA_NOT_FOUND, "The body has no 'schema' to look up.")
        submission = await _submission(call, subject, body)
        return await call.ask(lambda state, answers: registration.look_up(state, answers, submission, deleted=deleted))

    version = await call.search(name, find)
    return {"subject": version.subject} | (await call.formatted(version)).to_brief_json()


async def check_compatibility(call: Call, name: str, number: str | None = None) -> Json:
    """Checks whether the schema in the body fits one version, or all that the level names."""
    only = None if number is None else version_number(number)
    try:
        submission = await _to_compare(call, await call.subject(name, Action.READ))
        verdict = await call.ask(lambda state, answers: registration.try_out(state, answers, submission, only))
    except RegistryError as error:
        if error.code is not Code.INVALID_SCHEMA or not call.flag("verbose"):
            raise
        verdict = Verdict([error.message], [])
    response: Json = {"is_compatible": not verdict.errors}
    if call.flag("verbose"):
        response["messages"] = verdict.errors
        if verdict.warnings:
            response["warnings"] = verdict.warnings
    return response


async def delete_subject(call: Call, name: str) -> object:
    """Responds with the numbers of the versions."""
    subject = await call.subject(name, Action.DELETE)
    permanent = call.flag("permanent")
    return await call.write(lambda state: deletion.delete_subject(state, subject, permanent=permanent))


async def delete_version(call: Call, name: str, number: str) -> object:
    """Responds with the number of the version."""
    version = version_number(number)
    subject = await call.subject(name, Action.DELETE)
    permanent = call.flag("permanent")
    return await call.write(lambda state: deletion.delete_version(state, subject, version, permanent=permanent))


async def _version(call: Call, name: str, number: str, *, deleted: bool = False) -> Version:
    version = version_number(number)

    async def find(subject: str) -> Version:
        return version_of(call.store.state, subject, version, deleted=deleted or call.flag("deleted"))

    return await call.search(name, find)


async def _submission(call: Call, subject: str, body: Json) -> Submission:
    submission = bodies.submission(subject, body, normalize=call.flag("normalize"))
    # Otherwise, a reference and `format=resolved` would show any schema.
    await call.require_references(split(subject)[0], submission.content)
    return submission


async def _to_compare(call: Call, subject: str) -> Submission:
    submission = await _submission(call, subject, await call.body())
    return submission._replace(hides_differences=not await call.may_read_references(subject))


def _selected(call: Call, versions: list[Version]) -> list[Version]:
    if call.flag("deletedOnly"):
        return [version for version in versions if version.deleted]
    return versions if call.flag("deleted") else [version for version in versions if not version.deleted]
