"""How one transactional id is carried through its transactions, with the steps in their order and each failure."""

import logging

import pytest
from harness.transactional_id import DAY_MS, NAME, TransactionalId
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionPartition,
)
from klamm.broker.transactions.transaction import COMPLETION_SLOT_MS, HOLD_MS
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import ProducerEpoch, ProducerId

NONE = ErrorCode.NONE
TIMEOUT_MS = 60_000
A, B = TransactionPartition("a", 0), TransactionPartition("b", 0)


def init(had: ProducerResult | None = None) -> InitProducerIdRequest:
    """`had`: what the producer got before."""
    before = (None, None) if had is None else (had.producer_id, had.producer_epoch)
    return InitProducerIdRequest(NAME, TIMEOUT_MS, *before, "app", "/10.0.0.1")


def add(producer: ProducerResult, *partitions: TransactionPartition, protocol: int = 2) -> AddPartitionsRequest:
    return AddPartitionsRequest(
        NAME, producer.producer_id, producer.producer_epoch, partitions, client_version=protocol
    )


def end(producer: ProducerResult, *, commits: bool = True, protocol: int = 2) -> EndTransactionRequest:
    return EndTransactionRequest(NAME, producer.producer_id, producer.producer_epoch, commits, protocol)


def got(epoch: int, producer_id: int = 7) -> ProducerResult:
    return ProducerResult(NONE, ProducerId(producer_id), ProducerEpoch(epoch))


def opened(one: TransactionalId) -> ProducerResult:
    """A producer with an open transaction in partition A."""
    producer = one.ask(init())
    assert isinstance(producer, ProducerResult)
    assert one.ask(add(producer, A)) == (NONE,)
    return producer


@pytest.mark.rules("T21")
def test_a_transaction_goes_through_all_states_and_the_next_one_has_the_next_epoch() -> None:
    one = TransactionalId()
    producer = opened(one)
    assert producer == got(0)
    assert one.ask(add(producer, A, B)) == (NONE, NONE)
    assert one.ask(end(producer)) == got(1)
    (markers,) = one.markers
    assert (markers.producer, markers.commits, markers.transaction_version) == ((7, 1), True, 2)
    assert set(markers.partitions) == {A, B}
    one.finish()
    assert one.titles() == ["Empty", "Ongoing", "Ongoing", "PrepareCommit", "CompleteCommit"]
    assert one.ask(add(got(1), A)) == (NONE,)


def after_lost_commit() -> TransactionalId:
    """Epoch 1 was given out. After a power failure, the log has only the open transaction of epoch 0."""
    one = TransactionalId()
    producer = opened(one)
    kept = len(one.log)
    assert one.ask(end(producer)) == got(1)
    one.lose_power(len(one.log) - kept)
    return one


@pytest.mark.rules("47")
def test_after_a_power_failure_the_next_producer_gets_a_new_id_and_lost_epochs_are_aborted() -> None:
    one = after_lost_commit()
    ticket = one.send(init())
    one.replicate()
    assert [(each.producer, each.commits) for each in one.markers] == [((7, 32_767), False)]
    one.finish()
    assert one.responses[ticket] == got(1, 8)
    assert one.ask(init()) == got(2, 8)


@pytest.mark.rules("47")
def test_after_a_power_failure_a_commit_moves_to_a_new_id_and_commits_no_lost_epoch() -> None:
    one = after_lost_commit()
    assert one.ask(end(got(0))) == got(0, 8)
    assert [(each.producer, each.commits) for each in one.markers] == [((7, 1), True)]
    one.finish()
    assert one.ask(end(got(0))) == got(0, 8)
    assert one.ask(init()) == got(1, 8)


@pytest.mark.rules("47")
def test_lost_epochs_are_remembered_over_transactions_that_raise_none_and_a_failover() -> None:
    one = after_lost_commit()
    assert one.ask(end(got(0), protocol=1)) == got(0)
    one.finish()
    one.fail_over()
    assert one.ask(init()) == got(0, 8)


