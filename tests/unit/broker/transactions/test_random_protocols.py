"""Random histories of a producer that uses the older protocol, the newer one, or both in turn, as during an upgrade.

With protocol 1 nothing tells a late request from a current one (KIP-890), so here nothing comes late. Answers are lost,
the log fails, and the coordinator moves between any two writes.
"""

from random import Random
from typing import Final

import pytest
from harness.transactional_id import NAME, TransactionalId, errors_of
from klamm.broker.transactions.decisions import Request, Response
from klamm.broker.transactions.metadata import TransactionMetadata
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionPartition,
)
from klamm.proto.errors import ErrorCode

PASSING: Final = {
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
}
PARTITIONS: Final = [TransactionPartition("t", number) for number in range(5)]


class Upgrading:
    """A producer that is alone with its id, and its coordinator."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.one = TransactionalId(epoch_max=4)

    def something_happens(self) -> None:
        one, chance = self.one, self.random.random()
        if chance < 0.5:
            one.replicate_next()
        elif chance < 0.7 and one.markers:
            one.deliver_markers()
        elif chance < 0.9:
            one.pass_time(self.random.randrange(200))
        elif chance < 0.94:
            one.lose_outcome()
        elif chance < 0.97:
            one.refusal = ErrorCode.NOT_ENOUGH_REPLICAS if one.refusal is None else None
        else:
            one.fail_over(lost=self.random.randrange(4))

    def ask(self, request: Request) -> Response:
        """Sends a request until it is decided. An answer may be lost, and the client closes its connection then."""
        while True:
            ticket = self.one.send(request)
            for _ in range(self.random.randrange(12)):
                self.something_happens()
            result = self.one.responses.get(ticket)
            if result is None:
                self.one.transaction.forget_ticket(ticket)
            elif errors_of([result]) == {ErrorCode.NONE} and self.random.random() < 0.8:
                return result
            else:
                assert errors_of([result]) <= {ErrorCode.NONE, *PASSING}, "T24, T29: it is the only producer"

    def last_decision(self) -> TransactionMetadata:
        """The last Prepare state that every replica in sync has."""
        states = self.one.states(self.one.replicated)
        return next(state for state in reversed(states) if state is not None and state.state.is_prepare)


@pytest.mark.rules("T29")
@pytest.mark.parametrize("protocols", [(1,), (1, 2)])
@pytest.mark.parametrize("seed", range(10))
def test_each_transaction_ends_as_the_response_to_its_producer_said(seed: int, protocols: tuple[int, ...]) -> None:
    world = Upgrading(seed)
    producer = world.ask(InitProducerIdRequest(NAME, 10**9))
    assert isinstance(producer, ProducerResult)
    for _ in range(20):
        protocol, commits = world.random.choice(protocols), world.random.random() < 0.6
        added = world.random.choices(PARTITIONS, k=3)
        identity = producer.producer_id, producer.producer_epoch
        for partition in added:
            world.ask(AddPartitionsRequest(NAME, *identity, (partition,), client_version=protocol))
        ended = world.ask(EndTransactionRequest(NAME, *identity, commits, protocol))
        decision = world.last_decision()
        assert decision.partitions == set(added), "T2: this was about another transaction"
        assert decision.state.is_commit is commits, "T1: it was told otherwise"
        assert isinstance(ended, ProducerResult)
        assert (ended == producer) is (protocol == 1)
        producer = ended
        if protocol == 1 and world.random.random() < 0.2:  # it begins again after an error
            following = world.ask(InitProducerIdRequest(NAME, 10**9, *identity))
            assert isinstance(following, ProducerResult)
            producer = following
