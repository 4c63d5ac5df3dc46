"""Checks a request to change settings before the broker passes it to the controllers.

The controllers know no broker's file, so the broker checks what depends on that: the limits for groups, their
dead-letter topics, and the values of its own keys. Log levels are not stored at all (KIP-412), so it changes them
itself. Everything that it has no objection to is for the controllers to decide (controller/decisions/configs.py).
"""

import re
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from ...cluster.dead_letter_topic import dead_letter_problem
from ...cluster.dynamic_keys import is_dynamic, is_of_security, scope_error, split_key
from ...cluster.group_settings import (
    DEAD_LETTER_AUTO_CREATE,
    DEAD_LETTER_PREFIX,
    DEAD_LETTER_TOPIC,
    GroupSettings,
    limit_error,
)
from ...cluster.image import MetadataImage
from ...cluster.records import (
    CLUSTER_RESOURCE_NAME,
    CONFIG_RESOURCE_BROKER,
    CONFIG_RESOURCE_BROKER_LOGGER,
    CONFIG_RESOURCE_GROUP,
    CONFIG_RESOURCE_TOPIC,
    config_record,
)
from ...cluster.topic_config import CLUSTER_CONFIG_KEYS, DEAD_LETTER_ENABLE
from ...node.process.log_levels import LEVELS, ROOT, log_levels, set_log_levels
from ...node.process.time_slice import TimeSlice
from ...node.security.audit_trail import log_change
from ...node.settings.kafka_names import KAFKA_BROKER_SETTINGS
from ...node.settings.unsupported import unsupported
from ...proto.command_pb2 import (
    ALTER_CONFIG_DELETE,
    ALTER_CONFIG_SET,
    AlterableConfig,
    AlterConfigsOutcome,
    AlterConfigsResource,
    Command,
    CommandResponse,
)
from ...proto.errors import ErrorCode, KafkaConfigurationError
from ...proto.identifiers import ENTRIES_PER_COMMAND_MAX
from .config_description import ConfigDescriber

_PLACEHOLDER: Final = re.compile(r"\$\{[^${}:]*:")


class _Outcome(NamedTuple):
    error: ErrorCode
    message: str = ""


