"""Removes the subjects, settings and modes that a test has left in the schema registry.

Serializers remember ids, and may outlive a test. So ids are never reused, and a schema keeps its id (see
`RetiredSchemas`).
"""

import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from ..client.structs import SCHEMAS_TOPIC
from ..deploy.machine.errors import ClusterStateError
from ..proto.identifiers import TopicPartition
from ..schemas.registry_client import RegistryClient, RegistryError, RegistryUnavailableError, path_of
from ..schemas.resolver import context_of, qualified
from .kit_client import KitClient
from .waiting import NotYet, wait_for

_LOG: Final = TopicPartition(SCHEMAS_TOPIC, 0)
_STILL_REFERENCED: Final = 42206

type Setting = tuple[str, ...]
"""The parts of a setting's path, such as ("mode",) or ("config", "orders-value")."""
RETIRED: Final = "klamm-testing-retired"
_INVALID_SCHEMA: Final = 42201
_ID_IS_TAKEN: Final = 42205
_ACCEPT_ALL: Final = {"compatibility": "NONE", "validateNewSchemas": False}

type Version = tuple[str, int]
type _Copies = dict[tuple[str, Version], dict[str, Any]]
"""The responses with the id and the version of each copy, by context and original."""


@dataclass(frozen=True, slots=True, eq=False)
class KeptSchemas:
    """What the registry had at one moment."""

    versions: set[Version] = field(default_factory=set)
    settings: Mapping[Setting, Mapping[str, Any]] = field(default_factory=dict)


class SchemaCleaner:
    """Cleans the registry of one kit, without starting it. Its methods raise DeployError if the registry refuses or is
    unreachable.
    """

    def __init__(self, client: KitClient) -> None:
        self._client = client
        self._kept = [KeptSchemas()]  # the last one counts
        self._settings: set[Setting] = set()  # those that were set. The API cannot list them, but the log shows them
        self._position = 0
        self._last_cleaned: tuple[int, KeptSchemas] | None = None
        self._retired = RetiredSchemas()

    def snapshot(self) -> KeptSchemas:
        """Returns what the registry has now."""
        return self._repeat(self._snapshot, "a description of the schema registry") or KeptSchemas()

    def keep(self, kept: KeptSchemas) -> Callable[[], None]:
        """Protects a snapshot from `clean`, until the returned function is called."""
        self._kept.append(kept)
        return lambda: self._kept.remove(kept)

    def clean(self) -> None:
        """Removes all that is not kept."""
        self._repeat(self._clean, "the schema registry to be cleaned")

    def _repeat[T](self, work: Callable[[], T], what: str) -> T | None:
        def look() -> T | NotYet:
            try:
                return work()
            except RegistryUnavailableError as error:
                return NotYet(str(error))
            except RegistryError as error:
                raise ClusterStateError(f"while waiting for {what}: {error}") from error

        return wait_for(look, what) if self._client.cluster.layout.registries else None

    def _snapshot(self) -> KeptSchemas:
        self._read_log()
        values = {setting: self._client.registry.client().find(path_of(*setting)) for setting in self._settings}
        return KeptSchemas(self._versions(), {setting: value for setting, value in values.items() if value})

    def _clean(self) -> None:
        kept = self._kept[-1]
        self._read_log()
        if self._last_cleaned == (self._position, kept):
            return
        for setting in sorted(self._settings, key=lambda setting: setting[0] != "mode"):  # a mode can forbid the rest
            self._delete(*setting)
        versions = self._versions()
        for level in self._kept:  # a test can replace or delete a version, and the next one can take its number
            level.versions.intersection_update(versions)
        self._remove(versions - kept.versions)
        for setting, value in sorted(kept.settings.items()):  # modes come last
            body = {"compatibility" if key == "compatibilityLevel" else key: content for key, content in value.items()}
            self._client.registry.client().request("PUT", path_of(*setting), body, force=True)
        self._settings = set(kept.settings)
        self._read_log()
        self._last_cleaned = self._position, kept

    def _read_log(self) -> None:
        self._client.registry.start()  # waits, if another thread is starting it
        bounds = self._client.bounds(_LOG)
        while self._position < bounds.high_watermark:
            records, self._position = self._client.fetch(_LOG, self._position, committed=False)
            for record in records:
                if record.value and (setting := _setting_of(record.key)):
                    self._settings.add(setting)

    def _versions(self) -> set[Version]:
        registry = self._client.registry.client()
        return {
            (subject, version)
            for subject in registry.get("/subjects", deleted=True)
            if subject != context_of(subject) + RETIRED
            for version in registry.get(path_of("subjects", subject, "versions"), deleted=True)
        }

    def _remove(self, doomed: set[Version]) -> None:
        registry = self._client.registry.client()
        self._retired.prepare(registry, doomed)
        self._delete_versions(doomed, permanent=False)
        self._delete_versions(doomed, permanent=True)
        self._retired.finish(registry)
        for subject in registry.get("/subjects"):
            if subject == context_of(subject) + RETIRED:
                for kind in ("subjects", "mode", "config"):
                    self._delete(kind, subject)

    def _delete_versions(self, versions: Collection[Version], *, permanent: bool) -> None:
        """Deletes versions. A version can only be deleted after those that refer to it."""
        while versions:
            referenced = []
            for subject, version in versions:
                try:
                    self._delete("subjects", subject, "versions", version, permanent=permanent)
                except RegistryError as error:
                    referenced.append((subject, version))
                    if error.code != _STILL_REFERENCED or len(referenced) == len(versions):
                        raise
            versions = referenced

    def _delete(self, *path: object, permanent: bool = False) -> None:
        try:
            self._client.registry.client().request("DELETE", path_of(*path), permanent=permanent)
        except RegistryError as error:
            if error.status != 404:  # it is gone already
                raise


