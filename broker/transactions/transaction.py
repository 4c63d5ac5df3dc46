"""The state machine of one transactional id. It applies the rules of `decisions.py` step by step. Pure.

Ending a transaction takes three steps. Each of them may fail, and is retried until it succeeds:

    the Prepare record is in the log    the state of this machine changes; no client is told yet
    every in-sync replica has it        the client is answered, and the markers go to all partitions
    every partition has its marker      the Complete record is written, with the next request or a little later

A marker is therefore never sent for a decision that a failover could undo. A new coordinator that finds the Prepare
record sends the markers again, which is harmless.

Only the producer's next transaction waits for the Complete record, so their records are written in one batch.

A response is sent once every in-sync replica has the record that it depends on. If the outcome of an append is unknown,
the current state is written again. When that record is replicated, so are all earlier ones.
"""

import logging
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from operator import itemgetter
from typing import Final, NamedTuple

from ...proto.errors import ErrorCode
from ..coordination.append_errors import error_of_append
from ..coordination.client_connection import LastConnection
from ..coordination.effects import Append, Effects, Reply, Ticket, Token
from .decisions import EPOCH_BUMPS, Request, Response, TransactionContext, abort, complete, completed, decide, refused
from .late_requests import LateRequests
from .metadata import ProducerIdAndEpoch, TransactionMetadata, TransactionState
from .producer_session import Liveness, ProducerSession
from .records import transaction_record
from .requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionDescription,
    TransactionPartition,
)

logger = logging.getLogger(__name__)

HOLD_MS: Final = 300
"""How long a request may wait for the previous transaction to complete. After that, the client is told to retry."""
COMPLETION_SLOT_MS: Final = 250
"""If no further request arrives, the Complete record is written one to two intervals of this length later, at the start
of an interval. The records of all transactional ids are thus written together, and replicated in one message.
"""
CROWDED_EXPIRATION_MS: Final = 86_400_000
"""While a coordinator has many ids, an unused one expires after a day. Some clients keep creating new ids; Flink's sink
does so for each checkpoint. Partitions also forget an idle producer after a day.
"""
_RETRY_MS: Final = 200
"""The pause before a failed step, such as writing a record or sending the markers, is tried again."""
_LOGGED_PARTITIONS_MAX: Final = 10


class Markers(NamedTuple):
    """How a transaction has ended, for all its partitions."""

    producer: ProducerIdAndEpoch
    commits: bool
    transaction_version: int  # 2: the markers' epoch is above that of the records
    partitions: tuple[TransactionPartition, ...]


class _Outcome(Enum):
    """What is known of the last record that was appended."""

    REPLICATED = "replicated"
    PENDING = "pending"
    UNKNOWN = "unknown"


class _Progress(Enum):
    """The progress of sending the markers, while the state is PrepareCommit or PrepareAbort."""

    TO_SEND = "to send"
    DUE = "due"
    SENT = "sent"
    WRITTEN = "written"


class _Waiting(NamedTuple):
    """A request that waits for the previous transaction to complete, or for an append to enter the log."""

    ticket: Ticket
    request: Request
    until_ms: int


class _Answered(NamedTuple):
    ticket: Ticket
    request: Request
    response: Response


@dataclass(slots=True)
class _Write:
    """An append that has neither been committed nor failed yet."""

    metadata: TransactionMetadata | None  # None: a tombstone
    responses: list[_Answered]
    completes: bool = False  # True if it includes a transaction's Complete record
    in_log: bool = False


