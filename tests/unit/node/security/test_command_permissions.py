"""Controllers ask once more whether a client may have a command carried out."""

from typing import Any

import pytest
from harness.metadata_cluster import cluster_of
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import CONFIG_RESOURCE_TOPIC, access_control_record, config_record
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
from klamm.proto import command_pb2 as pb
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import MetadataOffset
from klamm.proto.restores import RESTORES

ON = Authorization(True, frozenset({"User:admin"}))
TOPIC, CLUSTER = ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED
GROUP = ErrorCode.GROUP_AUTHORIZATION_FAILED
RESOURCES = {
    TOPIC: (ResourceType.TOPIC, "orders"),
    GROUP: (ResourceType.GROUP, "shop"),
    CLUSTER: (ResourceType.CLUSTER, CLUSTER_NAME),
}


def error_of(command: pb.Command, image: MetadataImage, authorization: Authorization) -> ErrorCode | None:
    missing = missing_permission(command, image, authorization)
    return None if missing is None else missing.error


def image_with(operation: Operation | None, resource_type: ResourceType, name: str) -> MetadataImage:
    cluster = cluster_of(1)
    cluster.create_topic("orders", 1, 1)
    image = cluster.image
    if operation is None:
        return image
    entry = AccessControlEntry(resource_type, PatternType.LITERAL, name, "User:ann", "*", operation, Permission.ALLOW)
    return image.replay([access_control_record(entry)], MetadataOffset(image.end_offset + 1))


def commands(image: MetadataImage) -> list[tuple[dict[str, Any], Operation, ErrorCode]]:
    orders = image.topics["orders"].topic_id.bytes
    topic_settings = pb.AlterConfigsResource(resource_type=2, resource_name="orders")
    broker_settings = pb.AlterConfigsResource(resource_type=4, resource_name="1")
    group_settings = pb.AlterConfigsResource(resource_type=32, resource_name="shop")
    return [
        ({"create_topics": pb.CreateTopicsCommand(topics=[{"name": "orders"}])}, Operation.CREATE, TOPIC),
        ({"delete_topics": pb.DeleteTopicsCommand(topics=[{"name": "orders"}])}, Operation.DELETE, TOPIC),
        ({"delete_topics": pb.DeleteTopicsCommand(topics=[{"topic_id": orders}])}, Operation.DELETE, TOPIC),
        ({"create_partitions": pb.CreatePartitionsCommand(topics=[{"name": "orders"}])}, Operation.ALTER, TOPIC),
        (
            {"incremental_alter_configs": pb.IncrementalAlterConfigsCommand(resources=[topic_settings])},
            Operation.ALTER_CONFIGS,
            TOPIC,
        ),
        (
            {"incremental_alter_configs": pb.IncrementalAlterConfigsCommand(resources=[broker_settings])},
            Operation.ALTER_CONFIGS,
            CLUSTER,
        ),
        (
            {"incremental_alter_configs": pb.IncrementalAlterConfigsCommand(resources=[group_settings])},
            Operation.ALTER_CONFIGS,
            GROUP,
        ),
        ({"elect_leaders": pb.ElectLeadersCommand()}, Operation.ALTER, CLUSTER),
        ({"alter_partition_reassignments": pb.AlterPartitionReassignmentsCommand()}, Operation.ALTER, CLUSTER),
        ({"unregister_broker": pb.UnregisterBrokerCommand()}, Operation.ALTER, CLUSTER),
        ({"create_acls": pb.CreateAclsCommand()}, Operation.ALTER, CLUSTER),
        ({"delete_acls": pb.DeleteAclsCommand()}, Operation.ALTER, CLUSTER),
        ({"alter_scram_credentials": pb.AlterScramCredentialsCommand()}, Operation.ALTER, CLUSTER),
        ({"alter_client_quotas": pb.AlterClientQuotasCommand()}, Operation.ALTER_CONFIGS, CLUSTER),
        ({"update_features": pb.UpdateFeaturesCommand()}, Operation.ALTER, CLUSTER),
        ({"replace_secret": pb.ReplaceSecretCommand()}, Operation.ALTER, CLUSTER),
        ({"set_broker_maintenance": pb.SetBrokerMaintenanceCommand()}, Operation.ALTER, CLUSTER),
        ({"add_controller": pb.AddControllerCommand()}, Operation.ALTER, CLUSTER),
        ({"remove_controller": pb.RemoveControllerCommand()}, Operation.ALTER, CLUSTER),
        ({"register_broker": pb.RegisterBrokerCommand()}, Operation.CLUSTER_ACTION, CLUSTER),
    ]


@pytest.mark.hole("11-unchecked-command")
@pytest.mark.parametrize("number", range(19))
def test_a_client_needs_the_permission_that_the_command_asks_for(number: int) -> None:
    fields, operation, error = commands(image_with(None, ResourceType.TOPIC, ""))[number]
    resource = RESOURCES[error]
    without, with_permission = image_with(None, *resource), image_with(operation, *resource)
    if "delete_topics" in fields and fields["delete_topics"].topics[0].topic_id:  # each cluster has its own ids
        fields = commands(with_permission)[number][0]
        assert error_of(pb.Command(principal="User:bob", **fields), with_permission, ON) is error
    else:
        assert error_of(pb.Command(principal="User:ann", **fields), without, ON) is error
    assert error_of(pb.Command(principal="User:ann", **fields), with_permission, ON) is None
    assert error_of(pb.Command(principal="User:bob", **fields), with_permission, ON) is error
    assert error_of(pb.Command(principal="User:admin", **fields), without, ON) is None
    assert error_of(pb.Command(principal="User:bob", **fields), without, Authorization()) is None
    assert error_of(pb.Command(**fields), without, ON) is None  # the broker's own


