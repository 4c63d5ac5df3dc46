"""Sorts the settings of a local cluster by who needs them: brokers, controllers, or the running cluster. Pure.

The nodes check names and values. This module may not import their definitions, so a test compares its tables with them.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from ...base.bucket_url import BucketUrl

STANDS_IN_FOR_KAFKA: Final = "group.share.describe.kafka.defaults"
"""The test kit sets it to "false" for a cluster with Klamm's own defaults, whose registry then has them too."""
OF_CONTROLLERS: Final = frozenset(
    {
        "auto.leader.rebalance.enable",
        "broker.crash.grace.ms",
        "broker.session.timeout.ms",
        "clock.skew.max.ms",
        "controller.quorum.election.timeout.max.ms",
        "controller.quorum.election.timeout.min.ms",
        "controller.quorum.heartbeat.interval.ms",
        "controller.quorum.id",
        "controller.quorum.leader.fallback.timeout.ms",
        "controller.quorum.voters",
        "default.replication.factor",
        "leader.imbalance.check.interval.seconds",
        "metadata.log.dir",
        "metadata.snapshot.entries.max",
        "metadata.tail.records.max",
        "num.partitions",
        "unclean.recovery.grace.ms",
        "unclean.recovery.timeout.ms",
    }
)
OF_BOTH: Final = frozenset(
    {
        "allow.everyone.if.no.acl.found",
        "allow.unauthenticated.nodes",
        "authorizer.class.name",
        "config.strict.enable",
        "delete.topic.enable",
        "metrics.dialect",
        "metrics.per.partition.enable",
        "metrics.token.file",
        "remote.log.storage.system.enable",
        "socket.connection.setup.timeout.ms",
        "super.users",
    }
)
OF_EACH_NODE: Final = frozenset(
    {
        "controller.quorum.bootstrap.servers",
        "http.listener",
        "listener.name.nodes.ssl.key.password",
        "listener.name.nodes.ssl.keystore.location",
        "listener.name.nodes.ssl.truststore.location",
        "listeners",
        "node.id",
        "node.socket.dir",
    }
)
"""Both roles have these settings too, but each node needs its own value."""
OF_CLUSTER: Final = frozenset(
    {
        "follower.replication.throttled.rate",
        "leader.replication.throttled.rate",
        "min.insync.replicas",
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "unclean.leader.election.enable",
    }
)
"""These are set in the running cluster, as dynamic defaults."""
AUTHORIZER: Final = "authorizer.class.name"
NO_AUTHORIZER: Final = "none"
METRICS_TOKEN_FILE: Final = "metrics.token.file"
BUCKET_URL: Final = "remote.log.storage.url"
REHEARSAL_DIR: Final = "remote.log.storage.rehearsal.dir"
BUCKET_ENABLE: Final = "remote.log.storage.system.enable"
"""Without a URL, this gives a local cluster a bucket in its own folder."""


class SortedSettings(NamedTuple):
    """Settings as text, grouped by where they are applied."""

    brokers: dict[str, str]
    controllers: dict[str, str]
    cluster: dict[str, str]


def sort_settings(
    settings: Mapping[str, object] | None,
    broker_config: Mapping[str, object] | None = None,
    controller_config: Mapping[str, object] | None = None,
) -> SortedSettings:
    """Sends each setting to the roles that need it.

    A setting that both roles have goes to both if it is in `settings`. Otherwise it goes only to the role that it was
    given for, and takes precedence there. Unknown settings go to the brokers, which refuse them, unless they are in
    `controller_config`.

    :raises ValueError: `settings` has one that must differ from node to node, or a value cannot be written
    """
    sorted_settings = SortedSettings({}, {}, {})
    for name, value in as_texts(settings or {}).items():
        if name in OF_EACH_NODE:
            raise ValueError(f"{name} differs from node to node, and the cluster chooses it; leave it out")
        _add(sorted_settings, name, value)
        if name in OF_BOTH:
            sorted_settings.controllers[name] = value
    for name, value in as_texts(broker_config or {}).items():
        _add(sorted_settings, name, value)
    for name, value in as_texts(controller_config or {}).items():
        (sorted_settings.cluster if name in OF_CLUSTER else sorted_settings.controllers)[name] = value
    return sorted_settings


def with_bucket(settings: SortedSettings, bucket: bool | str) -> SortedSettings:
    """Adds the bucket at a URL or, for True, one in the cluster's folder.

    :raises ValueError: it is no URL, or has a password, which must not be written to the nodes' files
    """
    if isinstance(bucket, bool):
        return settings._replace(brokers={**settings.brokers, BUCKET_ENABLE: "true"}) if bucket else settings
    BucketUrl.parse(str(bucket))
    return settings._replace(brokers={**settings.brokers, BUCKET_URL: bucket})


def _add(sorted_settings: SortedSettings, name: str, value: str) -> None:
    place = (
        sorted_settings.cluster
        if name in OF_CLUSTER
        else sorted_settings.controllers
        if name in OF_CONTROLLERS
        else sorted_settings.brokers
    )
    place[_node_name(name)] = value


def _node_name(name: str) -> str:
    """Returns the name that nodes have for a setting. That of a topic becomes the default for all topics."""
    # Imported here, so that a command or a test without settings loads no code of the servers.
    from ...cluster.topic_config import TOPIC_CONFIG_KEYS

    key = TOPIC_CONFIG_KEYS.get(name)
    return key.broker_synonym if key is not None and key.broker_synonym else name


def as_texts(settings: Mapping[str, object]) -> dict[str, str]:
    """Writes values as Kafka does: True as "true", a list with commas.

    :raises ValueError: one cannot be written
    """
    if not isinstance(settings, Mapping):
        raise ValueError(f'settings must be a dict such as {{"retention.ms": 1000}}, not {settings!r}')
    return {name: _as_text(name, value) for name, value in settings.items()}


def _as_text(name: str, value: object) -> str:
    if value is None:
        raise ValueError(f"{name} has the value None; for its default, leave it out")
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list | tuple):
        return ",".join(_as_text(name, element) for element in value)
    return str(int(value)) if isinstance(value, float) and value.is_integer() else str(value)
