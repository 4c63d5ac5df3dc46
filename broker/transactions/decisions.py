"""Kafka's rules for transactions: how each request changes a transactional id, and which response it gets. Pure.

`decide` takes a request and the metadata in the log, and returns a `Decision`: the new metadata and the response. If
there is no response, the request waits until the previous transaction has completed, and is then decided again. In that
case Kafka responds with CONCURRENT_TRANSACTIONS instead, and the client sleeps before it retries.

A producer is identified by its id and epoch. There are two versions of the transaction protocol:

    1    only InitProducerId raises the epoch, so all transactions of one run of a program have the same epoch
    2    the end of each transaction raises it too (KIP-890), so a delayed request is recognized by its old epoch

The coordinator always raises the epoch when it aborts a transaction itself, after a timeout or because another producer
has taken over. After a timeout the producer is fenced, as in Kafka. With protocol 2, however, it may still abort the
transaction and then continue.
"""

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

type Request = InitProducerIdRequest | AddPartitionsRequest | EndTransactionRequest
type Response = ProducerResult | tuple[ErrorCode, ...]
"""The response to an `AddPartitionsRequest` has one error code for each partition."""

EPOCH_BUMPS: Final = 2
"""The version of the transaction protocol in which the end of each transaction raises the epoch."""
_CLIENT_ID_LENGTH_MAX: Final = 255
"""The client id is only shown to operators. It is truncated because every record of the transactional id repeats it."""


@dataclass(slots=True, kw_only=True)
class TransactionContext:
    """What all transactional ids of a coordinator share."""

    wall_ms: Callable[[], int]
    is_clock_confirmed: Callable[[], bool] = lambda: True
    """Returns False while `wall_ms` is not trusted enough to delete anything by it (rule 42)."""
    take_producer_id: Callable[[], ProducerId | None]
    """Returns a producer id that has never been used, or None if none is available at the moment."""
    epoch_max: int = PRODUCER_EPOCH_MAX
    """The highest producer epoch. No producer gets it; it is reserved for markers."""
    expiration_ms: Callable[[], int]
    """Returns how long an id that nobody uses is remembered. That depends on the settings of all brokers."""
    is_crowded: Callable[[str], bool] = lambda transactional_id: False
    """Returns True if an id expires after only `CROWDED_EXPIRATION_MS` without use. That is the case while more than
    half of the allowed ids exist, and the id's user holds many of them.
    """
    disconnect_grace_ms: int = 5_000
    """How long a producer may be disconnected before its open transaction is aborted."""


class Decision(NamedTuple):
    """The new metadata (None if the id is unknown), and the response (None if the request must wait)."""

    metadata: TransactionMetadata | None
    response: Response | None


def refused(request: Request, error: ErrorCode) -> Response:
    """Returns a response to the request that contains only this error code."""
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
    return Decision(_with_client(metadata, request), _result_for(metadata))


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
        # The previous producer is fenced, unless it sent this request itself. In that case it gets a higher epoch.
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
    return Decision(_with_client(new, request), _result_for(new))


def _with_client(metadata: TransactionMetadata, request: InitProducerIdRequest) -> TransactionMetadata:
    return replace(metadata, client_id=request.client_id[:_CLIENT_ID_LENGTH_MAX], client_host=request.client_host)


def _raised(metadata: TransactionMetadata, context: TransactionContext) -> ProducerIdAndEpoch | None:
    """Returns the id and epoch of the next producer; None if it needs a new producer id, and there is none."""
    if metadata.producer_epoch + 1 < context.epoch_max and not metadata.may_lack_epochs:
        return ProducerIdAndEpoch(metadata.producer_id, ProducerEpoch(metadata.producer_epoch + 1))
    producer_id = context.take_producer_id()
    return None if producer_id is None else ProducerIdAndEpoch(producer_id, ProducerEpoch(0))


def _result_for(metadata: TransactionMetadata) -> ProducerResult:
    return ProducerResult(ErrorCode.NONE, *metadata.current)


