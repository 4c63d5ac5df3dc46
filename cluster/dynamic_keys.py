"""The keys of a broker's file that can also be set while it runs (KIP-226), apart from the defaults for topics. Pure.

The lists are those of Apache Kafka 4.4, so they also have keys that Klamm ignores or refuses. The controllers check the
name and the scope of a key. Its value is for the brokers to check (broker/settings/dynamic_config.py): that
can take their file, their listeners, or a key store on their disk.

Old journals are decided by these lists too. Removing a key or changing its scope must ask for the level (features.py).
"""

import re
from typing import Final

from .config_key import ConfigKey, ValueType, config_key

DYNAMIC_KEYS_MAX: Final = 500
"""The limit for one broker, or for the cluster. Listeners can have any name, so there are endless valid keys."""

_OF_ANY_SCOPE: Final = frozenset(
    """
    background.threads errors.deadletterqueue.auto.create.topics.enable errors.deadletterqueue.topic.name.prefix
    follower.fetch.last.tiered.offset.enable group.consumer.assignment.interval.ms
    group.consumer.assignor.offload.enable group.coordinator.cached.buffer.max.bytes group.share.assignment.interval.ms
    group.share.assignor.offload.enable group.streams.assignment.interval.ms group.streams.assignor.offload.enable
    log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size log.cleaner.io.buffer.load.factor log.cleaner.io.buffer.size
    log.cleaner.io.max.bytes.per.second log.cleaner.threads log.remote.copy.lag.bytes log.remote.copy.lag.ms
    max.connection.creation.rate max.connections max.connections.per.ip max.connections.per.ip.overrides
    max.decompressed.message.bytes metric.reporters num.io.threads num.network.threads
    num.recovery.threads.per.data.dir num.replica.fetchers producer.id.expiration.ms remote.fetch.max.wait.ms
    remote.list.offsets.request.timeout.ms remote.log.index.file.cache.total.size.bytes
    remote.log.manager.copier.thread.pool.size remote.log.manager.copy.max.bytes.per.second
    remote.log.manager.expiration.thread.pool.size remote.log.manager.fetch.max.bytes.per.second
    remote.log.manager.follower.thread.pool.size remote.log.reader.threads
    replica.alter.log.dirs.io.max.bytes.per.second share.coordinator.cached.buffer.max.bytes
    transaction.partition.verification.enable
    """.split()  # noqa: SIM905
)
_LIMITS_OF_LISTENERS: Final = frozenset({"max.connection.creation.rate", "max.connections", "num.network.threads"})
STORE_KEYS: Final = frozenset(
    """
    ssl.key.password ssl.keystore.certificate.chain ssl.keystore.key ssl.keystore.location ssl.keystore.password
    ssl.keystore.type ssl.truststore.certificates ssl.truststore.location ssl.truststore.password ssl.truststore.type
    """.split()  # noqa: SIM905
)
"""These can be set only for one listener."""
_OF_SECURITY: Final = STORE_KEYS | frozenset(
    """
    principal.builder.class sasl.enabled.mechanisms sasl.jaas.config sasl.kerberos.kinit.cmd
    sasl.kerberos.min.time.before.relogin sasl.kerberos.principal.to.local.rules sasl.kerberos.service.name
    sasl.kerberos.ticket.renew.jitter sasl.kerberos.ticket.renew.window.factor sasl.login.refresh.buffer.seconds
    sasl.login.refresh.min.period.seconds sasl.login.refresh.window.factor sasl.login.refresh.window.jitter
    sasl.mechanism.inter.broker.protocol ssl.cipher.suites ssl.client.auth ssl.enabled.protocols
    ssl.endpoint.identification.algorithm ssl.engine.factory.class ssl.keymanager.algorithm ssl.protocol ssl.provider
    ssl.secure.random.implementation ssl.trustmanager.algorithm
    """.split()  # noqa: SIM905
)
_OF_ONE_BROKER: Final = _OF_SECURITY | {"cordoned.log.dirs"}
_OF_A_LISTENER: Final = re.compile(
    r"listener\.name\.(?!nodes\.)([a-z0-9_-]{1,100})\.(?:[a-z0-9-]{1,20}\.(?=sasl\.jaas\.config$))?(.+)", re.ASCII
)
"""Not NODES: a node needs those certificates to get the metadata at all."""
_VALUE_LENGTH_MAX: Final = 100_000
"""A value may be a list of certificates."""


def split_key(name: str) -> tuple[str | None, str]:
    """Returns the listener that a key is for, in upper case, or None; and the key without the listener and the
    mechanism.
    """
    match = _OF_A_LISTENER.fullmatch(name)
    return (None, name) if match is None else (match[1].upper(), match[2])


def is_dynamic(name: str) -> bool:
    """Returns True if the key can be set while a broker runs."""
    listener, general = split_key(name)
    if listener is None:
        return name in _OF_ANY_SCOPE or name in _OF_ONE_BROKER
    return general in _LIMITS_OF_LISTENERS or general in _OF_SECURITY


def is_of_security(name: str) -> bool:
    """Returns True for the keys of TLS and SASL."""
    return split_key(name)[1] in _OF_SECURITY


def scope_error(name: str, *, of_cluster: bool) -> str | None:
    """Returns a message for the user if a dynamic key cannot be set for the cluster, or one broker; otherwise None."""
    if name in STORE_KEYS:
        return f"{name} can be changed only for one listener of one broker: write listener.name.<name>.{name}"
    if of_cluster and split_key(name)[1] in _OF_ONE_BROKER:
        return f"{name} cannot be set for the whole cluster: name a broker"
    return None


def dynamic_key(name: str) -> ConfigKey:
    """Returns a dynamic key as the controllers know it: it takes any text."""
    return config_key(name, ValueType("string", str, _VALUE_LENGTH_MAX), default=None, doc="")
