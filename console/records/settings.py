"""The settings file of the console: where schemas are, and what to hide.

    [registry]
    url = "https://registry.example.org"
    user = "console"
    password_file = "registry.password"

    [[schemas]]
    topics = "orders-*"
    value = "order.avsc"

    [[masks]]
    topics = "customers-*"
    value = ["email", "card.number"]

Paths are relative to the file.
"""

from __future__ import annotations

import tomllib
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final

from ...schemas.registry_client import RegistrySettings, parse_urls
from .file_schemas import FileSchema, load_schema
from .masks import ALL, Mask

_PARTS: Final = ("value", "key")


class ConsoleSettingsError(ValueError):
    """The file cannot be used. The message names the setting."""


@dataclass(frozen=True, slots=True)
class TopicSchemas:
    """The schemas of topics whose names match a pattern. None: not known."""

    topics: str
    value: FileSchema | None = None
    key: FileSchema | None = None


@dataclass(frozen=True, slots=True)
class ConsoleSettings:
    """What the file says."""

    registry: RegistrySettings | None = None
    schemas: tuple[TopicSchemas, ...] = ()
    masks: tuple[Mask, ...] = ()

    def schemas_of(self, topic: str) -> TopicSchemas:
        """The first entry that fits."""
        return next((each for each in self.schemas if fnmatchcase(topic, each.topics)), TopicSchemas(topic))

    @classmethod
    def load(cls, path: Path) -> ConsoleSettings:
        """:raises ConsoleSettingsError: it cannot be read, or something in it is not valid"""
        try:
            content = tomllib.loads(path.read_text(encoding="utf-8"))
            tables = _Table("", content, {"registry", "schemas", "masks"})
            return cls(
                _registry(tables.table("registry"), path.parent) if "registry" in content else None,
                tuple(_schemas(each, path.parent) for each in tables.tables("schemas")),
                tuple(_mask(each) for each in tables.tables("masks")),
            )
        except (OSError, ValueError) as error:
            raise ConsoleSettingsError(f"{path}: {error}") from error


class _Table:
    """A table of the file. Unknown settings are refused, because a misspelled mask would hide nothing."""

    def __init__(self, name: str, content: Any, known: set[str]) -> None:
        if not isinstance(content, dict):
            raise ValueError(f"{name} must be a table")
        if unknown := sorted(content.keys() - known):
            raise ValueError(
                f"{name or 'the file'} has no setting {unknown[0]!r}; there are {', '.join(sorted(known))}"
            )
        self.name = name
        self.content = content

    def text(self, name: str, default: str | None = None) -> str:
        found = self.content.get(name, default)
        if not isinstance(found, str) or (not found and default is None):
            raise ValueError(f"{self.name} needs {name!r}, a text")
        return found

    def table(self, name: str) -> Any:
        return self.content[name]

    def tables(self, name: str) -> list[Any]:
        found = self.content.get(name, [])
        if not isinstance(found, list):
            raise ValueError(f"write [[{name}]], because there can be several")
        return found


def _registry(content: Any, folder: Path) -> RegistrySettings:
    table = _Table("registry", content, {"url", "user", "password", "password_file", "ca_file", "cluster_users"})
    url, password = table.text("url"), table.text("password", "")
    parse_urls(url)
    if file := table.text("password_file", ""):
        password = (folder / file).read_text(encoding="utf-8").strip()
    ca_file = str(folder / file) if (file := table.text("ca_file", "")) else None
    user, is_trusted = table.text("user", ""), content.get("cluster_users", False)
    if not isinstance(is_trusted, bool) or (is_trusted and user):
        raise ValueError("registry: 'cluster_users' is true or false, and cannot be true beside 'user'")
    return RegistrySettings(url=url, user=user, password=password, ca_file=ca_file, has_cluster_users=is_trusted)


def _schemas(content: Any, folder: Path) -> TopicSchemas:
    table = _Table("schemas", content, {"topics", *_PARTS, *(f"{part}_message" for part in _PARTS)})
    found = {
        part: load_schema(folder / file, table.text(f"{part}_message", ""))
        for part in _PARTS
        if (file := table.text(part, ""))
    }
    if not found:
        raise ValueError("schemas needs 'value' or 'key', a file")
    return TopicSchemas(table.text("topics"), **found)


def _mask(content: Any) -> Mask:
    parts = ("value", "key", "headers")
    table = _Table("masks", content, {"topics", *parts})
    fields = {part: _fields(part, content[part]) for part in parts if part in content}
    if not fields:
        raise ValueError("masks needs 'value', 'key' or 'headers'")
    return Mask(table.text("topics"), **fields)


def _fields(part: str, found: Any) -> frozenset[str]:
    if found == ALL:
        return frozenset([ALL])
    if not isinstance(found, list) or not found or not all(isinstance(each, str) and each.strip(".") for each in found):
        raise ValueError(f'masks: {part} must be a list of fields, or "{ALL}" for all of it')
    return frozenset(each.lower() for each in found)
