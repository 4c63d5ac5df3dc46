"""EndTxn (key 26), versions 0 to 5: commits or aborts a producer's transaction (KIP-98).

    2    PRODUCER_FENCED
    3    flexible
    4    TRANSACTION_ABORTABLE (KIP-890)
    5    the response has the producer id and epoch for the next transaction (KIP-890)

A commit after the time-out of the transaction does not get TRANSACTION_ABORTABLE, which stops Kafka Streams 4.3 and
Flink's sink 5.0 for good. They go on after PRODUCER_FENCED, which newer releases of Kafka return here (KAFKA-20785).
Older producers abort and go on after INVALID_PRODUCER_ID_MAPPING (KIP-360).
"""

from __future__ import annotations

from typing import Any, Final

from ....proto.errors import ErrorCode
from ....proto.identifiers import ProducerEpoch, ProducerId
from ...transactions.requests import EndTransactionRequest, ProducerResult
from ..client_library import ClientLibrary
from ..context import RequestContext
from ..messages import NO_THROTTLE, make
from .shared.transaction_errors import known_error

_FENCED_VERSION: Final = 2
_ABORTABLE_VERSION: Final = 4
_EPOCH_BUMP_VERSION: Final = 5


async def handle(request: Any, context: RequestContext) -> Any:
    """Responds when the decision is replicated; the partitions learn of it afterwards."""
    version = context.api_version
    context.broker.stalled_producers.went_on(context.connection_id)
    if request.committed:
        context.begun.transactional_id = None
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
    is_asked_back = not request.committed and _must_ask_for_its_epoch(request, result, context)
    return make(
        context.schema.EndTxnResponse,
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.INVALID_PRODUCER_ID_MAPPING if is_asked_back else error_for_client(result.error, context),
        producer_id=result.producer_id,
        producer_epoch=result.producer_epoch,
    )


def _must_ask_for_its_epoch(abort: Any, result: ProducerResult, context: RequestContext) -> bool:
    """True if librdkafka could not go on after the usual response to this abort: see `client_library.py`."""
    if context.api_version >= _EPOCH_BUMP_VERSION or context.library is not ClientLibrary.LIBRDKAFKA:
        return False
    if result.error is ErrorCode.INVALID_TXN_STATE:
        # client case: abort-without-partitions
        return bool(context.begun.transactional_id == abort.transactional_id)
    # The response has no epoch, so the client would go on with the one from before the time-out.
    # client case: abort-after-time-out
    return not result.error and (result.producer_id, result.producer_epoch) != (abort.producer_id, abort.producer_epoch)


def error_for_client(error: ErrorCode, context: RequestContext) -> ErrorCode:
    if error is ErrorCode.TRANSACTION_ABORTABLE:
        is_new = context.api_version >= _ABORTABLE_VERSION
        error = ErrorCode.PRODUCER_FENCED if is_new else ErrorCode.INVALID_PRODUCER_ID_MAPPING
    return known_error(error, context, _FENCED_VERSION)
