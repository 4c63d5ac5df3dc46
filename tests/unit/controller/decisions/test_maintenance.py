"""A broker in maintenance leads nothing that another replica in sync can lead, and stays in sync itself."""

from harness.metadata_cluster import MetadataCluster, cluster_of
from klamm.cluster.image import MetadataImage
from klamm.controller.leader_balance import imbalanced
from klamm.proto.command_pb2 import SetBrokerMaintenanceCommand
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId


def switch(cluster: MetadataCluster, broker_id: int, *, on: bool) -> int:
    command = SetBrokerMaintenanceCommand(broker_id=broker_id, in_maintenance=on)
    return cluster.run(set_broker_maintenance=command).response.error_code


def leaders(cluster: MetadataCluster) -> list[int | None]:
    return [partition.leader for _, partition in cluster.image.partitions()]


def test_leaderships_leave_and_come_back_only_when_it_ends() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[(1, 2, 3), (2, 3, 1)])
    cluster.create_topic("single", assignments=[(1,)])
    assert switch(cluster, 1, on=True) == ErrorCode.NONE
    assert leaders(cluster) == [2, 2, 1]  # nobody else has the last one
    assert cluster.partition("a").isr == (1, 2, 3)
    assert cluster.elect("a") is ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
    assert not imbalanced(cluster.image)

    cluster.create_topic("new", assignments=[(1, 2, 3)])
    assert leaders(cluster)[-1] == 2
    cluster.fence(2)
    assert leaders(cluster) == [3, 3, 1, 3]
    cluster.fence(3)
    assert leaders(cluster) == [1, 1, 1, 1]  # better than nobody

    assert switch(cluster, 1, on=False) == ErrorCode.NONE
    assert not cluster.image.brokers[BrokerId(1)].in_maintenance


def test_it_survives_a_restart_of_the_broker_and_a_snapshot() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[(1, 2)])
    switch(cluster, 1, on=True)
    cluster.register(1, previous_epoch=cluster.epoch(1))
    cluster.unfence(1)
    assert cluster.image.brokers[BrokerId(1)].in_maintenance
    assert (
        MetadataImage.empty()
        .replay(cluster.image.to_records(), cluster.image.end_offset)
        .brokers[BrokerId(1)]
        .in_maintenance
    )
    assert leaders(cluster) == [2]
    switch(cluster, 1, on=False)
    assert not cluster.image.brokers[BrokerId(1)].in_maintenance


def test_who_cannot_be_in_maintenance() -> None:
    cluster = cluster_of(1)
    assert switch(cluster, 9, on=True) == ErrorCode.BROKER_ID_NOT_REGISTERED
