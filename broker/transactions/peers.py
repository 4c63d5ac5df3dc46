"""Sends transaction requests to other brokers: verifications to coordinators, and markers to partition leaders.

`service.py` is the receiving side.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol

from ...proto.command_pb2 import TopicPartitionReference
from ...proto.errors import ErrorCode, KafkaError, NetworkError
from ...proto.forwarding_pb2 import ForwardedRequest
from ...proto.identifiers import BrokerId, LeaderEpoch
from ...proto.transactions_pb2 import (
    AddedPartitions,
    CheckPartitionsRequest,
    MarkedPartition,
    TransactionEnd,
    WriteMarkersRequest,
)
from ..peers.links import Links, ask
from ..replication.transactions.verification import AddedPartition, VerificationRequest
from .marker_writer import EndedTransaction
from .requests import TransactionPartition


class Peers(Protocol):
    """Transaction requests to other brokers. A response has one error code for each partition of the request."""

    async def check_partitions(
        self, broker_id: BrokerId, question: VerificationRequest, timeout_ms: int
    ) -> Sequence[ErrorCode]:
        """Asks the coordinator.

        :raises NetworkError: it is unknown whether the request arrived.
        """

    async def write_markers(
        self, broker_id: BrokerId, transactions: Sequence[EndedTransaction], timeout_ms: int
    ) -> Sequence[ErrorCode]:
        """Tells the leader.

        :raises NetworkError: it is unknown whether the markers were written.
        """

    def tell_added(
        self, broker_id: BrokerId, added: AddedPartition, partitions: Sequence[TransactionPartition]
    ) -> None:
        """Tells the leader that these partitions belong to a transaction. The message may be lost or late."""


class GrpcPeers:
    """Implements `Peers` on the request streams between brokers."""

    def __init__(self, links: Links) -> None:
        self._links = links

    async def check_partitions(
        self, broker_id: BrokerId, question: VerificationRequest, timeout_ms: int
    ) -> Sequence[ErrorCode]:
        partitions = question.partitions
        request = CheckPartitionsRequest(
            transactional_id=question.transactional_id,
            producer_id=question.producer_id,
            producer_epoch=question.producer_epoch,
            partitions=[
                TopicPartitionReference(topic=partition.topic, partition=partition.partition)
                for partition in partitions
            ],
            adds=question.adds,
            topic_ids=[b"" if topic_id is None else topic_id.bytes for topic_id in question.topic_ids],
            coordinator_epoch=question.coordinator_epoch,
        )
        return await self._ask(broker_id, ForwardedRequest(check_partitions=request), len(partitions), timeout_ms)

    async def write_markers(
        self, broker_id: BrokerId, transactions: Sequence[EndedTransaction], timeout_ms: int
    ) -> Sequence[ErrorCode]:
        request = WriteMarkersRequest(transactions=map(_message, transactions))
        count = sum(len(transaction.partitions) for transaction in transactions)
        return await self._ask(broker_id, ForwardedRequest(write_markers=request), count, timeout_ms)

    def tell_added(
        self, broker_id: BrokerId, added: AddedPartition, partitions: Sequence[TransactionPartition]
    ) -> None:
        message = AddedPartitions(**added._asdict(), partitions=[_marked(partition) for partition in partitions])
        with suppress(NetworkError):  # a leader that has not been told asks the coordinator
            self._links.to(broker_id).tell(ForwardedRequest(partitions_added=message))

    async def _ask(
        self, broker_id: BrokerId, request: ForwardedRequest, partition_count: int, timeout_ms: int
    ) -> Sequence[ErrorCode]:
        """Returns one error code for each partition.

        :raises NetworkError: the request failed or was refused.
        """
        try:
            codes = (await ask(self._links.to(broker_id), request, timeout_ms)).error_codes
        except KafkaError as error:
            raise NetworkError(str(error)) from None
        if len(codes) != partition_count:
            raise NetworkError(f"the response has {len(codes)} partitions instead of {partition_count}")
        return [ErrorCode.of(code) for code in codes]


def _message(transaction: EndedTransaction) -> TransactionEnd:
    marker = transaction.marker
    return TransactionEnd(
        producer_id=marker.producer_id,
        producer_epoch=marker.producer_epoch,
        coordinator_epoch=marker.coordinator_epoch,
        commits=marker.commits,
        transaction_version=transaction.transaction_version,
        decision=marker.decision,
        partitions=[_marked(partition, leader_epoch) for partition, leader_epoch in transaction.targets()],
    )


def _marked(partition: TransactionPartition, leader_epoch: LeaderEpoch | None = None) -> MarkedPartition:
    return MarkedPartition(
        topic=partition.topic,
        partition=partition.partition,
        topic_id=b"" if partition.topic_id is None else partition.topic_id.bytes,
        leader_epoch=leader_epoch,
    )
