"""AddOffsetsToTxn (key 25), versions 0 to 4: a client will commit offsets of a group in its transaction.

    2    PRODUCER_FENCED
    3    flexible
    4    TRANSACTION_ABORTABLE (KIP-890)

Clients that know KIP-890 do not send it: the group coordinator does what is needed.
"""

from typing import Final

from ....cluster.topic_names import OFFSETS_TOPIC
from ....proto.identifiers import ProducerEpoch, ProducerId
from ..client_library import ClientLibrary
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse
from .shared.transaction_errors import known_error

_FENCED_VERSION: Final = 2


async def handle(request: AddOffsetsToTxnRequest, context: RequestContext) -> AddOffsetsToTxnResponse:
    """Adds the partition of __consumer_offsets that belongs to the group. Creates the topic if it is missing."""
    broker = context.broker
    if OFFSETS_TOPIC not in broker.image().topics:
        await context.groups.find(request.group_id)
    error = await context.transactions.add_group(
        request.transactional_id,
        ProducerId(request.producer_id),
        ProducerEpoch(request.producer_epoch),
        request.group_id,
        context.connection,
    )
    # client case: wake-stalled-producer
    if not error and context.library is ClientLibrary.LIBRDKAFKA:
        broker.stalled_producers.added_offsets(context.connection_id, request.transactional_id, broker.image)
    return AddOffsetsToTxnResponse(throttle_time=NO_THROTTLE, error_code=known_error(error, context, _FENCED_VERSION))
