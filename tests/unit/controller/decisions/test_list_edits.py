"""Appending to a list and subtracting from it (KIP-339): where an edit starts, and how it compares words."""

from itertools import product

import pytest
from harness.metadata_cluster import MetadataCluster, cluster_of
from klamm.cluster.remote_log import SYSTEM_ENABLE
from klamm.proto import command_pb2 as pb
from klamm.proto.identifiers import BrokerId
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_TOPIC

SET = pb.ALTER_CONFIG_SET
APPEND = pb.ALTER_CONFIG_APPEND
SUBTRACT = pb.ALTER_CONFIG_SUBTRACT
TOPIC = "orders"
CLUSTER = ""


def cluster_with_files(*policies: str) -> MetadataCluster:
    """Two brokers and a topic. Each broker for which there is a policy has published that of its file."""
    cluster = cluster_of(1, 2)
    cluster.create_topic(TOPIC, 1, 2)
    for broker_id, policy in enumerate(policies, 1):
        settings = {"log.cleanup.policy": policy, SYSTEM_ENABLE: "true"}
        file = pb.BrokerFileCommand(broker_id=broker_id, broker_epoch=cluster.epoch(broker_id), settings=settings)
        assert not cluster.run(broker_file=file).response.error_code
    return cluster


def edit(cluster: MetadataCluster, name: str, operation: pb.AlterConfigOperation.ValueType, words: str) -> str:
    """Changes the cleanup policy of the topic, the cluster or a broker, and returns what is then stored for it."""
    kind = CONFIG_RESOURCE_TOPIC if name == TOPIC else CONFIG_RESOURCE_BROKER
    key = "cleanup.policy" if name == TOPIC else "log.cleanup.policy"
    config = pb.AlterableConfig(name=key, operation=operation, value=words)
    resource = pb.AlterConfigsResource(resource_type=kind, resource_name=name, configs=[config])
    response = cluster.run(incremental_alter_configs={"resources": [resource]}).response
    assert response.incremental_alter_configs.resources[0].error_message == ""
    return cluster.image.configs[kind, name][key]


def deletes(cluster: MetadataCluster) -> bool:
    return cluster.image.topic_config(TOPIC, broker_id=BrokerId(1)).deleted


@pytest.mark.parametrize("name", [TOPIC, CLUSTER, "1"])
@pytest.mark.parametrize(
    ("inherited", "operation", "words", "expected"),
    [
        ("delete", APPEND, "compact", "delete,compact"),
        ("compact", APPEND, "compact", "compact"),
        ("compact", APPEND, "delete", "compact,delete"),
        ("compact", SUBTRACT, "compact", ""),
        ("compact,delete", SUBTRACT, "delete", "compact"),
        ("", APPEND, "compact", "compact"),
    ],
)
def test_an_edit_starts_from_the_policy_in_the_brokers_files(
    name: str, inherited: str, operation: pb.AlterConfigOperation.ValueType, words: str, expected: str
) -> None:
    assert edit(cluster_with_files(inherited, inherited), name, operation, words) == expected


@pytest.mark.parametrize("name", [TOPIC, "1"])
def test_the_dynamic_default_comes_before_the_files(name: str) -> None:
    cluster = cluster_with_files("delete", "delete")
    edit(cluster, CLUSTER, SET, "compact")
    assert edit(cluster, name, APPEND, "compact") == "compact"


def test_a_broker_starts_from_its_own_file_and_a_topic_from_what_all_brokers_have() -> None:
    cluster = cluster_with_files("delete", "compact")
    assert edit(cluster, "1", APPEND, "compact") == "delete,compact"
    assert edit(cluster, TOPIC, APPEND, "compact") == "compact"


def test_a_worker_starts_from_the_policy_of_its_broker() -> None:
    cluster = cluster_with_files("delete", "delete")
    assert not cluster.register(101, worker_of=1).error_code
    edit(cluster, "1", SET, "compact")
    assert edit(cluster, "101", APPEND, "delete") == "compact,delete"


def test_a_tiered_topic_does_not_inherit_compaction() -> None:
    cluster = cluster_with_files("delete", "delete")
    assert not cluster.configure(TOPIC, remote_storage_enable="true").error_code
    edit(cluster, CLUSTER, SET, "compact,delete")
    assert edit(cluster, TOPIC, SUBTRACT, "delete") == ""


@pytest.mark.parametrize("name", [TOPIC, CLUSTER, "1"])
def test_files_that_are_not_known_yet_count_as_keeping_everything(name: str) -> None:
    """After a recovery, a request can reach the controllers before the brokers have published their files again."""
    assert edit(cluster_with_files(), name, APPEND, "compact") == "compact"


@pytest.mark.parametrize("name", [TOPIC, CLUSTER, "1"])
@pytest.mark.parametrize("operation", [APPEND, SUBTRACT])
def test_an_edit_of_compact_never_turns_deletion_on(name: str, operation: pb.AlterConfigOperation.ValueType) -> None:
    policies = ("compact", "delete")
    for first_file, second_file, dynamic, owner in product(policies, policies, policies, (CLUSTER, "1", "2")):
        cluster = cluster_with_files(first_file, second_file)
        edit(cluster, owner, SET, dynamic)
        deleted_before = deletes(cluster)
        edit(cluster, name, operation, "compact")
        assert deleted_before or not deletes(cluster), (first_file, second_file, dynamic, owner)


@pytest.mark.parametrize(
    ("stored", "operation", "words", "expected"),
    [
        ("compact, delete", SUBTRACT, "delete", "compact"),
        ("compact,delete", SUBTRACT, " delete", "compact"),
        ("delete,compact,delete", SUBTRACT, "delete", "compact"),
        ("compact, delete", APPEND, "delete ,compact", "compact,delete"),
        (" ", APPEND, "compact", "compact"),
    ],
)
def test_spaces_and_repeated_words_do_not_count(
    stored: str, operation: pb.AlterConfigOperation.ValueType, words: str, expected: str
) -> None:
    cluster = cluster_with_files("delete", "delete")
    edit(cluster, TOPIC, SET, stored)
    assert edit(cluster, TOPIC, operation, words) == expected


def test_each_edit_starts_from_the_result_of_the_one_before() -> None:
    cluster = cluster_with_files("delete", "delete")
    assert edit(cluster, TOPIC, APPEND, "compact") == "delete,compact"
    assert edit(cluster, TOPIC, APPEND, "compact") == "delete,compact"
    assert edit(cluster, TOPIC, SUBTRACT, "delete") == "compact"
    assert edit(cluster, TOPIC, SUBTRACT, "compact") == ""
    assert edit(cluster, TOPIC, APPEND, "compact") == "compact"
