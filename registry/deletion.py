"""Decides about soft and hard deletes. Pure."""

from typing import Final

from .configuration import check_writable
from .decision import Decision
from .errors import Code, RegistryError
from .lookups import LATEST, version_of, versions_of
from .records import Change, Item, KeyType
from .state import State
from .version import Version

_STILL_LIVE: Final = "is still live. Soft-delete it, then repeat this request."
_ALREADY_HIDDEN: Final = "is already soft-deleted. To remove it permanently, add permanent=true."

_IDS_PER_RECORD: Final = 1000


def delete_subject(state: State, subject: str, *, permanent: bool) -> Decision:
    """Deletes all versions, and responds with their numbers. The settings and the mode stay until a hard delete."""
    versions = versions_of(state, subject, deleted=True)
    live = state.versions(subject)
    check_writable(state, subject)
    if permanent:
        if live:
            raise RegistryError(Code.SUBJECT_NOT_SOFT_DELETED, f"The subject '{subject}' {_STILL_LIVE}")
        return _hard_delete(state, versions, [version.version for version in versions])
    if not live:
        raise RegistryError(Code.SUBJECT_SOFT_DELETED, f"The subject '{subject}' {_ALREADY_HIDDEN}")
    _check_unreferenced(state, live, permanent=False)
    value = {"subject": subject, "version": versions[-1].version}
    return Decision([version.version for version in live], Change(Item(KeyType.DELETE_SUBJECT, subject), value))


def delete_version(state: State, subject: str, number: int, *, permanent: bool) -> Decision:
    """Deletes one version, and responds with its number."""
    version = version_of(state, subject, number, deleted=permanent or number != LATEST)
    check_writable(state, subject)
    name = f"Version {version.version} of '{subject}'"
    if permanent:
        if not version.deleted:
            raise RegistryError(Code.VERSION_NOT_SOFT_DELETED, f"{name} {_STILL_LIVE}")
        return _hard_delete(state, [version], version.version)
    if version.deleted:
        raise RegistryError(Code.VERSION_SOFT_DELETED, f"{name} {_ALREADY_HIDDEN}")
    _check_unreferenced(state, [version], permanent=False)
    return Decision(version.version, Change(item_of(version), version._replace(deleted=True).to_json()))


def _hard_delete(state: State, versions: list[Version], response: object) -> Decision:
    subject = versions[0].subject
    removes = tuple(map(item_of, versions))
    if len(versions) == len(state.subjects[subject]):
        removes += (Item(KeyType.DELETE_SUBJECT, subject), *_settings(state, subject))
    return removing(state, versions, Decision(response, Change(Item(KeyType.REMOVE, subject), {}, removes)))


def removing(state: State, versions: list[Version], decision: Decision) -> Decision:
    """Prepares a decision that removes these versions for good: their ids must not be given again."""
    _check_unreferenced(state, versions, permanent=True)
    context = versions[0].context
    ending = _ending_ids(state, versions)
    if new := [id_and_guid for id_and_guid in ending if (context, id_and_guid[0]) not in state.deleted_ids][
        :_IDS_PER_RECORD
    ]:
        note = Change(Item(KeyType.DELETED_IDS, context, new[0][0]), {"ids": new})
        return Decision(None, note, is_preparation=True)
    return decision._replace(ends_ids=bool(ending))


def _ending_ids(state: State, versions: list[Version]) -> list[tuple[int, str]]:
    """Returns the ids that no other version has, with their GUIDs."""
    leaving = set(map(item_of, versions))
    ending = {
        version.id: version.content.guid()
        for version in versions
        if leaving.issuperset(map(item_of, state.with_id(version.context, version.id)))
    }
    return sorted(ending.items())


def _check_unreferenced(state: State, versions: list[Version], *, permanent: bool) -> None:
    leaving = set(map(item_of, versions))
    for version in versions:
        ids = {
            referrer.id
            for referrer in state.referrers(version)
            if (permanent or not referrer.deleted) and item_of(referrer) not in leaving
        }
        if ids:
            raise RegistryError(
                Code.STILL_REFERENCED,
                f"Version {version.version} of '{version.subject}' is referenced by the schemas with the ids "
                f"{sorted(ids)[:20]}. Delete those {'permanently ' if permanent else ''}first.",
            )


def _settings(state: State, subject: str) -> tuple[Item, ...]:
    owned = ((KeyType.CONFIG, state.configs), (KeyType.MODE, state.modes))
    return tuple(Item(key_type, subject) for key_type, scopes in owned if subject in scopes)


def item_of(version: Version) -> Item:
    """Returns what the records of a version are about."""
    return Item(KeyType.SCHEMA, version.subject, version.version)