@dataclass(frozen=True)
class ConfigChanges:
    """One per broker. The client's permissions must have been checked."""

    describer: ConfigDescriber
    check: Callable[[Mapping[str, str]], Awaitable[None]]
    """Raises KafkaConfigurationError if this broker could not run with these dynamic settings on top of its file."""
    on_log_levels: Callable[[Mapping[str, str | None]], None] = lambda levels: None

    async def submit(
        self, command: Command, image: MetadataImage, forward: Callable[[Command], Awaitable[CommandResponse]]
    ) -> CommandResponse:
        """Carries out or forwards a command `incremental_alter_configs`. `forward` sends one to the controllers."""
        resources = command.incremental_alter_configs.resources
        if len(resources) > ENTRIES_PER_COMMAND_MAX:
            return await forward(command)  # they refuse it
        if names_dead_letter_topic(command):
            image = _with_dead_letter_settings(command, image)
        times_named = Counter(map(_identity, resources))
        time_slice = TimeSlice()
        own: dict[tuple[int, str], _Outcome] = {}
        for resource in resources:  # the controllers also refuse what is named twice
            if times_named[_identity(resource)] == 1 and (outcome := await self._decide(command, resource, image)):
                own[_identity(resource)] = outcome
            await time_slice.pause()
        if not own:
            return await forward(command)
        rest = Command()
        rest.CopyFrom(command)
        del rest.incremental_alter_configs.resources[:]
        rest.incremental_alter_configs.resources.extend(
            resource for resource in resources if _identity(resource) not in own
        )
        response = await forward(rest) if rest.incremental_alter_configs.resources else CommandResponse()
        return response if response.error_code else _with_outcomes(response, command, own)

    async def _decide(self, command: Command, resource: AlterConfigsResource, image: MetadataImage) -> _Outcome | None:
        """Returns this broker's own outcome for a resource, or None if the controllers must decide."""
        kind = resource.resource_type
        if kind == CONFIG_RESOURCE_BROKER_LOGGER:
            return self._change_log_levels(command, resource)
        if kind in (CONFIG_RESOURCE_TOPIC, CONFIG_RESOURCE_GROUP) and not resource.resource_name:
            return _Outcome(ErrorCode.INVALID_REQUEST, "Name a topic or group. Their defaults are settings of brokers.")
        if kind == CONFIG_RESOURCE_BROKER:
            return await self._broker_error(resource, image)
        return self._group_error(resource, image) if kind == CONFIG_RESOURCE_GROUP else None

    def _group_error(self, resource: AlterConfigsResource, image: MetadataImage) -> _Outcome | None:
        altered = _altered(resource, image)
        defaults = self.describer.group_defaults(image)
        changed = {config.name for config in resource.configs}
        problem = limit_error(altered, changed, defaults)
        if problem is None and DEAD_LETTER_TOPIC in changed:
            problem = dead_letter_problem(GroupSettings.resolve(altered, defaults), image)
        return None if problem is None else _Outcome(ErrorCode.INVALID_CONFIG, problem)

    # --- brokers ---------------------------------------------------------------------------------------------

    async def _broker_error(self, resource: AlterConfigsResource, image: MetadataImage) -> _Outcome | None:
        """Checks a change of broker settings. As in Kafka, every refusal is INVALID_REQUEST."""
        named = [config for config in resource.configs if config.name not in CLUSTER_CONFIG_KEYS]
        given = [config for config in named if config.operation != ALTER_CONFIG_DELETE]
        if static := sorted({config.name for config in given if self._is_static(config.name)}):
            names = ", ".join(name[:80] for name in static[:10])
            message = f"Cannot update these configs dynamically: {names}; a broker's file sets them"
            return _Outcome(ErrorCode.INVALID_REQUEST, message)
        given = [config for config in given if is_dynamic(config.name)]
        problem = next(filter(None, (self._key_error(resource, config, image) for config in given)), None)
        problem = problem or await self._values_error(resource, {config.name for config in given}, image)
        return None if problem is None else _Outcome(ErrorCode.INVALID_REQUEST, problem)

    def _is_static(self, name: str) -> bool:
        return (self.describer.definition.knows(name) or name in KAFKA_BROKER_SETTINGS) and not is_dynamic(name)

    def _key_error(self, resource: AlterConfigsResource, config: AlterableConfig, image: MetadataImage) -> str | None:
        name = config.name
        listener, general = split_key(config.name)
        if config.operation != ALTER_CONFIG_SET:
            return f"{name} can only be set as a whole, or deleted"
        if _PLACEHOLDER.search(config.value):
            return f"{name} has a placeholder of a config provider; only a broker's file may have those"
        if listener is not None and not any(listener in broker.endpoints for broker in image.brokers.values()):
            known = sorted(
                {endpoint_name.lower() for broker in image.brokers.values() for endpoint_name in broker.endpoints}
            )
            return f"{name}: there is no such listener; the brokers have {', '.join(known)}"
        if general not in self.describer.definition.keys:
            fate = unsupported(general)
            if fate is None:  # it protects the calls between nodes, which are set up before any metadata is known
                return f"{name} is read only from a broker's file: set it there, and restart the broker"
            if fate.refuses(config.value):
                return f"{name}: {fate.advice}"
        return scope_error(name, of_cluster=not resource.resource_name)

    async def _values_error(self, resource: AlterConfigsResource, given: set[str], image: MetadataImage) -> str | None:
        """Tries the values that would apply. For the cluster and for other brokers, this one's file must stand in."""
        stored = image.configs.get(_identity(resource), {})
        altered = _altered(resource, image)
        changed = {name for name in given | (stored.keys() - altered.keys()) if is_dynamic(name)}
        if not changed:
            return None
        own_id = self.describer.broker_id
        is_own = resource.resource_name == str(own_id)
        tries_security = any(map(is_of_security, changed))
        if tries_security and not is_own and any(map(is_of_security, given)):
            return (
                f"Unexpected broker id: send settings of TLS and SASL to the broker that they are for, not to {own_id}"
            )
        inherited = dict(image.cluster_config()) if resource.resource_name else {}
        if is_own and image.node_of(own_id) != own_id:
            inherited |= image.broker_overrides(image.node_of(own_id))
        tried = {
            name: value
            for name, value in (inherited | altered).items()
            if is_dynamic(name) and ((tries_security and is_own) or not is_of_security(name))
        }
        try:
            await self.check(tried)
        except KafkaConfigurationError as error:
            return str(error)
        return None

    # --- loggers ---------------------------------------------------------------------------------------------

    def _change_log_levels(self, command: Command, resource: AlterConfigsResource) -> _Outcome:
        problem = self.describer.logger_name_error(resource.resource_name)
        if resource.replace:
            problem = "Log levels can be changed only one by one, with IncrementalAlterConfigs"
        elif len({config.name for config in resource.configs}) < len(resource.configs):
            problem = "A logger is named more than once"
        if problem is not None:
            return _Outcome(ErrorCode.INVALID_REQUEST, problem)
        known = log_levels()
        refusal = next(filter(None, (_level_error(config, known) for config in resource.configs)), None)
        if refusal is None and not command.incremental_alter_configs.validate_only:
            levels = {
                config.name: config.value if config.operation == ALTER_CONFIG_SET else None
                for config in resource.configs
            }
            for name, level in levels.items():
                fields = {"broker": self.describer.broker_id, "logger": name, "level": level}
                log_change(command.principal, command.client_host, "log_level", fields)
            set_log_levels(levels)
            self.on_log_levels(levels)
        return refusal or _Outcome(ErrorCode.NONE)


