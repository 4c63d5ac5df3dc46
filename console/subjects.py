"""What the console asks a registry about its subjects. These functions block: `RegistryAccess.ask` calls them."""

import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from ..schemas.registry_client import RegistryClient, RegistryError, path_of
from ..schemas.resolver import Version, context_of, get_version, is_in_context_of
from ..schemas.wire_format import SchemaId

DETAILS_S_MAX: Final = 1.5
"""The time allowed for details that need a request each. A page leaves out those that arrive later."""
_FORBIDDEN: Final = 403


class Place(NamedTuple):
    """One version of a subject."""

    subject: str
    version: int


class Latest(NamedTuple):
    """What a list says about a subject."""

    type: str
    version: int
    id: int


class Rules(NamedTuple):
    """The settings that hold for a subject. None: the visitor may not see it, or the registry lacks it."""

    level: str | None
    has_own_level: bool
    is_strict: bool
    is_lenient: bool
    mode: str | None


@dataclass(frozen=True, slots=True)
class Subject:
    """All that the page of a subject shows. `versions` includes the soft-deleted ones."""

    name: str
    versions: list[int]
    deleted: frozenset[int]
    rules: Rules
    shown: Version
    referrers: list[Place]
    has_all_referrers: bool


def subject_names(client: RegistryClient, deleted: bool = False) -> list[str]:
    """Returns the names of all subjects, those of the default context first."""
    names = map(str, client.get("/subjects", deleted=deleted))
    return sorted(names, key=lambda name: (context_of(name), name))


def subjects_of_topic(client: RegistryClient, topic: str) -> list[str]:
    """Returns the subjects of a topic.

    For `orders`, these are `orders-key`, `orders-value` and `orders-shop.Order` in any context, but not
    `orders-eu-value`.
    """
    names = subject_names(client)
    return [name for name in names if name.removeprefix(context_of(name)).rpartition("-")[0] == topic]


def latest_versions(client: RegistryClient, names: Iterable[str]) -> dict[str, Latest | None]:
    """Returns the latest version of each subject, or None for a subject whose versions are all deleted."""
    versions: dict[str, Latest | None] = {}
    until_s = time.monotonic() + DETAILS_S_MAX
    for name in names:
        if time.monotonic() > until_s:
            break
        latest = client.find(path_of("subjects", name, "versions", "latest"))
        latest = latest if latest and is_in_context_of(name, latest) else None
        versions[name] = latest and _latest_of(latest)
    return versions


def all_latest_versions(client: RegistryClient) -> dict[str, Latest]:
    """Returns the latest versions of all subjects with one request. Its response has their whole texts."""
    versions = client.find("/schemas", latestOnly=True, subjectPrefix=":*:") or ()
    return {str(version["subject"]): _latest_of(version) for version in versions}


def _latest_of(version: dict[str, Any]) -> Latest:
    return Latest(str(version.get("schemaType") or "AVRO"), *map(int.__index__, (version["version"], version["id"])))


def describe_subject(client: RegistryClient, name: str, version: int | None) -> Subject:
    """Describes a subject at one version, by default the latest."""
    path = path_of("subjects", name, "versions")
    versions = _numbers(client.get(path, deleted=True))
    live = _numbers(client.find(path) or ())
    shown = get_version(client, name, version or (live or versions)[-1])
    ids = _numbers(client.find(path + path_of(shown.version, "referencedby")) or ())
    referrers, has_all = _places_of_all(client, ids, name)
    deleted = frozenset(versions).difference(live)
    return Subject(name, versions, deleted, rules_of(client, name), shown, referrers, has_all)


def rules_of(client: RegistryClient, name: str) -> Rules:
    """Returns a subject's own settings, or those that it inherits."""
    own = _setting(client, path_of("config", name))
    config = _setting(client, path_of("config", name), defaultToGlobal=True) or _setting(client, "/config")
    mode = _setting(client, path_of("mode", name), defaultToGlobal=True)
    return Rules(
        config.get("compatibilityLevel"),
        "compatibilityLevel" in own,
        config.get("strict") is True,
        config.get("compatibilityPolicy") == "LENIENT",
        mode.get("mode"),
    )


def places_of(client: RegistryClient, schema_id: SchemaId, subject: str | None) -> list[Place]:
    """Returns where a schema is registered; first in `subject`, which also says in which context the id is."""
    if isinstance(schema_id, str):
        first = client.get(path_of("schemas", "guids", schema_id, "ids"))[0]
        return places_of(client, int(first["id"]), f":{first['context']}:{subject or ''}".removeprefix(":.:"))
    versions = client.get(path_of("schemas", "ids", schema_id, "versions"), subject=subject, deleted=True)
    places = [Place(str(place["subject"]), *_numbers([place["version"]])) for place in versions]
    return sorted(places, key=lambda place: (place.subject != subject, place.subject, -place.version))


def _places_of_all(client: RegistryClient, ids: Sequence[int], subject: str) -> tuple[list[Place], bool]:
    places: list[Place] = []
    has_all = True
    until_s = time.monotonic() + DETAILS_S_MAX
    for schema_id in ids:
        if time.monotonic() > until_s:
            return sorted(places), False
        try:
            places += places_of(client, schema_id, subject)
        except RegistryError as error:
            if error.status not in (_FORBIDDEN, 404):
                raise
            has_all = False
    return sorted(places), has_all


def _setting(client: RegistryClient, path: str, **query: object) -> dict[str, Any]:
    try:
        return {**(client.find(path, **query) or {})}
    except RegistryError as error:
        if error.status != _FORBIDDEN:
            raise
        return {}


def _numbers(values: Iterable[Any]) -> list[int]:
    """Returns the values as sorted integers.

    :raises TypeError: one is not an integer
    """
    return sorted(map(int.__index__, values))
