"""Which markers a broker writes, whoever sends them."""

import asyncio
from typing import Any

import pytest
from harness.metadata_cluster import MetadataCluster, cluster_of
from klamm.broker.transactions.marker_writer import TRANSACTIONS_TOPIC, EndedTransaction, MarkerWriter
from klamm.broker.transactions.requests import TransactionPartition
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.records.transaction_marker import TransactionMarker

NONE, UNKNOWN_EPOCH = ErrorCode.NONE, ErrorCode.UNKNOWN_LEADER_EPOCH


class Partitions:
    """Accepts every marker."""

    def __init__(self) -> None:
        self.epochs: list[int] = []  # of the coordinators whose markers were written

    def coordinator_epoch(self, *_: Any) -> int:
        return -1

    async def append_marker(self, name: TopicPartition, _: Any, marker: TransactionMarker, *__: Any) -> ErrorCode:
        self.epochs.append(marker.coordinator_epoch)
        return NONE

    async def end_group_transaction(self, _: int, marker: TransactionMarker, *__: Any) -> ErrorCode:
        self.epochs.append(marker.coordinator_epoch)
        return NONE


@pytest.fixture
def cluster() -> MetadataCluster:
    """Coordinators have the leader epochs 0 and 1."""
    cluster = cluster_of(1, 2)
    cluster.create_topic(TRANSACTIONS_TOPIC, assignments=[[1, 2], [2, 1]])
    cluster.fence(2)
    assert [each.leader_epoch for each in cluster.image.topics[TRANSACTIONS_TOPIC].partitions] == [0, 1]
    return cluster


def write(
    cluster: MetadataCluster, *coordinator_epochs: int, producer_id: int = 7
) -> tuple[list[ErrorCode], list[int]]:
    """Two markers for each of these coordinators. Returns the errors, and the epochs of written markers."""
    partitions = Partitions()
    writer = MarkerWriter(partitions, partitions.end_group_transaction, lambda: cluster.image)
    ended = [
        EndedTransaction(
            TransactionMarker(ProducerId(producer_id), ProducerEpoch(1), LeaderEpoch(epoch), False),
            0,
            [TransactionPartition("t", 0), TransactionPartition(OFFSETS_TOPIC, 0)],
        )
        for epoch in coordinator_epochs
    ]
    return asyncio.run(writer.write(ended)), partitions.epochs


def test_a_marker_of_a_coordinator_that_cannot_exist_is_not_written(cluster: MetadataCluster) -> None:
    """It would shut out the real one."""
    errors, written = write(cluster, 2, 1, 2**31 - 1)
    assert (errors, written) == ([UNKNOWN_EPOCH, UNKNOWN_EPOCH, NONE, NONE, UNKNOWN_EPOCH, UNKNOWN_EPOCH], [1, 1])


def test_operators_can_end_what_no_coordinator_has_ever_marked(cluster: MetadataCluster) -> None:
    """Kafka's tool then sends 0, and others may send the -1 that the log shows (KIP-664)."""
    assert write(cluster, 0, -1) == ([NONE] * 4, [0, 0, -1, -1])


def test_operators_can_end_transactions_of_coordinators_whose_topic_was_deleted(cluster: MetadataCluster) -> None:
    cluster.delete_topic(TRANSACTIONS_TOPIC)
    errors, written = write(cluster, 1, 100)
    assert (errors, written) == ([NONE, NONE, UNKNOWN_EPOCH, UNKNOWN_EPOCH], [1, 1])


def test_a_marker_without_a_producer_is_not_written(cluster: MetadataCluster) -> None:
    """Operators can name any number. Apache Kafka refuses this one, too."""
    assert write(cluster, 0, producer_id=-1) == ([ErrorCode.INVALID_REQUEST] * 2, [])
