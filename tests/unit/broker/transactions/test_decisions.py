"""What each request does in each state. The tables are Kafka's (TransactionCoordinator.scala), except that requests
wait where Kafka answers CONCURRENT_TRANSACTIONS.
"""

from dataclasses import replace
from typing import Final

import pytest
from harness.transactional_id import TransactionalId
from klamm.broker.transactions.decisions import Decision, decide
from klamm.broker.transactions.metadata import ProducerIdAndEpoch, TransactionMetadata, TransactionState
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionPartition,
)
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import ProducerEpoch, ProducerId, TopicId

ID = ProducerId(5)
EPOCH: Final = 4
BEFORE = ProducerIdAndEpoch(ID, ProducerEpoch(EPOCH - 1))
PARTITION, OTHER = TransactionPartition("t", 0), TransactionPartition("t", 1)
WAIT: Final = "wait"
OK: Final = "success"


def state_of(title: str, *, protocol: int = 2, timed_out: bool = False) -> TransactionMetadata:
    """An id in this state with epoch 4. With protocol 2, its producer had epoch 3 before the last end."""
    state = next(state for state in TransactionState if state.title == title)
    is_open = state is TransactionState.ONGOING or state.is_prepare
    return TransactionMetadata(
        ID,
        ProducerEpoch(EPOCH),
        60_000,
        state,
        frozenset({PARTITION}) if is_open else frozenset(),
        started_ms=1 if is_open else None,
        former=BEFORE if protocol == 2 and state is not TransactionState.ONGOING else None,
        protocol=protocol,
        timed_out=timed_out,
    )


def outcome(before: TransactionMetadata, decision: Decision) -> str:
    """The new state, or the answer if nothing changes."""
    if decision.metadata is not before:
        assert decision.metadata is not None
        return decision.metadata.state.title
    if decision.response is None:
        return WAIT
    error = decision.response[0] if isinstance(decision.response, tuple) else decision.response.error
    return error.name if error else OK


def end(before: TransactionMetadata, *, commits: bool, epoch: int, protocol: int) -> Decision:
    request = EndTransactionRequest("t", ID, ProducerEpoch(epoch), commits, protocol)
    return decide(request, before, TransactionalId().context)


PROTOCOL_2: Final = """
                 abort         commit             abort, one epoch behind  commit, one epoch behind
Ongoing          PrepareAbort  PrepareCommit      PRODUCER_FENCED          PRODUCER_FENCED
Empty            PrepareAbort  INVALID_TXN_STATE  PRODUCER_FENCED          PRODUCER_FENCED
CompleteAbort    PrepareAbort  INVALID_TXN_STATE  success                  INVALID_TXN_STATE
CompleteCommit   PrepareAbort  INVALID_TXN_STATE  INVALID_TXN_STATE        success
PrepareAbort     wait          wait               success                  INVALID_TXN_STATE
PrepareCommit    wait          wait               INVALID_TXN_STATE        success
"""
"""In the Prepare states Kafka answers a repeated request with CONCURRENT_TRANSACTIONS until the markers are written.
Here it gets the first one's answer at once."""

PROTOCOL_1: Final = """
                 abort              commit             abort, other epoch  commit, other epoch
Ongoing          PrepareAbort       PrepareCommit      PRODUCER_FENCED     PRODUCER_FENCED
Empty            INVALID_TXN_STATE  INVALID_TXN_STATE  PRODUCER_FENCED     PRODUCER_FENCED
CompleteAbort    success            INVALID_TXN_STATE  PRODUCER_FENCED     PRODUCER_FENCED
CompleteCommit   INVALID_TXN_STATE  success            PRODUCER_FENCED     PRODUCER_FENCED
PrepareAbort     wait               INVALID_TXN_STATE  PRODUCER_FENCED     PRODUCER_FENCED
PrepareCommit    INVALID_TXN_STATE  wait               PRODUCER_FENCED     PRODUCER_FENCED
"""


def cells(table: str) -> list[tuple[str, bool, int, str]]:
    """State, whether it commits, epoch, and what is expected."""
    found = []
    for row in table.strip().splitlines()[1:]:
        state, *expected = row.split()
        cases = ((False, EPOCH), (True, EPOCH), (False, EPOCH - 1), (True, EPOCH - 1))
        found += [(state, *case, each) for case, each in zip(cases, expected, strict=True)]
    return found


@pytest.mark.rules("T5", "T7")
@pytest.mark.parametrize(("state", "commits", "epoch", "expected"), cells(PROTOCOL_2))
def test_requests_to_end_a_transaction_with_protocol_2(state: str, commits: bool, epoch: int, expected: str) -> None:
    before = state_of(state)
    decision = end(before, commits=commits, epoch=epoch, protocol=2)
    assert outcome(before, decision) == expected
    if expected.startswith("Prepare"):  # the client must go on with the next epoch
        assert decision.response == ProducerResult(ErrorCode.NONE, ID, ProducerEpoch(EPOCH + 1))
    if expected == OK:  # the answer that was lost
        assert decision.response == ProducerResult(ErrorCode.NONE, ID, ProducerEpoch(EPOCH))


