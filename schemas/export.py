"""All that a registry has, as one JSON document. Any registry with Confluent's API can be read."""

import json
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from .registry_client import RegistryClient, RegistryError, expected_shape, path_of
from .resolver import context_of, is_in_context_of, qualified, references_in
from .rules import rules_in
from .schema import Rule
from .subjects import setting_path

_FORMAT: Final = "klamm-schemas-1"
_FIELDS: Final = ("id", "guid", "schemaType", "references", "metadata", "ruleSet", "schema")
_READ_AGAIN: Final = 10

type Place = tuple[str, int]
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
    names: list[str] = field(default_factory=list, compare=False)
    """The subjects and contexts that were read, the least recently read one first."""

    @property
    def subjects(self) -> set[str]:
        return {version["subject"] for version in self.versions}

    def rules_by_subject(self) -> dict[str, list[Rule]]:
        """Returns the rules of all versions, also deleted ones, for each subject that has some.

        :raises RegistryError: a rule set has the wrong shape
        """
        by_subject: dict[str, list[Rule]] = {}
        with expected_shape():
            for version in sorted(self.versions, key=place_of):
                if rules := rules_in(version):
                    by_subject.setdefault(version["subject"], []).extend(rules)
        return by_subject

    def to_json(self) -> str:
        content = {name: getattr(self, name) for name in ("highest_ids", "configs", "modes", "versions")}
        return json.dumps({"format": _FORMAT, **content}, indent=2) + "\n"


def place_of(version: dict[str, Any]) -> Place:
    return version["subject"], version["version"]


def referenced_by(version: dict[str, Any]) -> list[Place]:
    """Returns the versions that this one needs."""
    context = context_of(version["subject"])
    return [
        (qualified(reference.subject, context).removeprefix(":.:"), reference.version)
        for reference in references_in(version)
    ]


def parse_export(text: str) -> Export:
    """Parses and checks the text of an export.

    :raises ValueError: it is not what `Export.to_json` returns
    """
    try:
        content = json.loads(text)
        if content.pop("format") == _FORMAT:
            export = Export(**content)
            types = {"subject": str, "version": int, "id": int, "schema": str, "deleted": bool}
            checks = [isinstance(version[name], kind) for version in export.versions for name, kind in types.items()]
            for values, kind in ((export.configs, dict), (export.modes, str), (export.highest_ids, int)):
                checks += [isinstance(value, kind) for value in values.values()]
            if all(checks) and all(referenced_by(version) is not None for version in export.versions):
                return export
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        pass
    raise ValueError("it is not an export of schemas, or it is damaged")


def export_registry(client: RegistryClient, known: Export | None = None, also: Collection[str] = ()) -> Export:
    """Reads all contexts, with soft-deleted versions, and the settings of `also`, which need not have versions.

    The API cannot list changes. So an earlier export, `known`, is updated only from `also`, new subjects, the subjects
    of new ids, and the ten that were read longest ago.

    :raises RegistryError: a request has failed
    """
    export = Export()
    known = known or Export()
    with expected_shape():
        contexts = {context_of(f":{name}:") for name in client.find("/contexts") or ()} | {""}
        subjects = set(client.get("/subjects", deleted=True))
        for context in contexts - {""}:  # older registries list only the default context unless they are asked
            subjects |= set(client.get("/subjects", deleted=True, subjectPrefix=context))
        stale = {*also, *contexts, *(subjects ^ known.subjects), *known.names[:_READ_AGAIN]}
        # Before the versions are read, so that the next call finds all that is registered in the meantime.
        for context, subject in {context_of(subject): subject for subject in sorted(subjects)}.items():
            highest = export.highest_ids[context] = _highest_id(client, subject)
            new_ids = range(known.highest_ids.get(context, highest) + 1, highest + 1)
            if len(new_ids) > len(subjects):
                stale |= subjects
                continue
            for schema_id in new_ids:
                path = path_of("schemas", "ids", schema_id, "subjects")
                stale.update(client.find(path, subject=context or None, deleted=True) or ())
        export.names = [name for name in known.names if name not in stale] + sorted(stale)
        export.versions = [version for version in known.versions if version["subject"] not in stale]
        export.configs = {name: config for name, config in known.configs.items() if name not in stale}
        export.modes = {name: mode for name, mode in known.modes.items() if name not in stale}
        for name in sorted(stale):
            export.versions += _versions(client, name) if name in subjects else ()
            if config := _setting(client, "config", name):
                export.configs[name] = {key: value for key, value in config.items() if value is not None}
            if mode := _setting(client, "mode", name):
                export.modes[name] = mode["mode"]
    return export


def _setting(client: RegistryClient, kind: str, name: str) -> Any:
    """Returns the config or the mode to export for a subject, a context or the registry.

    In Confluent's registry, a context does not inherit the global settings. So it gets those that it really has.
    """
    path = setting_path(kind, name)
    own = client.find(path, defaultToGlobal=not name)
    if own or not name or name != context_of(name):
        return own
    inherited = client.find(path, defaultToGlobal=True)
    return None if inherited == _setting(client, kind, "") else inherited


def _versions(client: RegistryClient, subject: str) -> Iterator[dict[str, Any]]:
    path = path_of("subjects", subject, "versions")
    numbers = client.find(path, deleted=True) or ()
    live = client.find(path) or ()
    for number in sorted(numbers):
        document = client.find(path + path_of(number), deleted=True)
        if document is None or not is_in_context_of(subject, document):  # it was deleted just now
            continue
        if not isinstance(document["schema"], str):
            raise RegistryError(f"version {number} of {subject} has no text")
        fields = {name: document[name] for name in _FIELDS if document.get(name) not in (None, [])}
        yield {"subject": subject, "version": number, "deleted": number not in live, **fields}


def _highest_id(client: RegistryClient, subject: str) -> int:
    some_id = next(_versions(client, subject), {"id": 0})["id"]
    response = client.find(path_of("schemas", "ids", some_id), subject=subject, fetchMaxId=True) or {}
    return int(max(some_id, response.get("maxId") or 0))
