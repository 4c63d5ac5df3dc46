"""AddPartitionsToTxn (key 24), versions 0 to 5: names partitions before a producer writes to them in its transaction.

    2    PRODUCER_FENCED
    3    flexible
    4    several transactions; may only ask whether their partitions belong to them (KIP-890)
    5    TRANSACTION_ABORTABLE for a partition that does not

Clients send versions 0 to 3, and none if they know KIP-890: then the leader of a partition adds the partition itself.
Later versions are for the brokers of Apache Kafka; Klamm's brokers use gRPC instead.
"""

from collections.abc import Sequence
from typing import Final

from ....cluster.security.acls import Operation, ResourceType
from ....proto.errors import ErrorCode
from ....proto.identifiers import ProducerEpoch, ProducerId
from ...groups.ask_each import ask_each
from ...transactions.requests import AddPartitionsRequest, TransactionPartition
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
    RequestAddPartitionsToTxnTopic,
    RequestAddPartitionsToTxnTransaction,
)
from .shared.transaction_errors import known_error

TRANSACTIONS_MAX: Final = 10_000
_FENCED_VERSION: Final = 2
_BATCHED_VERSION: Final = 4
_ABORTABLE_VERSION: Final = 5


async def handle(request: AddPartitionsToTxnRequest, context: RequestContext) -> AddPartitionsToTxnResponse:
    """Adds all partitions of a transaction or none."""
    if context.api_version < _BATCHED_VERSION:
        added = AddPartitionsRequest(
            transactional_id=request.v3_and_below_transactional_id,
            producer_id=ProducerId(request.v3_and_below_producer_id),
            producer_epoch=ProducerEpoch(request.v3_and_below_producer_epoch),
            partitions=_partitions(request.v3_and_below_topics),
            connection=context.connection,
        )
        results = _results(
            request.v3_and_below_topics, _known(await context.transactions.add_partitions(added), context)
        )
        return AddPartitionsToTxnResponse(
            throttle_time=NO_THROTTLE,
            error_code=ErrorCode.NONE,
            results_by_transaction=(),
            results_by_topic_v3_and_below=results,
        )

    # From here on requests come from other nodes, which have asked for the client's permissions themselves.
    if not context.allows(Operation.CLUSTER_ACTION, ResourceType.CLUSTER):
        error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        return AddPartitionsToTxnResponse(throttle_time=NO_THROTTLE, error_code=error, results_by_transaction=())

    async def result(transaction: RequestAddPartitionsToTxnTransaction) -> AddPartitionsToTxnResult:
        added = AddPartitionsRequest(
            transactional_id=transaction.transactional_id,
            producer_id=ProducerId(transaction.producer_id),
            producer_epoch=ProducerEpoch(transaction.producer_epoch),
            partitions=_partitions(transaction.topics),
            verify_only=transaction.verify_only,
            client_version=2,
        )
        errors = await context.broker.transactions.add_partitions(added)
        results = _results(transaction.topics, _known(errors, context, added.verify_only))
        return AddPartitionsToTxnResult(transactional_id=transaction.transactional_id, topic_results=results)

    too_many = len(request.transactions) > TRANSACTIONS_MAX
    return AddPartitionsToTxnResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.INVALID_REQUEST if too_many else ErrorCode.NONE,
        results_by_transaction=() if too_many else tuple(await ask_each(request.transactions, result)),
    )


def _partitions(topics: Sequence[RequestAddPartitionsToTxnTopic]) -> Sequence[TransactionPartition]:
    return [TransactionPartition(topic.name, partition) for topic in topics for partition in topic.partitions]


def _known(errors: Sequence[ErrorCode], context: RequestContext, verify_only: bool = False) -> Sequence[ErrorCode]:
    """Returns the errors as this version has them."""
    if verify_only and context.api_version >= _ABORTABLE_VERSION:
        abortable = {ErrorCode.INVALID_TXN_STATE: ErrorCode.TRANSACTION_ABORTABLE}
        return [abortable.get(error, error) for error in errors]
    return [known_error(error, context, _FENCED_VERSION) for error in errors]


def _results(
    topics: Sequence[RequestAddPartitionsToTxnTopic], errors: Sequence[ErrorCode]
) -> tuple[AddPartitionsToTxnTopicResult, ...]:
    left = iter(errors)
    return tuple(
        AddPartitionsToTxnTopicResult(
            name=topic.name,
            results_by_partition=tuple(
                AddPartitionsToTxnPartitionResult(partition_index=partition, partition_error_code=next(left))
                for partition in topic.partitions
            ),
        )
        for topic in topics
    )
