"""Service Transactions of proto/transactions.proto: what other brokers ask of this one.

It asks the coordinator and the writer of markers, and has no rules of its own.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

import grpc
import grpc.aio

from ...proto import transactions_pb2_grpc
from ...proto.errors import ErrorCode
from ...proto.identifiers import (
    PARTITIONS_PER_REQUEST_MAX,
    LeaderEpoch,
    ProducerEpoch,
    ProducerId,
    TopicPartition,
    optional_topic_id,
)
from ...proto.records.transaction_marker import TransactionMarker
from ...proto.transactions_pb2 import (
    AddedPartitions,
    CheckPartitionsRequest,
    MarkedPartition,
    TransactionEnd,
    TransactionRequest,
    TransactionResponse,
    WriteMarkersRequest,
)
from ..replication.transactions.verification import AddedPartition, VerificationRequest
from .marker_writer import EndedTransaction, MarkerWriter
from .peer_stream import PeerStreamServer
from .requests import TransactionPartition

VerifyPartitions = Callable[[VerificationRequest], Awaitable[Sequence[ErrorCode]]]
"""This broker's coordinator: one error for each partition of the question."""

Context = grpc.aio.ServicerContext[Any, Any]

_EPOCH_MAX: Final = 2**15 - 1  # records hold producer epochs in 16 bits


class TransactionsServicer(transactions_pb2_grpc.TransactionsServicer):
    """One instance serves all brokers."""

    def __init__(self, verify_partitions: VerifyPartitions, writer: MarkerWriter) -> None:
        self._verify_partitions = verify_partitions
        self._writer = writer
        self._streams = PeerStreamServer(self._response)

    async def Converse(  # type: ignore[override]  # the stub knows generators only; grpc.aio serves both forms
        self, request_iterator: object, context: Context
    ) -> None:
        await self._streams.serve(context)

    async def _response(self, request: TransactionRequest) -> TransactionResponse:
        content = request.WhichOneof("content")
        if content == "check":
            return await self._check(request.check)
        if content == "markers":
            return await self._write(request.markers)
        if content == "added":
            self._added(request.added)
            return TransactionResponse()
        return TransactionResponse(problem="this broker does not know such a request")

    async def _check(self, request: CheckPartitionsRequest) -> TransactionResponse:
        problem = _problem(len(request.partitions), [request.producer_epoch])
        if len(request.topic_ids) not in (0, len(request.partitions)):
            problem = f"the request has {len(request.topic_ids)} topic ids for {len(request.partitions)} partitions"
        if problem:
            return TransactionResponse(problem=problem)
        question = VerificationRequest(
            transactional_id=request.transactional_id,
            producer_id=ProducerId(request.producer_id),
            producer_epoch=ProducerEpoch(request.producer_epoch),
            partitions=[TopicPartition(each.topic, each.partition) for each in request.partitions],
            adds=request.adds,
            topic_ids=tuple(map(optional_topic_id, request.topic_ids)),
            coordinator_epoch=LeaderEpoch(request.coordinator_epoch) if request.HasField("coordinator_epoch") else None,
        )
        return TransactionResponse(error_codes=await self._verify_partitions(question))

    async def _write(self, request: WriteMarkersRequest) -> TransactionResponse:
        count = sum(len(each.partitions) for each in request.transactions)
        problem = _problem(count, [each.producer_epoch for each in request.transactions])
        if problem:
            return TransactionResponse(problem=problem)
        return TransactionResponse(
            error_codes=await self._writer.write([_ended(each) for each in request.transactions])
        )

    def _added(self, message: AddedPartitions) -> None:
        if _problem(len(message.partitions), [message.producer_epoch]):
            return
        added = AddedPartition(
            ProducerId(message.producer_id),
            ProducerEpoch(message.producer_epoch),
            LeaderEpoch(message.coordinator_epoch),
            message.decision,
        )
        self._writer.added(added, map(_partition, message.partitions))

    def close(self) -> None:
        """Ends all streams; brokers that open another are told at once that there is nothing to expect."""
        self._streams.close()


def _problem(partition_count: int, producer_epochs: Sequence[int]) -> str:
    """Why the request cannot be of a broker; "" if it can."""
    if partition_count > PARTITIONS_PER_REQUEST_MAX:
        return f"the request has {partition_count} partitions; at most {PARTITIONS_PER_REQUEST_MAX} are allowed"
    if any(not 0 <= epoch <= _EPOCH_MAX for epoch in producer_epochs):
        return f"producer epochs are 0 to {_EPOCH_MAX}"
    return ""


def _partition(message: MarkedPartition) -> TransactionPartition:
    return TransactionPartition(message.topic, message.partition, optional_topic_id(message.topic_id))


def _ended(message: TransactionEnd) -> EndedTransaction:
    return EndedTransaction(
        TransactionMarker(
            ProducerId(message.producer_id),
            ProducerEpoch(message.producer_epoch),
            LeaderEpoch(message.coordinator_epoch),
            message.commits,
            message.decision,
        ),
        message.transaction_version,
        list(map(_partition, message.partitions)),
        [LeaderEpoch(each.leader_epoch) if each.HasField("leader_epoch") else None for each in message.partitions],
    )
