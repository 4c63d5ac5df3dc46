"""Says what a broker publishes about its settings (membership/file_settings.py)."""

import ssl
from collections.abc import Sequence
from typing import Final

from ...cluster.config_key import text_of
from ...cluster.deleting_settings import (
    BACKUP_RETENTION,
    DELETING_TOPIC_DEFAULTS,
    OFFSETS_RETENTION,
    PRODUCER_ID_EXPIRATION,
    TRANSACTIONAL_ID_EXPIRATION,
    safest_of_files,
)
from ...cluster.topic_config import CLUSTER_CONFIG_KEYS
from ...node.settings.compared import (
    ACCESS,
    DATA,
    DEFAULT_ATTEMPTS,
    IDENTIFIES_NODES,
    REQUIRES_LOGINS,
    REQUIRES_TLS,
    authorization_entries,
    fingerprint,
)
from ...node.settings.setting import values_of
from ...transport.node_identity import NodeRole
from ..listener_warnings import requires_login
from ..listeners import LISTENER_PREFIX, ListenerConfig, ListenerSecurity
from ..log.upkeep.compaction.cleaner_config import LogCleanerConfig
from .config import BrokerConfig

_MINUTE_MS: Final = 60_000
_TIMESTAMP_TYPE: Final = "log.message.timestamp.type"


def published_settings(config: BrokerConfig, listeners: Sequence[ListenerConfig]) -> dict[str, str]:
    """Returns a broker's entries in the metadata. A worker has none, because it has the file of its broker.

    :param config: the settings in the broker's file
    :param listeners: its listeners for clients as they are now, with their dynamic settings
    """
    if config.worker_of is not None:
        return {}
    entries = {**config.cluster_wide, **_deleting(config), **_data_entries(config)}
    entries |= authorization_entries(config.authorization)
    if not (config.listen_for_nodes or config.listen).is_loopback:
        entries[IDENTIFIES_NODES] = text_of(config.network.impostors(NodeRole.BROKER) is None)
    # These two entries notice an open listener with a name that no other broker has.
    if reachable := [listener.security for listener in listeners if not listener.listen.is_loopback]:
        entries[REQUIRES_LOGINS] = text_of(all(map(requires_login, reachable)))
        entries[REQUIRES_TLS] = text_of(all(security.tls is not None for security in reachable))
    for listener in listeners:
        entries[f"{REQUIRES_LOGINS}:{listener.name}"] = text_of(requires_login(listener.security))
        entries[f"{REQUIRES_TLS}:{listener.name}"] = text_of(listener.security.tls is not None)
        for name, value in _access_settings(listener.security).items():
            entries[f"{ACCESS}{LISTENER_PREFIX}{listener.name.lower()}.{name}"] = fingerprint(value)
    return entries


def _topic_default(config: BrokerConfig, name: str) -> str:
    key = CLUSTER_CONFIG_KEYS[name]
    return key.normalized(config.topic_defaults.get(name, key.default or ""))


def _deleting(config: BrokerConfig) -> dict[str, str]:
    """Returns the values of all `DELETING_SETTINGS` in their usual spelling, even those that the file leaves out."""
    own = {
        **{name: _topic_default(config, name) for name in DELETING_TOPIC_DEFAULTS},
        OFFSETS_RETENTION: str(config.groups.offsets_retention_ms // _MINUTE_MS),
        TRANSACTIONAL_ID_EXPIRATION: str(config.transactions.transactional_id_expiration_ms),
        PRODUCER_ID_EXPIRATION: str(config.producer_id_expiration_ms),
        BACKUP_RETENTION: str(config.bucket.backup_retention_ms),
    }
    return safest_of_files([own])


def _data_entries(config: BrokerConfig) -> dict[str, str]:
    values = values_of(config)
    names = ["log.cleaner.enable", DEFAULT_ATTEMPTS.removeprefix(DATA), "group.share.max.delivery.count.limit"]
    # The previous release leaves its default out, so the status would report a difference during an upgrade.
    if config.log_cleaner.tombstone_hold_ms != LogCleanerConfig().tombstone_hold_ms:
        names.append("log.cleaner.tombstone.hold.ms")
    entries = {DATA + name: text_of(values[name]) for name in names}
    entries[DATA + _TIMESTAMP_TYPE] = _topic_default(config, _TIMESTAMP_TYPE)
    return entries


def _access_settings(security: ListenerSecurity) -> dict[str, object]:
    """Returns the settings that decide who gets in at a listener, and as which user. None of them is a secret."""
    settings: dict[str, object] = {}
    if (tls := security.tls) is not None:
        settings["ssl.client.auth"] = int(tls.client_auth)
        settings["ssl.enabled.protocols"] = sorted(map(int, tls.versions))
        settings["ssl.cipher.suites"] = (tls.ciphers.of_tls_1_2, sorted(tls.ciphers.of_tls_1_3))
        if tls.client_auth is not ssl.CERT_NONE:
            settings["ssl.principal.mapping.rules"] = security.principal_rules
    if (sasl := security.sasl) is not None:
        settings["sasl.enabled.mechanisms"] = sorted(sasl.mechanisms)
        settings["sasl.jaas.config"] = sorted(sasl.users)  # only the names: a fingerprint could betray a weak password
        settings["connections.max.reauth.ms"] = max(sasl.lifetimes_ms.values(), default=0)
        if sasl.oauth is not None:
            settings["sasl.oauthbearer.jwks.endpoint.url"] = sasl.oauth.key_set_url
            settings |= values_of(sasl.oauth.rules)
    return settings