def test_with_protocol_1_the_epoch_stays_and_so_it_does_in_the_markers() -> None:
    one = TransactionalId()
    producer = opened(one)
    assert one.ask(end(producer, commits=False, protocol=1)) == producer
    (markers,) = one.markers
    assert (markers.producer, markers.commits, markers.transaction_version) == ((7, 0), False, 1)
    one.finish()
    assert one.ask(add(producer, A, protocol=1)) == (NONE,)


@pytest.mark.rules("T4", "T27")
def test_nobody_hears_of_a_decision_before_it_is_replicated() -> None:
    one = TransactionalId()
    producer = opened(one)
    ticket, repeated = one.send(end(producer)), one.send(end(producer))
    fenced = one.send(add(producer, B))  # in truth it is not, if the decision is lost
    assert all(map(one.is_waiting, (ticket, repeated, fenced)))
    assert not one.markers
    one.replicate()
    assert one.responses[ticket] == one.responses[repeated] == got(1)
    assert one.responses[fenced] == (ErrorCode.PRODUCER_FENCED,)
    assert len(one.markers) == 1


def test_the_next_transaction_begins_with_the_completion_of_the_last_one_in_one_write() -> None:
    one = TransactionalId()
    one.ask(end(opened(one)))
    ticket = one.send(add(got(1), B))
    one.replicate()
    assert one.is_waiting(ticket)
    batches = len(one.log)
    one.deliver_markers()
    one.replicate()
    assert one.responses[ticket] == (NONE,)
    assert one.titles()[-2:] == ["CompleteCommit", "Ongoing"]
    assert len(one.log) == batches + 1


def test_a_transaction_that_has_all_markers_is_completed_by_the_next_request_in_one_write() -> None:
    one = TransactionalId()
    one.ask(end(opened(one)))
    one.deliver_markers()
    batches = len(one.log)
    description = one.transaction.described()
    assert description is not None
    assert (description.state, description.partitions, description.started_ms) == ("CompleteCommit", (), None)
    assert one.ask(end(got(0))) == got(1)  # a repeated request changes nothing
    assert one.titles()[-1] == "PrepareCommit"
    assert one.ask(add(got(1), B)) == (NONE,)
    assert one.titles()[-2:] == ["CompleteCommit", "Ongoing"]
    assert len(one.log) == batches + 1


@pytest.mark.rules("T6")
def test_a_transaction_that_has_all_markers_is_completed_without_a_request() -> None:
    one = TransactionalId()
    one.ask(end(opened(one)))
    one.deliver_markers()
    one.fail_over()  # the next coordinator cannot know of the markers
    assert len(one.markers) == 1
    one.deliver_markers()
    one.pass_time(COMPLETION_SLOT_MS)
    assert one.titles()[-1] == "PrepareCommit"
    one.pass_time(COMPLETION_SLOT_MS)
    assert one.titles()[-1] == "CompleteCommit"


def test_a_request_does_not_wait_long_for_the_transaction_before_it() -> None:
    one = TransactionalId()
    one.ask(end(opened(one)))
    ticket = one.send(add(got(1), B))
    one.pass_time(HOLD_MS - 1)
    assert one.is_waiting(ticket)
    one.pass_time(1)
    assert one.responses[ticket] == (ErrorCode.CONCURRENT_TRANSACTIONS,)
    one.finish()
    assert one.titles()[-1] == "CompleteCommit"


def test_a_client_that_is_gone_begins_nothing() -> None:
    one = TransactionalId()
    one.ask(end(opened(one)))
    one.transaction.forget_ticket(one.send(add(got(1), B)))
    one.finish()
    assert one.titles()[-1] == "CompleteCommit"


