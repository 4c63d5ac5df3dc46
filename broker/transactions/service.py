"""Handles the transaction requests of other brokers. It validates them, and calls the coordinator or the marker writer.

`peers.py` is the sending side.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from ...proto.errors import BrokerNotAvailableError, ErrorCode, InvalidRequestError
from ...proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from ...proto.identifiers import (
    PARTITIONS_PER_REQUEST_MAX,
    LeaderEpoch,
    ProducerEpoch,
    ProducerId,
    TopicPartition,
    optional_topic_id,
)
from ...proto.records.transaction_marker import TransactionMarker
from ...proto.transactions_pb2 import MarkedPartition, TransactionEnd
from ..peers.service import ForwardingService, Held
from ..replication.transactions.verification import AddedPartition, VerificationRequest
from .marker_writer import EndedTransaction, MarkerWriter
from .requests import TransactionPartition

type VerifyPartitions = Callable[[VerificationRequest], Awaitable[Sequence[ErrorCode]]]
"""This broker's coordinator: one error for each partition of the question."""

_EPOCH_MAX: Final = 2**15 - 1  # records hold producer epochs in 16 bits


class TransactionService:
    """One per broker. It registers its handlers with `service`."""

    def __init__(self, service: ForwardingService, verify_partitions: VerifyPartitions, writer: MarkerWriter) -> None:
        self._verify_partitions = verify_partitions
        self._writer = writer
        self._is_closed = False
        service.add_limited(check_partitions=self._check, write_markers=self._write, partitions_added=self._added)

    def close(self) -> None:
        """Refuses all further requests, so that their senders retry with the next coordinator or leader."""
        self._is_closed = True

    async def _check(self, forwarded: ForwardedRequest, _: Held) -> ForwardedResponse:
        request = forwarded.check_partitions
        count = len(request.partitions)
        self._validate(count, [request.producer_epoch])
        if len(request.topic_ids) not in (0, count):
            raise InvalidRequestError(f"the request has {len(request.topic_ids)} topic ids for {count} partitions")
        question = VerificationRequest(
            transactional_id=request.transactional_id,
            producer_id=ProducerId(request.producer_id),
            producer_epoch=ProducerEpoch(request.producer_epoch),
            partitions=[TopicPartition(partition.topic, partition.partition) for partition in request.partitions],
            adds=request.adds,
            topic_ids=tuple(map(optional_topic_id, request.topic_ids)),
            coordinator_epoch=LeaderEpoch(request.coordinator_epoch) if request.HasField("coordinator_epoch") else None,
        )
        return ForwardedResponse(error_codes=await self._verify_partitions(question))

    async def _write(self, forwarded: ForwardedRequest, _: Held) -> ForwardedResponse:
        ends = forwarded.write_markers.transactions
        self._validate(sum(len(end.partitions) for end in ends), [end.producer_epoch for end in ends])
        return ForwardedResponse(error_codes=await self._writer.write([_ended(end) for end in ends]))

    async def _added(self, forwarded: ForwardedRequest, _: Held) -> ForwardedResponse:
        message = forwarded.partitions_added
        self._validate(len(message.partitions), [message.producer_epoch])
        added = AddedPartition(
            ProducerId(message.producer_id),
            ProducerEpoch(message.producer_epoch),
            LeaderEpoch(message.coordinator_epoch),
            message.decision,
        )
        self._writer.added(added, map(_partition, message.partitions))
        return ForwardedResponse()

    def _validate(self, partition_count: int, producer_epochs: Sequence[int]) -> None:
        """Checks a forwarded request.

        :raises KafkaError: this broker is stopping, or no broker would send such a request.
        """
        if self._is_closed:
            raise BrokerNotAvailableError("the broker is stopping")
        if partition_count > PARTITIONS_PER_REQUEST_MAX:
            limit = PARTITIONS_PER_REQUEST_MAX
            raise InvalidRequestError(f"the request has {partition_count} partitions; at most {limit} are allowed")
        if any(not 0 <= epoch <= _EPOCH_MAX for epoch in producer_epochs):
            raise InvalidRequestError(f"producer epochs are 0 to {_EPOCH_MAX}")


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
        [
            LeaderEpoch(partition.leader_epoch) if partition.HasField("leader_epoch") else None
            for partition in message.partitions
        ],
    )
