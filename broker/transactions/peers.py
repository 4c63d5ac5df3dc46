"""The other brokers, as far as transactions need them: one connection to each, opened when it is first used.

Requests go over one stream (`peer_stream.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Protocol

import grpc
import grpc.aio

from ...cluster.image import MetadataImage
from ...proto.command_pb2 import TopicPartitionReference
from ...proto.errors import ErrorCode, NetworkError
from ...proto.identifiers import BrokerId, LeaderEpoch
from ...proto.transactions_pb2 import (
    AddedPartitions,
    CheckPartitionsRequest,
    MarkedPartition,
    TransactionEnd,
    TransactionRequest,
    WriteMarkersRequest,
)
from ...proto.transactions_pb2_grpc import TransactionsStub
from ...transport.channels import transaction_channel
from ...transport.node_network import TCP, NodeNetwork
from ..replication.transactions.verification import AddedPartition, VerificationRequest
from .marker_writer import EndedTransaction
from .peer_stream import PeerStream
from .requests import TransactionPartition

if TYPE_CHECKING:
    from ...proto.transactions_pb2_grpc import TransactionsAsyncStub  # exists only for type checkers


_MOVED: Final = "the connection was closed, because the broker has another address now"


class Peers(Protocol):
    """What one broker asks of another. An answer has one error for each partition, in the order of the request."""

    async def check_partitions(
        self, broker_id: BrokerId, question: VerificationRequest, timeout_ms: int
    ) -> Sequence[ErrorCode]:
        """Asks the coordinator. :raises NetworkError: nobody knows whether it has heard the question."""

    async def write_markers(
        self, broker_id: BrokerId, transactions: Sequence[EndedTransaction], timeout_ms: int
    ) -> Sequence[ErrorCode]:
        """Tells the leader. :raises NetworkError: nobody knows whether it has written them."""

    def tell_added(
        self, broker_id: BrokerId, added: AddedPartition, partitions: Sequence[TransactionPartition]
    ) -> None:
        """Tells the leader that these partitions belong to a transaction. That may be lost, or come late."""


@dataclass(slots=True)
class _Link:
    address: str
    channel: grpc.aio.Channel
    stub: TransactionsAsyncStub
    stream: PeerStream | None = None

    async def close(self, reason: str) -> None:
        if self.stream is not None:
            await self.stream.close(reason)
        await self.channel.close()


class GrpcPeers:
    """Implements `Peers`. Lives on one event loop."""

    def __init__(self, image: Callable[[], MetadataImage], network: NodeNetwork = TCP) -> None:
        self._image = image
        self._network = network
        self._links: dict[BrokerId, _Link] = {}
        self._closing: set[asyncio.Task[None]] = set()

    async def check_partitions(
        self, broker_id: BrokerId, question: VerificationRequest, timeout_ms: int
    ) -> Sequence[ErrorCode]:
        partitions = question.partitions
        request = CheckPartitionsRequest(
            transactional_id=question.transactional_id,
            producer_id=question.producer_id,
            producer_epoch=question.producer_epoch,
            partitions=[TopicPartitionReference(topic=each.topic, partition=each.partition) for each in partitions],
            adds=question.adds,
            topic_ids=[b"" if topic_id is None else topic_id.bytes for topic_id in question.topic_ids],
            coordinator_epoch=question.coordinator_epoch,
        )
        codes = await self._ask(broker_id, TransactionRequest(check=request), timeout_ms)
        return _errors(codes, len(partitions))

    async def write_markers(
        self, broker_id: BrokerId, transactions: Sequence[EndedTransaction], timeout_ms: int
    ) -> Sequence[ErrorCode]:
        request = WriteMarkersRequest(transactions=map(_message, transactions))
        codes = await self._ask(broker_id, TransactionRequest(markers=request), timeout_ms)
        return _errors(codes, sum(len(each.partitions) for each in transactions))

    def tell_added(
        self, broker_id: BrokerId, added: AddedPartition, partitions: Sequence[TransactionPartition]
    ) -> None:
        link = self._links.get(broker_id)
        if link is not None and link.stream is not None:
            marked = [_marked(partition) for partition in partitions]
            link.stream.tell(TransactionRequest(added=AddedPartitions(**added._asdict(), partitions=marked)))

    async def _ask(self, broker_id: BrokerId, request: TransactionRequest, timeout_ms: int) -> Iterable[int]:
        """The error codes in the response. :raises NetworkError: there is none, or the request was refused."""
        link = self._link(broker_id)
        if link.stream is None or link.stream.has_ended:
            link.stream = PeerStream(link.stub.Converse())
        response = await link.stream.ask(request, timeout_ms)
        if response.problem:
            raise NetworkError(response.problem)
        return response.error_codes

    def _link(self, broker_id: BrokerId) -> _Link:
        broker = self._image().brokers.get(broker_id)
        endpoint = None if broker is None else broker.endpoint_for_brokers
        if endpoint is None:
            raise NetworkError(f"broker {broker_id} is not registered")
        address = str(endpoint)
        link = self._links.get(broker_id)
        if link is None or link.address != address:
            if link is not None:
                closing = asyncio.create_task(link.close(_MOVED))
                self._closing.add(closing)
                closing.add_done_callback(self._closing.discard)
            channel = transaction_channel(address, self._network)
            link = self._links[broker_id] = _Link(address, channel, TransactionsStub(channel))
        return link

    async def close(self) -> None:
        """Cancels all calls in flight."""
        await asyncio.gather(*(link.close("the broker stops") for link in self._links.values()), *self._closing)
        self._links.clear()


def _message(transaction: EndedTransaction) -> TransactionEnd:
    marker = transaction.marker
    return TransactionEnd(
        producer_id=marker.producer_id,
        producer_epoch=marker.producer_epoch,
        coordinator_epoch=marker.coordinator_epoch,
        commits=marker.commits,
        transaction_version=transaction.transaction_version,
        decision=marker.decision,
        partitions=[_marked(each, leader_epoch) for each, leader_epoch in transaction.targets()],
    )


def _marked(partition: TransactionPartition, leader_epoch: LeaderEpoch | None = None) -> MarkedPartition:
    return MarkedPartition(
        topic=partition.topic,
        partition=partition.partition,
        topic_id=b"" if partition.topic_id is None else partition.topic_id.bytes,
        leader_epoch=leader_epoch,
    )


def _errors(codes: Iterable[int], count: int) -> Sequence[ErrorCode]:
    errors = [ErrorCode.of(code) for code in codes]
    if len(errors) != count:
        raise NetworkError(f"the answer is about {len(errors)} partitions in place of {count}")
    return errors
