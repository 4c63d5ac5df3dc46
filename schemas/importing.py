"""Brings an export, or all that another registry has, into a registry with its ids. Both can be repeated after a crash.

A subject is in the mode IMPORT while it is changed. One that is found in this mode was left by an interrupted run.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import Any, Final

from ..base.escaping import listed
from .export import Export, export_registry, place_of, referenced_by
from .registry_client import RegistryClient, RegistryError, expected_shape, path_of
from .resolver import context_of
from .rules import keys_warning
from .schema import PLACEHOLDER, placeholder_text
from .subjects import delete, setting_path

_IMPORT: Final = "IMPORT"
_DEFAULT_CONFIG: Final = {"compatibilityLevel": "BACKWARD", "compatibilityPolicy": "STRICT", "validateNewSchemas": True}
_CONFLICTS_SHOWN: Final = 10
_REFUSALS: Final = (400, 404, 409, 413, 422)


@dataclass(slots=True)
class Imported:
    """What an import has done, or would do. The lists hold phrases for people."""

    added: list[str] = field(default_factory=list)
    """Such as "version 2 of orders-value"."""
    present: int = 0
    """The number of versions that the registry had already."""
    changed: list[str] = field(default_factory=list)
    """Soft deletes, settings and modes."""
    conflicts: list[str] = field(default_factory=list)
    """What the registry does not have as the source has it, and why. Somebody must resolve these."""
    notes: list[str] = field(default_factory=list)
    """Other differences that the user should know of."""
    seen: tuple[Export, Export] | None = field(default=None, repr=False, compare=False)
    """The source and the target, for the next `copy_registry`."""

    @property
    def source(self) -> Export:
        """What the source has. It is empty if there was no source."""
        return self.seen[0] if self.seen else Export()


def copy_registry(
    source: RegistryClient, target: RegistryClient, *, dry_run: bool = False, since: Imported | None = None
) -> Imported:
    """Gives the target the source's versions, ids, GUIDs, soft deletes, settings and modes. The source is only read.

    The source's settings replace the target's. Nothing is deleted permanently, the target's global mode stays, and the
    mode IMPORT is not copied. A conflict stops only its subject, and those that refer to it.

    :param since: the previous result. With it, a call takes about a hundred requests however large the registries are.
        New schemas are still found at once, but other changes may take several calls, so leave it out of the last call.
    :raises RegistryError: a registry does not answer, or the user lacks a permission
    """
    known, known_there = since.seen if since and since.seen else (Export(), Export())
    export = export_registry(source, known)
    there = export_registry(target, known_there, set(export.names) - set(known_there.names))
    return _Import(target, export, there, follows=True).run(dry_run=dry_run)


def import_registry(client: RegistryClient, export: Export, *, force: bool = False) -> Imported:
    """Adds an export to a registry, which keeps the settings that it has.

    With `force`, it also takes ids that other schemas had before they were deleted permanently.

    :raises RegistryError: an id or a version means another schema there, and nothing was changed; or a request failed
    """
    there = export_registry(client, also={*export.subjects, *export.configs, *export.modes})
    if conflicts := [problem for _, problem in _collisions(export, there)]:
        more = [f"and {len(conflicts) - _CONFLICTS_SHOWN} more"] if len(conflicts) > _CONFLICTS_SHOWN else []
        heading = f"nothing was imported, because {client.name} has other schemas; use an empty one"
        raise RegistryError(listed(heading, [*conflicts[:_CONFLICTS_SHOWN], *more]))
    warning = keys_warning(export.rules_by_subject())
    imported = _Import(client, export, there, force=force).run()
    if warning:
        imported.notes.append(warning)
    return imported


def _collisions(export: Export, there: Export) -> Iterator[tuple[str, str]]:
    """Yields a subject and a problem for each version and id that means another schema in the registry."""
    versions = [version for version in there.versions if not version["subject"].endswith(PLACEHOLDER)]
    by_place = {place_of(version): version for version in versions}
    by_id = {(context_of(version["subject"]), version["id"]): version for version in versions}
    for version in export.versions:
        other = by_place.get(place_of(version))
        if other is not None and _identity(other) != _identity(version):
            yield version["subject"], f"{_name(version)} is another schema there, or has another id"
        other = by_id.get((context_of(version["subject"]), version["id"]))
        if other is not None and _identity(other) != _identity(version):
            yield version["subject"], f"id {version['id']} of {_name(version)} is another schema there: {_name(other)}"


class _Import:
    """One run. If it `follows` a source, the settings of the export replace those that are `there`."""

    def __init__(
        self, client: RegistryClient, export: Export, there: Export, *, follows: bool = False, force: bool = False
    ) -> None:
        self._client = client
        self._export = export
        self._there = there
        self._follows = follows
        self._force = force
        collisions = list(_collisions(export, there))
        self._stopped = {subject for subject, _ in collisions}
        self._result = Imported(conflicts=[problem for _, problem in collisions], seen=(export, there))
        self._is_shared = any(not name.endswith(PLACEHOLDER) for name in there.subjects - export.subjects)

    def run(self, *, dry_run: bool = False) -> Imported:
        export = self._export
        result = self._result
        has = {place_of(version): version for version in self._there.versions}
        versions = [version for version in _in_order(export) if version["subject"] not in self._stopped]
        missing = [version for version in versions if place_of(version) not in has]
        hidden = [
            version for version in versions if version["deleted"] and not has.get(place_of(version), {}).get("deleted")
        ]
        names = sorted({*export.subjects, *export.configs, *export.modes} - self._stopped)
        configs = {name: changes for name in names if (changes := self._config_changes(name))}
        modes = {name: self._final_mode(name) for name in names}
        new_modes = [name for name in names if modes[name] != self._there.modes.get(name)]
        result.present = len(versions) - len(missing)
        result.changed = [f"the soft delete of {_name(version)}" for version in hidden]
        result.changed += [f"the settings of {_owner(name)}" for name in configs]
        result.changed += [f"the mode of {_owner(name)}" for name in new_modes]
        if self._follows:
            extra = (has[place] for place in sorted(has.keys() - map(place_of, export.versions)))
            result.notes += [f"Only the target has {_name(version)}." for version in extra if not version["deleted"]]
        if dry_run:
            result.added = list(map(_name, missing))
            return result
        # In the mode IMPORT, even a read-only subject takes changes.
        opened = {version["subject"] for version in missing + hidden} | {
            name for name in configs if name != context_of(name)
        }
        placeholders = {name for name in self._there.subjects if name.endswith(PLACEHOLDER)}
        try:
            with expected_shape():
                for name in placeholders:
                    delete(self._client, name, None, permanent=True)
                for name in opened:
                    self._set_mode(name, _IMPORT)
                self._write(missing, hidden, configs)
                for name in sorted({*opened, *new_modes}, reverse=True):  # the global one may forbid all changes
                    self._set_mode(name, modes[name])
        except RegistryError as error:
            advice = "The import is not complete, and its subjects take no other schemas until you run it again"
            raise RegistryError(f"{str(error).rstrip('.')}. {advice}", error.status, error.code) from None
        if touched := {*opened, *new_modes, *configs}:
            result.seen = export, export_registry(self._client, self._there, touched)
            self._verify(missing, result.seen[1])
        return result

    def _write(self, missing: list[Any], hidden: list[Any], configs: dict[str, dict[str, Any]]) -> None:
        for version in missing:
            with self._noting_refusal(_name(version), version["subject"]):
                if stopped := self._stopped & {version["subject"], *(subject for subject, _ in referenced_by(version))}:
                    raise RegistryError(f"it waits for the conflict of {min(stopped)}", 409)
                self._add(version)
                self._result.added.append(_name(version))
        for version in reversed(hidden):  # a version goes before those that it refers to
            with self._noting_refusal(f"the soft delete of {_name(version)}"):
                if version["subject"] not in self._stopped:
                    delete(self._client, version["subject"], version["version"], permanent=False)
        for name, changes in configs.items():
            for key, value in changes.items():  # one by one, so that a refused setting does not cost the others
                with self._noting_refusal(f"the setting {key} of {_owner(name)}"):
                    body = {"compatibility" if key == "compatibilityLevel" else key: value}
                    self._client.request("PUT", setting_path("config", name), body)
        taken = {
            (context_of(version["subject"]), version["id"])
            for version in missing
            if version["subject"] not in self._stopped
        }
        for context, highest in self._export.highest_ids.items():
            if highest > self._there.highest_ids.get(context, 0) and (context, highest) not in taken:
                self._use_up_id(context + PLACEHOLDER, highest)

    @contextmanager
    def _noting_refusal(self, what: str, *stops: str) -> Iterator[None]:
        try:
            yield
        except RegistryError as error:
            if error.status not in _REFUSALS:
                raise
            self._result.conflicts.append(f"{what}: {error}")
            self._stopped.update(stops)

    def _verify(self, missing: list[Any], there: Export) -> None:
        has = {place_of(version): version for version in there.versions}
        for version in (version for version in missing if version["subject"] not in self._stopped):
            kept = has.get(place_of(version))
            if not kept or _identity(kept) != _identity(version) or version.get("guid") not in (None, kept.get("guid")):
                self._result.conflicts.append(f"{_name(version)}: the registry has changed its text, id or GUID")

    def _add(self, version: dict[str, Any]) -> None:
        body = {name: value for name, value in version.items() if name not in ("subject", "deleted")}
        self._client.request("POST", path_of("subjects", version["subject"], "versions"), body, force=self._force)

    def _set_mode(self, name: str, mode: str | None) -> None:
        with self._noting_refusal(f"the mode of {_owner(name)}"):
            if mode:
                self._client.request("PUT", setting_path("mode", name), {"mode": mode}, force=True)
            elif self._client.find(setting_path("mode", name)):
                self._client.request("DELETE", setting_path("mode", name))

    def _use_up_id(self, subject: str, highest: int) -> None:
        """Makes sure that the registry never assigns this id.

        The API has no request for this, so a schema gets the id and is then deleted permanently.
        """
        self._set_mode(subject, _IMPORT)
        try:
            self._add({"subject": subject, "version": 1, "id": highest, "schema": placeholder_text(highest)})
            delete(self._client, subject, None, permanent=True)
        except RegistryError as error:
            if error.code != 42205:  # the id is used up already
                raise
        self._set_mode(subject, None)

    def _config_changes(self, name: str) -> dict[str, Any]:
        """Settings of the registry or of a context stay if they would apply to other subjects, too."""
        wanted = self._export.configs.get(name, {})
        has = self._there.configs.get(name, {})
        if self._follows:  # `strict` is Klamm's own, so another registry cannot have it
            wanted = dict.fromkeys(has.keys() - {"strict"}) | wanted
        changes = {
            key: value
            for key, value in wanted.items()
            if _meaning(name, key, has.get(key)) != _meaning(name, key, value)
        }
        has_own = any(_meaning(name, key, value) is not None for key, value in has.items())
        if changes and ((has_own and not self._follows) or (self._is_shared and name == context_of(name))):
            self._result.notes.append(
                f"The target keeps its settings for {_owner(name)}. The source has {json.dumps(wanted)}."
            )
            return {}
        return changes

    def _final_mode(self, name: str) -> str | None:
        wanted = self._export.modes.get(name)
        has = self._there.modes.get(name)
        is_subject = name != context_of(name)
        has = None if is_subject and has == _IMPORT else has
        if self._follows and is_subject:
            return None if wanted == _IMPORT else wanted
        if wanted in (None, has) or (self._follows and (wanted == _IMPORT or not name)):
            return has
        if has not in (None, None if name else "READWRITE") or (self._is_shared and not is_subject):
            self._result.notes.append(f"The target keeps its mode for {_owner(name)}. The source has {wanted}.")
            return has
        if wanted != "READWRITE":
            self._result.notes.append(f"The mode of {_owner(name)} is now {wanted}, as in the source.")
        return wanted


def _meaning(name: str, key: str, value: object) -> object:
    """Returns the value, or None for a global setting that has its default.

    Elsewhere, even that value overrides another.
    """
    return None if not name and (value == _DEFAULT_CONFIG[key] if key in _DEFAULT_CONFIG else not value) else value


def _in_order(export: Export) -> list[dict[str, Any]]:
    """Returns each version after those that it refers to, and if possible after the earlier ones of its subject."""
    versions = {place_of(version): version for version in sorted(export.versions, key=place_of)}
    needs = {place: referenced_by(version) for place, version in versions.items()}
    earlier = {after: [before] for before, after in pairwise(versions) if before[0] == after[0]}
    for graph in ({place: needs[place] + earlier.get(place, []) for place in needs}, needs):
        try:
            return [versions[place] for place in TopologicalSorter(graph).static_order() if place in versions]
        except CycleError:
            continue
    raise RegistryError("nothing was imported, because the references in the export form a cycle")


def _identity(version: dict[str, Any]) -> tuple[object, ...]:
    return version["id"], version.get("schemaType") or "AVRO", version["schema"], referenced_by(version)


def _name(version: dict[str, Any]) -> str:
    return f"version {version['version']} of {version['subject']}"


def _owner(name: str) -> str:
    return name or "the registry"
