"""A new cluster waits for as many brokers as it has voters."""

import pytest
from harness.metadata_cluster import cluster_of
from klamm.controller.late_brokers import expect_brokers, with_replication_advice
from klamm.proto.command_pb2 import CommandResponse, CreatableTopic, CreateTopicsCommand
from klamm.proto.errors import ErrorCode


def factors(cluster, voters):
    """Returns those of a topic with the default, of a coordinator's topic without a setting, and of a chosen 1."""
    counted = CreatableTopic(name="counted", replication_factor=cluster.image.node_count, counts_brokers=True)
    default, chosen = CreatableTopic(name="t", replication_factor=-1), CreatableTopic(name="c", replication_factor=1)
    command = CreateTopicsCommand(topics=[default, counted, chosen])
    expect_brokers(command, cluster.image, voters)
    return [topic.replication_factor for topic in command.topics]


@pytest.fixture
def cluster():
    return cluster_of(1)


@pytest.mark.parametrize(("voters", "expected"), [(1, [-1, 1, 1]), (2, [2, 2, 1]), (5, [3, 3, 1])])
def test_the_first_topics_need_as_many_replicas_as_there_are_voters(cluster, voters, expected):
    assert factors(cluster, voters) == expected


def test_a_cluster_that_has_been_at_work_goes_on_with_the_brokers_that_it_has(cluster):
    cluster.create_topic("old")
    assert factors(cluster, 3) == [3, 3, 1]
    cluster.fence(1)
    cluster.unfence(1)
    assert factors(cluster, 3) == [-1, 1, 1]


@pytest.mark.parametrize(("factor", "expected"), [("1", [-1, 1, 1]), ("3", [-1, 3, 1])])
def test_a_lower_default_ends_the_wait(cluster, factor, expected):
    assert not cluster.configure(None, default_replication_factor=factor).error_code
    assert factors(cluster, 3) == expected


def test_the_refusal_names_the_setting(cluster):
    command = CreateTopicsCommand(topics=[CreatableTopic(name="t", replication_factor=-1)])
    response = CommandResponse()
    response.create_topics.topics.add(name="t", error_code=ErrorCode.INVALID_REPLICATION_FACTOR)
    advised = with_replication_advice(response, expect_brokers(command, cluster.image, 3))
    assert "default.replication.factor" in advised.create_topics.topics[0].error_message