@pytest.mark.rules("T2")
def test_a_repeated_end_of_protocol_1_does_not_end_the_next_transaction() -> None:
    """The client has heard the first answer, and goes on, while a repeated request is under way."""
    one = TransactionalId()
    producer = opened(one)
    one.ask(end(producer, protocol=1))
    following = one.send(add(producer, B, protocol=1))
    repeated = one.send(end(producer, protocol=1))
    one.finish()
    assert (one.responses[following], one.responses[repeated]) == ((NONE,), producer)
    assert one.titles()[-1] == "Ongoing"


# --- another producer -------------------------------------------------------------------------------------------


def test_another_producer_waits_until_the_transaction_before_it_is_aborted() -> None:
    one = TransactionalId()
    old = opened(one)
    ticket = one.send(init())
    one.replicate()
    assert one.is_waiting(ticket)
    assert one.markers[0].commits is False
    assert one.ask(end(old)) == ProducerResult(ErrorCode.PRODUCER_FENCED)
    one.finish()
    assert one.responses[ticket] == got(2)
    for request in (end(old), end(old, commits=False), init(old)):
        assert one.ask(request) == ProducerResult(ErrorCode.PRODUCER_FENCED)


def test_a_producer_that_begins_again_in_an_open_transaction_is_not_fenced() -> None:
    one = TransactionalId()
    old = opened(one)
    ticket = one.send(init(old))
    one.finish()
    assert one.responses[ticket] == got(1)
    assert one.ask(init(old)) == got(1)  # the answer was lost
    assert one.ask(add(got(1), A)) == (NONE,)
    assert one.ask(init(old)) == ProducerResult(ErrorCode.PRODUCER_FENCED)  # too late: it has gone on
    assert one.titles()[-1] == "Ongoing"


# --- failures of the log ----------------------------------------------------------------------------------------


