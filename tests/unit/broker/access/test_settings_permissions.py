"""AlterConfigs is not enough for settings that decide who logs in, what is audited, or where brokers write."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from harness.fake_clock import FakeClock
from klamm.broker.access.client import Client
from klamm.broker.access.commands import ClientCommands
from klamm.broker.access.denials import DENIALS_MAX
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.identity import ClientIdentity
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import (
    CONFIG_RESOURCE_BROKER,
    CONFIG_RESOURCE_BROKER_LOGGER,
    CONFIG_RESOURCE_GROUP,
    access_control_record,
    config_record,
)
from klamm.cluster.security.acls import (
    CLUSTER_NAME,
    AccessControlEntry,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from klamm.node.security.authorization import Authorization
from klamm.node.security.command_permissions import missing_permission
from klamm.proto.command_pb2 import ALTER_CONFIG_DELETE, ALTER_CONFIG_SET, Command, CommandResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import MetadataOffset

JAAS = "listener.name.kafka.plain.sasl.jaas.config"
ON_CLUSTER = ResourceType.CLUSTER, CLUSTER_NAME
ALTER = (*ON_CLUSTER, Operation.ALTER)
REFUSED = ErrorCode.CLUSTER_AUTHORIZATION_FAILED


def error_of(kind: int, name: str, changes: dict[str, str | None], *permissions: Any, replace: bool = False) -> int:
    """For a user with AlterConfigs and these permissions. Broker 1 has a JAAS line. Both servers must agree."""
    held = [(*ON_CLUSTER, Operation.ALTER_CONFIGS), (ResourceType.GROUP, "g", Operation.ALTER_CONFIGS), *permissions]
    entries = [AccessControlEntry(a, PatternType.LITERAL, b, "User:ann", "*", c, Permission.ALLOW) for a, b, c in held]
    records = [*map(access_control_record, entries), config_record(CONFIG_RESOURCE_BROKER, "1", JAAS, "users")]
    image = MetadataImage.empty().replay(records, MetadataOffset(len(records)))
    command = Command(principal="User:ann")
    resource = command.incremental_alter_configs.resources.add(resource_type=kind, resource_name=name, replace=replace)
    for key, value in changes.items():
        resource.configs.add(name=key, value=value, operation=ALTER_CONFIG_SET if value else ALTER_CONFIG_DELETE)
    at_controller = missing_permission(command, image, Authorization(True))

    async def submit(*_: Any) -> CommandResponse:
        return CommandResponse(incremental_alter_configs={"resources": [{}]})

    client = Client(ClientIdentity("User:ann", "10.0.0.1"), Authorizer(Authorization(True), lambda: image, FakeClock()))
    broker: Any = SimpleNamespace(image=lambda: image, submit=submit, created=lambda *_: None)
    response = asyncio.run(ClientCommands(broker, client, "", lambda _: None, broker).submit(command, 1_000))
    (outcome,) = response.incremental_alter_configs.resources
    assert outcome.error_code == (at_controller.error if at_controller else ErrorCode.NONE)
    assert not outcome.error_code or "you need" in outcome.error_message
    return outcome.error_code


@pytest.mark.hole("39-login-settings")
@pytest.mark.parametrize("value", ["x", None])
@pytest.mark.parametrize(
    "key",
    [
        JAAS,
        "sasl.jaas.config",
        "sasl.enabled.mechanisms",
        "listener.name.kafka.ssl.client.auth",
        "listener.name.grpc.ssl.truststore.certificates",
        "listener.name.kafka.ssl.keystore.location",
        "ssl.cipher.suites",
    ],
)
def test_settings_that_decide_who_logs_in_need_alter(key: str, value: str | None) -> None:
    changes = {"max.connections": "9", key: value}
    assert error_of(CONFIG_RESOURCE_BROKER, "1", changes) == REFUSED
    assert not error_of(CONFIG_RESOURCE_BROKER, "1", changes, ALTER)


@pytest.mark.hole("39-replaced-settings")
def test_replacing_all_settings_needs_alter_if_that_removes_logins() -> None:
    limit: dict[str, str | None] = {"max.connections": "9"}
    assert error_of(CONFIG_RESOURCE_BROKER, "1", limit, replace=True) == REFUSED
    assert not error_of(CONFIG_RESOURCE_BROKER, "1", limit, ALTER, replace=True)
    assert not error_of(CONFIG_RESOURCE_BROKER, "1", limit)
    assert not error_of(CONFIG_RESOURCE_BROKER, "2", limit, replace=True)


@pytest.mark.hole("40-audit-level")
@pytest.mark.parametrize("level", ["OFF", None])
def test_the_level_of_the_audit_trail_needs_alter(level: str | None) -> None:
    changes = {"klamm.node.security.audit_trail": level}
    assert error_of(CONFIG_RESOURCE_BROKER_LOGGER, "1", changes) == REFUSED
    assert not error_of(CONFIG_RESOURCE_BROKER_LOGGER, "1", changes, ALTER)
    assert not error_of(CONFIG_RESOURCE_BROKER_LOGGER, "1", {"klamm.broker": level})


def test_naming_a_dead_letter_topic_needs_write_on_it() -> None:
    changes: dict[str, str | None] = {"errors.deadletterqueue.topic.name": "dlq.other"}
    assert error_of(CONFIG_RESOURCE_GROUP, "g", changes) == ErrorCode.TOPIC_AUTHORIZATION_FAILED
    assert not error_of(CONFIG_RESOURCE_GROUP, "g", changes, (ResourceType.TOPIC, "dlq.other", Operation.WRITE))


@pytest.mark.parametrize(
    ("group", "key"),
    [("klamm-sent-back.g", "consumer.session.timeout.ms"), ("g", "errors.deadletterqueue.topic.name")],
    ids=["for the group", "for the topic that the setting names"],
)
def test_a_response_explains_a_limited_number_of_refusals_in_short_messages(group: str, key: str) -> None:
    user = "User:" + "a" * 4_000
    on_groups = AccessControlEntry(
        ResourceType.GROUP, PatternType.LITERAL, "*", user, "*", Operation.ALTER_CONFIGS, Permission.ALLOW
    )
    image = MetadataImage.empty().replay([access_control_record(on_groups)], MetadataOffset(1))
    configs = [{"name": key, "value": "1"}]
    resource = {"resource_type": CONFIG_RESOURCE_GROUP, "resource_name": group, "configs": configs}
    command = Command(incremental_alter_configs={"resources": [resource] * (DENIALS_MAX + 1)})
    client = Client(ClientIdentity(user, "10.0.0.1"), Authorizer(Authorization(True), lambda: image, FakeClock()))
    broker: Any = SimpleNamespace(image=lambda: image)

    response = asyncio.run(ClientCommands(broker, client, "", lambda _: None, broker).submit(command, 1_000))

    *_, last_explained, unexplained = response.incremental_alter_configs.resources
    assert "needs" in last_explained.error_message
    assert len(last_explained.error_message) < 1_000
    assert unexplained.error_code == last_explained.error_code
    assert unexplained.error_message == ErrorCode.of(unexplained.error_code).message
