"""Kafka's rules for transactions: how each request changes a transactional id, and which response it gets. Pure.

Each function takes the metadata as they are in the log, and returns a `Decision`: the metadata as they are from now on,
and the answer. Without an answer, the request must wait until the transaction before it is completed; then it is
decided again. Kafka answers CONCURRENT_TRANSACTIONS instead, and the client sleeps before it asks again.

A producer is known by its id and epoch. There are two protocols:

    1    the epoch grows with each InitProducerId only. All transactions of one run of a program have the same one
    2    it also grows with each end of a transaction (KIP-890), so a request can be told from one that was late

A transaction that the coordinator ends, because of its time-out or because another producer has taken over, always
raises the epoch. After a time-out, as in Kafka, the producer is fenced, except that with protocol 2 it may still abort,
and then go on.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from ...proto.errors import ErrorCode
from ...proto.identifiers import ProducerEpoch, ProducerId
from .metadata import PRODUCER_EPOCH_MAX, ProducerIdAndEpoch, TransactionMetadata, TransactionState
from .requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionPartition,
)

Request = InitProducerIdRequest | AddPartitionsRequest | EndTransactionRequest
Response = ProducerResult | tuple[ErrorCode, ...]
"""For AddPartitionsRequest, an error for each partition."""

EPOCH_BUMPS: Final = 2
"""The protocol in which each end of a transaction raises the epoch."""


@dataclass(slots=True, kw_only=True)
class TransactionContext:
    """What all transactional ids of a coordinator share."""

    wall_ms: Callable[[], int]
    is_clock_confirmed: Callable[[], bool] = lambda: True
    """False while nothing may be deleted by `wall_ms` (rule 42)."""
    take_producer_id: Callable[[], ProducerId | None]
    """A producer id that nobody has had; None if there is none at the moment."""
    epoch_max: int = PRODUCER_EPOCH_MAX
    """Only markers have it."""
    expiration_ms: int
    """An id that nobody uses for this long is forgotten."""
    is_crowded: Callable[[str], bool] = lambda transactional_id: False
    """True while more than half of the allowed ids exist. Unused ones then expire after `CROWDED_EXPIRATION_MS`."""
    disconnect_grace_ms: int = 5_000
    """How long a producer may be disconnected before its open transaction is aborted."""


class Decision(NamedTuple):
    """The metadata from now on (None: the id is not known), and the answer (None: the request waits)."""

    metadata: TransactionMetadata | None
    response: Response | None


def refused(request: Request, error: ErrorCode) -> Response:
    """Returns the answer that says nothing but this error."""
    if isinstance(request, AddPartitionsRequest):
        return (error,) * len(request.partitions)
    return ProducerResult(error)


def decide(request: Request, metadata: TransactionMetadata | None, context: TransactionContext) -> Decision:
    """Decides on any request."""
    if isinstance(request, InitProducerIdRequest):
        return _new_producer(request, context) if metadata is None else _init_producer_id(request, metadata, context)
    if metadata is None:
        return Decision(None, refused(request, ErrorCode.INVALID_PRODUCER_ID_MAPPING))
    if isinstance(request, EndTransactionRequest):
        return _end(request, metadata, context)
    return _add_partitions(request, metadata, context)


# --- InitProducerId ---------------------------------------------------------------------------------------------


def _new_producer(request: InitProducerIdRequest, context: TransactionContext) -> Decision:
    producer_id = context.take_producer_id()
    if producer_id is None:
        return Decision(None, ProducerResult(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))
    metadata = TransactionMetadata(producer_id, ProducerEpoch(0), request.timeout_ms, updated_ms=context.wall_ms())
    return Decision(metadata, _result_for(metadata))


def _init_producer_id(
    request: InitProducerIdRequest, metadata: TransactionMetadata, context: TransactionContext
) -> Decision:
    had = None
    if request.producer_id is not None and request.producer_epoch is not None:
        had = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
        if had not in (metadata.current, metadata.former):
            return Decision(metadata, ProducerResult(ErrorCode.PRODUCER_FENCED))
    if metadata.state.is_prepare:
        return Decision(metadata, None)
    if metadata.state is TransactionState.ONGOING:
        # The producer that had the id is fenced, unless it is the one that asks: then it finds its epoch raised.
        return Decision(abort(metadata, context, former=had), None)
    is_repeated = had is not None and had == metadata.former  # the first answer was lost
    producer = metadata.current if is_repeated else _raised(metadata, context)
    if producer is None:
        return Decision(metadata, ProducerResult(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))
    new = TransactionMetadata(
        *producer,
        request.timeout_ms,
        updated_ms=context.wall_ms(),
        former=had,
        protocol=metadata.protocol,
        may_lack_epochs=metadata.may_lack_epochs and is_repeated,
    )
    return Decision(new, _result_for(new))


def _raised(metadata: TransactionMetadata, context: TransactionContext) -> ProducerIdAndEpoch | None:
    """Returns the id and epoch of the next producer; None if it needs a new producer id, and there is none."""
    if metadata.producer_epoch + 1 < context.epoch_max and not metadata.may_lack_epochs:
        return ProducerIdAndEpoch(metadata.producer_id, ProducerEpoch(metadata.producer_epoch + 1))
    producer_id = context.take_producer_id()
    return None if producer_id is None else ProducerIdAndEpoch(producer_id, ProducerEpoch(0))


def _result_for(metadata: TransactionMetadata) -> ProducerResult:
    return ProducerResult(ErrorCode.NONE, *metadata.current)


# --- AddPartitionsToTxn, and the question of a partition's leader -----------------------------------------------


def _add_partitions(
    request: AddPartitionsRequest, metadata: TransactionMetadata, context: TransactionContext
) -> Decision:
    sender = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
    if sender != metadata.current:
        return Decision(metadata, refused(request, _mismatch(sender, metadata)))
    if metadata.state.is_prepare:
        return Decision(metadata, None)
    result = refused(request, ErrorCode.NONE)
    belong = all(_has(metadata, partition) for partition in request.partitions)
    if request.verify_only and not belong:
        # Clients name topics without their ids. If a topic was deleted and created again just before, the coordinator
        # may have taken the old one for the new one, which the leader asks about.
        named = {partition[:2] for partition in metadata.partitions}
        result = tuple(
            ErrorCode.NONE if partition[:2] in named else ErrorCode.INVALID_TXN_STATE
            for partition in request.partitions
        )
        meant = [partition for partition in request.partitions if partition[:2] in named]
        request = replace(request, partitions=meant, client_version=metadata.protocol)
        belong = all(_has(metadata, partition) for partition in meant)
    if not belong:
        now_ms = context.wall_ms()
        is_open = metadata.state is TransactionState.ONGOING
        metadata = replace(
            metadata,
            state=TransactionState.ONGOING,
            partitions=metadata.partitions.union(request.partitions),
            updated_ms=now_ms,
            started_ms=metadata.started_ms if is_open else now_ms,
            former=None,
            protocol=request.client_version,
            timed_out=False,
        )
    return Decision(metadata, result)


def _has(metadata: TransactionMetadata, partition: TransactionPartition) -> bool:
    """Returns True if the partition belongs to the transaction. Topics in records of Apache Kafka have no id."""
    return partition in metadata.partitions or partition._replace(topic_id=None) in metadata.partitions


def _mismatch(sender: ProducerIdAndEpoch, metadata: TransactionMetadata) -> ErrorCode:
    """Returns why the coordinator does not serve this producer (any more)."""
    known = {metadata.producer_id, metadata.current.producer_id}
    if metadata.former is not None:
        known.add(metadata.former.producer_id)
    return ErrorCode.PRODUCER_FENCED if sender.producer_id in known else ErrorCode.INVALID_PRODUCER_ID_MAPPING


# --- the end of a transaction -----------------------------------------------------------------------------------


def _end(request: EndTransactionRequest, metadata: TransactionMetadata, context: TransactionContext) -> Decision:
    sender = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
    state = metadata.state
    bumps = request.client_version >= EPOCH_BUMPS
    # With protocol 2, an epoch has one transaction, so the request can mean no other. Flink's sink repeats it with
    # protocol 1: after a crash, it commits again what it had prepared.
    # client case: repeated-commit
    may_repeat = bumps or (request.commits and state.is_commit)
    if may_repeat and sender == metadata.former and state is not TransactionState.EMPTY:
        return _end_again(request, metadata, context)
    if sender != metadata.current:
        return Decision(metadata, ProducerResult(_mismatch(sender, metadata)))
    if state is TransactionState.ONGOING or (bumps and not request.commits and not state.is_prepare):
        # Also without partitions: whatever the client has sent may still be under way, and must find its epoch raised.
        ended = _ended(metadata, context, commits=request.commits, bumps=bumps, former=sender if bumps else None)
        if ended is None:
            return Decision(metadata, ProducerResult(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))
        return Decision(ended, _result_for(ended))
    if bumps and state.is_prepare:
        return Decision(metadata, None)
    if bumps or state is TransactionState.EMPTY or state.is_commit != request.commits:
        return Decision(metadata, ProducerResult(ErrorCode.INVALID_TXN_STATE))
    # With protocol 1, a repeated request cannot be told from one that ends a transaction without partitions.
    return Decision(metadata, None if state.is_prepare else _result_for(metadata))


def _end_again(request: EndTransactionRequest, metadata: TransactionMetadata, context: TransactionContext) -> Decision:
    """Answers a client that has not heard that an earlier request or the time-out has ended its transaction."""
    if request.commits != metadata.state.is_commit:
        error = ErrorCode.TRANSACTION_ABORTABLE if metadata.timed_out else ErrorCode.INVALID_TXN_STATE
        return Decision(metadata, ProducerResult(error))
    waits_for_id = metadata.state.is_prepare and metadata.current.producer_epoch >= context.epoch_max
    return Decision(metadata, None if waits_for_id else _result_for(metadata))


def abort(
    metadata: TransactionMetadata,
    context: TransactionContext,
    *,
    former: ProducerIdAndEpoch | None,
    timed_out: bool = False,
) -> TransactionMetadata:
    """Returns the state in which the coordinator itself aborts an open transaction.

    With `former`, that producer may go on afterwards; without it, it is fenced.
    """
    ended = _ended(metadata, context, commits=False, bumps=True, former=former, needs_next_id=False)
    assert ended is not None
    return replace(ended, timed_out=timed_out)


def _ended(
    metadata: TransactionMetadata,
    context: TransactionContext,
    *,
    commits: bool,
    bumps: bool,
    former: ProducerIdAndEpoch | None,
    needs_next_id: bool = True,
) -> TransactionMetadata | None:
    """Returns the Prepare state that follows.

    None if the epochs are used up and there is no new producer id, unless that can wait until the completion.
    """
    epoch = metadata.producer_epoch
    next_producer_id = None
    if bumps:
        # An abort with the highest epoch also ends what the lost epochs have left open. A commit must not do that.
        skips = metadata.may_lack_epochs and not commits
        epoch = ProducerEpoch(context.epoch_max if skips else min(epoch + 1, context.epoch_max))
        if epoch == context.epoch_max or metadata.may_lack_epochs:
            next_producer_id = context.take_producer_id()
            if next_producer_id is None and needs_next_id:
                return None
    now_ms = context.wall_ms()
    return replace(
        metadata,
        producer_epoch=epoch,
        state=TransactionState.PREPARE_COMMIT if commits else TransactionState.PREPARE_ABORT,
        updated_ms=now_ms,
        started_ms=now_ms if metadata.started_ms is None else metadata.started_ms,
        former=former,
        next_producer_id=next_producer_id,
        protocol=EPOCH_BUMPS if epoch != metadata.producer_epoch else 1,
        timed_out=False,
        may_lack_epochs=metadata.may_lack_epochs and not bumps,
    )


def complete(metadata: TransactionMetadata, context: TransactionContext) -> TransactionMetadata | None:
    """Completes a transaction of which every partition has its marker.

    None if the epochs are used up and there is no new producer id yet.
    """
    producer = metadata.current
    if producer.producer_epoch >= context.epoch_max:
        producer_id = context.take_producer_id()
        if producer_id is None:
            return None
        producer = ProducerIdAndEpoch(producer_id, ProducerEpoch(0))
    return completed(metadata, producer, context.wall_ms())


def completed(metadata: TransactionMetadata, producer: ProducerIdAndEpoch, now_ms: int) -> TransactionMetadata:
    """Returns the Complete state that follows; `producer` is what the client must come with from now on."""
    commits = metadata.state is TransactionState.PREPARE_COMMIT
    return replace(
        metadata,
        producer_id=producer.producer_id,
        producer_epoch=producer.producer_epoch,
        state=TransactionState.COMPLETE_COMMIT if commits else TransactionState.COMPLETE_ABORT,
        partitions=frozenset(),
        updated_ms=now_ms,
        started_ms=None,
        next_producer_id=None,
    )