def test_a_refused_write_changes_nothing() -> None:
    one = TransactionalId()
    producer = opened(one)
    one.refusal = ErrorCode.NOT_ENOUGH_REPLICAS
    assert one.ask(end(producer)) == ProducerResult(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert one.ask(init()) == ProducerResult(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    one.refusal = None
    assert one.ask(end(producer)) == got(1)


def test_a_refused_first_record_leaves_nothing_behind() -> None:
    one = TransactionalId()
    one.refusal = ErrorCode.NOT_ENOUGH_REPLICAS
    assert one.ask(init()) == ProducerResult(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert one.transaction.is_gone


def test_a_decision_of_unknown_outcome_is_settled_without_anybody_asking() -> None:
    one = TransactionalId()
    producer = opened(one)
    ticket = one.send(end(producer))
    one.lose_outcome()
    assert one.responses[ticket] == ProducerResult(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert not one.markers
    one.pass_time(1_000)
    one.finish()
    assert one.titles()[-3:] == ["PrepareCommit", "PrepareCommit", "CompleteCommit"]
    assert one.ask(end(producer)) == got(1)


def test_a_repeated_request_settles_what_it_rests_on() -> None:
    one = TransactionalId()
    producer = opened(one)
    ticket = one.send(add(producer, B))
    one.lose_outcome()
    assert one.responses[ticket] == (ErrorCode.COORDINATOR_NOT_AVAILABLE,)
    again = one.send(add(producer, B))
    assert one.is_waiting(again)  # it is in this log, and may not be in the next one
    one.replicate()
    assert one.responses[again] == (NONE,)


def test_the_completion_is_repeated_until_the_log_takes_it() -> None:
    one = TransactionalId()
    one.ask(end(opened(one)))
    one.refusal = ErrorCode.NOT_ENOUGH_REPLICAS
    waiting = one.send(add(got(1), A))
    one.deliver_markers()
    assert one.responses[waiting] == (ErrorCode.COORDINATOR_NOT_AVAILABLE,)
    one.pass_time(5_000)
    one.refusal = None
    one.pass_time(5_000)
    one.finish()
    assert one.titles()[-1] == "CompleteCommit"


def test_markers_are_sent_again_after_an_error() -> None:
    one = TransactionalId()
    one.ask(end(opened(one)))
    one.deliver_markers(ErrorCode.TRANSACTION_COORDINATOR_FENCED)
    assert not one.markers
    one.pass_time(5_000)
    one.finish()
    assert one.titles()[-1] == "CompleteCommit"


# --- another coordinator ----------------------------------------------------------------------------------------


def test_a_new_coordinator_sends_the_markers_again() -> None:
    one = TransactionalId()
    producer = opened(one)
    one.ask(end(producer))
    one.fail_over()
    assert one.markers[0].producer == (7, 1)
    assert one.ask(end(producer)) == got(1)
    one.finish()
    assert one.titles()[-2:] == ["PrepareCommit", "CompleteCommit"]


@pytest.mark.rules("T5")
def test_a_new_coordinator_knows_repeated_requests() -> None:
    one = TransactionalId()
    first = one.ask(init())
    assert isinstance(first, ProducerResult)
    assert one.ask(init(first)) == got(1)
    one.fail_over()
    assert one.ask(init(first)) == got(1)
    one.ask(add(got(1), A))
    one.ask(end(got(1)))
    one.finish()
    one.fail_over()
    assert one.ask(end(got(1))) == got(2)


def test_an_empty_abort_is_completed_by_the_next_coordinator_too() -> None:
    one = TransactionalId()
    producer = one.ask(init())
    assert isinstance(producer, ProducerResult)
    ticket = one.send(end(producer, commits=False))
    one.replicate_next()
    assert one.responses[ticket] == got(1)
    one.fail_over(lost=1)
    one.finish()
    assert one.titles() == ["Empty", "PrepareAbort", "CompleteAbort"]


# --- time -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("moves", [False, True])
def test_a_transaction_ends_at_its_time_out_and_its_producer_goes_on(
    moves: bool, caplog: pytest.LogCaptureFixture
) -> None:
    one = TransactionalId()
    producer = opened(one)
    one.pass_time(TIMEOUT_MS - 1)
    if moves:
        one.fail_over()
    one.finish()
    assert one.titles()[-1] == "Ongoing"
    with caplog.at_level(logging.WARNING):
        one.pass_time(1)
    one.finish()
    assert one.titles()[-2:] == ["PrepareAbort", "CompleteAbort"]
    assert "transactional_id='payments'" in caplog.text and "held_back=a-0" in caplog.text
    assert "client_id='app' host=/10.0.0.1" in caplog.text
    assert one.ask(add(producer, B)) == (ErrorCode.PRODUCER_FENCED,)
    assert one.ask(end(producer)) == ProducerResult(ErrorCode.TRANSACTION_ABORTABLE)
    assert one.ask(end(producer, commits=False)) == got(1)
    assert one.ask(add(got(1), B)) == (NONE,)


@pytest.mark.rules("T28")
def test_the_time_of_a_transaction_begins_with_its_first_partition_and_a_jump_of_the_clock_changes_nothing() -> None:
    one = TransactionalId()
    producer = one.ask(init())
    assert isinstance(producer, ProducerResult)
    one.pass_time(TIMEOUT_MS)
    one.ask(add(producer, A))
    one.pass_time(TIMEOUT_MS - 1)
    one.clock.jump(DAY_MS)
    one.ask(add(producer, B))
    one.finish()
    assert one.titles()[-1] == "Ongoing"
    one.clock.jump(-3 * DAY_MS)
    one.fail_over()
    one.pass_time(TIMEOUT_MS)  # the new coordinator cannot know better
    one.finish()
    assert one.titles()[-1] == "CompleteAbort"


def test_an_unused_id_is_forgotten_and_begins_again() -> None:
    one = TransactionalId(expiration_ms=DAY_MS)
    producer = opened(one)
    one.ask(end(producer))
    last_used_ms = one.clock.now_ms
    one.finish()
    one.pass_time(last_used_ms + DAY_MS - 1 - one.clock.now_ms)
    assert one.titles()[-1] == "CompleteCommit"
    one.refusal = ErrorCode.NOT_ENOUGH_REPLICAS
    one.pass_time(1_000)
    one.refusal = None
    one.pass_time(1_000)
    assert one.states()[-1] is None
    assert not one.transaction.is_gone  # a failover might bring it back
    one.lose_outcome()
    one.pass_time(1_000)
    one.replicate()
    assert one.transaction.is_gone
    assert one.ask(end(got(1))) == ProducerResult(ErrorCode.INVALID_PRODUCER_ID_MAPPING)
    assert one.ask(init()) == got(0, producer_id=8)


def test_while_there_are_many_ids_each_is_forgotten_after_a_day_without_use() -> None:
    one = TransactionalId()
    producer = opened(one)
    one.ask(end(producer))
    one.finish()
    one.pass_time(2 * DAY_MS)
    one.is_crowded = True
    one.fail_over()  # which puts off nothing
    assert one.titles()[-1] == "CompleteCommit"
    assert one.ask(init(got(1))) == got(2)
    one.pass_time(DAY_MS - 1)
    assert one.titles()[-1] == "Empty"
    one.pass_time(1)
    assert one.states()[-1] is None


@pytest.mark.rules("T30")
def test_an_open_transaction_is_never_forgotten() -> None:
    one = TransactionalId(expiration_ms=1_000)
    opened(one)
    one.pass_time(TIMEOUT_MS - 1)
    assert one.titles()[-1] == "Ongoing"
    one.pass_time(TIMEOUT_MS)  # the markers cannot be delivered
    one.replicate()
    one.pass_time(TIMEOUT_MS)
    assert one.titles()[-1] == "PrepareAbort"
    one.finish()
    one.pass_time(1_000)
    assert one.states()[-1] is None


# --- the last epoch ---------------------------------------------------------------------------------------------


@pytest.mark.rules("T22")
def test_no_client_gets_the_last_epoch() -> None:
    """It is 2 here, and stands only in markers."""
    one = TransactionalId(epoch_max=2)
    producer = opened(one)
    assert one.ask(end(producer)) == got(1)
    one.finish()
    one.ask(add(got(1), A))
    assert one.ask(end(got(1))) == got(0, producer_id=8)
    assert one.markers[0].producer == (7, 2)
    following = one.send(add(got(0, producer_id=8), B))
    one.finish()
    assert one.responses[following] == (NONE,)


def test_the_last_end_of_a_producer_id_is_known_again() -> None:
    one = TransactionalId(epoch_max=2)
    opened(one)
    one.ask(end(got(0)))
    one.finish()
    one.ask(add(got(1), A))
    for _ in range(2):
        assert one.ask(end(got(1))) == got(0, producer_id=8)
    one.finish()
    one.fail_over()
    assert one.ask(end(got(1))) == got(0, producer_id=8)
    assert one.ask(end(got(1), commits=False)) == ProducerResult(ErrorCode.INVALID_TXN_STATE)


def test_without_a_new_producer_id_a_client_asks_again_and_a_time_out_does_not_wait() -> None:
    one = TransactionalId(epoch_max=1)
    producer = opened(one)
    one.next_producer_id = None
    assert one.ask(end(producer)) == ProducerResult(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
    one.pass_time(TIMEOUT_MS)
    one.finish()
    assert one.titles()[-1] == "PrepareAbort"  # the partitions have their markers, and the client has no id yet
    ticket = one.send(end(producer, commits=False))
    one.pass_time(HOLD_MS)
    assert one.responses[ticket] == ProducerResult(ErrorCode.CONCURRENT_TRANSACTIONS)
    one.next_producer_id = 9
    one.pass_time(1_000)
    one.finish()
    assert one.titles()[-1] == "CompleteAbort"
    assert one.ask(end(producer, commits=False)) == got(0, producer_id=9)
