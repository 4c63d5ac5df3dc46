"""One transactional id with a model of its coordinator's log, in one thread and without an event loop.

The log can refuse a batch, or leave it open whether one stays. The leadership can move at any time. Nothing happens by
itself: a test replicates the log, delivers markers and lets time pass.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from harness.fake_clock import FakeClock
from klamm.broker.coordination.effects import Append, Effects, StateRecord, Ticket, Token
from klamm.broker.coordination.replay import LogRecord
from klamm.broker.transactions.decisions import Request, Response, TransactionContext, refused
from klamm.broker.transactions.metadata import PRODUCER_EPOCH_MAX, TransactionMetadata
from klamm.broker.transactions.records import parse_metadata, parse_transactional_id
from klamm.broker.transactions.replay import TransactionReplay
from klamm.broker.transactions.transaction import COMPLETION_SLOT_MS, Markers, Transaction
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset, ProducerId

NAME = "payments"
DAY_MS = 86_400_000


@dataclass
class _Pending:
    """A batch that is in the leader's log, and whose outcome was not told yet."""

    end: int  # in batches
    token: Token


class TransactionalId:
    """One transactional id and its log. Each step of the state machine is checked against the invariants."""

    def __init__(self, *, epoch_max: int = PRODUCER_EPOCH_MAX, expiration_ms: int = 7 * DAY_MS) -> None:
        self.clock = FakeClock(now_ms=1_000_000)
        self.next_producer_id: int | None = 7  # None: the controllers give none
        self.is_crowded = False  # there are many others
        self.context = TransactionContext(
            wall_ms=self.clock.wall_ms,
            take_producer_id=self._take_producer_id,
            epoch_max=epoch_max,
            expiration_ms=lambda: expiration_ms,
            is_crowded=lambda _: self.is_crowded,
        )
        self.log: list[tuple[StateRecord, ...]] = []  # the leader's, by batches
        self.replicated = 0  # batches that every replica in sync has
        self.coordinator_epoch = 0
        self.refusal: ErrorCode | None = None  # the log takes no batch, and says this
        self.markers: list[Markers] = []  # on their way
        self.responses: dict[Ticket, Response] = {}
        self._asked: dict[Ticket, Request] = {}  # not answered yet
        self._tickets = 0
        self._lossy_batches = 0  # those from before the last power failure
        self._pending: list[_Pending] = []
        self.transaction = Transaction(NAME, self.context, self.clock.now_ms)

    def _take_producer_id(self) -> ProducerId | None:
        if self.next_producer_id is None:
            return None
        self.next_producer_id += 1
        return ProducerId(self.next_producer_id - 1)

    # --- what the log says ---

    def states(self, end: int | None = None) -> list[TransactionMetadata | None]:
        """All states that were written, the oldest first, up to a batch; None for a tombstone."""
        found: list[TransactionMetadata | None] = []
        for record in (record for batch in self.log[:end] for record in batch):
            assert parse_transactional_id(record.key) == NAME
            found.append(None if record.value is None else parse_metadata(record.value))
        return found

    def titles(self) -> list[str]:
        """The names of these states."""
        return ["" if state is None else state.state.title for state in self.states()]

    def _last_state(self) -> TransactionMetadata | None:
        value = self.log[-1][-1].value if self.log else None
        return None if value is None else parse_metadata(value)

    def loaded(self) -> TransactionMetadata | None:
        """What a coordinator would load now."""
        replay = TransactionReplay("p", lossy_leader_epoch=1)
        records = ((number >= self._lossy_batches, each) for number, batch in enumerate(self.log) for each in batch)
        for offset, (is_later, record) in enumerate(records):
            replay.replay(LogRecord(Offset(offset), record.key, record.value, leader_epoch=int(is_later)))
        for _ in replay.finish():
            pass
        return replay.found.get(NAME)

    # --- requests ---

    def send(self, request: Request) -> Ticket:
        """Sends a request; its answer comes to `answers`."""
        self._tickets += 1
        ticket = Ticket(self._tickets)
        self._asked[ticket] = request
        self._carry_out(self.transaction.ask(request, ticket, self.clock.now_ms))
        return ticket

    def ask(self, request: Request) -> Response:
        """Sends a request, and has the log replicated until there is an answer."""
        ticket = self.send(request)
        self.replicate()
        return self.responses[ticket]

    def is_waiting(self, ticket: Ticket) -> bool:
        return ticket in self._asked

    def _reply(self, ticket: Ticket, response: Response) -> None:
        del self._asked[ticket]  # each is answered once
        self.responses[ticket] = response

    def _carry_out(self, effects: Effects) -> None:
        transaction = self.transaction
        for effect in effects:
            if not isinstance(effect, Append):
                self._reply(effect.ticket, effect.response)
            elif self.refusal is not None:
                self._carry_out(transaction.failed(effect.token, self.refusal, self.clock.now_ms))
            else:
                self.log.append(effect.records)
                transaction.appended(effect.token)
                self._pending.append(_Pending(len(self.log), effect.token))
        assert transaction.metadata == self._last_state(), "T27: its state is not that of the log"
        markers = transaction.take_markers()
        if markers is not None:
            assert self.replicated == len(self.log), "markers of a decision that a failover could take back"
            self.markers.append(markers)

    # --- events ---

    def replicate(self) -> None:
        """Every replica in sync gets everything, also what is written because of that."""
        while self._pending:
            self.replicate_next()

    def replicate_next(self) -> None:
        """Every replica in sync gets the next batch."""
        if self._pending:
            pending = self._pending.pop(0)
            self.replicated = max(self.replicated, pending.end)
            self._carry_out(self.transaction.committed(pending.token, self.clock.now_ms))

    def lose_outcome(self) -> None:
        """The next batch was not replicated in time. It stays in the leader's log."""
        if self._pending:
            token = self._pending.pop(0).token
            self._carry_out(self.transaction.failed(token, ErrorCode.REQUEST_TIMED_OUT, self.clock.now_ms))

    def deliver_markers(self, error: ErrorCode = ErrorCode.NONE) -> None:
        """Every partition has its marker."""
        self.markers.pop(0)
        self._carry_out(self.transaction.markers_written(error, self.clock.now_ms))

    def finish(self) -> None:
        """Replicates and delivers until nothing is on its way, and waits for the Complete record."""
        self.replicate()
        while self.markers:
            self.deliver_markers()
            self.pass_time(2 * COMPLETION_SLOT_MS)
            self.replicate()

    def pass_time(self, milliseconds: int) -> None:
        """Lets time pass, and calls the state machine whenever it has asked for it."""
        until_ms = self.clock.now_ms + milliseconds
        while (deadline_ms := self.transaction.next_deadline_ms()) is not None and deadline_ms <= until_ms:
            self.clock.now_ms = max(self.clock.now_ms, deadline_ms)
            before = deadline_ms, len(self.log), len(self.markers)
            self._carry_out(self.transaction.tick(self.clock.now_ms))
            after = self.transaction.next_deadline_ms(), len(self.log), len(self.markers)
            assert after != before, "it asks for time, and has nothing to do"
        self.clock.now_ms = until_ms

    def fail_over(self, lost: int = 0) -> None:
        """Another broker becomes the coordinator. It lacks up to `lost` batches that were not replicated."""
        del self.log[max(self.replicated, len(self.log) - lost) :]
        self.replicated = len(self.log)
        self.coordinator_epoch += 1
        self._pending.clear()
        self.markers.clear()
        for ticket, request in tuple(self._asked.items()):
            self._reply(ticket, refused(request, ErrorCode.NOT_COORDINATOR))
        self.transaction = Transaction(NAME, self.context, self.clock.now_ms, self.loaded())
        self.pass_time(0)

    def lose_power(self, lost: int) -> None:
        """All replicas lose their last `lost` batches."""
        self.replicated = len(self.log) - lost
        self._lossy_batches = self.replicated
        self.fail_over(lost)


def errors_of(responses: Sequence[Response]) -> set[ErrorCode]:
    """All errors in some answers."""
    return {
        error for response in responses for error in (response if isinstance(response, tuple) else (response.error,))
    }