@pytest.mark.rules("T5", "T7")
@pytest.mark.parametrize(("state", "commits", "epoch", "expected"), cells(PROTOCOL_1))
def test_requests_to_end_a_transaction_with_protocol_1(state: str, commits: bool, epoch: int, expected: str) -> None:
    before = state_of(state, protocol=1)
    decision = end(before, commits=commits, epoch=epoch, protocol=1)
    assert outcome(before, decision) == expected
    if decision.metadata is not before:
        assert decision.metadata is not None
        assert (decision.metadata.producer_epoch, decision.metadata.protocol) == (EPOCH, 1)


@pytest.mark.parametrize("protocol", [1, 2])
def test_an_unknown_id_and_an_unknown_producer_are_refused(protocol: int) -> None:
    context, unknown = TransactionalId().context, ErrorCode.INVALID_PRODUCER_ID_MAPPING
    request = EndTransactionRequest("t", ProducerId(99), ProducerEpoch(EPOCH), False, protocol)
    assert decide(request, None, context) == (None, ProducerResult(unknown))
    before = state_of("Ongoing")
    assert decide(request, before, context) == (before, ProducerResult(unknown))


@pytest.mark.rules("T5")
@pytest.mark.parametrize(
    ("state", "commits", "expected"),
    [
        ("PrepareCommit", True, OK),
        ("CompleteCommit", True, OK),
        ("CompleteAbort", False, "PRODUCER_FENCED"),
        ("CompleteAbort", True, "PRODUCER_FENCED"),
        ("CompleteCommit", False, "PRODUCER_FENCED"),
        ("Empty", True, "PRODUCER_FENCED"),
        ("Ongoing", True, "PRODUCER_FENCED"),
    ],
)
def test_a_commit_with_protocol_2_can_be_repeated_with_protocol_1(state: str, commits: bool, expected: str) -> None:
    """Flink's sink does so after each crash. Told that it is fenced, it reports a loss of data."""
    before = state_of(state)
    assert outcome(before, end(before, commits=commits, epoch=EPOCH - 1, protocol=1)) == expected


def test_after_its_time_out_a_transaction_can_only_be_aborted_and_only_with_protocol_2() -> None:
    context = TransactionalId().context
    for title in ("PrepareAbort", "CompleteAbort"):
        before = state_of(title, timed_out=True)
        for protocol, commit, abort in ((1, "PRODUCER_FENCED", "PRODUCER_FENCED"), (2, "TRANSACTION_ABORTABLE", OK)):
            assert outcome(before, end(before, commits=True, epoch=EPOCH - 1, protocol=protocol)) == commit
            assert outcome(before, end(before, commits=False, epoch=EPOCH - 1, protocol=protocol)) == abort
            request = AddPartitionsRequest("t", *BEFORE, (PARTITION,), client_version=protocol)
            assert outcome(before, decide(request, before, context)) == "PRODUCER_FENCED"
        again = decide(InitProducerIdRequest("t", 30_000, *BEFORE), state_of("CompleteAbort", timed_out=True), context)
        assert again.response == ProducerResult(ErrorCode.NONE, ID, ProducerEpoch(EPOCH))


# --- InitProducerId ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("state", "had", "expected"),
    [
        ("Empty", None, (EPOCH + 1, None)),
        ("CompleteAbort", None, (EPOCH + 1, None)),
        ("CompleteCommit", None, (EPOCH + 1, None)),
        ("CompleteCommit", EPOCH, (EPOCH + 1, (ID, EPOCH))),
        ("CompleteCommit", EPOCH - 1, (EPOCH, (ID, EPOCH - 1))),  # a repeated request
        ("Empty", EPOCH - 1, (EPOCH, (ID, EPOCH - 1))),
        ("Empty", EPOCH - 2, None),
        ("Empty", EPOCH + 1, None),
        ("PrepareCommit", EPOCH - 2, None),
        ("Ongoing", EPOCH - 1, None),
    ],
)
def test_a_new_producer_gets_the_next_epoch_and_an_old_one_is_fenced(
    state: str, had: int | None, expected: tuple[int, tuple[int, int] | None] | None
) -> None:
    producer = (None, None) if had is None else (ID, ProducerEpoch(had))
    before = state_of(state)
    after, result = decide(InitProducerIdRequest("t", 30_000, *producer), before, TransactionalId().context)
    if expected is None:
        assert (after, result) == (before, ProducerResult(ErrorCode.PRODUCER_FENCED))
        return
    epoch, former = expected
    assert after is not None
    assert result == ProducerResult(ErrorCode.NONE, ID, ProducerEpoch(epoch))
    assert (after.state, after.producer_epoch, after.former) == (TransactionState.EMPTY, epoch, former)
    assert (after.timeout_ms, after.partitions, after.started_ms) == (30_000, frozenset(), None)


