"""Describes settings from the metadata image: each with its value, the source of that value, and its documentation.
Pure.

A setting has several sources: the topic or group, this broker's dynamic settings, the cluster-wide ones, the broker's
file, and the default. The first of them that has a value wins, and all are listed as synonyms (KIP-226). For the
settings that delete data, the value of another broker comes before this broker's if it keeps more.
"""

import sys
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Final

from ...cluster.config_key import ConfigKey
from ...cluster.deleting_settings import DELETING_SETTINGS, safest
from ...cluster.dynamic_keys import is_dynamic, scope_error, split_key
from ...cluster.group_settings import (
    AUTHOR_KEYS,
    DESCRIBE_KAFKA_DEFAULTS,
    GROUP_CONFIG_KEYS,
    INTERNAL_GROUP_KEYS,
    KAFKA_SHARE_DEFAULTS,
    BrokerValues,
    GroupSettings,
    has_author,
)
from ...cluster.image import MetadataImage, TopicImage
from ...cluster.records import (
    CONFIG_RESOURCE_BROKER,
    CONFIG_RESOURCE_BROKER_LOGGER,
    CONFIG_RESOURCE_CLIENT_METRICS,
    CONFIG_RESOURCE_GROUP,
    CONFIG_RESOURCE_TOPIC,
)
from ...cluster.remote_log import SYSTEM_ENABLE
from ...cluster.security.tool_state import ADMINISTRATOR_SETTINGS
from ...cluster.topic_config import (
    CLUSTER_CONFIG_KEYS,
    CLUSTER_ONLY_KEYS,
    THROTTLE_RATES,
    TOPIC_CONFIG_KEYS,
    TopicConfig,
    default_replication_factor,
)
from ...cluster.topic_names import topic_name_error
from ...cluster.topic_tuning import WITHOUT_EFFECT
from ...node.process.memory_scale import MEMORY_SCALE
from ...node.settings.kafka_names import PROTOCOL_MAP
from ...node.settings.node_config import Address, ConfigDefinition, ConfigValues
from ...node.settings.secret_settings import is_secret
from ...node.settings.unsupported import Ignored, unsupported_for_groups
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId
from .derived_settings import controller_configs, derived_configs, protocol_map
from .described_config import ConfigSource, ConfigSynonym, DescribedConfig, DescribedResource, described_by

type Description[Entry] = tuple[ErrorCode, str, tuple[Entry, ...]]
"""An error, its message, and the settings of a resource."""

RESOURCE_TYPES: Final = (
    CONFIG_RESOURCE_GROUP,
    CONFIG_RESOURCE_CLIENT_METRICS,
    CONFIG_RESOURCE_BROKER_LOGGER,
    CONFIG_RESOURCE_BROKER,
    CONFIG_RESOURCE_TOPIC,
)
"""In the order in which Kafka lists resources."""

_ADVERTISED_LISTENERS: Final = "advertised.listeners"
_TRANSACTIONS_REPLICATION_FACTOR: Final = "transaction.state.log.replication.factor"
_TRANSACTIONS_MIN_ISR: Final = "transaction.state.log.min.isr"
_STATE_REPLICATION_FACTORS: Final = ("offsets.topic.replication.factor", _TRANSACTIONS_REPLICATION_FACTOR)
_SCALED_WITH_MEMORY: Final = ("log.cleaner.dedupe.buffer.size", "queued.max.request.bytes")
_CERTIFICATES: Final = ("ssl.keystore.certificate.chain", "ssl.truststore.certificates")
"""They are no secrets, but Kafka hides them."""
_GROUP_KEYS_BY_SYNONYM: Final = {key.broker_synonym: name for name, key in GROUP_CONFIG_KEYS.items()}
_OWN_SOURCES: Final[Mapping[int, ConfigSource]] = {
    CONFIG_RESOURCE_TOPIC: ConfigSource.TOPIC,
    CONFIG_RESOURCE_BROKER: ConfigSource.BROKER,
    CONFIG_RESOURCE_BROKER_LOGGER: ConfigSource.LOGGER,
    CONFIG_RESOURCE_GROUP: ConfigSource.GROUP,
}
"""The source of the values that are set on a resource itself."""
_INT_MAX: Final = 2**31 - 1


