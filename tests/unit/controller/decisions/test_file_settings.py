"""Settings of the whole cluster in the files of nodes: all nodes act on one value, with Kafka's precedence."""

import pytest
from harness.metadata_cluster import MetadataCluster, cluster_of
from klamm.cluster.delta import MetadataDelta
from klamm.proto import command_pb2 as pb
from klamm.proto.errors import ErrorCode

MIN_ISR = "min.insync.replicas"


def publish(cluster: MetadataCluster, broker_id: int | None, settings: dict[str, str]) -> ErrorCode:
    """For a broker, or with None for the active controller."""
    if broker_id is None:
        applied = cluster.run(controller_file=pb.ControllerFileCommand(settings=settings))
    else:
        own = pb.BrokerFileCommand(broker_id=broker_id, broker_epoch=cluster.epoch(broker_id), settings=settings)
        applied = cluster.run(broker_file=own)
    return ErrorCode.of(applied.response.error_code)


def minimum(cluster: MetadataCluster) -> int | None:
    return cluster.image.topic_config("a").min_insync_replicas


def test_a_file_yields_to_the_dynamic_default_and_that_to_the_topic() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", 1, 2)
    before = cluster.image
    publish(cluster, 1, {MIN_ISR: "2"})
    assert minimum(cluster) == 2
    assert MetadataDelta.between(before, cluster.image).configs_changed == ("a",), "leaders learn of it"
    cluster.configure(None, min_insync_replicas="1")
    assert minimum(cluster) == 1
    cluster.configure("a", min_insync_replicas="3")
    assert minimum(cluster) == 3
    cluster.configure("a", min_insync_replicas=None)
    cluster.configure(None, min_insync_replicas=None)
    assert minimum(cluster) == 2


def test_the_safest_value_is_in_force_until_no_node_has_it() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1]])
    for node, value in ((None, "2"), (1, "3"), (2, "10")):
        publish(cluster, node, {MIN_ISR: value})
    assert minimum(cluster) == 10
    cluster.fence(2)
    cluster.unregister(2)
    publish(cluster, None, {MIN_ISR: "2"})
    assert minimum(cluster) == 3
    publish(cluster, 1, {})
    assert minimum(cluster) == 2
    publish(cluster, None, {})
    assert not cluster.image.configs


@pytest.mark.rules("6")
def test_a_file_that_lowers_the_minimum_clears_who_was_eligible() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    cluster.fence(2, 3)
    assert cluster.partition("a").eligible_leader_replicas == (2, 3)
    publish(cluster, 1, {MIN_ISR: "1"})
    assert cluster.partition("a").eligible_leader_replicas == ()
    assert cluster.last_records[0].WhichOneof("record") == "partition"


def test_new_topics_take_the_defaults_of_a_brokers_file() -> None:
    cluster = cluster_of(1, 2, 3)
    publish(cluster, 1, {"num.partitions": "+4", "default.replication.factor": "2"})
    cluster.create_topic("a", -1, -1)
    assert [len(each.replicas) for each in cluster.image.topics["a"].partitions] == [2] * 4


def test_one_file_can_forbid_deleting_topics() -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    publish(cluster, None, {"delete.topic.enable": "true"})
    publish(cluster, 1, {"delete.topic.enable": "FALSE"})
    assert cluster.delete_topic("a").error_code == ErrorCode.TOPIC_DELETION_DISABLED
    publish(cluster, 1, {})
    assert cluster.delete_topic("a").error_code == ErrorCode.NONE


@pytest.mark.parametrize("settings", [{"unclean.leader.election.enable": "true"}, {MIN_ISR: "0"}, {"other": "1"}])
def test_a_broker_publishes_only_what_its_file_may_have(settings: dict[str, str]) -> None:
    assert publish(cluster_of(1), 1, settings) is ErrorCode.INVALID_CONFIG
