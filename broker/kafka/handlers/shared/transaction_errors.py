"""Translates transaction errors into codes that the client's version and library can handle."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from .....proto.errors import ErrorCode
from .....proto.identifiers import TopicPartition
from ....replication.partition_request import PartitionProduce, ProduceOutcome
from ....replication.transactions.verification import ProducerTransaction, VerificationRequest, writer_of
from ...client_library import ClientLibrary

if TYPE_CHECKING:
    from ...context import RequestContext

_OUTDATED: Final = ErrorCode.INVALID_PRODUCER_EPOCH
_EXPLAINED: Final = {
    ErrorCode.INVALID_PRODUCER_ID_MAPPING: ErrorCode.UNKNOWN_PRODUCER_ID,
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.NOT_ENOUGH_REPLICAS,
}


def known_error(error: ErrorCode, context: RequestContext, fenced_since: int) -> ErrorCode:
    """The error of a transaction coordinator.

    PRODUCER_FENCED is INVALID_PRODUCER_EPOCH in versions of an API before `fenced_since` (KIP-588). For
    INVALID_PRODUCER_ID_MAPPING see `client_library.py`.
    """
    # client case: fenced-after-time-out
    if error is ErrorCode.INVALID_PRODUCER_ID_MAPPING and context.library is ClientLibrary.GIVES_UP:
        error = ErrorCode.PRODUCER_FENCED
    if error is ErrorCode.PRODUCER_FENCED and context.api_version < fenced_since:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    return error


def must_be_explained(outcomes: Sequence[ProduceOutcome], context: RequestContext) -> bool:
    """True if the client would stop permanently, perhaps only because its transaction took too long."""
    # client case: late-record
    return context.library is ClientLibrary.LIBRDKAFKA and any(outcome.error is _OUTDATED for outcome in outcomes)


async def explained(
    outcomes: Sequence[ProduceOutcome],
    requests: Sequence[PartitionProduce],
    transaction: ProducerTransaction,
    context: RequestContext,
) -> Sequence[ProduceOutcome]:
    """Asks the coordinator why the producer's epoch is outdated. If the transaction took too long, librdkafka gets an
    error after which it goes on. If the coordinator cannot be reached, it sends the records again.
    """
    writer = writer_of((request.records for request in requests), transaction)
    if writer is None:
        return outcomes
    partition = TopicPartition(requests[0].topic, requests[0].partition)
    question = VerificationRequest(
        transaction.transactional_id, writer.producer_id, writer.producer_epoch, [partition], adds=False
    )
    [why] = await context.broker.verifier.check(question)
    if why not in _EXPLAINED:
        return outcomes
    replacement = ProduceOutcome(_EXPLAINED[why], _EXPLAINED[why].message)
    return [replacement if outcome.error is _OUTDATED else outcome for outcome in outcomes]
