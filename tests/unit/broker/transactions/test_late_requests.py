"""Requests of protocol 1 that come after their transaction: only their connection tells them from current ones."""

import pytest
from harness.transactional_id import NAME, TransactionalId
from klamm.broker.coordination.client_connection import Attempt, ClientConnection
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionPartition,
)
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import ErrorCode

NONE, AGAIN = ErrorCode.NONE, ErrorCode.CONCURRENT_TRANSACTIONS
A, B, OFFSETS = TransactionPartition("a", 0), TransactionPartition("b", 0), TransactionPartition(OFFSETS_TOPIC, 0)


class OldClient:
    """A producer with protocol 1, and any number of connections. What it sends is answered at once."""

    def __init__(self) -> None:
        self.one = TransactionalId()
        self._connections = 0
        self.restart()

    def restart(self) -> None:
        """Sends InitProducerId, which raises the epoch."""
        result = self.one.ask(InitProducerIdRequest(NAME, 60_000))
        assert isinstance(result, ProducerResult)
        self.producer = result

    def connect(self) -> ClientConnection:
        """A new connection."""
        self.one.pass_time(10)
        self._connections += 1
        opened = ClientConnection(self._connections, self.one.clock.now_ms)
        self.one.pass_time(10)
        return opened

    def add(self, over: ClientConnection, *partitions: TransactionPartition) -> ErrorCode:
        producer = self.producer.producer_id, self.producer.producer_epoch
        result = self.one.ask(AddPartitionsRequest(NAME, *producer, partitions or (A,), connection=over))
        assert isinstance(result, tuple)
        return result[0]

    def end(self, over: ClientConnection) -> ErrorCode:
        producer = self.producer.producer_id, self.producer.producer_epoch
        result = self.one.ask(EndTransactionRequest(NAME, *producer, commits=True, connection=over))
        assert isinstance(result, ProducerResult)
        self.one.finish()
        return result.error

    def write(self, over: ClientConnection) -> None:
        """A whole transaction."""
        assert self.add(over) is self.end(over) is NONE

    @property
    def state(self) -> str:
        return self.one.titles()[-1]


@pytest.mark.rules("T2")
def test_an_end_that_was_held_up_does_not_end_the_next_transaction() -> None:
    client = OldClient()
    given_up = client.connect()
    assert client.add(given_up) is NONE
    current = client.connect()
    assert client.end(current) is NONE
    assert client.add(current) is NONE
    assert client.end(given_up) is AGAIN
    assert client.state == "Ongoing"
    assert client.end(current) is NONE
    assert client.state == "CompleteCommit"


@pytest.mark.mutant("late_requests_taken")
@pytest.mark.rules("T2")
def test_a_late_end_over_the_newer_of_two_connections_does_not_end_the_next_transaction() -> None:
    client = OldClient()
    older, newer = client.connect(), client.connect()
    client.write(older)
    assert client.add(older) is NONE
    assert client.end(newer) is AGAIN
    assert client.state == "Ongoing"


@pytest.mark.rules("T2")
def test_a_late_end_over_a_connection_opened_between_two_transactions_does_not_end_the_second() -> None:
    client = OldClient()
    client.write(client.connect())
    given_up = client.connect()
    assert client.add(client.connect()) is NONE
    assert client.end(given_up) is AGAIN
    assert client.state == "Ongoing"


def test_partitions_that_were_added_too_late_begin_no_transaction_and_do_not_join_the_next_one() -> None:
    client = OldClient()
    given_up, current = client.connect(), client.connect()
    client.write(current)
    assert client.add(given_up, B) is AGAIN
    assert client.state == "CompleteCommit"
    assert client.add(current) is NONE
    client.one.pass_time(10)
    another = client.connect()
    client.write(another)
    assert client.add(given_up, B) is AGAIN
    assert client.state == "CompleteCommit"


