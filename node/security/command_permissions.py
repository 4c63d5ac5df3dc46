"""Checks that a client has the permissions for a command that a broker submits on its behalf.

The broker asks first, and then the active controller, which has the newest ACLs: a permission that was taken away
a moment ago is gone. A command without a principal is the broker's own.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from ...cluster.delay_topics import target_name
from ...cluster.image import MetadataImage
from ...cluster.security.acls import CLUSTER_NAME, Operation, ResourceType
from ...cluster.security.tool_state import ADMINISTRATOR_SETTINGS
from ...cluster.topic_names import is_internal_topic
from ...proto.command_pb2 import Command
from ...proto.delays import BINDING
from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicId
from .audit_trail import Question
from .authorization import Authorization
from .derived_topics import is_allowed
from .settings_access import AUTHORIZATION_FAILED, further_permissions, settings_resource

_ON_CLUSTER: Final = {
    "add_controller": Operation.ALTER,
    "alter_client_quotas": Operation.ALTER_CONFIGS,
    "alter_partition_reassignments": Operation.ALTER,
    "alter_scram_credentials": Operation.ALTER,
    "create_acls": Operation.ALTER,
    "delete_acls": Operation.ALTER,
    "elect_leaders": Operation.ALTER,
    "remove_controller": Operation.ALTER,
    "replace_secret": Operation.ALTER,
    "set_broker_maintenance": Operation.ALTER,
    "unregister_broker": Operation.ALTER,
    "update_features": Operation.ALTER,
}


class _RequiredPermission(NamedTuple):
    operation: Operation
    resource_type: ResourceType
    name: str


class MissingPermission(NamedTuple):
    """Why a command must be refused as a whole."""

    error: ErrorCode
    question: Question

    @property
    def message(self) -> str:
        """The message for the client. It names no topic: the client may know the id of one that it may not see."""
        if self.question.resource_type is not ResourceType.CLUSTER:
            return self.error.message
        return f"{self.error.message}; that takes {self.question.operation.label} on the cluster"


def missing_permission(
    command: Command, image: MetadataImage, authorization: Authorization
) -> MissingPermission | None:
    """Returns the first permission that the command needs and its principal lacks; None if it may be carried out."""
    if not command.principal or not authorization.enabled:
        return None

    def allowed(permission: _RequiredPermission) -> bool:
        return is_allowed(Question(command.principal, command.client_host, *permission), image, authorization)

    kind = command.WhichOneof("command") or ""
    may_create_any = kind == "create_topics" and allowed(
        _RequiredPermission(Operation.CREATE, ResourceType.CLUSTER, CLUSTER_NAME)
    )
    for permission in _permissions(command, kind, image):
        if may_create_any and permission.operation is Operation.CREATE:
            continue
        if not allowed(permission):
            error = AUTHORIZATION_FAILED[permission.resource_type]
            return MissingPermission(error, Question(command.principal, command.client_host, *permission))
    return None


def _permissions(command: Command, kind: str, image: MetadataImage) -> Iterator[_RequiredPermission]:
    """Yields the permissions that the command needs. A broker's own commands are never sent for a client."""
    topic = ResourceType.TOPIC
    if kind == "create_topics":
        for created in command.create_topics.topics:
            yield _RequiredPermission(Operation.CREATE, topic, created.name)
            if created.configs.get(BINDING):
                yield _RequiredPermission(Operation.WRITE, topic, target_name(created.name))
            if any(map(created.configs.get, ADMINISTRATOR_SETTINGS)):
                yield _RequiredPermission(Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME)
            if is_internal_topic(created.name) and created.name not in image.topics:
                # Its settings decide whether the offsets and transactions of all users last.
                yield _RequiredPermission(Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME)
    elif kind == "delete_topics":
        for deleted in command.delete_topics.topics:
            name = deleted.name or _name_of(deleted.topic_id, image)
            if name is not None:
                yield _RequiredPermission(Operation.DELETE, topic, name)
    elif kind == "create_partitions":
        for grown in command.create_partitions.topics:
            yield _RequiredPermission(Operation.ALTER, topic, grown.name)
    elif kind == "incremental_alter_configs":
        for resource in command.incremental_alter_configs.resources:
            yield _RequiredPermission(
                Operation.ALTER_CONFIGS, *settings_resource(resource.resource_type, resource.resource_name)
            )
            for permission in further_permissions(resource, image):
                yield _RequiredPermission(permission.operation, permission.resource_type, permission.name)
    else:
        yield _RequiredPermission(_ON_CLUSTER.get(kind, Operation.CLUSTER_ACTION), ResourceType.CLUSTER, CLUSTER_NAME)


def _name_of(topic_id: bytes, image: MetadataImage) -> str | None:
    return image.topic_names.get(TopicId(bytes=topic_id)) if len(topic_id) == 16 else None