@pytest.mark.parametrize(("had", "former"), [(None, None), (EPOCH, (ID, EPOCH))])
def test_a_new_producer_ends_the_open_transaction_first(had: int | None, former: tuple[int, int] | None) -> None:
    producer = (None, None) if had is None else (ID, ProducerEpoch(had))
    request = InitProducerIdRequest("t", 30_000, *producer)
    after, result = decide(request, state_of("Ongoing"), TransactionalId().context)
    assert after is not None and result is None
    assert (after.state, after.producer_epoch, after.former) == (TransactionState.PREPARE_ABORT, EPOCH + 1, former)
    assert decide(request, after, TransactionalId().context) == (after, None)


def test_a_new_id_gets_a_new_producer_id_if_there_is_one() -> None:
    one = TransactionalId()
    request = InitProducerIdRequest("t", 30_000)
    assert decide(request, None, one.context).response == ProducerResult(
        ErrorCode.NONE, ProducerId(7), ProducerEpoch(0)
    )
    one.next_producer_id = None
    assert decide(request, None, one.context) == (None, ProducerResult(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))


# --- partitions -------------------------------------------------------------------------------------------------


def add(*partitions: TransactionPartition, epoch: int = EPOCH, verify_only: bool = False) -> AddPartitionsRequest:
    return AddPartitionsRequest("t", ID, ProducerEpoch(epoch), partitions, verify_only, client_version=2)


@pytest.mark.parametrize(
    ("state", "request_", "expected"),
    [
        ("Empty", add(PARTITION), "Ongoing"),
        ("CompleteCommit", add(PARTITION), "Ongoing"),
        ("CompleteAbort", add(PARTITION), "Ongoing"),
        ("Ongoing", add(PARTITION), OK),
        ("Ongoing", add(PARTITION, OTHER), "Ongoing"),
        ("PrepareCommit", add(PARTITION), WAIT),
        ("PrepareAbort", add(PARTITION), WAIT),
        ("PrepareAbort", add(PARTITION, epoch=EPOCH - 1), "PRODUCER_FENCED"),
        ("Ongoing", add(PARTITION, epoch=EPOCH - 1), "PRODUCER_FENCED"),
        ("Ongoing", add(PARTITION, epoch=EPOCH + 1), "PRODUCER_FENCED"),
        ("Ongoing", add(PARTITION, verify_only=True), OK),
        ("Ongoing", add(OTHER, verify_only=True), "INVALID_TXN_STATE"),
        ("Empty", add(PARTITION, verify_only=True), "INVALID_TXN_STATE"),
        ("PrepareCommit", add(PARTITION, verify_only=True), WAIT),
    ],
)
def test_partitions_are_added_once(state: str, request_: AddPartitionsRequest, expected: str) -> None:
    before = state_of(state)
    decision = decide(request_, before, TransactionalId().context)
    assert outcome(before, decision) == expected
    if expected == "Ongoing":
        assert decision.metadata is not None
        assert decision.metadata.partitions == before.partitions | set(request_.partitions)
        assert decision.metadata.former is None
        assert decision.response == (ErrorCode.NONE,) * len(request_.partitions)


@pytest.mark.rules("T9")
def test_a_topic_created_again_is_another_partition() -> None:
    old, new = (TransactionPartition("t", 0, TopicId(int=number)) for number in (1, 2))
    context = TransactionalId().context
    before = decide(add(old), state_of("Empty"), context).metadata
    after = decide(add(new), before, context).metadata
    assert after is not None
    assert after.partitions == {old, new}


@pytest.mark.rules("T24")
def test_a_topic_that_was_created_again_when_an_older_client_named_it_belongs_to_its_transaction() -> None:
    """Otherwise the client would get INVALID_TXN_STATE for its records, and give up."""
    old, new = (TransactionPartition("t", 0, TopicId(int=number)) for number in (1, 2))
    context = TransactionalId().context
    before = decide(replace(add(old), client_version=1), state_of("Empty"), context).metadata
    other = new._replace(partition=1)
    after, errors = decide(add(new, other, verify_only=True), before, context)
    assert errors == (ErrorCode.NONE, ErrorCode.INVALID_TXN_STATE)
    assert after is not None
    assert (after.partitions, after.protocol) == ({old, new}, 1)
    assert decide(add(new, verify_only=True), after, context) == (after, (ErrorCode.NONE,))
