"""Only the users whom the reference names can change the state that Klamm's own tools rely on."""

from typing import Any, NamedTuple

import pytest
from harness.fake_clock import FakeClock
from harness.repository import ROOT
from klamm.broker.access.client import Client
from klamm.broker.access.denials import Denials
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.identity import ClientIdentity
from klamm.client.structs import SCHEMAS_TOPIC
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import CONFIG_RESOURCE_GROUP, CONFIG_RESOURCE_TOPIC, access_control_record, config_record
from klamm.cluster.security.acls import (
    CLUSTER_NAME,
    AccessControlEntry,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from klamm.cluster.security.tool_state import ADMINISTRATOR_SETTINGS, TOOL_STATE, Guard, Kind, ToolState
from klamm.cluster.topic_config import TOPIC_CONFIG_KEYS
from klamm.node.security.authorization import Authorization
from klamm.node.security.command_permissions import missing_permission
from klamm.proto import command_pb2 as pb
from klamm.proto.copies import COPY_OF, TOPIC_IDS
from klamm.proto.delays import BINDING
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import MetadataOffset
from klamm.proto.metadata_pb2 import MetadataRecord

TOPIC = ResourceType.TOPIC
GROUP = ResourceType.GROUP
ON_TOPICS = (Operation.DELETE, Operation.ALTER, Operation.ALTER_CONFIGS)


class Access(NamedTuple):
    resource_type: ResourceType
    changing: tuple[Operation, ...]
    looking: tuple[Operation, ...]


ACCESS = {
    Kind.TOPIC: Access(TOPIC, (Operation.WRITE, *ON_TOPICS), (Operation.READ, Operation.DESCRIBE_CONFIGS)),
    Kind.COPY: Access(TOPIC, ON_TOPICS, (Operation.READ, Operation.DESCRIBE_CONFIGS)),
    Kind.GROUP: Access(
        GROUP,
        (Operation.READ, Operation.DELETE, Operation.ALTER_CONFIGS),
        (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS),
    ),
    Kind.TRANSACTIONAL_ID: Access(ResourceType.TRANSACTIONAL_ID, (Operation.WRITE,), (Operation.DESCRIBE,)),
}


class Ann:
    """A user, and the cluster in which she gets her permissions."""

    def __init__(self, *, is_open: bool = False) -> None:
        self._image = MetadataImage.empty()
        self._authorization = Authorization(True, allows_without_entries=is_open)
        authorizer = Authorizer(self._authorization, lambda: self._image, FakeClock())
        self.denials = Denials()
        self.client = Client(ClientIdentity("User:ann", "10.0.0.1"), authorizer, self.denials)

    def grant(
        self,
        resource_type: ResourceType,
        name: str,
        operation: Operation = Operation.ALL,
        pattern_type: PatternType = PatternType.LITERAL,
        permission: Permission = Permission.ALLOW,
    ) -> None:
        entry = AccessControlEntry(resource_type, pattern_type, name, "User:ann", "*", operation, permission)
        self._apply(access_control_record(entry))

    def make_administrator(self) -> None:
        self.grant(ResourceType.CLUSTER, CLUSTER_NAME, Operation.ALTER)

    def store(self, topic: str, key: str, value: str) -> None:
        self._apply(config_record(CONFIG_RESOURCE_TOPIC, topic, key, value))

    def _apply(self, record: MetadataRecord) -> None:
        self._image = self._image.replay([record], MetadataOffset(self._image.end_offset + 1))

    def answers(self, operations: tuple[Operation, ...], resource_type: ResourceType, name: str) -> set[bool]:
        return {self.client.may(operation, resource_type, name) for operation in operations}

    def may_create(self, topic: str, key: str, value: str) -> bool:
        return self._may_submit(create_topics={"topics": [{"name": topic, "configs": {key: value}}]})

    def may_alter(self, kind: int, name: str, key: str, value: str, operation: Any = pb.ALTER_CONFIG_SET) -> bool:
        configs = [{"name": key, "value": value, "operation": operation}]
        resource = {"resource_type": kind, "resource_name": name, "configs": configs}
        return self._may_submit(incremental_alter_configs={"resources": [resource]})

    def _may_submit(self, **command: Any) -> bool:
        return missing_permission(pb.Command(principal="User:ann", **command), self._image, self._authorization) is None


def rows(*kinds: Kind) -> list[Any]:
    chosen = [state for state in TOOL_STATE if state.kind in kinds]
    return [pytest.param(state, name, id=f"{state.kind.name}-{name}") for state in chosen for name in state.names]


@pytest.mark.parametrize(("state", "pattern"), rows(*ACCESS))
@pytest.mark.parametrize("has_wildcard", [False, True])
def test_each_resource_needs_the_permission_of_its_row(state: ToolState, pattern: str, has_wildcard: bool) -> None:
    name = pattern.replace("*", "pay")
    resource_type, changing, looking = ACCESS[state.kind]
    ann = Ann()
    if state.kind is Kind.COPY:
        ann.store(name, COPY_OF, "primary/id")
    if state.guard is Guard.MAIN_TOPIC:
        ann.store(name, BINDING, "id")
        changing = (Operation.WRITE, Operation.DELETE)
        looking = (Operation.DESCRIBE_CONFIGS,)
    assert ann.answers(changing, resource_type, name) == {False}

    ann.grant(resource_type, "*" if has_wildcard else name)
    is_enough = {
        Guard.NONE: True,
        Guard.BY_NAME: not has_wildcard,
        Guard.MAIN_TOPIC: has_wildcard,
        Guard.ADMINISTRATOR: False,
    }
    assert ann.answers(changing, resource_type, name) == {is_enough[state.guard]}
    assert ann.answers(looking, resource_type, name) == {True}

    if state.guard is Guard.MAIN_TOPIC:
        ann.grant(TOPIC, "pay")
    else:
        ann.make_administrator()
    assert ann.answers(changing, resource_type, name) == {True}
    ann.grant(resource_type, name, permission=Permission.DENY)
    assert ann.answers(changing, resource_type, name) == {False}


@pytest.mark.parametrize(("state", "key"), rows(Kind.TOPIC_SETTING, Kind.GROUP_SETTING))
def test_each_setting_needs_the_permission_of_its_row(state: ToolState, key: str) -> None:
    is_of_topic = state.kind is Kind.TOPIC_SETTING
    ann = Ann()

    def answers() -> set[bool]:
        if is_of_topic:
            may_alter = ann.may_alter(CONFIG_RESOURCE_TOPIC, "pay.delayed", key, "pay")
            return {may_alter, ann.may_create("pay.delayed", key, "pay")}
        return {ann.may_alter(CONFIG_RESOURCE_GROUP, "clerks", key, "pay")}

    assert answers() == {False}
    ann.grant(TOPIC, "pay.delayed")
    ann.grant(GROUP, "clerks")
    assert answers() == {state.guard is Guard.NONE}
    ann.grant(TOPIC, "pay", Operation.WRITE)
    assert answers() == {state.guard is not Guard.ADMINISTRATOR}
    ann.make_administrator()
    assert answers() == {True}


def test_the_reference_shows_the_table() -> None:
    lines = []
    for state in TOOL_STATE:
        names = "Any topic" if state.kind is Kind.COPY else ", ".join(f"`{name}`" for name in state.names)
        lines.append(f"| {state.kind.value} | {names} | {state.guard.value} | {state.purpose} |\n")
    page = (ROOT / "docs/reference/permissions.md").read_text(encoding="utf-8")
    assert f"--- |\n{''.join(lines)}\n" in page, f"the page needs these rows:\n{''.join(lines)}"


def test_each_topic_setting_of_klamm_has_a_row() -> None:
    listed = {name for state in TOOL_STATE if state.kind is Kind.TOPIC_SETTING for name in state.names}
    assert listed >= {BINDING, *(name for name in TOPIC_CONFIG_KEYS if name.startswith("klamm."))}


@pytest.mark.hole("59-new-topic")
def test_a_team_cannot_make_its_topic_look_like_a_promoted_copy() -> None:
    ann = Ann()
    ann.grant(TOPIC, "team-", pattern_type=PatternType.PREFIXED)
    assert ann.may_create("team-notes", "retention.ms", "1000")
    assert not ann.may_create("team-notes", TOPIC_IDS, "any")
    assert not ann.may_create("team-notes", COPY_OF, "backup notes")


@pytest.mark.hole("59-changed-setting")
@pytest.mark.parametrize("key", sorted(ADMINISTRATOR_SETTINGS))
@pytest.mark.parametrize(
    ("operation", "value"),
    [(pb.ALTER_CONFIG_SET, ""), (pb.ALTER_CONFIG_DELETE, ""), (pb.ALTER_CONFIG_SUBTRACT, "9:0")],
)
def test_the_owner_of_a_topic_cannot_remove_what_a_tool_has_set(key: str, operation: Any, value: str) -> None:
    ann = Ann()
    ann.grant(TOPIC, "orders")
    ann.store("orders", key, "9:0")
    assert not ann.may_alter(CONFIG_RESOURCE_TOPIC, "orders", key, value, operation)


@pytest.mark.hole("60-copy")
def test_the_owner_of_a_topic_can_delete_it_only_when_it_is_no_copy() -> None:
    ann = Ann()
    ann.grant(TOPIC, "orders")
    ann.store("orders", COPY_OF, "primary/id")
    assert not ann.client.may(Operation.DELETE, TOPIC, "orders")
    refusal = ann.denials.explain(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "", "orders")
    assert refusal == "User:ann needs Delete on the topic orders, and Alter on the cluster"
    ann.store("orders", COPY_OF, "")
    assert ann.client.may(Operation.DELETE, TOPIC, "orders")


def test_a_refusal_does_not_tell_a_stranger_that_a_topic_is_a_copy() -> None:
    ann = Ann()
    ann.store("orders", COPY_OF, "primary/id")
    assert not ann.client.may(Operation.DELETE, TOPIC, "orders")
    assert "cluster" not in ann.denials.explain(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "", "orders")
    assert "cluster" not in ann.client.needs(Operation.DELETE, TOPIC, "orders")


@pytest.mark.hole("61-wildcard")
@pytest.mark.parametrize(
    ("operation", "resource_type", "name"),
    [
        (Operation.READ, GROUP, "klamm-sent-back.billing"),
        (Operation.WRITE, ResourceType.TRANSACTIONAL_ID, "klamm-sent-back.billing"),
        (Operation.WRITE, TOPIC, SCHEMAS_TOPIC),
        (Operation.ALTER_CONFIGS, TOPIC, "__consumer_offsets"),
    ],
)
def test_an_acl_for_all_names_is_not_enough(operation: Operation, resource_type: ResourceType, name: str) -> None:
    ann = Ann()
    ann.grant(resource_type, "*", operation)
    ann.grant(resource_type, name, Operation.DESCRIBE)
    assert not ann.client.may(operation, resource_type, name)
    assert "an ACL for *" in ann.client.needs(operation, resource_type, name)
    ann.grant(resource_type, name[:-2], operation, PatternType.PREFIXED)
    assert ann.client.may(operation, resource_type, name)


def test_a_registry_without_acls_keeps_working_while_everything_without_an_acl_is_open() -> None:
    ann = Ann(is_open=True)
    ann.grant(ResourceType.CLUSTER, CLUSTER_NAME, Operation.DESCRIBE)
    assert ann.client.may(Operation.WRITE, TOPIC, SCHEMAS_TOPIC)
