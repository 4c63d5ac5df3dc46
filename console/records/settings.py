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

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ...base.text_files import read_password, read_text
from ...proto.errors import KafkaConfigurationError
from ...schemas.registry_client import RegistrySettings, parse_urls
from .file_schemas import FileSchema, load_schema
from .masks import ALL, Mask, fits_topic, parse_field

_PARTS: Final = ("value", "key")
_TOPIC_PATTERN: Final = re.compile(r"([\w.*?-]|\[!?[\w.-]+\])+", re.ASCII)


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
        """Returns the first entry that fits. An inbox and a ladder also have the entries of their topic."""
        for schemas in self.schemas:
            if fits_topic(schemas.topics, topic):
                return schemas
        return TopicSchemas(topic)

    @classmethod
    def load(cls, path: Path) -> ConsoleSettings:
        """Reads the settings from a TOML file.

        :raises ConsoleSettingsError: it cannot be read, or something in it is not valid
        """
        try:
            content = tomllib.loads(read_text(path, KafkaConfigurationError))
            tables = _Table("", content, {"registry", "schemas", "masks"})
            return cls(
                _registry(tables.table("registry"), path.parent) if "registry" in content else None,
                tuple(_schemas(table, path.parent) for table in tables.tables("schemas")),
                tuple(_mask(table) for table in tables.tables("masks")),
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
        value = self.content.get(name, default)
        if not isinstance(value, str) or (not value and default is None):
            raise ValueError(f"{self.name} needs {name!r}, a text")
        return value

    def topics(self) -> str:
        pattern = self.text("topics")
        if not _TOPIC_PATTERN.fullmatch(pattern):
            raise ValueError(
                f"{self.name}: no topic can fit {pattern!r}; write one name or one shell pattern, such as "
                '"customers*", and for several topics an entry for each'
            )
        return pattern

    def table(self, name: str) -> Any:
        return self.content[name]

    def tables(self, name: str) -> list[Any]:
        tables = self.content.get(name, [])
        if not isinstance(tables, list):
            raise ValueError(f"write [[{name}]], because there can be several")
        return tables


def _registry(content: Any, folder: Path) -> RegistrySettings:
    table = _Table("registry", content, {"url", "user", "password", "password_file", "ca_file", "cluster_users"})
    url = table.text("url")
    password = table.text("password", "")
    parse_urls(url)
    if file := table.text("password_file", ""):
        password = read_password(folder / file, KafkaConfigurationError)
    ca_file = str(folder / file) if (file := table.text("ca_file", "")) else None
    user = table.text("user", "")
    is_trusted = content.get("cluster_users", False)
    if not isinstance(is_trusted, bool) or (is_trusted and user):
        raise ValueError("registry: 'cluster_users' is true or false, and cannot be true beside 'user'")
    return RegistrySettings(url=url, user=user, password=password, ca_file=ca_file, has_cluster_users=is_trusted)


def _schemas(content: Any, folder: Path) -> TopicSchemas:
    table = _Table("schemas", content, {"topics", *_PARTS, *(f"{part}_message" for part in _PARTS)})
    schemas = {
        part: load_schema(folder / file, table.text(f"{part}_message", ""))
        for part in _PARTS
        if (file := table.text(part, ""))
    }
    if not schemas:
        raise ValueError("schemas needs 'value' or 'key', a file")
    return TopicSchemas(table.topics(), **schemas)


def _mask(content: Any) -> Mask:
    parts = ("value", "key", "headers")
    table = _Table("masks", content, {"topics", *parts})
    fields = {part: _fields(part, content[part]) for part in parts if part in content}
    if not fields:
        raise ValueError("masks needs 'value', 'key' or 'headers'")
    return Mask(table.topics(), **fields)


def _fields(part: str, names: Any) -> frozenset[str]:
    if names == ALL:
        return frozenset([ALL])
    if not isinstance(names, list) or not names or not all(isinstance(name, str) and name.strip(".") for name in names):
        raise ValueError(f'masks: {part} must be a list of fields, or "{ALL}" for all of it')
    try:
        return frozenset(map(parse_field, names))
    except ValueError as error:
        raise ValueError(f"masks: in {part}, {error}") from None
