"""InitProducerId (key 22), versions 0 to 5: gives an idempotent or transactional producer its id and epoch (KIP-98).

    2    flexible
    3    the client's current producer id and epoch (KIP-360)
    4    PRODUCER_FENCED
    5    TRANSACTION_ABORTABLE (KIP-890)

A client without a transactional id gets a new producer id with epoch 0, whatever id it had before, as in Apache Kafka:
such a client raises its epoch on its own. With a transactional id, only the id's coordinator answers.
"""

from typing import Final

from ....proto.errors import ErrorCode, KafkaError
from ....proto.identifiers import NONE_ID, ProducerEpoch, ProducerId
from ...transactions import requests
from ...transactions.requests import ProducerResult
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from .shared.fields import milliseconds
from .shared.transaction_errors import known_error

_FENCED_VERSION: Final = 4


async def handle(request: InitProducerIdRequest, context: RequestContext) -> InitProducerIdResponse:
    """Responds with an id and an epoch, or with an error."""
    producer_id = request.producer_id
    epoch = request.producer_epoch
    if (producer_id == NONE_ID) != (epoch == NONE_ID) or request.transactional_id == "":
        result = ProducerResult(ErrorCode.INVALID_REQUEST)
    elif request.transactional_id is None:
        result = await _without_transactions(context)
    else:
        if producer_id == NONE_ID:
            context.broker.stalled_producers.started(context.connection_id)
        result = await context.transactions.init_producer_id(
            requests.InitProducerIdRequest(
                transactional_id=request.transactional_id,
                timeout_ms=milliseconds(request.transaction_timeout),
                producer_id=None if producer_id == NONE_ID else ProducerId(producer_id),
                producer_epoch=None if epoch == NONE_ID else ProducerEpoch(epoch),
                client_id=context.client_id,
                client_host=context.client_host,
                connection=context.connection,
            )
        )
    return InitProducerIdResponse(
        throttle_time=NO_THROTTLE,
        error_code=known_error(result.error, context, _FENCED_VERSION),
        producer_id=result.producer_id,
        producer_epoch=result.producer_epoch,
    )


async def _without_transactions(context: RequestContext) -> ProducerResult:
    """Returns a producer id from this broker's block."""
    refusal = context.transactions.idempotence_error()
    if refusal:
        return ProducerResult(refusal)
    try:
        producer_id = await context.broker.producer_ids.next_id()
    except KafkaError as error:
        # Kafka's clients retry after this error, and may give up after others.
        return ProducerResult(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if error.retriable else error.error_code)
    context.watch.got_producer_id()
    return ProducerResult(ErrorCode.NONE, producer_id, ProducerEpoch(0))
