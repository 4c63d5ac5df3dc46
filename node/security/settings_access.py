"""Which ACLs count for the settings of a topic, a group or a broker, and the error for clients that lack them."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from ...cluster.delay_topics import target_name
from ...cluster.dynamic_keys import is_of_security
from ...cluster.group_settings import AUTHOR_KEYS, DEAD_LETTER_TOPIC, QUEUE_TOPICS, queue_topics
from ...cluster.image import MetadataImage
from ...cluster.records import (
    CONFIG_RESOURCE_BROKER,
    CONFIG_RESOURCE_BROKER_LOGGER,
    CONFIG_RESOURCE_GROUP,
    CONFIG_RESOURCE_TOPIC,
)
from ...cluster.security.acls import CLUSTER_NAME, Operation, ResourceType
from ...cluster.security.tool_state import ADMINISTRATOR_SETTINGS
from ...proto.command_pb2 import ALTER_CONFIG_DELETE, ALTER_CONFIG_SET, AlterableConfig, AlterConfigsResource, Command
from ...proto.delays import BINDING
from ...proto.errors import ErrorCode
from . import audit_trail

AUTHORIZATION_FAILED: Final = {
    ResourceType.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ResourceType.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ResourceType.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
}


class FurtherPermission(NamedTuple):
    """A permission, and the message for a client that lacks it."""

    operation: Operation
    resource_type: ResourceType
    name: str
    refusal: str


def settings_resource(config_resource_type: int, name: str) -> tuple[ResourceType, str]:
    """Returns the resource that an ACL for these settings names.

    Those of brokers, and of unknown types, belong to the cluster.

    :param config_resource_type: Kafka's number, which is not that of the resource type in an ACL
    """
    if config_resource_type == CONFIG_RESOURCE_TOPIC:
        return ResourceType.TOPIC, name
    if config_resource_type == CONFIG_RESOURCE_GROUP:
        return ResourceType.GROUP, name
    return ResourceType.CLUSTER, CLUSTER_NAME


def further_permissions(resource: AlterConfigsResource, image: MetadataImage) -> Iterator[FurtherPermission]:
    """Yields the permissions that a change of settings needs besides AlterConfigs, because it does more than that
    permission names.

    Kafka asks for none of them. There, whoever may set quotas can also give a super user a password.
    """
    kind = resource.resource_type
    names = {config.name for config in resource.configs}
    on_cluster = Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME
    if kind == CONFIG_RESOURCE_BROKER:
        replaced = image.configs.get((kind, resource.resource_name), {}) if resource.replace else {}
        if any(map(is_of_security, (*names, *replaced))):  # a deleted one brings back the logins of the file
            yield FurtherPermission(*on_cluster, "To change settings of TLS or SASL, you need Alter on the cluster")
    elif kind == CONFIG_RESOURCE_BROKER_LOGGER and audit_trail.logger.name in names:
        yield FurtherPermission(*on_cluster, "To change the level of the audit trail, you need Alter on the cluster")
    elif kind == CONFIG_RESOURCE_TOPIC:
        if any(config.name == BINDING and config.value for config in resource.configs):
            refusal = f"To set {BINDING}, you need Write on the topic that gets the records"
            yield FurtherPermission(Operation.WRITE, ResourceType.TOPIC, target_name(resource.resource_name), refusal)
        stored = image.topic_overrides(resource.resource_name)
        for config in resource.configs:
            if config.name in ADMINISTRATOR_SETTINGS and not _keeps_value(config, stored.get(config.name, "")):
                yield FurtherPermission(*on_cluster, f"To change {config.name}, you need Alter on the cluster")
    elif kind == CONFIG_RESOURCE_GROUP:
        for config in resource.configs:
            if names_author(resource, config):
                yield FurtherPermission(*on_cluster, "To name the author of a setting, you need Alter on the cluster")
            if config.name == DEAD_LETTER_TOPIC and config.operation != ALTER_CONFIG_DELETE and config.value.strip():
                refusal = "To name a dead-letter topic, you need Write on it"
                yield FurtherPermission(Operation.WRITE, ResourceType.TOPIC, config.value.strip(), refusal)
            elif config.name == QUEUE_TOPICS and config.operation != ALTER_CONFIG_DELETE and config.value.strip():
                refusal = f"To list a topic in {QUEUE_TOPICS}, you need Write on it"
                for topic in queue_topics(resource.resource_name, config.value):
                    yield FurtherPermission(Operation.WRITE, ResourceType.TOPIC, topic, refusal)


def _keeps_value(config: AlterableConfig, value: str) -> bool:
    """Returns True if a setting stays as it is. Some tools send back all settings, also those that they keep."""
    if config.operation == ALTER_CONFIG_DELETE:
        return not value
    return config.operation == ALTER_CONFIG_SET and config.value == value


def names_author(resource: AlterConfigsResource, config: AlterableConfig) -> bool:
    """Returns True if a change names the author of a group's setting, as a copy from another cluster does."""
    is_set_on_group = resource.resource_type == CONFIG_RESOURCE_GROUP and config.operation == ALTER_CONFIG_SET
    return is_set_on_group and config.name in AUTHOR_KEYS.values()


def name_replaced_settings(command: Command, image: MetadataImage) -> None:
    """Changes a replacement of a broker's settings into deletions of those that `further_permissions` saw in `image`.

    Otherwise it would also remove settings of TLS or SASL that are committed between that check and its own turn.
    """
    for resource in command.incremental_alter_configs.resources:
        if resource.replace and resource.resource_type == CONFIG_RESOURCE_BROKER:
            stored = image.configs.get((CONFIG_RESOURCE_BROKER, resource.resource_name), {})
            for name in sorted(stored.keys() - {config.name for config in resource.configs}):
                resource.configs.add(name=name, operation=ALTER_CONFIG_DELETE)
            resource.replace = False
