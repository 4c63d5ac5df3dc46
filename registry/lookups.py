"""Finds versions in the state, and all that a schema imports. Pure."""

from typing import Final

from ..schemas.schema import Import, Reference, Schema, SchemaType
from .errors import Code, RegistryError
from .state import State
from .subjects import DEFAULT_CONTEXT, join, qualify, split
from .version import Content, Version

LATEST: Final = -1
IMPORTS_MAX: Final = 1000
IMPORT_DEPTH_MAX: Final = 100
IMPORTED_CHARACTERS_MAX: Final = 8_000_000


def versions_of(state: State, subject: str, *, deleted: bool = False) -> list[Version]:
    """Returns at least one version, oldest first.

    :raises RegistryError: the subject or the version does not exist
    """
    if versions := state.versions(subject, deleted=deleted):
        return versions
    raise RegistryError(
        Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' was not found. Check the name, or register a schema under it."
    )


def no_such_version(subject: str, number: int) -> RegistryError:
    """Returns the error for a version that is missing or hidden."""
    name = "'latest'" if number == LATEST else number
    return RegistryError(
        Code.VERSION_NOT_FOUND, f"Version {name} of '{subject}' was not found. List the subject's versions."
    )


def version_of(state: State, subject: str, number: int, *, deleted: bool = False) -> Version:
    """Returns the version of a subject with this number, which can be `LATEST`.

    :raises RegistryError: the subject or the version does not exist
    """
    versions = versions_of(state, subject, deleted=deleted)
    version = versions[-1] if number == LATEST else state.version(subject, number)
    if version is None or (version.deleted and not deleted):
        raise no_such_version(subject, number)
    return version


def with_id(state: State, schema_id: int, hint: str) -> tuple[list[Version], bool]:
    """Returns the versions with an id, in the context that the subject `hint` suggests.

    The second value is False if a newer state could point to another context.
    """
    context, name = split(hint)
    holders = state.with_id(context, schema_id)
    if context != DEFAULT_CONTEXT or not name or any(version.subject == name for version in holders):
        return holders, True
    for other in state.contexts():
        elsewhere = state.with_id(other, schema_id)
        if any(version.subject == join(other, name) for version in elsewhere):
            return elsewhere, False
    return holders, False


def pin(state: State, context: str, reference: Reference, *, deleted: bool) -> Reference:
    """Checks that a reference has a target, and replaces `LATEST` with its number.

    :raises RegistryError: the subject or the version does not exist
    """
    subject = qualify(reference.subject, context)
    try:
        target = version_of(state, subject, reference.version, deleted=deleted and reference.version != LATEST)
    except RegistryError:
        raise _missing(reference) from None
    return reference._replace(version=target.version)


def resolve(state: State, context: str, content: Content) -> Schema:
    """Returns the schema with its imports. Where two have one name, a direct reference wins.

    :raises RegistryError: the subject or the version does not exist
    """
    if content.type not in SchemaType.__members__:
        raise RegistryError(Code.INVALID_SCHEMA, f"The schema type {content.type} is not supported.")
    direct = {reference.name: reference for reference in content.references}
    imports: list[Import] = []
    seen: set[str] = set()

    def visit(reference: Reference, within: str, depth: int) -> None:
        if reference.name in seen:
            return
        seen.add(reference.name)
        if reference.name in direct:
            reference = direct[reference.name]
            within = context
        if depth > IMPORT_DEPTH_MAX or len(seen) > IMPORTS_MAX:
            raise _too_many(f"{IMPORTS_MAX} schemas, {IMPORT_DEPTH_MAX} levels deep")
        target = state.version(qualify(reference.subject, within), reference.version)
        if target is None:
            raise _missing(reference)
        for inner in target.content.references:
            visit(inner, target.context, depth + 1)
        imports.append(Import(reference.name, target.content.text))

    for reference in content.references:
        visit(reference, context, 1)
    if sum(len(imported.text) for imported in imports) > IMPORTED_CHARACTERS_MAX:
        raise _too_many(f"{IMPORTED_CHARACTERS_MAX} characters")
    return Schema(SchemaType(content.type), content.text, tuple(imports))


def referenced_subjects(state: State, context: str, *contents: Content) -> list[str]:
    """Returns the subjects that the references name, and then those that they lead to. They need not exist."""
    references = (reference for content in contents for reference in content.references)
    places = list(dict.fromkeys((qualify(reference.subject, context), reference.version) for reference in references))
    seen = set(places)
    for subject, number in places:  # which grows
        target = next(reversed(state.versions(subject)), None) if number == LATEST else state.version(subject, number)
        further = [] if target is None else [place for place in target.referenced() if place not in seen]
        seen.update(further)
        places += further
    return list(dict.fromkeys(subject for subject, _ in places))


def _missing(reference: Reference) -> RegistryError:
    version = "a version" if reference.version == LATEST else f"version {reference.version}"
    return RegistryError(
        Code.INVALID_SCHEMA,
        f"Invalid schema: the reference '{reference.name}' needs {version} of the subject '{reference.subject}', "
        "which does not exist. Register that first. If it was deleted, clear the cache of your client.",
    )


def _too_many(limit: str) -> RegistryError:
    return RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: its references may lead to at most {limit}.")
