"""Applies the settings of a broker that change while it runs (KIP-226; cluster/dynamic_keys.py).

They are read like further lines of its file, so they get the same checks. The parts of the broker take them in two
steps: all prepare, which may fail and changes nothing, and then all commit. Defaults for topics and throttles do not
pass through here: partitions take them from the metadata.

A stored setting may be unusable on this broker, for example if the file of a key store is gone. Then the broker goes
on without it, and reports a fault.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, Protocol

from ...cluster.deleting_settings import PRODUCER_ID_EXPIRATION
from ...cluster.dynamic_keys import STORE_KEYS, is_dynamic, is_of_security, split_key
from ...cluster.image import MetadataImage
from ...cluster.records import CLUSTER_RESOURCE_NAME, CONFIG_RESOURCE_BROKER
from ...cluster.topic_config import CLUSTER_CONFIG_KEYS
from ...node.problems import Problems
from ...proto.errors import KafkaConfigurationError
from ...proto.problems_pb2 import ProblemKind
from ...transport.tls.certificates import look_at_all
from .config import BROKER_DEFINITION, BrokerConfig
from .published_settings import published_settings

logger = logging.getLogger(__name__)

_PER_IP: Final = "max.connections.per.ip"
_SECURITY_PARTS: Final = ("sasl.", "ssl.key", "ssl.")
"""Logins, key stores, and the rest of TLS. Each is applied as a whole, and alone: a key store that is gone must not
bring back a user who was removed. Listeners are not told apart, because their settings override the general ones."""


class Prepare(Protocol):
    """Makes the parts of a broker ready for new settings, in a thread. Returns what commits them, on the event loop.

    With `reads_stores`, it reads key stores even if their settings are the same.

    :raises KafkaConfigurationError: a part cannot use them
    """

    def __call__(self, config: BrokerConfig, *, reads_stores: bool) -> Callable[[], None]: ...


class DynamicConfig:
    """One per broker. Lives on its event loop."""

    def __init__(self, config: BrokerConfig, prepare: Prepare, problems: Problems) -> None:
        """Starts with `config`, the settings in the broker's file."""
        self._static = config
        self._prepare = prepare
        self._problems = problems
        self._stored: list[Mapping[str, str] | None] = [None] * 3
        self._producer_id_expiration: str | None = None
        self._applied: dict[str, str] = {}
        self._ignored: dict[str, str] = {}
        self.rejected: frozenset[str] = frozenset()
        """The names of the stored settings that are not in force."""
        self.published: Mapping[str, str] = published_settings(config, config.client_listeners)
        """What the other nodes must know about the settings in force."""

    async def check(self, settings: Mapping[str, str]) -> None:
        """Checks dynamic settings without applying them.

        :raises KafkaConfigurationError: the broker could not run with these dynamic settings
        """
        await self._prepared(self._honoured(settings), reads_stores=any(map(is_of_security, settings)))

    async def on_metadata(self, image: MetadataImage) -> None:
        """Applies what has changed."""
        node_id = self._static.node_id
        names = (CLUSTER_RESOURCE_NAME, str(image.node_of(node_id)), str(node_id))
        stored = [image.configs.get((CONFIG_RESOURCE_BROKER, name)) for name in names]
        expiration = image.deleting_settings().get(PRODUCER_ID_EXPIRATION)
        # Not by value: a key store that is set to the same file again must be read again.
        is_same = all(new is old for new, old in zip(stored, self._stored, strict=True))
        if is_same and expiration == self._producer_id_expiration:
            return
        self._stored = stored
        self._producer_id_expiration = expiration
        settings = {
            name: value
            for name, value in image.broker_config(node_id).items()
            if is_dynamic(name) and name not in CLUSTER_CONFIG_KEYS
        }
        own_expiration = settings.get(PRODUCER_ID_EXPIRATION, str(self._static.producer_id_expiration_ms))
        if expiration is not None and expiration != own_expiration:  # another broker remembers producers for longer
            settings[PRODUCER_ID_EXPIRATION] = expiration
        wanted = self._honoured(settings)
        self._log_ignored({name: value for name, value in settings.items() if name not in wanted})
        errors = await self._apply_what_works(wanted)
        self._report(wanted, errors)
        if any(split_key(name)[1] in STORE_KEYS for name in self._applied):
            await asyncio.to_thread(look_at_all)

    def _honoured(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Returns the settings without the keys that Klamm ignores, and without the limits for listeners that only
        other brokers have.
        """
        return {
            name: value
            for name, value in settings.items()
            if split_key(name)[1] in BROKER_DEFINITION.keys
            and (is_of_security(name) or split_key(name)[0] in (None, *self._static.listeners))
        }

    def _log_ignored(self, ignored: dict[str, str]) -> None:
        new = sorted(name for name, value in ignored.items() if self._ignored.get(name) != value)
        if new:
            logger.warning("these dynamic settings have no effect on this broker: %s", ", ".join(new))
        self._ignored = ignored

    async def _apply_what_works(self, wanted: dict[str, str]) -> list[str]:
        """Returns the errors. Settings of security that depend on each other stay as they were if one fails."""
        if await self._apply(wanted) is None:
            return []
        errors = []
        security = {name: value for name, value in wanted.items() if is_of_security(name)}
        settings = {name: value for name, value in self._applied.items() if name in wanted or is_of_security(name)}
        # Backwards, because max.connections.per.ip may need its overrides.
        for name in sorted(wanted.keys() - security.keys(), reverse=True):
            errors.append(await self._apply(tried := settings | {name: wanted[name]}))
            settings = settings if errors[-1] else tried
        errors.append(await self._apply(settings))
        for part in _SECURITY_PARTS:
            others = {name: value for name, value in self._applied.items() if _security_part(name) != part}
            own = {name: value for name, value in security.items() if _security_part(name) == part}
            errors.append(await self._apply(others | own))
        return list(dict.fromkeys(filter(None, errors)))

    async def _apply(self, settings: dict[str, str]) -> str | None:
        """Returns the error if nothing was changed because of one."""
        if settings == self._applied:
            return None
        try:
            config, commit = await self._prepared(settings, reads_stores=False)
        except (KafkaConfigurationError, OSError) as error:
            return str(error)
        commit()
        self._report_openings(config)
        self.published = published_settings(self._static, config.client_listeners)
        logger.info("settings_applied names=%s", ",".join(_differing(settings, self._applied)))
        self._applied = settings
        return None

    async def _prepared(
        self, settings: Mapping[str, str], *, reads_stores: bool
    ) -> tuple[BrokerConfig, Callable[[], None]]:
        config = await asyncio.to_thread(with_settings, self._static, settings)
        return config, await asyncio.to_thread(self._prepare, config, reads_stores=reads_stores)

    def _report_openings(self, config: BrokerConfig) -> None:
        """Updates the note about listeners that need no login.

        A listener may have begun or ceased to ask for certificates.
        """
        note = config.openings.get(ProblemKind.OPEN_TO_CLIENTS)
        if note is None:
            self._problems.clear(ProblemKind.OPEN_TO_CLIENTS)
        elif self._static.worker_of is None:
            self._problems.report(ProblemKind.OPEN_TO_CLIENTS, note)

    def _report(self, wanted: Mapping[str, str], errors: list[str]) -> None:
        self.rejected = frozenset(_differing(wanted, self._applied))
        if not self.rejected:
            self._problems.clear(ProblemKind.SETTINGS_REJECTED)
            return
        names = ", ".join(sorted(self.rejected))
        logger.error("settings_rejected names=%s errors=%s", names, "; ".join(errors))
        message = (
            f"It cannot use the new values of {names}, and goes on with earlier ones or those of its file. Its log "
            "says why. Set or delete them with: klamm configs alter"
        )
        self._problems.report(ProblemKind.SETTINGS_REJECTED, message)


def with_settings(static: BrokerConfig, settings: Mapping[str, str]) -> BrokerConfig:
    """Returns the settings of a file, with dynamic ones in place of its lines.

    :raises KafkaConfigurationError: they are not valid, would have no effect, or would lock out all clients
    """
    if not settings:
        return static
    for name, value in settings.items():
        _check_effect(static, name, value)
    config = BrokerConfig.from_properties({**static.properties, **{k: v.strip() for k, v in settings.items()}})
    kafka = config.kafka
    if _PER_IP in settings and kafka is not None and not (kafka.connections_per_ip_max or kafka.per_ip_overrides):
        raise KafkaConfigurationError(f"{_PER_IP}=0 would lock out all clients; set {_PER_IP}.overrides, too")
    if closed := _closed(config) - _closed(static):
        raise KafkaConfigurationError(f"with these settings, {min(closed)}")
    for new, old in zip(config.grpc_listeners, static.grpc_listeners, strict=True):
        if new.security.without_stores() != old.security.without_stores():
            raise KafkaConfigurationError(
                f"of the listener {new.name}, only the key store and the trust store can change without a restart; to "
                "change another listener alone, write listener.name.<name>. before the setting"
            )
    return config


def _closed(config: BrokerConfig) -> set[str]:
    return {line for listener in (config.kafka.listeners if config.kafka else ()) for line in listener.security.closed}


def _check_effect(static: BrokerConfig, name: str, value: str) -> None:
    listener, general = split_key(name)
    if not is_of_security(name):
        return
    securities = {listener.name: listener.security for listener in static.client_listeners}
    kind = "TLS" if general.startswith("ssl.") else "SASL"
    users = {
        listener_name
        for listener_name, security in securities.items()
        if (security.tls if kind == "TLS" else security.sasl)
    }
    if not users or listener not in (None, *users):
        names = ", ".join(sorted(users)) or "none"
        raise KafkaConfigurationError(f"{name} would have no effect; the listeners for clients with {kind}: {names}")
    # Reading a device or a pipe might never end.
    if general.endswith(".location") and not _is_file(value.strip()):
        raise KafkaConfigurationError(f"{name} must be the path of a file on this broker's machine")


def _security_part(name: str) -> str | None:
    return next((part for part in _SECURITY_PARTS if split_key(name)[1].startswith(part)), None)


def _is_file(path: str) -> bool:
    try:
        return Path(path).is_file()
    except OSError:
        return False


def _differing(settings: Mapping[str, str], other: Mapping[str, str]) -> list[str]:
    return sorted(name for name in {*settings, *other} if settings.get(name) != other.get(name))
