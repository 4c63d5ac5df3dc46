"""The error message for a configuration file with unknown keys.

For a mistyped key it suggests the most similar known one. For a key of Apache Kafka it says what to write instead, or
that there is no such setting: people bring their own `server.properties`. What can be translated has been
(`kafka_properties.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from difflib import get_close_matches
from typing import Final

_NO_SUCH: Final = "Klamm does not have this setting; remove it"
_OF_BROKERS: Final = "this is a setting of brokers; remove it from this file"
_OF_CONTROLLERS: Final = "this is a setting of controllers; remove it from this file"
_NO_CODE: Final = "Klamm runs no code that settings name; remove it"
_NO_STORE_PASSWORD: Final = "PEM files have no password of their own; remove it, and see ssl.key.password"
_OTHER_SECURITY: Final = {
    "principal.builder.class": "use ssl.principal.mapping.rules instead",
    "sasl.client.callback.handler.class": _NO_CODE,
    "sasl.login.callback.handler.class": _NO_CODE,
    "sasl.login.class": _NO_CODE,
    "sasl.server.callback.handler.class": _NO_CODE,
    "security.inter.broker.protocol": (
        "brokers do not talk to each other through a listener for Kafka clients; remove it, and see docs/operations.md "
        "for the way from node to node"
    ),
    "security.providers": _NO_CODE,
    "ssl.engine.factory.class": _NO_CODE,
    "ssl.keystore.password": _NO_STORE_PASSWORD,
    "ssl.protocol": "use ssl.enabled.protocols instead",
    "ssl.truststore.password": _NO_STORE_PASSWORD,
}
_NO_ZOOKEEPER: Final = "Klamm uses controllers instead of ZooKeeper; remove it"
_CLUSTER_DEFAULT: Final = "the cluster-wide default (klamm configs alter SETTING=VALUE)"
_IN_CONTROLLERS_FILES: Final = (
    f"this applies to the whole cluster; set it in the controllers' files, or as {_CLUSTER_DEFAULT}"
)
_OF_TOPICS: Final = f"set it on a topic, or as {_CLUSTER_DEFAULT}"
_CONTROLLERS_FOLDER: Final = "use metadata.log.dir for the directory of a controller"

_RESPONSES_OF_ROLE: Final = {
    "broker": {
        "default.replication.factor": _IN_CONTROLLERS_FILES,
        "num.partitions": _IN_CONTROLLERS_FILES,
    },
    "controller": {
        "advertised.listeners": "a controller is reached at its address in controller.quorum.voters; remove it",
        "log.dir": _CONTROLLERS_FOLDER,
        "log.dirs": _CONTROLLERS_FOLDER,
        "min.insync.replicas": _OF_TOPICS,
        "unclean.leader.election.enable": _OF_TOPICS,
    },
}

# By prefix. No key of the node itself has one of these prefixes.
_BEGINNINGS_OF_OTHER_ROLE: Final = {
    "broker": (
        "auto.leader.rebalance.",
        "broker.crash.",
        "broker.session.",
        "clock.skew.",
        "controller.quorum.election.",
        "controller.quorum.heartbeat.",
        "controller.quorum.id",
        "controller.quorum.leader.",
        "leader.imbalance.",
        "metadata.",
        "unclean.recovery.",
    ),
    "controller": (
        "auto.create.",
        "broker.heartbeat.",
        "broker.rack",
        "broker.stall.",
        "compression.",
        "connection.",
        "connections.",
        "controlled.shutdown.",
        "fetch.",
        "group.",
        "log.",
        "max.",
        "message.",
        "num.workers",
        "offset",
        "queued.",
        "record.",
        "remote.",
        "replica.",
        "sasl.",
        "socket.request.",
        "ssl.",
        "transaction",
    ),
}
_BEGINNINGS_OF_KAFKA: Final = (
    "alter.log.dirs.",
    "controller.quota.",
    "delegation.token.",
    "metric",
    "password.encoder.",
    "quota.",
    "remote.",
    "replication.quota.",
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.oauthbearer.",
    "share.",
    "transaction",
)
_OF_KAFKA: Final = """
alter.config.policy.class.name client.quota.callback.class control.plane.listener.name controlled.shutdown.enable
controller.quorum.auto.join.enable create.topic.policy.class.name delete.topic.enable early.start.listeners
eligible.leader.replicas.enable
log.message.timestamp.difference.max.ms max.connections.per.ip.overrides
max.request.partition.size.limit
"""
"""Settings that change what a cluster allows or keeps. Those that only tune Kafka's insides are left out of the file
before (`kafka_properties.py`).
"""


def unknown_keys_message(unknown: Iterable[str], known: Collection[str], role: str) -> str:
    """One line for a single key, otherwise one line per answer. `role` is "broker", "controller", or "" for both."""
    by_response: dict[str, list[str]] = {}
    for name in unknown:
        by_response.setdefault(_response(name, role) or _guess(name, known, role), []).append(name)
    lines = [
        response if response.startswith("unknown key ") else f"{', '.join(names)}: {response}"
        for response, names in by_response.items()
    ]
    if len(lines) == 1:
        return lines[0]
    count = sum(map(len, by_response.values()))
    return "\n  ".join((f"{count} keys are not settings of a {role or 'node'}:", *lines))


def belongs_to_other_role(name: str, role: str) -> bool:
    """True if a node that is only a broker, or only a controller, has no use for this setting."""
    only_cluster_wide = role == "broker" and _RESPONSES_OF_ROLE[role].get(name) == _IN_CONTROLLERS_FILES
    return only_cluster_wide or name.startswith(_BEGINNINGS_OF_OTHER_ROLE[role])


def _response(name: str, role: str) -> str | None:
    """What to write instead of a key of Kafka or of the other role; None if it is neither."""
    of_role = _RESPONSES_OF_ROLE.get(role, {}).get(name)
    if of_role is not None:
        return of_role
    if name.startswith("listener.name."):
        return "for controllers and other nodes, use listener.name.nodes.ssl.* (docs/security.md)"
    if name.startswith("zookeeper."):
        return _NO_ZOOKEEPER
    if name in _OTHER_SECURITY:
        return _OTHER_SECURITY[name]
    if name in _OF_KAFKA.split():
        return _NO_SUCH
    if name.startswith(_BEGINNINGS_OF_OTHER_ROLE.get(role, ())):
        return _OF_CONTROLLERS if role == "broker" else _OF_BROKERS
    return _NO_SUCH if name.startswith(_BEGINNINGS_OF_KAFKA) else None


def _guess(name: str, known: Collection[str], role: str) -> str:
    close = get_close_matches(name, [*known, *_RESPONSES_OF_ROLE.get(role, ())], n=1, cutoff=0.6)
    nearest = f"did you mean {close[0]!r}?" if close else f"the known keys are: {', '.join(sorted(known))}"
    return f"unknown key {name!r}; {nearest}"