class Transaction:
    """The state machine of one transactional id. Implements `coordination.effects.StateMachine`."""

    def __init__(
        self,
        transactional_id: str,
        context: TransactionContext,
        now_ms: int,
        metadata: TransactionMetadata | None = None,
    ) -> None:
        """Creates the state of one transactional id.

        :param metadata: the state in the log, which every in-sync replica has, or None for a new id
        """
        self.transactional_id = transactional_id
        self.metadata = metadata  # the latest state in the leader's log
        self._context = context
        self._waiting: list[_Waiting] = []
        self._writes: dict[Token, _Write] = {}
        self._next_token = 0
        self._last_token = Token(0)
        self._outcome = _Outcome.REPLICATED  # of the append with `_last_token`, the latest one in the log
        self._is_entering_log = False  # an append has been decided on, and is not in the log yet
        self._progress = _Progress.TO_SEND
        self._retry_at_ms = 0
        self._complete_at_ms = 0  # when to write the Complete record if no request arrives first
        self._opened_ms = self._used_ms = now_ms  # monotonic, unlike the times in the metadata
        self._unused_days = 0  # full days since `_used_ms`, as of the last check for expiry
        self._is_time_out_logged = False
        self._liveness: Liveness | None = None  # None: the producer has not connected to this coordinator
        # The partitions that a client has added, and whose leaders have not been told yet.
        self._added: dict[TransactionPartition, None] = {}
        self._late_requests: LateRequests | None = None  # None: no transaction has ended without a new epoch
        # Detects delayed InitProducerId requests from new producers.
        self._begun_over = LastConnection(-1 if metadata is None else now_ms)
        if metadata is not None:
            if metadata.protocol < EPOCH_BUMPS and metadata.state is not TransactionState.EMPTY:
                self._late_requests = LateRequests(metadata.current, None, now_ms)
            passed_ms = context.wall_ms() - (metadata.started_ms or 0)
            self._opened_ms = now_ms - min(max(passed_ms, 0), metadata.timeout_ms)
            unused_ms = context.wall_ms() - metadata.updated_ms if context.is_clock_confirmed() else 0
            unused_ms = min(max(unused_ms, 0), context.expiration_ms())
            self._used_ms = now_ms - unused_ms
            self._unused_days = unused_ms // CROWDED_EXPIRATION_MS

    @property
    def is_gone(self) -> bool:
        """True if the id has no state, and no append or request is pending."""
        is_settled = not self._writes and self._outcome is _Outcome.REPLICATED
        return self.metadata is None and is_settled and not self._waiting

    def described(self) -> TransactionDescription | None:
        """Describes the transaction, or returns None if nothing is in the log."""
        metadata = self.metadata
        if metadata is None:
            return None
        if self._has_all_markers:
            metadata = completed(metadata, metadata.current, metadata.updated_ms)
        return TransactionDescription(
            self.transactional_id,
            state=metadata.state.title,
            timeout_ms=metadata.timeout_ms,
            started_ms=metadata.started_ms,
            producer_id=metadata.producer_id,
            producer_epoch=metadata.producer_epoch,
            partitions=tuple(sorted(metadata.partitions, key=itemgetter(0, 1))),
            client_id=metadata.client_id,
            client_host=metadata.client_host,
        )

    # --- requests ---

    def ask(self, request: Request, ticket: Ticket, now_ms: int) -> Effects:
        """Handles a request. The reply to `ticket` is a `Response` (see `decisions.py`)."""
        waiting = _Waiting(ticket, request, now_ms + HOLD_MS)
        if self._is_entering_log:
            self._waiting.append(waiting)
            return []
        effects = self._decide([waiting], now_ms)
        if self._waiting and self._has_all_markers:
            return [*effects, *self._go_on(now_ms)]
        return effects

    @property
    def _has_all_markers(self) -> bool:
        """True if only the Complete record is missing."""
        is_prepared = self.metadata is not None and self.metadata.state.is_prepare
        return is_prepared and self._progress is _Progress.WRITTEN

    @property
    def is_committing(self) -> bool:
        """True if a commit may have been decided, and some of its partitions do not have their markers yet."""
        is_decided = self.metadata is not None and self.metadata.state is TransactionState.PREPARE_COMMIT
        return self._is_entering_log or (is_decided and not self._has_all_markers)

    @property
    def _is_put_off(self) -> bool:
        """True if the Complete record can be delayed, because no request waits for it."""
        return self._has_all_markers and not self._waiting

    def connect(self, session: ProducerSession, ticket: Ticket) -> Effects:
        """Registers a session stream that a producer has opened.

        If the producer does not own this id, the reply is PRODUCER_FENCED. Otherwise there is no reply.
        """
        metadata = self.metadata
        if metadata is None or session.producer not in (metadata.current, metadata.former):
            return [Reply(ticket, ErrorCode.PRODUCER_FENCED)]
        self._liveness = self._liveness or Liveness()
        self._liveness.connected(session)
        return []

    def disconnect(self, session: ProducerSession, now_ms: int) -> None:
        """Notes that a producer's stream has broken."""
        if self._liveness is not None:
            self._liveness.disconnected(session, now_ms)

    def forget_ticket(self, ticket: Ticket) -> None:
        self._waiting = [waiting for waiting in self._waiting if waiting.ticket != ticket]

    def _decide(self, requests: Iterable[_Waiting], now_ms: int, after: TransactionMetadata | None = None) -> Effects:
        """Decides on the requests in order, and writes all their changes in one batch.

        :param after: the Complete state of the previous transaction, if it still has to be written. It goes first in
            the batch, and the requests are decided against it.
        """
        metadata = self.metadata if after is None else after
        states: list[TransactionMetadata | None] = [] if after is None else [after]
        results: list[_Answered] = []
        for waiting in requests:
            decision = decide(waiting.request, metadata, self._context)
            if decision.metadata is not metadata:
                if self._may_be_late(waiting.request, metadata, now_ms):
                    again = refused(waiting.request, ErrorCode.CONCURRENT_TRANSACTIONS)
                    results.append(_Answered(waiting.ticket, waiting.request, again))
                    continue
                states.append(decision.metadata)
                self._note_times(metadata, decision.metadata, now_ms)
                self._note_connection(waiting.request, metadata, decision.metadata, now_ms)
                metadata = decision.metadata
            if decision.response is None:
                self._waiting.append(waiting)
                continue
            self._note_client(waiting.request, decision.response)
            results.append(_Answered(waiting.ticket, waiting.request, decision.response))
        if states:
            return self._write(states, results, completes=after is not None)
        return self._response(results)

    def _note_times(self, before: TransactionMetadata | None, after: TransactionMetadata | None, now_ms: int) -> None:
        self._used_ms = now_ms
        self._unused_days = 0
        was_open = before is not None and before.state is TransactionState.ONGOING
        if not was_open and after is not None and after.state is TransactionState.ONGOING:
            self._opened_ms = now_ms
            self._is_time_out_logged = False

    def _may_be_late(self, request: Request, metadata: TransactionMetadata | None, now_ms: int) -> bool:
        """Returns True if the request must have no effect now, because it may belong to an earlier transaction."""
        if isinstance(request, InitProducerIdRequest):  # a delayed duplicate would fence its own sender
            origin = request.connection or request.attempt
            if request.producer_id is not None or origin is None:
                return False
            return self._begun_over.holds_back(origin, now_ms)
        late = self._late_requests
        if late is None or metadata is None or late.producer != metadata.current:
            return False
        if request.client_version >= EPOCH_BUMPS:
            return False
        return late.holds_back(request)

    def _note_connection(
        self, request: Request, before: TransactionMetadata | None, after: TransactionMetadata | None, now_ms: int
    ) -> None:
        """Remembers which connection began or ended a transaction, if the producer's epoch stays the same.

        `LateRequests` needs this to recognize delayed requests.
        """
        if before is None or after is None or before.current != after.current:
            return
        was_open, is_open = (metadata.state is TransactionState.ONGOING for metadata in (before, after))
        if was_open is is_open or isinstance(request, InitProducerIdRequest):
            return
        late = self._late_requests
        if late is not None and late.producer == after.current:
            late.turned(request.connection, now_ms)
        elif was_open:
            self._late_requests = LateRequests(after.current, request.connection, now_ms)

    def _note_client(self, request: Request, result: Response) -> None:
        is_new_producer = isinstance(request, InitProducerIdRequest) and request.producer_id is None
        if is_new_producer and isinstance(result, ProducerResult) and not result.error:
            self._liveness = None  # another process uses the id now

    def _response(self, results: list[_Answered]) -> Effects:
        """Sends the responses to requests that changed nothing, once the state that they depend on is replicated."""
        if not results:
            return []
        if self._outcome is _Outcome.PENDING:
            self._writes[self._last_token].responses += results
            return []
        if self._outcome is _Outcome.UNKNOWN:
            return self._write([self.metadata], results)
        return [Reply(ticket, result) for ticket, _, result in results]

    # --- the log ---

    def _write(
        self, states: Sequence[TransactionMetadata | None], results: list[_Answered], *, completes: bool = False
    ) -> Effects:
        self._is_entering_log = True
        self._next_token += 1
        token = Token(self._next_token)
        self._writes[token] = _Write(states[-1], results, completes)
        return [Append(token, tuple(transaction_record(self.transactional_id, state) for state in states))]

    def appended(self, token: Token) -> None:
        write = self._writes[token]
        write.in_log = True
        self.metadata = write.metadata
        self._is_entering_log = False
        self._last_token = token
        self._outcome = _Outcome.PENDING
        if write.completes:
            self._progress = _Progress.TO_SEND

    def committed(self, token: Token, now_ms: int) -> Effects:
        write = self._writes.pop(token)
        if token == self._last_token:
            self._outcome = _Outcome.REPLICATED
            self._retry_at_ms = 0
        for _, request, result in write.responses:
            self._note_added(request, result)
        return [*(Reply(ticket, result) for ticket, _, result in write.responses), *self._go_on(now_ms)]

    def _note_added(self, request: Request, result: Response) -> None:
        """Remembers the partitions that a client has added, for `take_added`.

        This does not apply to protocol 2, in which the leaders add the partitions themselves.
        """
        if not isinstance(request, AddPartitionsRequest) or request.client_version >= EPOCH_BUMPS:
            return
        if not request.verify_only and result == refused(request, ErrorCode.NONE):
            self._added.update(dict.fromkeys(request.partitions))

    def take_added(self) -> tuple[ProducerIdAndEpoch, Sequence[TransactionPartition]] | None:
        """Returns and forgets the partitions that the client has just added, so that their leaders can be told."""
        if not self._added:
            return None
        added = tuple(self._added)
        self._added = {}
        is_open = self.metadata is not None and self.metadata.state is TransactionState.ONGOING
        return (self.metadata.current, added) if self.metadata is not None and is_open else None

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> Effects:
        write = self._writes.pop(token)
        client_error = error_of_append(error)
        refusals = [Reply(ticket, refused(request, client_error)) for ticket, request, _ in write.responses]
        self._retry_at_ms = now_ms + _RETRY_MS
        if not write.in_log:
            self._is_entering_log = False
            refusals += [Reply(waiter.ticket, refused(waiter.request, client_error)) for waiter in self._waiting]
            self._waiting.clear()
        elif token == self._last_token:
            self._outcome = _Outcome.UNKNOWN
        return [*refusals, *self._go_on(now_ms)]

    # --- the end of a transaction ---

    def take_markers(self) -> Markers | None:
        """Returns the markers that are due, or None. The caller must send them, and then call `markers_written`."""
        metadata = self.metadata
        if metadata is None or self._progress is not _Progress.DUE:
            return None
        self._progress = _Progress.SENT
        return Markers(
            ProducerIdAndEpoch(metadata.producer_id, metadata.producer_epoch),
            metadata.state.is_commit,
            metadata.protocol,
            tuple(sorted(metadata.partitions, key=itemgetter(0, 1))),  # sorted, so that simulations are repeatable
        )

    def markers_written(self, error: ErrorCode, now_ms: int) -> Effects:
        """Handles the outcome of sending the markers. After an error, they are sent again later."""
        if error is ErrorCode.NONE:
            self._progress = _Progress.WRITTEN
            self._complete_at_ms = (now_ms // COMPLETION_SLOT_MS + 2) * COMPLETION_SLOT_MS
        else:
            self._progress = _Progress.TO_SEND
            self._retry_at_ms = now_ms + _RETRY_MS
        return self._go_on(now_ms)

    def _go_on(self, now_ms: int) -> Effects:
        """Takes the next step, if it can be taken now."""
        metadata = self.metadata
        if self._is_entering_log:
            return []
        if metadata is None or not metadata.state.is_prepare:
            waiting, self._waiting = self._waiting, []
            return self._decide(waiting, now_ms)
        if self._outcome is _Outcome.PENDING or now_ms < self._retry_at_ms:
            return []
        if self._outcome is _Outcome.UNKNOWN:
            return self._write([metadata], [])
        if metadata.partitions and self._progress is not _Progress.WRITTEN:
            if self._progress is _Progress.TO_SEND:
                self._progress = _Progress.DUE
            return []
        if self._is_put_off and now_ms < self._complete_at_ms:
            return []
        after = complete(metadata, self._context)
        if after is None:
            self._retry_at_ms = now_ms + _RETRY_MS
            return []
        # Handle repeated EndTxn requests of protocol 1 first. After other requests, they would end the next
        # transaction.
        waiting = sorted(self._waiting, key=_may_open_next)
        self._waiting = []
        return self._decide(waiting, now_ms, after)

    # --- time ---

    def next_deadline_ms(self) -> int | None:
        deadlines = [waiting.until_ms for waiting in self._waiting]
        step_ms = self._next_step_ms()
        if step_ms is not None:
            deadlines.append(step_ms)
        return min(deadlines, default=None)

    def _next_step_ms(self) -> int | None:
        """Returns the time of the next timed step, or None if the machine is waiting for an event instead."""
        metadata = self.metadata
        if self._is_entering_log:
            return None
        if metadata is None:  # the tombstone may have to be written again
            return self._retry_at_ms if self._outcome is _Outcome.UNKNOWN else None
        if metadata.state is TransactionState.ONGOING:
            return max(self._ends_ms(metadata), self._retry_at_ms)
        if not metadata.state.is_prepare:
            unused_ms = min(self._context.expiration_ms(), (self._unused_days + 1) * CROWDED_EXPIRATION_MS)
            return max(self._used_ms + unused_ms, self._retry_at_ms)
        is_on_its_way = self._outcome is _Outcome.PENDING or self._progress in (_Progress.DUE, _Progress.SENT)
        if is_on_its_way:
            return None
        return max(self._retry_at_ms, self._complete_at_ms) if self._is_put_off else self._retry_at_ms

    def _ends_ms(self, metadata: TransactionMetadata) -> int:
        """Returns when the open transaction is aborted: at its time-out, or soon after its producer is gone."""
        ends_ms = self._opened_ms + metadata.timeout_ms
        gone_ms = None
        if self._liveness is not None:
            gone_ms = self._liveness.ends_ms(self._opened_ms, self._context.disconnect_grace_ms)
        return ends_ms if gone_ms is None else min(ends_ms, gone_ms)

    def hurry(self, now_ms: int) -> None:
        """Makes the next timed step due now. Test clusters use this.

        That step is the timeout of an open transaction, the Complete record of an ended one, or the expiry of an idle
        id.
        """
        if self.metadata is None:
            return
        if self.metadata.state is TransactionState.ONGOING:
            self._opened_ms = min(self._opened_ms, now_ms - self.metadata.timeout_ms)
        elif self.metadata.state.is_prepare:
            self._complete_at_ms = now_ms
        else:
            self._used_ms = now_ms - self._context.expiration_ms()

    def tick(self, now_ms: int) -> Effects:
        late = [waiting for waiting in self._waiting if waiting.until_ms <= now_ms]
        self._waiting = [waiting for waiting in self._waiting if waiting.until_ms > now_ms]
        client_error = ErrorCode.CONCURRENT_TRANSACTIONS
        effects: Effects = [Reply(waiter.ticket, refused(waiter.request, client_error)) for waiter in late]
        step_ms = self._next_step_ms()
        return effects if step_ms is None or now_ms < step_ms else [*effects, *self._take_step(now_ms)]

    def _take_step(self, now_ms: int) -> Effects:
        metadata = self.metadata
        if metadata is not None and metadata.state.is_prepare:
            return self._go_on(now_ms)
        if metadata is not None and metadata.state is TransactionState.ONGOING:
            if not self._is_time_out_logged:  # warn only once, even if the abort has to be retried
                self._is_time_out_logged = True
                self._log_time_out(metadata, now_ms)
            return self._write([abort(metadata, self._context, former=metadata.current, timed_out=True)], [])
        if metadata is not None:
            if now_ms < self._used_ms + self._context.expiration_ms() and not self._context.is_crowded(
                self.transactional_id
            ):
                self._unused_days += 1
                return []
            if self._liveness is not None and self._liveness.is_connected:  # the producer may resume at any time
                self._used_ms = now_ms
                self._unused_days = 0
                return self._write([replace(metadata, updated_ms=self._context.wall_ms())], [])
            logger.info("transactional_id_expired transactional_id=%r", self.transactional_id)
        return self._write([None], [])

    def _log_time_out(self, metadata: TransactionMetadata, now_ms: int) -> None:
        """Logs which producer has blocked `read_committed` consumers, and on which partitions."""
        partitions = sorted(f"{partition.topic}-{partition.partition}" for partition in metadata.partitions)
        is_late = now_ms >= self._opened_ms + metadata.timeout_ms
        logger.warning(
            "%s transactional_id=%r producer_id=%d epoch=%d client_id=%r host=%s open_ms=%d partitions=%d held_back=%s",
            "transaction_timed_out" if is_late else "transaction_abandoned",
            *(self.transactional_id, *metadata.current, metadata.client_id, metadata.client_host or "?"),
            *(now_ms - self._opened_ms, len(partitions), ",".join(partitions[:_LOGGED_PARTITIONS_MAX])),
        )


def _may_open_next(waiting: _Waiting) -> bool:
    request = waiting.request
    return not isinstance(request, EndTransactionRequest) or request.client_version >= EPOCH_BUMPS
