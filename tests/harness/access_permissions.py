"""Changes the ACLs of a broker under test, as the controllers would."""

from uuid import uuid4

from harness.kafka_listener import OneBroker
from klamm.cluster.security.acls import (
    ANONYMOUS,
    CLUSTER_NAME,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from klamm.proto.command_pb2 import Command, CreateAclsCommand, DeleteAclsCommand
from klamm.proto.errors import ErrorCode


def entry(
    operation: Operation,
    resource_type: ResourceType,
    name: str = CLUSTER_NAME,
    *,
    principal: str = ANONYMOUS,
    permission: Permission = Permission.ALLOW,
    pattern_type: PatternType = PatternType.LITERAL,
) -> AccessControlEntry:
    """Returns an ACL. By default it is for the anonymous user, which is what the clients of tests are."""
    return AccessControlEntry(resource_type, pattern_type, name, principal, "*", operation, permission)


async def add(broker: OneBroker, *entries: AccessControlEntry) -> None:
    """Adds ACLs, which the broker applies at once."""
    await _change(broker, Command(create_acls=CreateAclsCommand(entries=[each.to_message() for each in entries])))


async def remove(broker: OneBroker, *entries: AccessControlEntry) -> None:
    """Removes exactly these ACLs."""
    filters = [
        AccessControlFilter(
            each.resource_type,
            each.pattern_type,
            each.name,
            each.principal,
            each.host,
            each.operation,
            each.permission,
        ).to_message()
        for each in entries
    ]
    await _change(broker, Command(delete_acls=DeleteAclsCommand(filters=filters)))


async def _change(broker: OneBroker, command: Command) -> None:
    command.request_id = uuid4().bytes
    response = await broker.kafka.controllers.submit(command, timeout_ms=1_000)
    assert response.error_code == ErrorCode.NONE, response.error_message
    await broker.replay()