@pytest.mark.parametrize(("value", "error"), [("dlq.own", None), (" dlq.other ", TOPIC), ("", None)])
def test_whoever_names_a_dead_letter_topic_needs_write_on_it(value: str, error: ErrorCode | None) -> None:
    image = image_with(Operation.ALTER_CONFIGS, ResourceType.GROUP, "shop")
    entry = AccessControlEntry(
        ResourceType.TOPIC, PatternType.LITERAL, "dlq.own", "User:ann", "*", Operation.WRITE, Permission.ALLOW
    )
    image = image.replay([access_control_record(entry)], MetadataOffset(image.end_offset + 1))
    command = pb.Command(principal="User:ann")
    resource = command.incremental_alter_configs.resources.add(resource_type=32, resource_name="shop")
    resource.configs.add(name="errors.deadletterqueue.topic.name", operation=pb.ALTER_CONFIG_SET, value=value)
    assert error_of(command, image, ON) is error


@pytest.mark.hole("45-internal-topics")
@pytest.mark.parametrize("resource", [RESOURCES[CLUSTER], (ResourceType.TOPIC, "*")])
def test_the_permission_to_create_topics_does_not_cover_those_of_coordinators(
    resource: tuple[ResourceType, str],
) -> None:
    image = image_with(Operation.CREATE, *resource)
    for name, error in (("other", None), ("__transaction_state", CLUSTER)):
        command = pb.Command(principal="User:ann", create_topics={"topics": [{"name": name}]})
        assert error_of(command, image, ON) is error
        assert error_of(command, image_with(Operation.ALL, *RESOURCES[CLUSTER]), ON) is None


def test_a_refusal_names_the_missing_permission_but_no_topic() -> None:
    image = image_with(None, ResourceType.TOPIC, "")
    refusals = [
        missing_permission(pb.Command(principal="User:bob", **fields), image, ON) for fields, *_ in commands(image)
    ]
    assert "that takes Alter on the cluster" in {
        each.message.partition("; ")[2] for each in refusals if each is not None
    }
    assert not any("orders" in each.message for each in refusals if each is not None)


def test_each_command_from_outside_is_in_the_list() -> None:
    listed = {kind for fields, _, _ in commands(image_with(None, ResourceType.TOPIC, "")) for kind in fields}
    own = {
        "become_controller",
        "fence_brokers",
        "unfence_broker",
        "elect_by_logs",
        "depose_leaders",
        "controlled_shutdown",
        "alter_partition",
        "allocate_producer_ids",
        "replica_failed",
        "replica_conflict",
        "commit_remote_log",
        "claim_round",
        "set_bucket_marker",
        "complete_reassignments",
        "broker_file",
        "controller_file",
    }
    assert listed | own == {field.name for field in pb.Command.DESCRIPTOR.oneofs_by_name["command"].fields}
    image = image_with(Operation.ALL, ResourceType.TOPIC, "*")
    for kind in own:
        command = pb.Command(principal="User:ann")
        getattr(command, kind).SetInParent()
        assert error_of(command, image, ON) is CLUSTER


@pytest.mark.hole("52-named-author")
@pytest.mark.work_for_users("Copying a queue's settings")
def test_only_an_administrator_may_name_the_author_of_a_setting() -> None:
    image = image_with(Operation.ALTER_CONFIGS, ResourceType.GROUP, "shop")
    for user, error in (("User:ann", CLUSTER), ("User:admin", None)):
        command = pb.Command(principal=user)
        resource = command.incremental_alter_configs.resources.add(resource_type=32, resource_name="shop")
        resource.configs.add(name="share.queue.topics.author", operation=pb.ALTER_CONFIG_SET, value=" User:admin")
        assert error_of(command, image, ON) is error


def test_the_owner_of_a_topic_cannot_invent_restores_but_may_repeat_them() -> None:
    image = image_with(Operation.ALL, ResourceType.TOPIC, "orders")
    create = pb.Command(principal="User:ann")
    create.create_topics.topics.add(name="orders", configs={RESTORES: "9:0"})
    alter = pb.Command(principal="User:ann")
    resource = alter.incremental_alter_configs.resources.add(
        resource_type=CONFIG_RESOURCE_TOPIC, resource_name="orders"
    )
    resource.configs.add(name=RESTORES, value="9:0", operation=pb.ALTER_CONFIG_SET)
    assert error_of(create, image, ON) is CLUSTER
    assert error_of(alter, image, ON) is CLUSTER

    restored = image.replay([config_record(CONFIG_RESOURCE_TOPIC, "orders", RESTORES, "9:0")], image.end_offset)
    assert error_of(alter, restored, ON) is None


@pytest.mark.parametrize(
    ("operation", "value"), [(pb.ALTER_CONFIG_SET, ""), (pb.ALTER_CONFIG_DELETE, ""), (pb.ALTER_CONFIG_DELETE, "9:0")]
)
def test_the_owner_of_a_topic_cannot_remove_its_restores(operation: Any, value: str) -> None:
    image = image_with(Operation.ALL, ResourceType.TOPIC, "orders")
    restored = image.replay([config_record(CONFIG_RESOURCE_TOPIC, "orders", RESTORES, "9:0")], image.end_offset)
    alter = pb.Command(principal="User:ann")
    resource = alter.incremental_alter_configs.resources.add(
        resource_type=CONFIG_RESOURCE_TOPIC, resource_name="orders"
    )
    resource.configs.add(name=RESTORES, value=value, operation=operation)
    assert error_of(alter, restored, ON) is CLUSTER
    assert error_of(alter, image, ON) is None
