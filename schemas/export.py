"""All that a registry has, as one JSON document. Any registry with Confluent's API can be read."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Any, Final

from .registry_client import RegistryClient, RegistryError, expected_shape, path_of
from .resolver import context_of, qualified, references_in
from .subjects import setting_path

_FORMAT: Final = "klamm-schemas-1"
_FIELDS: Final = ("id", "guid", "schemaType", "references", "metadata", "ruleSet", "schema")

Place = tuple[str, int]
"""A subject, with its context, and a version."""


@dataclass(slots=True)
class Export:
    """The keys of `configs` and `modes` are subjects, contexts such as ":.shop:", and "" for the global ones."""

    versions: list[dict[str, Any]] = field(default_factory=list)
    """As the registry serves them, with `subject`, `version` and `deleted`."""
    configs: dict[str, dict[str, Any]] = field(default_factory=dict)
    modes: dict[str, str] = field(default_factory=dict)
    highest_ids: dict[str, int] = field(default_factory=dict)
    """By context. The schema with that id may be gone, but records may still name it."""

    @property
    def subjects(self) -> set[str]:
        return {each["subject"] for each in self.versions}

    def to_json(self) -> str:
        content = {name: getattr(self, name) for name in ("highest_ids", "configs", "modes", "versions")}
        return json.dumps({"format": _FORMAT, **content}, indent=2) + "\n"


def place_of(version: dict[str, Any]) -> Place:
    return version["subject"], version["version"]


def referenced_by(version: dict[str, Any]) -> list[Place]:
    """The versions that this one needs."""
    context = context_of(version["subject"])
    return [(qualified(each.subject, context).removeprefix(":.:"), each.version) for each in references_in(version)]


def parse_export(text: str) -> Export:
    """:raises ValueError: it is not what `Export.to_json` returns"""
    try:
        content = json.loads(text)
        if content.pop("format") == _FORMAT:
            export = Export(**content)
            types = {"subject": str, "version": int, "id": int, "schema": str, "deleted": bool}
            checks = [isinstance(each[name], kind) for each in export.versions for name, kind in types.items()]
            for values, kind in ((export.configs, dict), (export.modes, str), (export.highest_ids, int)):
                checks += [isinstance(each, kind) for each in values.values()]
            if all(checks) and all(referenced_by(each) is not None for each in export.versions):
                return export
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        pass
    raise ValueError("it is not an export of schemas, or it is damaged")


def export_registry(client: RegistryClient) -> Export:
    """Reads all contexts, with soft-deleted versions. :raises RegistryError: a request has failed"""
    export = Export()
    with expected_shape():
        contexts = {context_of(f":{name}:") for name in client.find("/contexts") or ()} | {""}
        subjects = set(client.get("/subjects", deleted=True))
        for context in contexts - {""}:  # older registries list only the default context unless they are asked
            subjects |= set(client.get("/subjects", deleted=True, subjectPrefix=context))
        for subject in sorted(subjects):
            export.versions += _versions(client, subject)
        for name in sorted(subjects | contexts):
            if config := client.find(setting_path("config", name)):
                export.configs[name] = {key: value for key, value in config.items() if value is not None}
            if mode := client.find(setting_path("mode", name)):
                export.modes[name] = mode["mode"]
        highest = {context_of(each["subject"]): each for each in sorted(export.versions, key=lambda each: each["id"])}
        export.highest_ids = {context: _highest_id(client, each) for context, each in highest.items()}
    return export


def _versions(client: RegistryClient, subject: str) -> list[dict[str, Any]]:
    path = path_of("subjects", subject, "versions")
    numbers, live = client.get(path, deleted=True), client.find(path) or ()
    found = []
    for number in sorted(numbers):
        document = client.get(path + path_of(number), deleted=True)
        if not isinstance(document["schema"], str):
            raise RegistryError(f"version {number} of {subject} has no text")
        fields = {name: document[name] for name in _FIELDS if document.get(name) not in (None, [])}
        found.append({"subject": subject, "version": number, "deleted": number not in live, **fields})
    return found


def _highest_id(client: RegistryClient, version: dict[str, Any]) -> int:
    found = client.find(path_of("schemas", "ids", version["id"]), subject=version["subject"], fetchMaxId=True) or {}
    return int(max(version["id"], found.get("maxId") or 0))
