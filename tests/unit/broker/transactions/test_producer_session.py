"""A producer that has disconnected: when its open transaction is aborted, and when only the time-out counts."""

from harness.transactional_id import DAY_MS, NAME, TransactionalId
from klamm.broker.coordination.effects import Reply, Ticket
from klamm.broker.transactions.metadata import ProducerIdAndEpoch
from klamm.broker.transactions.producer_session import SILENCE_MS, ProducerSession
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionPartition,
)
from klamm.proto.errors import ErrorCode

NONE = ErrorCode.NONE
TIMEOUT_MS = 60_000
GRACE_MS = 5_000
A = TransactionPartition("a", 0)


class Process:
    """A process with a producer of Klamm's client."""

    def __init__(self, one: TransactionalId | None = None) -> None:
        self.one = TransactionalId() if one is None else one
        assert self.one.context.disconnect_grace_ms == GRACE_MS
        self.initialize()

    def initialize(self, *had: ProducerIdAndEpoch) -> None:
        before = had[0] if had else (None, None)
        result = self.one.ask(InitProducerIdRequest(NAME, TIMEOUT_MS, *before))
        assert isinstance(result, ProducerResult) and result.error is NONE
        self.producer = ProducerIdAndEpoch(result.producer_id, result.producer_epoch)

    def connect(self) -> ProducerSession:
        session = ProducerSession(NAME, self.producer, self.one.clock.now_ms)
        assert self.one.transaction.connect(session, Ticket(0)) == []
        return session

    def disconnect(self, session: ProducerSession, *, silent_ms: int = 0) -> None:
        """`silent_ms`: the last heartbeat was so long ago."""
        session.last_heartbeat_ms = self.one.clock.now_ms - silent_ms
        self.one.transaction.disconnect(session, self.one.clock.now_ms)

    def begin(self) -> None:
        assert self.one.ask(AddPartitionsRequest(NAME, *self.producer, (A,), client_version=2)) == (NONE,)

    def commit(self) -> ErrorCode:
        result = self.one.ask(EndTransactionRequest(NAME, *self.producer, commits=True, client_version=2))
        assert isinstance(result, ProducerResult)
        if result.error is NONE:
            self.producer = ProducerIdAndEpoch(result.producer_id, result.producer_epoch)
        self.one.finish()
        return result.error

    def pass_time(self, milliseconds: int) -> str:
        """Returns the state after it."""
        self.one.pass_time(milliseconds)
        self.one.finish()
        return self.one.titles()[-1]


def test_the_transaction_of_a_killed_process_is_aborted_soon_with_a_new_epoch() -> None:
    process = Process()
    session = process.connect()
    process.begin()
    process.disconnect(session)
    assert process.pass_time(GRACE_MS - 1) == "Ongoing"
    assert process.pass_time(1) == "CompleteAbort"
    assert process.commit() is ErrorCode.TRANSACTION_ABORTABLE, "its process may have lived after all"
    last = process.one.states()[-1]
    assert last is not None and last.producer_epoch == process.producer.producer_epoch + 1


def test_a_process_that_connects_again_in_time_goes_on_with_its_transaction() -> None:
    process = Process()
    for _ in range(3):
        session = process.connect()
        process.begin()
        process.disconnect(session)
        assert process.pass_time(GRACE_MS - 1) == "Ongoing"
        process.connect()
        assert process.pass_time(2 * GRACE_MS) == "Ongoing"
        assert process.commit() is NONE


def test_the_end_of_an_earlier_connection_does_not_count() -> None:
    """The process has connected again before the broker noticed that its first connection was gone."""
    process = Process()
    first = process.connect()
    process.begin()
    process.connect()
    process.disconnect(first)
    assert process.pass_time(2 * GRACE_MS) == "Ongoing"
    assert process.commit() is NONE


def test_a_paused_process_has_until_its_time_out() -> None:
    """It sends no heartbeats, and gRPC gives up its connection."""
    process = Process()
    session = process.connect()
    process.begin()
    process.disconnect(session, silent_ms=SILENCE_MS)
    assert process.pass_time(TIMEOUT_MS - 1) == "Ongoing"
    assert process.pass_time(1) == "CompleteAbort"


def test_a_batch_of_a_killed_process_that_begins_a_transaction_afterwards_does_not_keep_it_open() -> None:
    process = Process()
    process.disconnect(process.connect())
    process.pass_time(GRACE_MS - 1)
    process.begin()
    assert process.pass_time(GRACE_MS - 1) == "Ongoing"
    assert process.pass_time(1) == "CompleteAbort"


def test_after_a_move_of_the_coordinator_the_time_out_counts_until_the_producer_has_connected() -> None:
    process = Process()
    session = process.connect()
    process.begin()
    process.one.fail_over()
    process.disconnect(session)
    assert process.pass_time(2 * GRACE_MS) == "Ongoing"
    process.disconnect(process.connect())
    assert process.pass_time(GRACE_MS) == "CompleteAbort"


def test_the_next_process_is_not_disturbed_by_the_end_of_the_one_before() -> None:
    killed = Process()
    session = killed.connect()
    following = Process(killed.one)
    following.begin()
    killed.disconnect(session)
    assert following.pass_time(2 * GRACE_MS) == "Ongoing"
    refused = ProducerSession(NAME, killed.producer, killed.one.clock.now_ms)
    assert killed.one.transaction.connect(refused, Ticket(9)) == [Reply(Ticket(9), ErrorCode.PRODUCER_FENCED)]
    assert following.commit() is NONE


def test_a_process_may_connect_while_it_does_not_know_its_new_epoch_yet() -> None:
    process = Process()
    process.begin()
    former = process.producer
    assert process.commit() is NONE
    process.producer, current = former, process.producer
    session = process.connect()
    process.producer = current
    process.begin()
    process.disconnect(session)
    assert process.pass_time(GRACE_MS) == "CompleteAbort"


def test_the_id_of_a_process_that_lives_is_not_forgotten_however_rarely_it_writes() -> None:
    process = Process()
    process.connect()
    process.begin()
    assert process.commit() is NONE
    assert process.pass_time(20 * DAY_MS) == "CompleteCommit"
    process.one.fail_over()
    session = process.connect()
    process.begin()
    assert process.commit() is NONE
    process.disconnect(session)
    process.one.pass_time(7 * DAY_MS)
    assert process.one.states()[-1] is None