def test_two_late_requests_of_different_kinds_do_not_confirm_each_other() -> None:
    """librdkafka sends AddPartitionsToTxn and AddOffsetsToTxn without waiting for the first answer."""
    client = OldClient()
    given_up, current = client.connect(), client.connect()
    client.write(current)
    assert client.add(current) is NONE
    assert client.add(given_up, B) is client.add(given_up, OFFSETS) is client.end(given_up) is AGAIN
    assert client.state == "Ongoing"


def test_a_client_with_one_connection_is_never_asked_to_repeat_a_request() -> None:
    client = OldClient()
    only = client.connect()
    for _ in range(3):
        client.write(only)


def test_a_client_that_connects_again_in_the_middle_of_a_transaction_is_never_asked_to_repeat_a_request() -> None:
    client = OldClient()
    client.write(client.connect())
    for _ in range(3):
        assert client.add(client.connect()) is client.add(client.connect(), B) is client.end(client.connect()) is NONE


def test_a_client_with_several_connections_repeats_a_request_once_and_is_served() -> None:
    client = OldClient()
    first, second = client.connect(), client.connect()
    client.write(first)
    for _ in range(3):
        assert [client.add(second), client.add(second)] == [AGAIN, NONE]
        assert client.add(second, OFFSETS) is NONE
        assert [client.end(first), client.end(first)] == [AGAIN, NONE]
        assert [client.add(second), client.add(second), client.end(second)] == [AGAIN, NONE, NONE]
        client.write(second)
        assert [client.add(first), client.add(first), client.end(first)] == [AGAIN, NONE, NONE]


def test_after_a_new_epoch_nothing_can_be_late_whichever_connection_is_used() -> None:
    """Flink's sink gets an epoch for each transaction, and commits it over a connection that may be older."""
    client = OldClient()
    committing, writing = client.connect(), client.connect()
    for _ in range(3):
        client.restart()
        assert client.add(writing) is client.end(committing) is NONE


@pytest.mark.rules("T2")
def test_a_new_coordinator_trusts_no_connection_from_before_its_time() -> None:
    client = OldClient()
    given_up, current = client.connect(), client.connect()
    client.write(current)
    assert client.add(current) is NONE
    client.one.fail_over()
    assert client.end(given_up) is AGAIN
    assert client.state == "Ongoing"
    assert client.end(client.connect()) is NONE


def test_a_request_that_changes_nothing_is_answered_whichever_connection_brings_it() -> None:
    client = OldClient()
    older, newer = client.connect(), client.connect()
    client.write(newer)
    assert client.end(older) is NONE
    assert client.add(newer) is client.add(older) is NONE


@pytest.mark.mutant("producer_fenced_by_its_own_late_request")
@pytest.mark.rules("T24")
def test_a_new_producer_is_not_fenced_by_its_own_first_request_that_was_held_up() -> None:
    client = OldClient()

    def begin(over: ClientConnection) -> ErrorCode:
        result = client.one.ask(InitProducerIdRequest(NAME, 60_000, connection=over))
        assert isinstance(result, ProducerResult)
        if result.error is NONE:
            client.producer = result
        return result.error

    given_up, current = client.connect(), client.connect()
    assert begin(current) is NONE
    client.write(current)
    assert begin(given_up) is AGAIN
    assert client.add(current) is client.end(current) is NONE
    another_process = given_up
    assert begin(another_process) is NONE  # its second attempt


def test_a_numbered_request_that_was_held_up_fences_neither_its_producer_nor_the_next_one() -> None:
    client = OldClient()
    connection = client.connect()

    def begin(attempt: Attempt) -> ErrorCode:
        result = client.one.ask(InitProducerIdRequest(NAME, 60_000, attempt=attempt))
        assert isinstance(result, ProducerResult)
        if result.error is NONE:
            client.producer = result
        return result.error

    for current in (Attempt(sender_id=5, number=2), Attempt(sender_id=6, number=1)):
        assert begin(current) is NONE
        client.write(connection)
        assert begin(Attempt(sender_id=5, number=1)) is AGAIN
        assert client.add(connection) is client.end(connection) is NONE
