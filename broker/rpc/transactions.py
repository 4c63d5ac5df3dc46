"""The calls of the gRPC service Broker for transactions: those of producers, and those of operators (KIP-664).

`transactions/coordinator.py` has the rules. What a transaction writes comes with Produce and CommitTransactionOffsets.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Final, override

from ...base.background import start_awaited
from ...cluster.security.acls import Operation
from ...node.process.time_slice import TimeSlice
from ...proto import broker_pb2, broker_pb2_grpc
from ...proto.command_pb2 import TopicPartitionReference
from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import NONE_ID, LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition
from ...proto.records.transaction_marker import TransactionMarker
from ..access.partitions import ClientPartitions
from ..access.transactions import ClientTransactions
from ..groups.modern.topic_regex import InvalidTopicRegexError, TopicRegex
from ..membership.producer_ids import PRODUCER_EPOCH_MAX, ProducerIds
from ..replication.partition_request import LATEST_TIMESTAMP
from ..security.sasl.exchange import LoginError
from ..transactions.marker_writer import EndedTransaction
from ..transactions.metadata import ProducerIdAndEpoch
from ..transactions.producer_session import ProducerSession
from ..transactions.requests import (
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionDescription,
    TransactionFilter,
    TransactionPartition,
)
from .clients import ServedParts
from .errors import Context, abort, check_count
from .peer import attempt_of, client_host, client_id

IDS_PER_REQUEST_MAX: Final = 10_000
PRODUCERS_PER_RESPONSE_MAX: Final = 100_000
_PROTOCOL_VERSION: Final = 2
"""The transaction protocol of KIP-890."""
_OPERATORS_VERSION: Final = 0
"""The transaction version of a marker that an operator writes, which may have the epoch of the transaction itself."""
_NO_ROOM: Final = (
    "This user has used up its share of the transaction coordinator. Reuse transactional ids, or raise the brokers' "
    "transaction.coordinator.max.ids or transaction.coordinator.max.bytes. `klamm status` names the limit."
)


class TransactionCalls(broker_pb2_grpc.BrokerServicer):
    """The part of `service.BrokerService` for transactions."""

    _parts: ServedParts
    _producer_ids: ProducerIds

    # --- producers -------------------------------------------------------------------------------------------

    @override
    async def InitProducerId(
        self, request: broker_pb2.InitProducerIdRequest, context: Context
    ) -> broker_pb2.InitProducerIdResponse:
        client = self._parts.seen_by(context)
        transactions = client.transactions
        if request.transactional_id:
            return _init_response(await transactions.init_producer_id(_init_request(request, context)))
        refusal = transactions.idempotence_error()
        if refusal:
            return broker_pb2.InitProducerIdResponse(error_code=refusal, error_message=refusal.message)
        try:
            producer_id, producer_epoch = await self._producer_ids.init(request.producer_id, request.producer_epoch)
        except KafkaError as error:
            return broker_pb2.InitProducerIdResponse(error_code=error.error_code, error_message=str(error))
        if producer_id != request.producer_id:
            client.watch.got_producer_id()
        return broker_pb2.InitProducerIdResponse(producer_id=producer_id, producer_epoch=producer_epoch)

    @override
    async def EndTransaction(
        self, request: broker_pb2.EndTransactionRequest, context: Context
    ) -> broker_pb2.EndTransactionResponse:
        result = await self._parts.seen_by(context).transactions.end(
            EndTransactionRequest(
                transactional_id=request.transactional_id,
                producer_id=ProducerId(request.producer_id),
                producer_epoch=ProducerEpoch(request.producer_epoch),
                commits=request.commits,
                client_version=_PROTOCOL_VERSION,
            )
        )
        return broker_pb2.EndTransactionResponse(
            error_code=result.error,
            error_message=result.error.message,
            producer_id=result.producer_id,
            producer_epoch=result.producer_epoch,
        )

    @override
    async def HoldProducerSession(
        self, heartbeats: AsyncIterator[broker_pb2.ProducerHeartbeat], context: Context
    ) -> broker_pb2.ProducerSessionResponse:
        first = await anext(heartbeats, None)
        if first is None:
            return broker_pb2.ProducerSessionResponse()
        producer = ProducerIdAndEpoch(ProducerId(first.producer_id), ProducerEpoch(first.producer_epoch))
        session = ProducerSession(first.transactional_id, producer, last_heartbeat_ms=0)
        transactions = self._parts.seen_by(context).transactions
        transactions.record_heartbeat(session)
        attending = start_awaited(transactions.attend(session), name="producer-session")
        listening = start_awaited(_listen(transactions, session, heartbeats), name="producer-session-reader")
        try:
            await asyncio.wait({attending, listening}, return_when=asyncio.FIRST_COMPLETED)
            if not attending.done():
                listening.result()  # raises if the login has ended
            error = await attending
        finally:
            attending.cancel()
            listening.cancel()
        return broker_pb2.ProducerSessionResponse(error_code=error, error_message=error.message)

    # --- operators -------------------------------------------------------------------------------------------

    @override
    async def ListTransactions(
        self, request: broker_pb2.ListTransactionsRequest, context: Context
    ) -> broker_pb2.ListTransactionsResponse:
        await check_count(context, request.producer_ids, IDS_PER_REQUEST_MAX, "producer ids")
        pattern = request.transactional_id_pattern
        try:
            listed = await self._parts.seen_by(context).transactions.list(
                TransactionFilter(
                    states=frozenset(request.states),
                    producer_ids=frozenset(request.producer_ids),
                    running_longer_than_ms=request.running_longer_than_ms or None,
                    matching=TopicRegex(pattern).matching if pattern else None,
                )
            )
        except InvalidTopicRegexError as error:
            await abort(context, ErrorCode.INVALID_REGULAR_EXPRESSION, str(error))
        response = broker_pb2.ListTransactionsResponse(error_code=listed.error)
        time_slice = TimeSlice()
        response.unknown_states.extend(listed.unknown_states)
        for transaction in listed.transactions:
            response.transactions.add(
                transactional_id=transaction.transactional_id,
                producer_id=transaction.producer_id,
                state=transaction.state,
            )
            await time_slice.pause()
        return response

    @override
    async def DescribeTransactions(
        self, request: broker_pb2.DescribeTransactionsRequest, context: Context
    ) -> broker_pb2.DescribeTransactionsResponse:
        await check_count(context, request.transactional_ids, IDS_PER_REQUEST_MAX, "transactional ids")
        client = self._parts.seen_by(context).transactions
        described = await client.describe(tuple(dict.fromkeys(request.transactional_ids)))
        response = broker_pb2.DescribeTransactionsResponse()
        time_slice = TimeSlice()
        for transaction in described:
            response.transactions.append(_described(transaction))
            await time_slice.pause()
        return response

    @override
    async def DescribeProducers(
        self, request: broker_pb2.DescribeProducersRequest, context: Context
    ) -> broker_pb2.DescribeProducersResponse:
        await check_count(context, request.partitions, IDS_PER_REQUEST_MAX, "partitions")
        wanted = [TopicPartition(asked.topic, asked.partition) for asked in request.partitions]
        response = broker_pb2.DescribeProducersResponse()
        time_slice = TimeSlice()
        left = PRODUCERS_PER_RESPONSE_MAX
        client = self._parts.seen_by(context)
        if not wanted:  # all with an open transaction, but for topics that the client may not know of
            wanted = self._parts.replica_manager.with_open_transactions()
            readable = client.permissions.topics(
                Operation.READ, (partition.topic for partition in wanted), audited=False
            )
            wanted = [partition for partition in wanted if partition.topic in readable]
        for topic_partition in wanted:
            described = await _producers_of(client.partitions, topic_partition, open_only=not request.partitions)
            left -= len(described.producers)
            if left < 0:
                await abort(context, ErrorCode.INVALID_REQUEST, "too many producers; ask for fewer partitions")
            response.partitions.append(described)
            await time_slice.pause()
        return response

    @override
    async def AbortTransaction(
        self, request: broker_pb2.AbortTransactionRequest, context: Context
    ) -> broker_pb2.AbortTransactionResponse:
        error = ErrorCode.INVALID_REQUEST
        if 0 <= request.producer_epoch <= PRODUCER_EPOCH_MAX:
            marker = TransactionMarker(
                ProducerId(request.producer_id),
                ProducerEpoch(request.producer_epoch),
                LeaderEpoch(max(0, request.coordinator_epoch)),
                commits=False,
            )
            partition = TransactionPartition(request.partition.topic, request.partition.partition)
            ended = EndedTransaction(marker, _OPERATORS_VERSION, [partition])
            [error] = await self._parts.seen_by(context).transactions.write_markers([ended])
        return broker_pb2.AbortTransactionResponse(error_code=error, error_message=error.message)


async def _listen(
    transactions: ClientTransactions,
    session: ProducerSession,
    heartbeats: AsyncIterator[broker_pb2.ProducerHeartbeat],
) -> None:
    """Records the heartbeats of a session.

    :raises LoginError: the client's login has ended
    """
    try:
        async for _ in heartbeats:
            transactions.record_heartbeat(session)
    except LoginError:
        session.forget_heartbeats()
        raise


async def _producers_of(
    partitions: ClientPartitions, topic_partition: TopicPartition, *, open_only: bool
) -> broker_pb2.PartitionProducers:
    """Returns the producers of a partition that this broker leads."""
    result = broker_pb2.PartitionProducers(topic=topic_partition.topic, partition=topic_partition.partition)
    for read_committed in (False, True):
        end = await partitions.list_offset(topic_partition, LATEST_TIMESTAMP, None, read_committed)
        if end.error is not ErrorCode.NONE:
            result.error_code = end.error
            return result
        if read_committed:
            result.last_stable_offset = end.offset or 0
        else:
            result.high_watermark = end.offset or 0
    producers = partitions.active_producers(topic_partition)
    if isinstance(producers, ErrorCode):
        result.error_code = producers
        return result
    time_slice = TimeSlice()
    for producer_id, entry in producers:
        if open_only and entry.transaction_start is None:
            continue
        result.producers.add(
            producer_id=producer_id,
            producer_epoch=entry.epoch,
            last_sequence=entry.batches[-1].last_sequence if entry.batches else NONE_ID,
            last_timestamp_ms=entry.last_timestamp_ms,
            coordinator_epoch=entry.coordinator_epoch,
            transaction_start_offset=NONE_ID if entry.transaction_start is None else entry.transaction_start,
        )
        await time_slice.pause()
    return result


def _init_request(request: broker_pb2.InitProducerIdRequest, context: Context) -> InitProducerIdRequest:
    is_new = request.producer_id < 0
    return InitProducerIdRequest(
        transactional_id=request.transactional_id,
        timeout_ms=request.transaction_timeout_ms,
        producer_id=None if is_new else ProducerId(request.producer_id),
        producer_epoch=None if is_new else ProducerEpoch(request.producer_epoch),
        client_id=client_id(context),
        client_host=client_host(context),
        attempt=attempt_of(request),
    )


def _init_response(result: ProducerResult) -> broker_pb2.InitProducerIdResponse:
    return broker_pb2.InitProducerIdResponse(
        error_code=result.error,
        error_message=_NO_ROOM if result.error is ErrorCode.POLICY_VIOLATION else result.error.message,
        producer_id=result.producer_id,
        producer_epoch=result.producer_epoch,
    )


def _described(transaction: TransactionDescription) -> broker_pb2.DescribedTransaction:
    return broker_pb2.DescribedTransaction(
        transactional_id=transaction.transactional_id,
        error_code=transaction.error,
        state=transaction.state,
        timeout_ms=transaction.timeout_ms,
        start_time_ms=NONE_ID if transaction.started_ms is None else transaction.started_ms,
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        partitions=[
            TopicPartitionReference(topic=name.topic, partition=name.partition) for name in transaction.partitions
        ],
        client_id=transaction.client_id,
        client_host=transaction.client_host,
    )