def names_dead_letter_topic(command: Command) -> bool:
    """Returns True if the command sets the dead-letter topic of a group, which is checked against the broker's
    metadata.
    """
    return any(
        config.name == DEAD_LETTER_TOPIC and config.value
        for resource in command.incremental_alter_configs.resources
        for config in resource.configs
    )


def _with_dead_letter_settings(command: Command, image: MetadataImage) -> MetadataImage:
    """Returns the image with the command's dead-letter settings applied.

    One request may both prepare a topic for dead letters, and name it.
    """
    records = []
    for resource in command.incremental_alter_configs.resources:
        kind, name = _identity(resource)
        if kind == CONFIG_RESOURCE_TOPIC and name in image.topics:
            keys = {DEAD_LETTER_ENABLE, "cleanup.policy"}
        elif (kind, name) == (CONFIG_RESOURCE_BROKER, CLUSTER_RESOURCE_NAME):
            keys = {DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_PREFIX}
        else:
            continue
        records += [
            config_record(kind, name, key, text) for key, text in _altered(resource, image).items() if key in keys
        ]
    return image.replay(records, image.end_offset) if records else image


def _level_error(config: AlterableConfig, known: Mapping[str, str]) -> _Outcome | None:
    if config.operation not in (ALTER_CONFIG_SET, ALTER_CONFIG_DELETE):
        return _Outcome(ErrorCode.INVALID_REQUEST, "A log level can only be set or deleted")
    if config.name not in known:
        return _Outcome(ErrorCode.INVALID_CONFIG, f"Logger {config.name[:80]} does not exist!")
    if config.operation == ALTER_CONFIG_DELETE:
        is_root = config.name == ROOT
        return _Outcome(ErrorCode.INVALID_REQUEST, f"The level of {ROOT} cannot be deleted") if is_root else None
    if not config.HasField("value"):
        return _Outcome(ErrorCode.INVALID_REQUEST, f"Null value not supported for: {config.name}")
    if config.value not in LEVELS:
        return _Outcome(ErrorCode.INVALID_CONFIG, f"The level of {config.name} must be one of {', '.join(LEVELS)}")
    return None


def _identity(resource: AlterConfigsResource | AlterConfigsOutcome) -> tuple[int, str]:
    return resource.resource_type, resource.resource_name


def _altered(resource: AlterConfigsResource, image: MetadataImage) -> dict[str, str]:
    """Returns the resource's own settings after the change, without what is appended or subtracted."""
    settings = {} if resource.replace else dict(image.configs.get(_identity(resource), {}))
    for config in resource.configs:
        if config.operation == ALTER_CONFIG_DELETE:
            settings.pop(config.name, None)
        elif config.operation == ALTER_CONFIG_SET and config.HasField("value"):
            settings[config.name] = config.value
    return settings


def _with_outcomes(
    response: CommandResponse, command: Command, own: Mapping[tuple[int, str], _Outcome]
) -> CommandResponse:
    """Returns the response with one outcome for each resource of the command, in its order.

    They are matched by name: for a repeated request the controllers answer as they did to the broker before, which may
    have sent them other resources.
    """
    result = response.incremental_alter_configs.resources
    outcomes = {**own, **{_identity(outcome): (outcome.error_code, outcome.error_message) for outcome in result}}
    del result[:]
    for resource in command.incremental_alter_configs.resources:
        error, message = outcomes.get(_identity(resource), (ErrorCode.INVALID_CONFIG, "another broker has refused it"))
        result.add(
            resource_type=resource.resource_type,
            resource_name=resource.resource_name,
            error_code=error,
            error_message=message,
        )
    return response
