"""Brings an export into a registry, with its ids. It only adds, so it can be run again after an interruption.

A subject is in the mode IMPORT while it gets its versions. One that is found in this mode was left by such a run.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import Any, Final

from .export import Export, export_registry, place_of, referenced_by
from .registry_client import RegistryClient, RegistryError, expected_shape, path_of
from .resolver import context_of
from .subjects import delete, setting_path

_IMPORT: Final = "IMPORT"
_PLACEHOLDER: Final = "_klamm_highest_id"
_DEFAULT_CONFIG: Final = {"compatibilityLevel": "BACKWARD", "compatibilityPolicy": "STRICT", "validateNewSchemas": True}
_CONFLICTS_SHOWN: Final = 10


@dataclass(slots=True)
class Imported:
    """What an import has done."""

    added: int = 0
    present: int = 0
    """Versions that the registry had already."""
    notes: list[str] = field(default_factory=list)
    """Sentences about settings that the user should know of."""
    altered: list[str] = field(default_factory=list)
    """Versions whose text, id or GUID the registry has not kept."""


def conflicts(export: Export, there: Export) -> list[str]:
    """The versions and ids that mean another schema in the registry."""
    by_place = {place_of(each): each for each in there.versions}
    by_id = {(context_of(each["subject"]), each["id"]): each for each in there.versions}
    found = []
    for each in export.versions:
        other = by_place.get(place_of(each))
        if other is not None and _identity(other) != _identity(each):
            found.append(f"{_name(each)} is another schema there, or has another id")
        other = by_id.get((context_of(each["subject"]), each["id"]))
        if other is not None and _identity(other) != _identity(each):
            found.append(f"id {each['id']} of {_name(each)} is another schema there: {_name(other)}")
    return found


def import_registry(client: RegistryClient, export: Export, *, force: bool = False) -> Imported:
    """With `force`, it also takes ids that other schemas had before they were deleted permanently.

    :raises RegistryError: there are `conflicts`, and nothing was changed; or a request has failed
    """
    there = export_registry(client)
    if found := conflicts(export, there):
        more = [f"and {len(found) - _CONFLICTS_SHOWN} more"] * (len(found) > _CONFLICTS_SHOWN)
        heading = f"nothing was imported, because {client.name} has other schemas; use an empty one"
        raise RegistryError("\n  ".join([heading, *found[:_CONFLICTS_SHOWN], *more]))
    has = {place_of(each): each for each in there.versions}
    missing = [each for each in _in_order(export) if place_of(each) not in has]
    result = Imported(added=len(missing), present=len(export.versions) - len(missing))
    left = {name for name in export.subjects if there.modes.get(name) == _IMPORT}
    is_shared = any(not name.endswith(_PLACEHOLDER) for name in there.subjects - export.subjects)
    with expected_shape():
        _add_versions(client, export, there, left, force)
        _import_configs(client, export, is_shared, result)
        for context, highest in export.highest_ids.items():
            taken = [each["id"] for each in export.versions if context_of(each["subject"]) == context]
            if highest > max([there.highest_ids.get(context, 0), *taken]) or context + _PLACEHOLDER in there.subjects:
                _use_up_id(client, context, highest)
        _import_modes(client, export, is_shared, result)
        result.altered = [_name(each) for each in missing if not _is_kept(client, each)]
    return result


def _add_versions(client: RegistryClient, export: Export, there: Export, left: set[str], force: bool) -> None:
    has = {place_of(each): each for each in there.versions}
    todo = [each for each in _in_order(export) if place_of(each) not in has or each["subject"] in left]
    needed = {place for each in export.versions for place in referenced_by(each)}
    subjects = list(dict.fromkeys(each["subject"] for each in todo))
    with _importing(client, subjects, there.modes):
        later = []
        for each in todo:
            if place_of(each) not in has:
                _add(client, each, force)
            if each["deleted"] and not has.get(place_of(each), {}).get("deleted"):
                # At once if possible, because a later version of the subject may be the same schema.
                if place_of(each) in needed:
                    later.append(each)
                else:
                    _soft_delete(client, each, there)
        for each in reversed(later):
            _soft_delete(client, each, there)


def _soft_delete(client: RegistryClient, version: dict[str, Any], there: Export) -> None:
    """Soft-deletes a version. If it is the subject's last live one, a registry also removes the mode and
    the settings.
    """
    subject = version["subject"]
    delete(client, subject, version["version"], permanent=False)
    client.request("PUT", setting_path("mode", subject), {"mode": _IMPORT}, force=True)
    if subject in there.configs:
        _set_config(client, subject, there.configs[subject])


def _set_config(client: RegistryClient, name: str, config: dict[str, Any]) -> None:
    body = {"compatibility" if key == "compatibilityLevel" else key: value for key, value in config.items()}
    client.request("PUT", setting_path("config", name), body)


@contextmanager
def _importing(client: RegistryClient, subjects: list[str], modes: dict[str, str]) -> Iterator[None]:
    """Puts subjects into IMPORT mode. After a failure they stay in it, so that nobody takes the missing version
    numbers.
    """
    try:
        for subject in subjects:
            client.request("PUT", setting_path("mode", subject), {"mode": _IMPORT}, force=True)
        yield
    except RegistryError as error:
        advice = "The import is not complete, and its subjects take no other schemas until you run it again"
        raise RegistryError(f"{str(error).rstrip('.')}. {advice}", error.status, error.code) from None
    for subject in subjects:
        if modes.get(subject, _IMPORT) == _IMPORT:
            client.request("DELETE", setting_path("mode", subject))
        else:
            client.request("PUT", setting_path("mode", subject), {"mode": modes[subject]})


def _add(client: RegistryClient, version: dict[str, Any], force: bool = False) -> None:
    body = {name: value for name, value in version.items() if name not in ("subject", "deleted")}
    try:
        client.request("POST", path_of("subjects", version["subject"], "versions"), body, force=force)
    except RegistryError as error:
        raise RegistryError(f"{_name(version)}: {error}", error.status, error.code) from None


def _use_up_id(client: RegistryClient, context: str, highest: int) -> None:
    """The API has no request for this, so a schema gets the id and is then deleted permanently."""
    subject = context + _PLACEHOLDER
    text = json.dumps({"type": "fixed", "name": f"{_PLACEHOLDER}_{highest}", "size": 1}, separators=(",", ":"))
    client.request("PUT", setting_path("mode", subject), {"mode": _IMPORT}, force=True)
    try:
        _add(client, {"subject": subject, "version": 1, "id": highest, "schema": text})
    except RegistryError as error:
        if error.code != 42205:  # the id is used up already
            raise
    if client.find(path_of("subjects", subject, "versions"), deleted=True):
        delete(client, subject, None, permanent=True)
    if client.find(setting_path("mode", subject)):
        client.request("DELETE", setting_path("mode", subject))


def _import_configs(client: RegistryClient, export: Export, is_shared: bool, result: Imported) -> None:
    """Global settings stay if they would apply to other subjects, too."""
    for name, wanted in sorted(export.configs.items()):
        has = client.find(setting_path("config", name)) or {}
        if all(has.get(key, _DEFAULT_CONFIG.get(key, False) if not name else None) == wanted[key] for key in wanted):
            continue
        is_default = all(_is_default(key, value) for key, value in has.items())
        if (has if name else is_shared or not is_default) or (is_shared and name == context_of(name)):
            result.notes.append(f"{_owner(name)} keeps its settings. The export has {json.dumps(wanted)}.")
            continue
        _set_config(client, name, wanted)


def _is_default(key: str, value: object) -> bool:
    return value in (None, _DEFAULT_CONFIG[key]) if key in _DEFAULT_CONFIG else not value


def _import_modes(client: RegistryClient, export: Export, is_shared: bool, result: Imported) -> None:
    """The global one comes last, because it may forbid all changes."""
    for name, wanted in sorted(export.modes.items(), reverse=True):
        has = (client.find(setting_path("mode", name)) or {}).get("mode")
        if has == wanted:
            continue
        if has not in (None, None if name else "READWRITE") or (is_shared and name == context_of(name)):
            result.notes.append(f"{_owner(name)} keeps its mode. The export has {wanted}.")
            continue
        client.request("PUT", setting_path("mode", name), {"mode": wanted}, force=True)
        if wanted != "READWRITE":
            result.notes.append(f"{_owner(name)} now has the mode {wanted}, as in the export.")


def _in_order(export: Export) -> list[dict[str, Any]]:
    """Each version after those that it refers to, and if possible after the earlier ones of its subject."""
    versions = {place_of(each): each for each in sorted(export.versions, key=place_of)}
    needs = {place: referenced_by(each) for place, each in versions.items()}
    earlier = {after: [before] for before, after in pairwise(versions) if before[0] == after[0]}
    for graph in ({place: needs[place] + earlier.get(place, []) for place in needs}, needs):
        try:
            return [versions[place] for place in TopologicalSorter(graph).static_order() if place in versions]
        except CycleError:
            continue
    raise RegistryError("nothing was imported, because the references in the export form a cycle")


def _is_kept(client: RegistryClient, version: dict[str, Any]) -> bool:
    found = client.find(path_of("subjects", version["subject"], "versions", version["version"]), deleted=True)
    if found is None or _identity({**found, "subject": version["subject"]}) != _identity(version):
        return False
    return "guid" not in version or found.get("guid") == version["guid"]


def _identity(version: dict[str, Any]) -> tuple[object, ...]:
    return version["id"], version.get("schemaType") or "AVRO", version["schema"], referenced_by(version)


def _name(version: dict[str, Any]) -> str:
    return f"version {version['version']} of {version['subject']}"


def _owner(name: str) -> str:
    return name or "The registry"
