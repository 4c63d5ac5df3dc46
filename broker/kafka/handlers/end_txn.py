"""EndTxn (key 26), versions 0 to 5: commits or aborts a producer's transaction (KIP-98).

    2    PRODUCER_FENCED
    3    flexible
    4    TRANSACTION_ABORTABLE (KIP-890)
    5    the response has the producer id and epoch for the next transaction (KIP-890)

A commit after the time-out of the transaction gets PRODUCER_FENCED, as in the releases of Kafka after 4.4.0
(KAFKA-20785). Only Klamm's own client is told TRANSACTION_ABORTABLE, which stops Kafka Streams 4.3 for good.
"""

from typing import Final

from ....proto.errors import ErrorCode
from ....proto.identifiers import ProducerEpoch, ProducerId
from ...transactions.requests import EndTransactionRequest
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.end_txn import EndTxnRequest, EndTxnResponse
from .shared.transaction_errors import known_error

_FENCED_VERSION: Final = 2
_EPOCH_BUMP_VERSION: Final = 5


async def handle(request: EndTxnRequest, context: RequestContext) -> EndTxnResponse:
    """Responds when the decision is replicated; the partitions learn of it afterwards."""
    version = context.api_version
    context.broker.stalled_producers.went_on(context.connection_id)
    result = await context.transactions.end(
        EndTransactionRequest(
            transactional_id=request.transactional_id,
            producer_id=ProducerId(request.producer_id),
            producer_epoch=ProducerEpoch(request.producer_epoch),
            commits=request.committed,
            client_version=2 if version >= _EPOCH_BUMP_VERSION else 1,
            connection=context.connection,
        )
    )
    return EndTxnResponse(
        throttle_time=NO_THROTTLE,
        error_code=error_for_client(result.error, context),
        producer_id=result.producer_id,
        producer_epoch=result.producer_epoch,
    )


def error_for_client(error: ErrorCode, context: RequestContext) -> ErrorCode:
    if error is ErrorCode.TRANSACTION_ABORTABLE:
        error = ErrorCode.PRODUCER_FENCED
    return known_error(error, context, _FENCED_VERSION)
