"""Writes the tables of docs/configuration.md from the definitions that the nodes use to read their files.

`make docs` runs it. A test checks that the page is up to date.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from klamm.broker.config import BROKER_DEFINITION, STATIC_TOPIC_DEFAULTS
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.log.compaction.cleaner_config import LogCleanerConfig
from klamm.cluster.settings.node_config import REQUIRED, Address, NodeConfigKey
from klamm.cluster.settings.setting import keys_of
from klamm.cluster.topic_config import _FIXED, CLUSTER_CONFIG_KEYS, CLUSTER_ONLY_KEYS, THROTTLE_KEYS, TOPIC_CONFIG_KEYS
from klamm.controller.config import CONTROLLER_DEFINITION

PAGE: Final = Path(__file__).with_name("configuration.md")
_PART: Final = re.compile(r"(<!-- generated: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)

_ENDLESS: Final = frozenset({2**31 - 1, 2**63 - 1, float("inf")})
_MILLISECONDS: Final = {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1000}
_BYTES: Final = {"GiB": 2**30, "MiB": 2**20, "KiB": 2**10}


def _default(name: str, value: Any) -> str:
    if value is REQUIRED:
        return "**required**"
    if value is None or value in ("", ()):
        return ""
    if isinstance(value, bool):
        return f"`{str(value).lower()}`"
    if isinstance(value, Mapping):
        return f"`{','.join(f'{listener}://{address}' for listener, address in value.items())}`"
    if isinstance(value, tuple) and not isinstance(value, Address):
        return f"`{','.join(map(str, value))}`"
    if isinstance(value, int | float):
        return "no limit" if value in _ENDLESS else f"`{value}`{_readable(name, value)}"
    return f"`{value}`"


def _readable(name: str, value: float) -> str:
    """Returns " (7 d)" or the like, for a large number of milliseconds or bytes."""
    units = _MILLISECONDS if name.endswith(".ms") else _BYTES if "bytes" in name or "size" in name else {}
    for unit, size in units.items():
        if value >= size and value % size == 0:
            return f" ({value // size} {unit})"
    return ""


def _table(keys: Iterable[NodeConfigKey[Any]]) -> str:
    rows = ["| setting | default | description |", "| --- | --- | --- |"]
    for key in keys:
        default = key.default
        if default is None and key.name in CLUSTER_CONFIG_KEYS:
            default = CLUSTER_CONFIG_KEYS[key.name].default
        rows.append(f"| `{key.name}` | {_default(key.name, default)} | {key.documentation} |")
    return "\n".join(rows) + "\n"


def brokers() -> str:
    """The settings of brokers, without those of groups, compaction and topics."""
    others = STATIC_TOPIC_DEFAULTS | {key.name for key in (*keys_of(GroupConfig), *keys_of(LogCleanerConfig))}
    return _table(key for key in BROKER_DEFINITION.keys.values() if key.name not in others)


def groups() -> str:
    """The settings of the group coordinator."""
    return _table(keys_of(GroupConfig))


def compaction() -> str:
    """The settings of the log cleaner."""
    return _table(keys_of(LogCleanerConfig))


def controllers() -> str:
    """The settings of controllers."""
    return _table(CONTROLLER_DEFINITION.keys.values())


def topics() -> str:
    """The settings of topics, with the names under which brokers and the cluster have defaults for them."""
    rows = ["| topic setting | broker setting | default | description |", "| --- | --- | --- | --- |"]
    for key in TOPIC_CONFIG_KEYS.values():
        if key not in _FIXED:
            value = None if key.default is None else key.parse(key.default)
            star = " *" if key.broker_synonym in CLUSTER_ONLY_KEYS else ""
            default = _default(key.name, value)
            synonym = f"`{key.broker_synonym}`" if key.broker_synonym else "none"
            rows.append(f"| `{key.name}` | {synonym}{star} | {default} | {key.documentation} |")
    return "\n".join(rows) + "\n"


def throttles() -> str:
    """The settings that limit how fast brokers copy partitions."""
    rows = ["| setting | default | description |", "| --- | --- | --- |"]
    for name in sorted(THROTTLE_KEYS & CLUSTER_CONFIG_KEYS.keys(), reverse=True):
        key = CLUSTER_CONFIG_KEYS[name]
        rows.append(f"| `{name}` | {_default(name, key.parse(str(key.default)))} | {key.documentation} |")
    return "\n".join(rows) + "\n"


def fixed() -> str:
    """The settings that accept only Kafka's default."""
    return ", ".join(f"`{key.name}` {key.default}" for key in _FIXED) + ".\n"


def page(text: str) -> str:
    """Returns the page with its tables generated again."""
    makers = {
        "brokers": brokers,
        "groups": groups,
        "compaction": compaction,
        "controllers": controllers,
        "topics": topics,
        "throttles": throttles,
        "fixed": fixed,
    }
    return _PART.sub(lambda part: part[1] + makers[part[2]]() + part[3], text)


if __name__ == "__main__":
    PAGE.write_text(page(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
