"""WriteTxnMarkers (key 27), versions 0 to 2: ends a producer's transaction in partitions that this broker leads.

    1    flexible
    2    the transaction version (KIP-1228)

Coordinators of Apache Kafka use it; Klamm's use gRPC instead. It is here for operators, who end hanging
transactions with `kafka-transactions.sh abort` (KIP-664).
"""

from ....proto.errors import ErrorCode
from ....proto.identifiers import PARTITIONS_PER_REQUEST_MAX, LeaderEpoch, ProducerEpoch, ProducerId
from ....proto.records.transaction_marker import TransactionMarker
from ...transactions.marker_writer import EndedTransaction
from ...transactions.requests import TransactionPartition
from ..context import RequestContext
from ..typed.write_txn_markers import (
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)


async def handle(request: WriteTxnMarkersRequest, context: RequestContext) -> WriteTxnMarkersResponse:
    """Answers each partition separately, once all replicas in sync have its marker."""
    transactions = [
        EndedTransaction(
            TransactionMarker(
                ProducerId(marker.producer_id),
                ProducerEpoch(marker.producer_epoch),
                LeaderEpoch(marker.coordinator_epoch),
                marker.transaction_result,
            ),
            marker.transaction_version,
            [TransactionPartition(topic.name, number) for topic in marker.topics for number in topic.partition_indexes],
        )
        for marker in request.markers
    ]
    count = sum(len(transaction.partitions) for transaction in transactions)
    if count > PARTITIONS_PER_REQUEST_MAX or any(marker.producer_epoch < 0 for marker in request.markers):
        errors = iter([ErrorCode.INVALID_REQUEST] * count)
    else:
        errors = iter(await context.transactions.write_markers(transactions))
    return WriteTxnMarkersResponse(
        markers=tuple(
            WritableTxnMarkerResult(
                producer_id=marker.producer_id,
                topics=tuple(
                    WritableTxnMarkerTopicResult(
                        name=topic.name,
                        partitions=tuple(
                            WritableTxnMarkerPartitionResult(partition_index=number, error_code=next(errors))
                            for number in topic.partition_indexes
                        ),
                    )
                    for topic in marker.topics
                ),
            )
            for marker in request.markers
        )
    )