def _setting_of(key: bytes | None) -> Setting | None:
    try:
        fields = json.loads(key or b"")
        kind = fields["keytype"].lower()
        subject = fields.get("subject")
    except ValueError, KeyError, TypeError, AttributeError:  # a test has written it
        return None
    return (kind, *filter(None, [subject])) if kind in ("config", "mode") else None


class RetiredSchemas:
    """Keeps the ids of removed schemas readable, because serializers remember ids and may outlive a test.

    Each schema becomes a version of `RETIRED` in its context, which the cleaner then soft-deletes. A schema with
    references cannot stay as it is: the versions that it names must be deleted, so that the next test begins at version
    1. It is imported again under its id, with references to copies in `RETIRED`. That changes its GUID.

    The methods raise RegistryError, and can then be called again.
    """

    def __init__(self) -> None:
        self._done: set[tuple[str, int]] = set()  # context and id
        self._waiting: dict[tuple[str, int], dict[str, Any]] = {}  # the bodies of those with references

    def prepare(self, registry: RegistryClient, doomed: set[Version]) -> None:
        """Copies these versions. Call it before they are deleted."""
        copies: _Copies = {}
        for version in sorted(doomed):
            stored = _get(registry, version)
            context = context_of(version[0])
            key = context, stored["id"]
            if key in self._done or key in self._waiting:
                continue
            # A copy has the same id, unless the registry takes it for another spelling of an earlier one.
            try:
                if not stored.get("references") and _copy(registry, context, version, copies)["id"] == stored["id"]:
                    self._done.add(key)
                    continue
            except RegistryError as error:
                if error.code != _INVALID_SCHEMA:  # only an import accepts it
                    raise
            kept = {name: stored.get(name) for name in ("id", "metadata", "ruleSet")}
            self._waiting[key] = _body(registry, context, stored, copies) | kept

    def finish(self, registry: RegistryClient) -> None:
        """Imports the schemas with references again. Call it after the versions were deleted permanently, which frees
        their ids.
        """
        for context in {context for context, _ in self._waiting}:
            registry.request("PUT", path_of("mode", context + RETIRED), {"mode": "IMPORT"}, force=True)
        for key, body in list(self._waiting.items()):
            try:
                registry.request("POST", path_of("subjects", key[0] + RETIRED, "versions"), body, force=True)
                self._done.add(key)
            except RegistryError as error:
                if error.code != _ID_IS_TAKEN:  # by a subject that a fixture keeps
                    raise
            del self._waiting[key]


def _get(registry: RegistryClient, version: Version) -> dict[str, Any]:
    return dict(registry.get(path_of("subjects", version[0], "versions", version[1]), deleted=True))


def _copy(registry: RegistryClient, context: str, version: Version, copies: _Copies) -> dict[str, Any]:
    if (context, version) not in copies:
        if all(copied_context != context for copied_context, _ in copies):
            registry.request("PUT", path_of("config", context + RETIRED), _ACCEPT_ALL)
        body = _body(registry, context, _get(registry, version), copies)
        copies[context, version] = registry.request("POST", path_of("subjects", context + RETIRED, "versions"), body)
    return copies[context, version]


def _body(registry: RegistryClient, context: str, stored: dict[str, Any], copies: _Copies) -> dict[str, Any]:
    references = []
    for reference in stored.get("references") or ():
        target = qualified(reference["subject"], context_of(stored["subject"])), reference["version"]
        references.append(
            reference | {"subject": RETIRED, "version": _copy(registry, context, target, copies)["version"]}
        )
    metadata = stored.get("metadata") or {}  # without it, that of the version before would be inherited
    return {
        "schema": stored["schema"],
        "schemaType": stored["schemaType"],
        "metadata": metadata,
        "ruleSet": {},
        "references": references,
    }