@dataclass(frozen=True)
class ConfigDescriber:
    """Describes settings. Besides the metadata image it knows the broker's configuration file and all keys for it."""

    broker_id: BrokerId
    definition: ConfigDefinition
    properties: Mapping[str, str]  # as written in the file
    log_levels: Callable[[], Mapping[str, str]] = dict  # by logger
    rejected: Callable[[], Collection[str]] = frozenset  # the dynamic settings that this broker cannot use
    written: Mapping[str, str] = field(default_factory=dict)  # see `Translation.written`
    session_timeout_ms: Callable[[], int] = int  # as the controllers have told it; 0 until then

    def describe(
        self,
        image: MetadataImage,
        resource_type: int,
        name: str,
        keys: Collection[str] | None = None,
        only_own: bool = False,
    ) -> DescribedResource:
        """Returns the settings of a resource, limited to `keys` if there are any.

        A broker with the name "" stands for the whole cluster. `only_own` leaves out what is not set on the resource.
        """
        if resource_type == CONFIG_RESOURCE_TOPIC:
            topic = image.topics.get(name)
            if topic is None:
                problem = topic_name_error(name)
                if problem is not None:
                    return DescribedResource(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
                return DescribedResource(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"no topic {name!r}")
            configs = self.of_topic(image, image.topic_overrides(name), _replication_factor(topic))
        elif problem := self._name_error(resource_type, name):
            return DescribedResource(ErrorCode.INVALID_REQUEST, problem)
        elif resource_type == CONFIG_RESOURCE_BROKER:
            has_own = bool(image.broker_overrides(self.broker_id) if name else image.cluster_config())
            configs = self._broker_configs(image, name) if has_own or not only_own else ()  # there are hundreds
        elif resource_type == CONFIG_RESOURCE_GROUP:
            configs = self._group_configs(image, name)
            if keys:  # tools that write back all that they have read must not get the authors
                configs = [*configs, *_authors(image.group_overrides(name))]
        elif resource_type == CONFIG_RESOURCE_BROKER_LOGGER:
            configs = _logger_configs(self.log_levels())
        else:
            configs = ()  # Klamm has no subscriptions to client metrics
        if only_own:
            is_cluster = resource_type == CONFIG_RESOURCE_BROKER and not name
            own_source = ConfigSource.CLUSTER if is_cluster else _OWN_SOURCES.get(resource_type)
            configs = [config for config in configs if config.source is own_source]
        return DescribedResource(configs=[config for config in configs if not keys or config.name in keys])

    def names(self, image: MetadataImage, resource_type: int, brokers: Iterable[BrokerId]) -> list[str]:
        """Returns the resources of one of `RESOURCE_TYPES` (KIP-1142). Groups count if they have a setting."""
        if resource_type in (CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_BROKER_LOGGER):
            return [str(broker_id) for broker_id in brokers]
        return sorted(image.topics if resource_type == CONFIG_RESOURCE_TOPIC else image.configured(resource_type))

    def logger_name_error(self, name: str) -> str | None:
        """Returns a message for the user unless this is the resource with this broker's log levels."""
        if name == str(self.broker_id):
            return None
        return f"Each broker has its own log levels: expected broker id {self.broker_id}, but received {name[:40]!r}"

    def _name_error(self, resource_type: int, name: str) -> str | None:
        if resource_type not in RESOURCE_TYPES:
            return f"There are no resources of type {resource_type}"
        if resource_type == CONFIG_RESOURCE_BROKER_LOGGER:
            return self.logger_name_error(name)
        if resource_type != CONFIG_RESOURCE_BROKER:
            return None if name else "The name of a group or a subscription must not be empty"
        if not name:
            return None
        if not (name.isascii() and name.isdecimal()):
            return f"Broker id must be an integer, but it is: {name[:40]}"
        if int(name) != self.broker_id:
            return f"Unexpected broker id, expected {self.broker_id} or empty string, but received {name[:40]}"
        return None

    # --- topics ----------------------------------------------------------------------------------------------

    def of_topic(
        self, image: MetadataImage, overrides: Mapping[str, str], replication_factor: int
    ) -> Iterable[DescribedConfig]:
        """Returns the settings of a topic with these overrides. The topic need not be in the image."""
        for key in TOPIC_CONFIG_KEYS.values():
            default = key.default
            if default is None:
                default = _default_min_insync_replicas(replication_factor)
            elif key.name == "max.compaction.lag.ms":
                default = self._default_max_compaction_lag(image, overrides)
            if key.broker_synonym:
                synonyms = self._broker_synonyms(
                    image, str(self.broker_id), CLUSTER_CONFIG_KEYS[key.broker_synonym], default
                )
            else:
                synonyms = [ConfigSynonym(key.name, default, ConfigSource.DEFAULT)]
            read_only = key.name in ADMINISTRATOR_SETTINGS  # so that MirrorMaker does not give them to another topic
            # AlterConfigs never removes these, so an empty one that a tool has written back would show as drift.
            is_unset = read_only and not overrides.get(key.name)
            if key.name in overrides and not is_unset:
                synonyms.insert(0, ConfigSynonym(key.name, key.normalized(overrides[key.name]), ConfigSource.TOPIC))
            is_ignored = key.name in WITHOUT_EFFECT
            yield described_by(
                key.name, synonyms, key.type, key.documentation, read_only=read_only, is_ignored=is_ignored
            )

    def _default_max_compaction_lag(self, image: MetadataImage, overrides: Mapping[str, str]) -> str:
        """Returns the lag that applies to a topic unless it is set, which depends on the topic's minimum."""
        key = TOPIC_CONFIG_KEYS["min.compaction.lag.ms"]
        of_brokers = CLUSTER_CONFIG_KEYS[key.broker_synonym]
        inherited = self._broker_synonyms(image, str(self.broker_id), of_brokers, key.default)[0].value
        minimum = overrides.get(key.name) or inherited or ""
        return str(TopicConfig.resolve({key.name: minimum}).max_compaction_lag_ms)

    def _broker_synonyms(
        self, image: MetadataImage, broker_name: str, key: ConfigKey, default: str | None
    ) -> list[ConfigSynonym]:
        own = image.broker_overrides(self.broker_id) if broker_name else {}
        static = image.file_settings() if key.name in CLUSTER_ONLY_KEYS else self.properties
        sources = (
            (own.get(key.name), ConfigSource.BROKER),
            (image.cluster_config().get(key.name), ConfigSource.CLUSTER),
            (static.get(key.name) if broker_name else None, ConfigSource.STATIC),
            (default, ConfigSource.DEFAULT),
        )
        synonyms = [
            ConfigSynonym(key.name, key.normalized(value), source) for value, source in sources if value is not None
        ]
        if broker_name and synonyms:
            return [*_held_back(image, key.name, synonyms[0].value), *synonyms]
        return synonyms

    # --- brokers ---------------------------------------------------------------------------------------------

    def _broker_configs(self, image: MetadataImage, name: str) -> Iterable[DescribedConfig]:
        configs = list(self._declared_configs(image, name))
        if name:
            values = {config.name: config.value for config in configs}
            derived = derived_configs(values, self.written)
            # An earlier version may have stored two of them. Then they are described as such, to be deleted.
            configs += (_without_secret(config) for config in derived if config.name not in values)
            configs += controller_configs(image, self.session_timeout_ms(), self.written)
        return configs

    def _declared_configs(self, image: MetadataImage, name: str) -> Iterable[DescribedConfig]:
        for key in CLUSTER_CONFIG_KEYS.values():
            synonyms = self._broker_synonyms(image, name, key, _cluster_default(image, key))
            if key.name in THROTTLE_RATES and synonyms[0].source is ConfigSource.DEFAULT:
                continue  # as in Kafka: tools wait for a deleted throttle to disappear
            is_ignored = key.name in WITHOUT_EFFECT
            yield described_by(key.name, synonyms, key.type, key.documentation, read_only=False, is_ignored=is_ignored)
        dynamic = image.broker_config(self.broker_id) if name else image.cluster_config()
        more = sorted(key_name for key_name in {*dynamic, *(self.properties if name else ())} if is_dynamic(key_name))
        for key_name in dict.fromkeys((*self.definition.keys, *more)):
            is_of_cluster = is_dynamic(key_name) and scope_error(key_name, of_cluster=True) is None
            if key_name not in CLUSTER_CONFIG_KEYS and (name or is_of_cluster):
                yield _without_secret(self._node_config(image, name, key_name))

    def _node_config(self, image: MetadataImage, broker_name: str, name: str) -> DescribedConfig:
        """Describes a setting that a broker's file may have.

        With a listener in its name, the general one is a synonym.
        """
        general = split_key(name)[1]
        key = self.definition.keys.get(general)
        synonyms = self._node_synonyms(image, broker_name, name)
        if key is None:
            return described_by(
                name, synonyms, "string", "It has no effect in Klamm.", read_only=False, is_ignored=True
            )
        if general != name:
            synonyms += self._node_synonyms(image, broker_name, general)
        value, type_name = self._static_values[general]
        if is_dynamic(name):
            synonyms.append(ConfigSynonym(general, _text(key.default), ConfigSource.DEFAULT))
            value = synonyms[0].value
        elif name == _ADVERTISED_LISTENERS:
            value = self._advertised(image)
        elif name == PROTOCOL_MAP:
            listeners = self._static_values["listeners"][0] or ""
            value = protocol_map(listeners, self.written.get(name, ""), value or "")
        elif name == SYSTEM_ENABLE:  # a bucket's URL turns it on
            value = image.file_settings().get(name, value)
        elif value is None and (number := self._state_topic_default(image, name)) is not None:
            value = number
            type_name = "int"
        if value is None and name in _GROUP_KEYS_BY_SYNONYM:  # the interval between the assignments of small groups
            value = GroupSettings.resolve({}, self.group_defaults(image)).text(_GROUP_KEYS_BY_SYNONYM[name])
            type_name = "int"
        if name in _SCALED_WITH_MEMORY and value is not None and value == str(key.default):
            value = str(MEMORY_SCALE.of(int(value)))
        synonyms = synonyms or [ConfigSynonym(name, value, ConfigSource.DEFAULT)]
        if broker_name and (held_back := _held_back(image, name, value)):
            synonyms = [*held_back, *synonyms]
            value = held_back[0].value
        described = described_by(name, synonyms, type_name, key.documentation, read_only=not is_dynamic(name))
        return replace(described, value=value)

    def _node_synonyms(self, image: MetadataImage, broker_name: str, name: str) -> list[ConfigSynonym]:
        """Returns the values that somebody has given.

        A dynamic one that this broker cannot use is not among its own.
        """
        is_used = not broker_name or name not in self.rejected()
        own = image.broker_overrides(self.broker_id).get(name) if broker_name and is_used else None
        static = self.properties.get(name) if broker_name else None
        if static is not None and name in self._static_values:
            static = self._static_values[name][0] or static
        sources = (
            (own, ConfigSource.BROKER),
            (image.cluster_config().get(name) if is_used else None, ConfigSource.CLUSTER),
            (static, ConfigSource.STATIC),
        )
        return [ConfigSynonym(name, value.strip(), source) for value, source in sources if value is not None]

    def _state_topic_default(self, image: MetadataImage, name: str) -> str | None:
        """Returns the default of a coordinator topic's setting that depends on the cluster; None for other settings."""
        replication_factor = str(default_replication_factor(image.node_count))
        if name in _STATE_REPLICATION_FACTORS:
            return replication_factor
        if name != _TRANSACTIONS_MIN_ISR:
            return None
        default = _default_min_insync_replicas(
            int(self.properties.get(_TRANSACTIONS_REPLICATION_FACTOR, replication_factor))
        )
        key = CLUSTER_CONFIG_KEYS["min.insync.replicas"]
        return self._broker_synonyms(image, str(self.broker_id), key, default)[0].value

    # --- groups ----------------------------------------------------------------------------------------------

    def group_defaults(self, image: MetadataImage) -> BrokerValues:
        """Returns this broker's defaults and limits for groups."""
        values = dict(self._static_group_values)
        for name, text in image.broker_config(self.broker_id).items():
            if name in values and name not in self.rejected():
                with suppress(ValueError):
                    values[name] = self.definition.keys[name].parse(text.strip())
        return values

    def _group_configs(self, image: MetadataImage, group_id: str) -> Iterable[DescribedConfig]:
        """Describes the settings of a group, which need not exist.

        Each value is the one in force, which a limit may have changed.
        """
        overrides = image.group_overrides(group_id)
        broker_values = self.group_defaults(image)
        settings = GroupSettings.resolve(overrides, broker_values)
        kafka_defaults = KAFKA_SHARE_DEFAULTS if broker_values.get(DESCRIBE_KAFKA_DEFAULTS) else {}
        for name, key in GROUP_CONFIG_KEYS.items():
            if name in INTERNAL_GROUP_KEYS and name not in overrides:
                continue
            own = (
                [ConfigSynonym(name, key.normalized(overrides[name]), ConfigSource.GROUP)] if name in overrides else []
            )
            of_broker = []
            if key.broker_synonym in self.definition.keys:
                of_broker = self._node_synonyms(image, str(self.broker_id), key.broker_synonym)
            default = ConfigSynonym(key.broker_synonym or name, key.default, ConfigSource.DEFAULT)
            if of_broker and of_broker[0].value == kafka_defaults.get(name):
                default = ConfigSynonym(name, of_broker[0].value, ConfigSource.DEFAULT)
                of_broker = []
            described = described_by(name, [*own, *of_broker, default], key.type, key.documentation, read_only=False)
            is_ignored = isinstance(unsupported_for_groups(name), Ignored)
            yield replace(described, value=settings.text(name), is_ignored=is_ignored)

    @cached_property
    def _static_group_values(self) -> BrokerValues:
        values = self.definition.resolve(self.properties)
        keys = self.definition.keys
        return {name: values[key] for name, key in keys.items() if name.startswith(("group.", "errors."))}

    @cached_property
    def _static_values(self) -> Mapping[str, tuple[str | None, str]]:
        """The value as text, and its type, for each key that the broker's file may have."""
        values: ConfigValues = self.definition.resolve(self.properties)
        return {
            key.name: (
                (None, "password")
                if key.is_sensitive
                else (self._normalized(key.name, values[key]), _type_of(values[key]))
            )
            for key in self.definition.keys.values()
        }

    def _normalized(self, name: str, value: Any) -> str | None:
        """Returns a value as it is understood. Lists of addresses stay as they are written in the file."""
        return _text(value) if isinstance(value, bool | int | float) else self.properties.get(name, _text(value))

    def _advertised(self, image: MetadataImage) -> str:
        """Returns the endpoints that this broker has registered, with the real ports even if the file says 0 or
        nothing.
        """
        broker = image.brokers.get(self.broker_id)
        endpoints = {} if broker is None else broker.endpoints
        return ",".join(f"{name}://{endpoint}" for name, endpoint in sorted(endpoints.items()))


class ConfigDescriptions[Entry]:
    """Describes the resources of one request, all from the same image. Topics with equal settings are described once.

    `convert` gives a setting the form that the protocol sends.
    """

    def __init__(
        self,
        describer: ConfigDescriber,
        image: MetadataImage,
        convert: Callable[[DescribedConfig], Entry],
        *,
        only_own: bool = False,
    ) -> None:
        self._describer = describer
        self._image = image
        self._convert = convert
        self._only_own = only_own
        self._of_topics: dict[Hashable, Description[Entry]] = {}

    def describe(self, resource_type: int, name: str, keys: frozenset[str]) -> Description[Entry]:
        """Like `ConfigDescriber.describe`, with converted settings."""
        topic = self._image.topics.get(name) if resource_type == CONFIG_RESOURCE_TOPIC else None
        if topic is None:
            return self._converted(resource_type, name, keys)
        likeness = _replication_factor(topic), frozenset(self._image.topic_overrides(name).items()), keys
        if likeness not in self._of_topics:
            self._of_topics[likeness] = self._converted(resource_type, name, keys)
        return self._of_topics[likeness]

    def _converted(self, resource_type: int, name: str, keys: frozenset[str]) -> Description[Entry]:
        described = self._describer.describe(self._image, resource_type, name, keys, self._only_own)
        return described.error, described.message, tuple(map(self._convert, described.configs))


def _replication_factor(topic: TopicImage) -> int:
    return topic.partitions[0].replication_factor if topic.partitions else 1


def _held_back(image: MetadataImage, name: str, own: str | None) -> list[ConfigSynonym]:
    """Returns the value in force, if the settings of other brokers keep more than this broker's own value.

    Its source is given as static, so that tools which write dynamic values back do not copy it.
    """
    if name not in DELETING_SETTINGS or own is None:
        return []
    in_force = safest(name, [image.deleting_settings().get(name, own)])
    is_own = in_force is None or in_force == safest(name, [own])
    return [] if is_own else [ConfigSynonym(name, in_force, ConfigSource.STATIC)]


def _without_secret(config: DescribedConfig) -> DescribedConfig:
    """Removes all values of a setting if one of them is secret."""
    values = [config.value, *(synonym.value for synonym in config.synonyms)]
    has_secret = any(is_secret(config.name, value or "") for value in values)
    if not has_secret and split_key(config.name)[1] not in _CERTIFICATES:
        return config
    synonyms = tuple(replace(synonym, value=None) for synonym in config.synonyms)
    return replace(config, value=None, synonyms=synonyms, is_sensitive=True)


def _authors(overrides: Mapping[str, str]) -> Iterable[DescribedConfig]:
    """Describes who has set a group's settings. The value is empty if no client has."""
    for name, key in AUTHOR_KEYS.items():
        if has_author(name, overrides.get(name)):
            documentation = f"The address and the user that have set {name}."
            yield DescribedConfig(
                key, overrides.get(key, ""), ConfigSource.GROUP, "string", documentation, read_only=True
            )


def _logger_configs(levels: Mapping[str, str]) -> Iterable[DescribedConfig]:
    return (DescribedConfig(name, level, ConfigSource.LOGGER, "string", "", False) for name, level in levels.items())


def _cluster_default(image: MetadataImage, key: ConfigKey) -> str | None:
    """Returns the default as text. It may depend on the number of brokers."""
    if key.default is not None:
        return key.default
    replication_factor = default_replication_factor(image.node_count)
    if key.name == "default.replication.factor":
        return str(replication_factor)
    return _default_min_insync_replicas(replication_factor)


def _default_min_insync_replicas(replication_factor: int) -> str:
    return str(TopicConfig.resolve().effective_min_insync_replicas(replication_factor))


def _text(value: Any) -> str | None:
    """Returns a typed value as it would be written in the file."""
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return str(min(value, sys.float_info.max))  # Java cannot read "inf"
    if isinstance(value, Mapping):
        return ",".join(f"{name}://{address}" for name, address in value.items())
    if isinstance(value, (tuple, list)) and not isinstance(value, Address):
        return ",".join(str(item) for item in value)
    return str(value)


def _type_of(value: Any) -> str:
    if isinstance(value, bool):
        return "boolean"
    if isinstance(value, int):
        return "int" if value <= _INT_MAX else "long"
    if isinstance(value, float):
        return "double"
    return "list" if isinstance(value, tuple) and not isinstance(value, Address) else "string"
