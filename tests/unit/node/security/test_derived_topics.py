"""The ACLs of a topic cover the topics with copies of its records."""

import pytest
from harness.fake_clock import FakeClock
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.identity import ClientIdentity
from klamm.cluster.group_settings import DEAD_LETTER_TOPIC, QUEUE_TOPICS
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
from klamm.cluster.topic_config import DEAD_LETTER_ENABLE
from klamm.node.security.authorization import Authorization
from klamm.node.security.command_permissions import missing_permission
from klamm.proto.command_pb2 import Command
from klamm.proto.copies import COPY_OF, FOR_DELAYS
from klamm.proto.delays import BINDING
from klamm.proto.identifiers import MetadataOffset
from klamm.proto.metadata_pb2 import MetadataRecord

ANN = ClientIdentity("User:ann", "10.0.0.1")
ON_RECORDS = {Operation.READ, Operation.WRITE, Operation.DELETE}
EVERYTHING = {*ON_RECORDS, Operation.DESCRIBE, Operation.ALTER, Operation.ALTER_CONFIGS}


class Cluster:
    def __init__(self, *, allowed: str = "", denied: str = "", is_open: bool = False) -> None:
        self.image = MetadataImage.empty()
        self.authorizer = Authorizer(
            Authorization(True, allows_without_entries=is_open), lambda: self.image, FakeClock()
        )
        for topic, permission in ((allowed, Permission.ALLOW), (denied, Permission.DENY)):
            if topic:
                self.add_acl(ResourceType.TOPIC, topic, Operation.ALL, permission)

    def add_acl(self, kind: ResourceType, name: str, operation: Operation, permission: Permission) -> None:
        entry = AccessControlEntry(kind, PatternType.LITERAL, name, ANN.principal, "*", operation, permission)
        self._apply(access_control_record(entry, removed=False))

    def _apply(self, record: MetadataRecord) -> None:
        self.image = self.image.replay([record], MetadataOffset(self.image.end_offset + 1))

    def configure(self, name: str, key: str, value: str, kind: int = CONFIG_RESOURCE_TOPIC) -> None:
        self._apply(config_record(kind, name, key, value))

    def permissions(self, topic: str, client: ClientIdentity = ANN) -> set[Operation]:
        return {
            operation
            for operation in EVERYTHING
            if self.authorizer.allows(client, operation, ResourceType.TOPIC, topic)
        }


@pytest.mark.hole("48-derived-topics")
@pytest.mark.work_for_users("Delivering a delayed record")
@pytest.mark.parametrize("name", ["pay.delayed", "pay.ladder"])
@pytest.mark.parametrize(("key", "value"), [(BINDING, "id"), (COPY_OF, "primary" + FOR_DELAYS)])
def test_a_deny_on_a_topic_covers_its_inbox_and_ladder(name: str, key: str, value: str) -> None:
    cluster = Cluster(allowed="*", denied="pay")
    assert cluster.permissions(name) == EVERYTHING  # it is still an ordinary topic
    cluster.configure(name, key, value)
    assert not cluster.permissions(name)
    assert not cluster.authorizer.would_allow(ANN, Operation.READ, ResourceType.TOPIC, name)
    command = Command(principal=ANN.principal, delete_topics={"topics": [{"name": name}]})
    assert missing_permission(command, cluster.image, Authorization(True)) is not None


@pytest.mark.parametrize(
    ("allowed", "denied", "expected"),
    [("pay", "", EVERYTHING), ("pay", "pay.delayed", set()), ("pay.delayed", "", EVERYTHING - ON_RECORDS)],
)
def test_only_the_topic_gives_access_to_delayed_records(allowed: str, denied: str, expected: set[Operation]) -> None:
    cluster = Cluster(allowed=allowed, denied=denied)
    cluster.configure("pay.delayed", BINDING, "id")
    assert cluster.permissions("pay.delayed") == expected


def test_a_ladder_is_not_open_to_everyone_if_its_topic_has_acls() -> None:
    cluster = Cluster(allowed="pay", is_open=True)
    cluster.configure("pay.ladder", BINDING, "id")
    assert not cluster.permissions("pay.ladder", ClientIdentity("User:bob"))


@pytest.mark.work_for_users("Writing a dead letter")
@pytest.mark.parametrize(("group", "topics"), [("pay", ""), ("clerks", "mail,pay")])
def test_a_deny_of_read_on_a_topic_covers_its_dead_letters(group: str, topics: str) -> None:
    cluster = Cluster(allowed="*", denied="pay")
    cluster.configure("dlq.all", DEAD_LETTER_ENABLE, "true")
    cluster.configure(group, QUEUE_TOPICS, topics, CONFIG_RESOURCE_GROUP)
    assert cluster.permissions("dlq.all") == EVERYTHING
    cluster.configure(group, DEAD_LETTER_TOPIC, "dlq.all", CONFIG_RESOURCE_GROUP)
    assert cluster.permissions("dlq.all") == EVERYTHING - {Operation.READ}


@pytest.mark.hole("57-copier-state")
@pytest.mark.parametrize("group", ["klamm-migrate", "klamm-migrate-ledger-0", "klamm-migrate-promoted"])
@pytest.mark.parametrize("operation", [Operation.READ, Operation.DELETE, Operation.ALTER_CONFIGS])
def test_changing_the_groups_of_the_copier_needs_alter_on_the_cluster(group: str, operation: Operation) -> None:
    cluster = Cluster()
    allows = cluster.authorizer.allows
    cluster.add_acl(ResourceType.GROUP, "*", Operation.ALL, Permission.ALLOW)
    assert allows(ANN, operation, ResourceType.GROUP, "billing")
    assert allows(ANN, Operation.DESCRIBE, ResourceType.GROUP, group)
    assert not allows(ANN, operation, ResourceType.GROUP, group)

    cluster.add_acl(ResourceType.CLUSTER, CLUSTER_NAME, Operation.ALTER, Permission.ALLOW)
    assert allows(ANN, operation, ResourceType.GROUP, group)
    cluster.add_acl(ResourceType.GROUP, group, operation, Permission.DENY)
    assert not allows(ANN, operation, ResourceType.GROUP, group)
