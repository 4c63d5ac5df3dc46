"""Writes the tables of the pages about settings from the definitions that the nodes use.

`make docs` runs it. A test checks that the pages are up to date.
"""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.log.upkeep.compaction.cleaner_config import LogCleanerConfig
from klamm.broker.settings.config import BROKER_DEFINITION, STATIC_TOPIC_DEFAULTS
from klamm.cluster.dynamic_keys import STORE_KEYS, is_dynamic, scope_error
from klamm.cluster.group_settings import (
    GROUP_CONFIG_KEYS,
    INTERNAL_GROUP_KEYS,
    KLAMM_GROUP_KEYS,
    LARGE_GROUP_ASSIGNMENT_INTERVAL_MS,
    LIMITS,
)
from klamm.cluster.topic_config import CLUSTER_CONFIG_KEYS, CLUSTER_ONLY_KEYS, THROTTLE_KEYS, TOPIC_CONFIG_KEYS
from klamm.cluster.topic_tuning import WITHOUT_EFFECT
from klamm.controller.config import CONTROLLER_DEFINITION
from klamm.node.settings.kafka_names import KAFKA_BROKER_SETTINGS, KAFKA_GROUP_SETTINGS, KAFKA_TOPIC_SETTINGS
from klamm.node.settings.kafka_properties import TRANSLATED
from klamm.node.settings.node_config import REQUIRED, Address, NodeConfigKey
from klamm.node.settings.setting import keys_of
from klamm.node.settings.unsupported import Ignored, Refused, unsupported, unsupported_for_groups

type Fate = Ignored | Refused | None  # None: honoured

