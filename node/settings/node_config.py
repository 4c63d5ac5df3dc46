"""Reads the configuration file of a node: `key=value` lines in, typed values out.

The format is that of Kafka's `server.properties`: Java's properties, with their escapes. `unknown_keys.py` decides
about the keys that a node does not declare.

No message quotes the value of a sensitive key, such as a password, or a line that could be a part of one.

The keys are declared as fields of dataclasses: see `setting.py`.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final, NamedTuple, override

from ...proto.errors import KafkaConfigurationError
from .config_errors import AlreadyReportedError, ConfigErrors
from .nearest_name import with_nearest_names
from .secret_settings import is_secret

PORT_MAX: Final = 65_535
_PROGRAMS: Final = {
    frozenset({"broker"}): "klamm.broker",
    frozenset({"controller"}): "klamm.controller",
    frozenset({"broker", "controller"}): "klamm.deploy.node",
}
_LOOPBACK: Final = re.compile(r"localhost|127\.[0-9.]+|::1", re.IGNORECASE | re.ASCII)
_ESCAPE: Final = re.compile(r"\\(.)", re.DOTALL)
_MEANT_ESCAPES: Final = frozenset("\\tnrfu:=#! \"'\r\n")


class Required(Enum):
    """The type of `REQUIRED`."""

    REQUIRED = "required"


REQUIRED: Final = Required.REQUIRED
"""In place of a default: the file must set the key."""


class Address(NamedTuple):
    """A host and a port."""

    host: str
    port: int

    @property
    def is_loopback(self) -> bool:
        """True if only this machine can reach it."""
        return _LOOPBACK.fullmatch(self.host) is not None

    @override
    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class NodeConfigKey[T]:
    """One key: its parser, its default and its description."""

    name: str
    parse: Callable[[str], T]  # raises ValueError with a message such as "must be a whole number"
    default: T | Required
    documentation: str
    is_sensitive: bool = False  # a password or a private key: no answer, log or message may show it


class ConfigValues:
    """Typed values by key."""

    def __init__(self, values: Mapping[str, Any], given: frozenset[str]) -> None:
        self._values = values
        self._given = given

    def __getitem__[T](self, key: NodeConfigKey[T]) -> T:
        """Returns the value of a key that the definition declares.

        :raises AlreadyReportedError: its value is not valid
        """
        if key.name not in self._values:
            raise AlreadyReportedError(f"{key.name} is not valid")
        value: T = self._values[key.name]
        return value

    def is_given(self, key: NodeConfigKey[Any]) -> bool:
        """Returns True if the file sets the key; False if the default applies."""
        return key.name in self._given


class ConfigDefinition:
    """All keys of one role."""

    def __init__(self, keys: Iterable[NodeConfigKey[Any]], role: str = "node", prefixes: tuple[str, ...] = ()) -> None:
        """Collects the keys. `role` is the word by which messages call the node, such as "broker".

        Keys with one of the `prefixes` are left to somebody else.
        """
        self.keys: Final = {key.name: key for key in keys}
        self.prefixes: Final = prefixes
        self.role: Final = role

    def knows(self, name: str) -> bool:
        """Returns True if a file of this role may have the key."""
        return name in self.keys or name.startswith(self.prefixes)

    def resolve(self, properties: Mapping[str, str], errors: ConfigErrors | None = None) -> ConfigValues:
        """Reads each property by its key and fills in the defaults.

        With `errors`, it adds its own to them. The caller then has to check them.

        :raises KafkaConfigurationError: unknown keys, missing ones, and values that are not valid; names all of them
        """
        collected = ConfigErrors() if errors is None else errors
        with collected.about():
            self.check_names(properties)
        values: dict[str, Any] = {}
        for name, key in self.keys.items():
            if name in collected.faulty:
                continue
            if name not in properties and not isinstance(key.default, Required):  # most are so, and this is faster
                values[name] = key.default
            else:
                with collected.about(name):
                    values[name] = _read(key, properties.get(name))
        if errors is None:
            collected.check()
        return ConfigValues(values, frozenset(properties))

    def check_names(self, properties: Mapping[str, str]) -> None:
        """Refuses unknown keys.

        :raises KafkaConfigurationError: lists all of them, with what to write instead.
        """
        unknown = [name for name in properties if not self.knows(name)]
        if unknown:
            raise KafkaConfigurationError(f"unknown keys: {with_nearest_names(unknown, self.keys)}")


def _read[T](key: NodeConfigKey[T], text: str | None) -> T:
    if text is None:
        if isinstance(key.default, Required):
            raise KafkaConfigurationError(f"{key.name} is required. {key.documentation}")
        return key.default
    try:
        return key.parse(text)
    except ValueError as error:
        shown = key.name if key.is_sensitive or is_secret(key.name, text) else f"{key.name}={text}"
        raise KafkaConfigurationError(f"{shown}: {error}") from None


def parse_properties(text: str, errors: ConfigErrors | None = None) -> dict[str, str]:
    """Returns the settings in a text, as `java.util.Properties` reads them.

    Kafka then trims each value, and so does this.

    `errors` gets remarks about lines that may not mean what their writer thinks.

    :raises KafkaConfigurationError: an escape is not valid, or a PEM text ends with its first line
    """
    import javaproperties  # here, because it loads urllib.request, which only readers of a file should pay for

    try:
        entries = [line for line in javaproperties.parse(text) if isinstance(line, javaproperties.KeyValue)]
    except javaproperties.InvalidUEscapeError:
        raise KafkaConfigurationError("\\u needs four hexadecimal digits; write a backslash itself as two") from None
    properties: dict[str, str] = {}
    for entry in entries:
        name, value = entry.key, entry.value.strip()
        if "-----BEGIN " in value and "-----END " not in value:
            raise KafkaConfigurationError(
                f"{name} has more than one line; write a backslash at the end of each but the last"
            )
        if errors is not None and "." in name:
            if properties.get(name, value) != value:
                errors.remark(f"{name} is set more than once; the last value counts")
            if not _MEANT_ESCAPES.issuperset(_ESCAPE.findall(entry.source)):
                errors.remark(f"{name} has a single backslash, which is dropped, as in Java; write two for one")
        properties[name] = value
    return properties


def without_process_roles(properties: Mapping[str, str], program: str) -> dict[str, str]:
    """Returns the properties without `process.roles`, which Kafka's files have. `program` is such as "klamm.broker".

    :raises KafkaConfigurationError: the roles belong to another program
    """
    rest = dict(properties)
    text = rest.pop("process.roles", None)
    if text is None:
        return rest
    if program_of(text) != program:
        raise KafkaConfigurationError(
            f"process.roles={text}: start a node with these roles with `klamm node start`, not with {program}"
        )
    return rest


def program_of(process_roles: str) -> str:
    """Returns the package that runs a node with this `process.roles`.

    :raises KafkaConfigurationError: it is not valid
    """
    program = _PROGRAMS.get(frozenset(role.strip() for role in process_roles.split(",")))
    if program is None:
        what = f"process.roles={process_roles}:" if process_roles else "process.roles is missing; it"
        raise KafkaConfigurationError(f"{what} must be broker, controller, or both, separated by a comma")
    return program


def parse_text(text: str) -> str:
    """Reads any text that is not empty."""
    if not text:
        raise ValueError("must not be empty")
    return text


def parse_address(text: str) -> Address:
    """Reads `host:port`, with an IPv6 address in brackets. With port 0 the operating system picks a free port."""
    host, colon, port = text.strip().rpartition(":")
    if not colon or not port.isdecimal() or int(port) > PORT_MAX:
        raise ValueError(f"{text!r} must have the form host:port")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise ValueError(f"{text!r}: an IPv6 address must be in brackets, such as [::1]:9092")
    if not host:
        raise ValueError(f"{text!r} has no host; to listen on all interfaces, use 0.0.0.0")
    return Address(host, int(port))


def parse_addresses(text: str) -> tuple[Address, ...]:
    """Reads `host:port,host:port`. Port 0 is refused, because nobody can connect to it."""
    addresses = tuple(parse_address(part) for part in text.split(",") if part.strip())
    if not addresses:
        raise ValueError("must have at least one host:port")
    for address in addresses:
        if address.port == 0:
            raise ValueError(f"{address}: port 0 is not a port to connect to")
    return addresses


def parse_listeners(text: str) -> Mapping[str, Address]:
    """Reads `NAME://host:port,NAME://host:port`. Each name may appear once."""
    listeners: dict[str, Address] = {}
    for part in text.split(","):
        name, separator, address = part.strip().partition("://")
        if not separator or not name:
            raise ValueError(f"{part.strip()!r} must have the form NAME://host:port")
        if name.upper() in listeners:
            raise ValueError(f"listener {name} is listed twice")
        listeners[name.upper()] = parse_address(address)
    return listeners


def parse_voters(text: str) -> Mapping[int, Address]:
    """Reads `id@host:port,id@host:port`, the controllers of the quorum."""
    voters: dict[int, Address] = {}
    for part in text.split(","):
        node_id, at, address = part.strip().partition("@")
        if not at or not node_id.isdecimal():
            raise ValueError(f"{part.strip()!r} must have the form id@host:port")
        if int(node_id) in voters:
            raise ValueError(f"controller {int(node_id)} is listed twice")
        voters[int(node_id)] = parse_address(address)
    if len(set(voters.values())) < len(voters):
        raise ValueError("two voters have the same address")
    return voters
