"""Keeps the ids of removed schemas readable, because serializers remember ids, and may outlive a test.

Each schema becomes a version of `RETIRED` in its context, which the cleaner then soft-deletes.
One with references cannot stay as it is: the versions that it names must go, so that the next test begins at version 1.
It is imported again under its id, with references to copies in `RETIRED`. That changes its GUID.
"""

from __future__ import annotations

from typing import Any, Final

from ..schemas.registry_client import RegistryClient, RegistryError, path_of
from ..schemas.resolver import context_of, qualified

RETIRED: Final = "klamm-testing-retired"
_ID_IS_TAKEN: Final = 42205
_ACCEPT_ALL: Final = {"compatibility": "NONE", "validateNewSchemas": False}

Version = tuple[str, int]
_Copies = dict[tuple[str, Version], dict[str, Any]]
"""The responses with the id and the version of each copy, by context and original."""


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
            found, context = _get(registry, version), context_of(version[0])
            key = context, found["id"]
            if key in self._done or key in self._waiting:
                continue
            # A copy has the same id, unless the registry takes it for another spelling of an earlier one.
            if not found.get("references") and _copy(registry, context, version, copies)["id"] == found["id"]:
                self._done.add(key)
            else:
                self._waiting[key] = _body(registry, context, found, copies) | {"id": found["id"]}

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
        if all(each != context for each, _ in copies):
            registry.request("PUT", path_of("config", context + RETIRED), _ACCEPT_ALL)
        body = _body(registry, context, _get(registry, version), copies)
        copies[context, version] = registry.request("POST", path_of("subjects", context + RETIRED, "versions"), body)
    return copies[context, version]


def _body(registry: RegistryClient, context: str, found: dict[str, Any], copies: _Copies) -> dict[str, Any]:
    references = []
    for each in found.get("references") or ():
        target = qualified(each["subject"], context_of(found["subject"])), each["version"]
        references.append(each | {"subject": RETIRED, "version": _copy(registry, context, target, copies)["version"]})
    metadata = found.get("metadata") or {}  # without it, that of the version before would be inherited
    return {
        "schema": found["schema"],
        "schemaType": found["schemaType"],
        "metadata": metadata,
        "references": references,
    }
