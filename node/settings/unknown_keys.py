"""Decides about the keys of a file that the node does not declare: none of them is dropped silently.

    a setting of Kafka that Klamm lacks      ignored or refused, as `unsupported.py` says
    a setting of the other role              ignored: people give the same file to brokers and controllers
    nearly the name of a security setting    refused, unless the file has that setting, or it would have no effect
    anything else                            ignored, as by Kafka, with the nearest name

With `config.strict.enable`, all but the first kind are refused.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from ...cluster.config_key import parse_bool
from .config_errors import ConfigErrors
from .kafka_names import KAFKA_BROKER_SETTINGS
from .nearest_name import nearest_name, with_nearest_names
from .node_config import ConfigDefinition
from .node_listeners import MECHANISM_KEYS
from .setting import key_of, setting
from .unsupported import UNSUPPORTED, Ignored, Refused, unsupported

_OF_SECURITY: Final = re.compile(
    r"allow\.everyone|authorizer|inter\.broker\.listener|listener\.|node\.socket|principal|sasl|security|ssl|super\."
)
_OF_A_LISTENER: Final = "listener.name."


@dataclass(frozen=True, slots=True)
class FileConfig:
    """How the file itself is read."""

    is_strict: bool = setting(
        "config.strict.enable",
        False,
        parse_bool,
        "Whether a key that this node does not know, such as a misspelt one, keeps it from starting. Otherwise the log "
        "names it.",
    )


_STRICT: Final = key_of(FileConfig, "is_strict")


def declared_only(properties: Mapping[str, str], definition: ConfigDefinition, errors: ConfigErrors) -> dict[str, str]:
    """Returns the settings that `definition` reads. Each other one gets a remark or an error in `errors`."""
    declared: dict[str, str] = {}
    ignored: list[str] = []
    unknown: list[str] = []
    for name, value in properties.items():
        fate = None if name in definition.keys else _fate(name, definition)
        if fate is not None and fate.refuses(value):
            errors.add(f"{name}: {fate.advice}", name)
        elif isinstance(fate, Ignored):
            ignored.append(name)
        elif fate is None and not definition.knows(name):
            unknown.append(name)
        elif fate is None and (value or not _is_optional_in_kafka(name, definition)):
            declared[name] = value
    if ignored:
        errors.remark(f"these settings of Apache Kafka have no effect in Klamm: {', '.join(sorted(ignored))}")
    if unknown:
        _report_unknown(unknown, properties, definition, errors)
    return declared


def warn(text: str, properties: Mapping[str, str], errors: ConfigErrors) -> None:
    """Reports a mistake with which Kafka starts: in the log, or as an error if the file is strict."""
    (errors.add if properties.get(_STRICT.name, "").lower() == "true" else errors.remark)(text)


def _fate(name: str, definition: ConfigDefinition) -> Ignored | Refused | None:
    """Returns whether an unsupported setting is ignored or refused.

    A setting of one listener or mechanism shares the fate of the general one.
    """
    if not name.startswith(_OF_A_LISTENER):
        return unsupported(name)
    words = name.split(".")
    endings = (".".join(words[at:]) for at in range(3, len(words)))
    known = (KAFKA_BROKER_SETTINGS, definition.keys, UNSUPPORTED)
    general = next((ending for ending in endings if any(ending in names for names in known)), None)
    if general in MECHANISM_KEYS.values():
        return Ignored("Kafka does not read it for a single listener")
    return None if general is None or general in definition.keys else unsupported(general)


def _is_optional_in_kafka(name: str, definition: ConfigDefinition) -> bool:
    """Returns True for a setting of Kafka that has no value by default.

    Templates leave such a setting empty to say that it has no value.
    """
    if name == "log.cleanup.policy":  # an empty list keeps all records, whereas the default deletes them
        return False
    return name in KAFKA_BROKER_SETTINGS and name in definition.keys and definition.keys[name].default in (None, ())


def _report_unknown(
    unknown: list[str], properties: Mapping[str, str], definition: ConfigDefinition, errors: ConfigErrors
) -> None:
    known = {*definition.keys, *KAFKA_BROKER_SETTINGS}
    harmless = []
    for name in unknown:
        meant = None if name in known else nearest_name(name, known)
        is_secure_listener = meant == "listeners" and (
            re.search("SSL|SASL", properties[name]) or any(map(is_of_security, properties))
        )
        if meant and not properties.get(meant) and (is_secure_listener or _protects(meant, properties, definition)):
            errors.add(f"unknown key {name!r} protects nothing; did you mean {meant!r}?")
        else:
            harmless.append(name)
    if harmless:
        text = (
            f"these are not settings of a {definition.role}, and have no effect: {with_nearest_names(harmless, known)}"
        )
        warn(text, properties, errors)


def _protects(name: str, properties: Mapping[str, str], definition: ConfigDefinition) -> bool:
    """Returns True for a security setting that would have made a difference to this node."""
    if name.startswith("sasl.") and not any("SASL_" in value.upper() for value in properties.values()):
        return False  # no listener has a protocol with logins
    is_read = name in definition.keys or not isinstance(unsupported(name), Ignored)
    return is_read and is_of_security(name)


def is_of_security(name: str) -> bool:
    """Returns True for a setting of logins, permissions or TLS, even after the name of a mechanism."""
    return _OF_SECURITY.match(name) is not None or ".sasl." in name