PAGES: Final = tuple(
    Path(__file__).parent / name
    for name in ("reference/configuration.md", "reference/kafka-settings.md", "operations/dynamic-settings.md")
)
_PART: Final = re.compile(r"(<!-- generated: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)

_ENDLESS: Final = frozenset({2**31 - 1, 2**63 - 1, float("inf")})
_MILLISECONDS: Final = {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1000}
_BYTES: Final = {"GiB": 2**30, "MiB": 2**20, "KiB": 2**10}

_TOO_MANY_PARTITIONS: Final = "at most 10,000, because no topic can have more partitions"
_TINY_SEGMENTS: Final = "at least 14, like `segment.bytes`; no record would fit into a smaller segment"
_NARROWER: Final = {
    "broker.heartbeat.interval.ms": "not 0 or -1, with which the broker would send heartbeats without a pause",
    "broker.session.timeout.ms": "not 0 or -1, with which every broker would be fenced at once",
    "connection.failed.authentication.delay.ms": (
        "at most 10,000, because a failed login takes up one of a limited number of places while it waits"
    ),
    "connections.max.idle.ms": "not 0, which would close every connection; -1 keeps them open",
    "default.replication.factor": "not 0 or -1, with which no topic could be created",
    "group.max.session.timeout.ms": "not 0 or -1, with which no consumer could stay in a group",
    "log.cleaner.dedupe.buffer.size": "not 0 or -1, which leave no room for keys",
    "log.cleaner.io.max.bytes.per.second": "not 0 or -1, with which compaction would never end",
    "log.flush.interval.ms": "not -1, which Kafka does not allow for a topic's `flush.ms` either",
    "log.flush.scheduler.interval.ms": "not -1, like `log.flush.interval.ms`, whose default it sets",
    "log.roll.ms": "not 0 or -1, which Kafka does not allow for a topic's `segment.ms` either",
    "num.partitions": _TOO_MANY_PARTITIONS,
    "offset.metadata.max.bytes": "not -1, with which every commit would fail",
    "offsets.topic.num.partitions": _TOO_MANY_PARTITIONS,
    "offsets.topic.segment.bytes": _TINY_SEGMENTS,
    "replica.lag.time.max.ms": "not 0 or -1, with which no follower would stay in sync",
    "sasl.oauthbearer.clock.skew.seconds": "not -1, which would refuse valid tokens",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms": "not 0 or -1, with which the broker would fetch keys without a pause",
    "sasl.server.max.receive.size": "not 0 or -1: a client needs some room to log in, and must not get unlimited room",
    "socket.connection.setup.timeout.ms": "not 0 or -1, with which no connection could be opened",
    "socket.request.max.bytes": "at least 1,024, because ordinary requests of clients would not fit into less",
    "transaction.state.log.num.partitions": _TOO_MANY_PARTITIONS,
    "transaction.state.log.segment.bytes": _TINY_SEGMENTS,
}
"""Why Klamm refuses values that Kafka allows. tests/contract/test_kafka_setting_names.py checks the list."""

_ONLY_IN_THE_FILE: Final = "only in the file; a change of a running broker is refused"
_REMARKS: Final = _NARROWER | {
    "log.cleaner.backoff.ms": "0 counts as 100, so that an idle cleaner does not keep a core busy",
    "max.connection.creation.rate": "0 counts as 1",
    "sasl.mechanism.inter.broker.protocol": _ONLY_IN_THE_FILE,
    "ssl.endpoint.identification.algorithm": _ONLY_IN_THE_FILE,
}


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
    """Returns the settings of brokers, without those of groups, compaction and topics."""
    others = STATIC_TOPIC_DEFAULTS | {key.name for key in (*keys_of(GroupConfig), *keys_of(LogCleanerConfig))}
    return _table(key for key in BROKER_DEFINITION.keys.values() if key.name not in others)


def groups() -> str:
    """Returns the settings of the group coordinator."""
    return _table(keys_of(GroupConfig))


def compaction() -> str:
    """Returns the settings of the log cleaner."""
    return _table(keys_of(LogCleanerConfig))


def controllers() -> str:
    """Returns the settings of controllers."""
    return _table(CONTROLLER_DEFINITION.keys.values())


def topics() -> str:
    """Returns the settings of topics, with the names under which brokers and the cluster have defaults for them."""
    rows = ["| topic setting | broker setting | default | description |", "| --- | --- | --- | --- |"]
    for key in TOPIC_CONFIG_KEYS.values():
        if key.name not in WITHOUT_EFFECT:
            value = None if key.default is None else key.parse(key.default)
            star = " *" if key.broker_synonym in CLUSTER_ONLY_KEYS else ""
            default = _default(key.name, value)
            synonym = f"`{key.broker_synonym}`" if key.broker_synonym else "none"
            rows.append(f"| `{key.name}` | {synonym}{star} | {default} | {key.documentation} |")
    return "\n".join(rows) + "\n"


def throttles() -> str:
    """Returns the settings that limit how fast brokers copy partitions."""
    rows = ["| setting | default | description |", "| --- | --- | --- |"]
    for name in sorted(THROTTLE_KEYS & CLUSTER_CONFIG_KEYS.keys(), reverse=True):
        key = CLUSTER_CONFIG_KEYS[name]
        rows.append(f"| `{name}` | {_default(name, key.parse(str(key.default)))} | {key.documentation} |")
    return "\n".join(rows) + "\n"


def kafka_brokers() -> str:
    """Returns what becomes of each setting of Kafka's brokers and controllers."""
    honoured = BROKER_DEFINITION.keys.keys() | CONTROLLER_DEFINITION.keys.keys() | TRANSLATED
    return _fates({name: None if name in honoured else _known(unsupported(name)) for name in KAFKA_BROKER_SETTINGS})


def kafka_topics() -> str:
    """Returns what becomes of each setting of Kafka's topics."""
    fates: dict[str, Fate] = {
        **dict.fromkeys(TOPIC_CONFIG_KEYS),
        **{name: Ignored(reason) for name, reason in WITHOUT_EFFECT.items()},
        "internal.segment.bytes": Refused("it is for Kafka's own tests; use segment.bytes"),
    }
    return _fates({name: fates[name] for name in KAFKA_TOPIC_SETTINGS})


def kafka_groups() -> str:
    """Returns what becomes of each setting of Kafka's groups."""
    assert GROUP_CONFIG_KEYS.keys() - KLAMM_GROUP_KEYS == KAFKA_GROUP_SETTINGS
    return _fates({name: unsupported_for_groups(name) for name in KAFKA_GROUP_SETTINGS})


def group_settings() -> str:
    """Returns the settings of single groups."""
    rows = ["| setting | default | limits, by default | description |", "| --- | --- | --- | --- |"]
    for name, key in GROUP_CONFIG_KEYS.items():
        if name not in INTERNAL_GROUP_KEYS and unsupported_for_groups(name) is None:
            low, high = LIMITS.get(name, (None, None))
            limits = f"{0 if low is None else low.default} to {high.default}" if high else ""
            default = _default(name, None if key.default is None else key.parse(key.default))
            if name.endswith(".assignment.interval.ms"):
                default += f", or in large groups {_default(name, LARGE_GROUP_ASSIGNMENT_INTERVAL_MS)}"
            rows.append(f"| `{name}` | {default} | {limits} | {key.documentation} |")
    return (
        "\n".join(rows)
        + "\n\nKafka's [other settings of groups](../reference/kafka-settings.md#groups) are checked and stored.\n"
    )


def dynamic() -> str:
    """Returns the settings in a broker's file that can change while it runs, by their scope."""
    scopes: dict[str, list[str]] = {}
    for name in sorted(BROKER_DEFINITION.keys.keys() - CLUSTER_CONFIG_KEYS.keys()):
        if name in STORE_KEYS:
            scopes.setdefault("one listener of one broker", []).append(name)
        elif is_dynamic(name):
            is_local = scope_error(name, of_cluster=True) is not None
            scopes.setdefault("one broker, or one of its listeners" if is_local else "all brokers, or one", []).append(
                name
            )
    rows = [f"| {scope} | {', '.join(f'`{name}`' for name in names)} |" for scope, names in sorted(scopes.items())]
    return "\n".join(("| for | settings |", "| --- | --- |", *rows)) + "\n"


def _known(fate: Fate) -> Fate:
    assert fate is not None, "a setting of Kafka is neither declared nor in node/settings/unsupported.py"
    return fate


def _honoured(name: str) -> str:
    return f"| `{name}` | honoured | {_REMARKS[name]} |" if name in _REMARKS else f"| `{name}` | honoured | |"


def _fates(fates: Mapping[str, Fate]) -> str:
    rows = ["| setting | in Klamm | why, or what to do |", "| --- | --- | --- |"]
    for name, fate in sorted(fates.items()):
        if isinstance(fate, Refused):
            unless = f" unless it is `{'` or `'.join(fate.harmless.split())}`" if fate.harmless else ""
            advice = re.sub(r"(\w+) \(docs/([\w/-]+\.md)\)", r"[\1](../\2)", fate.advice)
            rows.append(f"| `{name}` | **refused**{unless} | {advice} |")
        elif fate is not None and fate.harmful is not None:
            rows.append(f"| `{name}` | no effect, but `{fate.harmful}` is **refused** | {fate.advice} |")
        else:
            rows.append(_honoured(name) if fate is None else f"| `{name}` | no effect | {fate.reason} |")
    return "\n".join(rows) + "\n"


def page(text: str) -> str:
    """Returns the page with its tables generated again."""
    makers = {
        "brokers": brokers,
        "groups": groups,
        "compaction": compaction,
        "controllers": controllers,
        "topics": topics,
        "throttles": throttles,
        "kafka_brokers": kafka_brokers,
        "kafka_topics": kafka_topics,
        "kafka_groups": kafka_groups,
        "group_settings": group_settings,
        "dynamic": dynamic,
    }
    return _PART.sub(lambda part: part[1] + makers[part[2]]() + part[3], text)


if __name__ == "__main__":
    for path in PAGES:
        path.write_text(page(path.read_text(encoding="utf-8")), encoding="utf-8")