# --- AddPartitionsToTxn, and verification for a partition's leader ----------------------------------------------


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
        # Clients name topics without their ids. If a topic had just been deleted and recreated, the coordinator may
        # have stored the old id, while the leader asks about the new one. So compare by name, and add the new id.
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
    """Returns True if the partition is in the transaction. Records written by Apache Kafka have no topic ids."""
    return partition in metadata.partitions or partition._replace(topic_id=None) in metadata.partitions


def _mismatch(sender: ProducerIdAndEpoch, metadata: TransactionMetadata) -> ErrorCode:
    """Returns the error for a producer whose id or epoch is not the current one."""
    known = {metadata.producer_id, metadata.current.producer_id}
    if metadata.former is not None:
        known.add(metadata.former.producer_id)
    return ErrorCode.PRODUCER_FENCED if sender.producer_id in known else ErrorCode.INVALID_PRODUCER_ID_MAPPING


# --- the end of a transaction -----------------------------------------------------------------------------------


def _end(request: EndTransactionRequest, metadata: TransactionMetadata, context: TransactionContext) -> Decision:
    sender = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
    state = metadata.state
    bumps = request.client_version >= EPOCH_BUMPS
    # With protocol 2, each epoch has only one transaction, so a request with the former epoch must be a repeat. Flink's
    # sink also repeats a commit with protocol 1: after a crash, it commits the transactions that it had prepared.
    # client case: repeated-commit
    may_repeat = bumps or (request.commits and state.is_commit)
    if may_repeat and sender == metadata.former and state is not TransactionState.EMPTY:
        return _end_again(request, metadata, context)
    if sender != metadata.current:
        return Decision(metadata, ProducerResult(_mismatch(sender, metadata)))
    if state is TransactionState.ONGOING or (bumps and not request.commits and not state.is_prepare):
        # An abort raises the epoch even if the transaction has no partitions, because the client's earlier requests may
        # still be in flight and must be refused.
        ended = _ended(metadata, context, commits=request.commits, bumps=bumps, former=sender if bumps else None)
        if ended is None:
            return Decision(metadata, ProducerResult(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))
        return Decision(ended, _result_for(ended))
    if bumps and state.is_prepare:
        return Decision(metadata, None)
    if bumps or state is TransactionState.EMPTY or state.is_commit != request.commits:
        return Decision(metadata, ProducerResult(ErrorCode.INVALID_TXN_STATE))
    # With protocol 1, a repeated request looks the same as one that ends a transaction without partitions.
    return Decision(metadata, None if state.is_prepare else _result_for(metadata))


def _end_again(request: EndTransactionRequest, metadata: TransactionMetadata, context: TransactionContext) -> Decision:
    """Responds to a client that does not know that an earlier request or the timeout has ended its transaction."""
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

    :param former: the producer that may continue afterwards. With None, the current producer is fenced.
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
    """Returns the PrepareCommit or PrepareAbort state that ends the transaction.

    Returns None if a new producer id is needed and none is available. With `needs_next_id=False` it returns the state
    anyway, and `complete` gets the id later.
    """
    epoch = metadata.producer_epoch
    next_producer_id = None
    if bumps:
        # If the state log has lost records, later epochs may have left transactions open. An abort with the highest
        # epoch ends those too. A commit must not use that epoch, because it would commit them.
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
    """Returns the Complete state of a transaction whose partitions all have their markers.

    Returns None if the epochs are used up and no new producer id is available yet.
    """
    producer = metadata.current
    if producer.producer_epoch >= context.epoch_max:
        producer_id = context.take_producer_id()
        if producer_id is None:
            return None
        producer = ProducerIdAndEpoch(producer_id, ProducerEpoch(0))
    return completed(metadata, producer, context.wall_ms())


def completed(metadata: TransactionMetadata, producer: ProducerIdAndEpoch, now_ms: int) -> TransactionMetadata:
    """Returns the Complete state. `producer` is the id and epoch that the client must use from now on."""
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
