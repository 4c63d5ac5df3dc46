"""What the controllers make of brokers that are workers of another one."""

from collections import Counter
from collections.abc import Mapping

import pytest
from harness.metadata_cluster import MetadataCluster, check_round_trips, cluster_of
from klamm.proto import command_pb2 as pb
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, worker_ids


def with_workers(counts: Mapping[int, int]) -> MetadataCluster:
    """A cluster whose brokers have these values of num.workers."""
    cluster = cluster_of(*counts)
    for node_id, count in counts.items():
        for worker_id in worker_ids(node_id, count):
            assert not cluster.register(worker_id, worker_of=node_id).error_code
            cluster.unfence(worker_id)
    return cluster


def replicas_of(cluster: MetadataCluster, topic: str) -> list[tuple[BrokerId, ...]]:
    return [partition.replicas for partition in cluster.image.topics[topic].partitions]


@pytest.mark.rules("30")
@pytest.mark.parametrize("counts", [{1: 4, 2: 4, 3: 4}, {1: 2, 2: 2, 3: 2, 4: 2}, {1: 3, 2: 1, 3: 2}])
def test_replicas_are_on_different_machines_and_spread_over_all_workers(counts: dict[int, int]) -> None:
    cluster = with_workers(counts)
    assert not cluster.create_topic("t", 24, 3).error_code
    placed = replicas_of(cluster, "t")
    assert all(len({replica % 1000 for replica in replicas}) == 3 for replicas in placed)
    assert Counter(replicas[0] for replicas in placed) == dict.fromkeys(
        cluster.image.brokers, 24 // sum(counts.values())
    )
    check_round_trips(cluster.state)


def test_a_worker_shares_partitions_with_the_same_worker_of_other_brokers() -> None:
    cluster = with_workers({1: 4, 2: 4, 3: 4})
    for name, partitions in (("a", 5), ("b", 1), ("c", 24)):
        cluster.create_topic(name, partitions, 3)
        assert all(len({replica // 1000 for replica in replicas}) == 1 for replicas in replicas_of(cluster, name))
    cluster.fence(1002)
    cluster.create_topic("d", 11, 3)
    assert all(len(partition.isr) == 3 for partition in cluster.image.topics["d"].partitions), "another one steps in"


def test_workers_do_not_count_for_the_replication_factor() -> None:
    cluster = with_workers({1: 4, 2: 4})
    refused = cluster.create_topic("three", 1, 3)
    assert refused.error_code == ErrorCode.INVALID_REPLICATION_FACTOR
    assert "only 2 broker(s)" in refused.error_message
    cluster.create_topic("default")
    assert len(cluster.partition("default").replicas) == cluster.image.node_count == 2


@pytest.mark.rules("30")
def test_nobody_can_assign_two_replicas_to_one_machine() -> None:
    cluster = with_workers({1: 3, 2: 1})
    cluster.create_topic("t", assignments=[[1, 2]])
    for outcome in (
        cluster.create_topic("u", assignments=[[1, 1001]]),
        cluster.reassign("t", 0, [2001, 1001]),
        cluster.add_partitions("t", 2, {1: [1001, 1]}),
    ):
        assert outcome.error_code == ErrorCode.INVALID_REPLICA_ASSIGNMENT
        assert "workers on one machine" in outcome.error_message


@pytest.mark.rules("30")
def test_two_workers_in_the_isr_keep_the_last_other_replica_eligible() -> None:
    cluster = with_workers({1: 2, 2: 1, 3: 1})
    cluster.create_topic("t", assignments=[[1, 2, 3]], min_insync_replicas="2")
    cluster.fence(3)
    assert not cluster.reassign("t", 0, [1001, 2, 3]).error_code
    cluster.alter_isr("t", 0, [1, 2, 1001])
    cluster.fence(2)
    assert (cluster.partition("t").isr, cluster.partition("t").eligible_leader_replicas) == ((1, 1001), (2,))


def test_no_registration_changes_whose_worker_a_broker_is() -> None:
    cluster = with_workers({1: 2, 2: 1})
    cluster.start_brokers(1002)
    for response, reason in (
        (cluster.register(1001), "is registered as a worker of broker 1"),
        (cluster.register(1001, worker_of=2), "is registered as a worker of broker 1"),
        (cluster.register(1002, worker_of=2), "is registered as a broker of its own"),
        (cluster.register(1003, worker_of=3), "which is not registered"),
        (cluster.register(2001, worker_of=1001), "or is a worker"),
    ):
        assert response.error_code == ErrorCode.INVALID_REQUEST
        assert reason in response.error_message
    cluster.create_topic("t", assignments=[[2, 1002]])
    cluster.fence(1, 1002)
    for broker_id in (1, 1002):
        assert not cluster.unregister(broker_id).error_code
    assert "t-0 has replicas on broker 2 and on its worker" in cluster.register(1002, worker_of=2).error_message
    assert "broker 1 has workers" in cluster.register(1, worker_of=2).error_message


def test_maintenance_is_for_a_broker_with_all_its_workers() -> None:
    def switch(on: bool) -> None:
        command = pb.SetBrokerMaintenanceCommand(broker_id=1, in_maintenance=on)
        assert not cluster.run(set_broker_maintenance=command).response.error_code

    def in_maintenance() -> set[int]:
        return {broker.broker_id for broker in cluster.image.brokers.values() if broker.in_maintenance}

    cluster = with_workers({1: 2, 2: 2})
    cluster.create_topic("t", 4, 2)
    switch(True)
    assert {partition.leader for partition in cluster.image.topics["t"].partitions} == {2, 1002}
    cluster.register(2001, worker_of=1)
    assert in_maintenance() == {1, 1001, 2001}
    switch(False)
    assert in_maintenance() == set()
