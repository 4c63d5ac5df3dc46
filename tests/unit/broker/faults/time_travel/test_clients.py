"""What a broker concludes from the last request of a member."""

import asyncio
from dataclasses import replace

import pytest
from klamm.broker.faults.time_travel.clients import Clients
from klamm.faults.seen_request import SeenRequest

BEAT = SeenRequest(
    began=1, answered=2, broker=1, connection=7, api="Heartbeat", version=4, client="shop", group="g", member_id="m"
)
OFFSET_FETCH = replace(BEAT, began=3, api="OffsetFetch", member_id=None)


@pytest.mark.parametrize(
    ("later", "held", "is_open", "expected"),
    [
        ([], [], True, "alive"),
        ([], [], False, "closed"),
        ([replace(BEAT, began=3, error="NOT_COORDINATOR")], [], False, "moved"),
        ([replace(OFFSET_FETCH, error="NOT_COORDINATOR")], [], False, "moved"),
        ([replace(BEAT, began=3, api="TxnOffsetCommit", outcome="response_lost")], [], True, "alive"),
        ([replace(BEAT, began=3, outcome="response_lost")], [], True, "held"),
        ([], [OFFSET_FETCH], True, "held"),  # its heartbeats wait behind that
        ([], [replace(OFFSET_FETCH, connection=8)], True, "alive"),
    ],
)
def test_the_state_of_a_member(later: list[SeenRequest], held: list[SeenRequest], is_open: bool, expected: str) -> None:
    clients = Clients(lambda _: is_open, lambda: held)
    for request in (BEAT, *later):
        clients.saw(request)
    [(*member, _, state)] = asyncio.run(clients.report())["members"]
    assert (member, state) == (["g", "m"], expected)


def test_a_question_about_a_transaction_is_no_sign_of_its_producer() -> None:
    start = replace(BEAT, api="InitProducerId", group=None, member_id=None, transactional_id="shop")
    clients = Clients(lambda connection: connection != start.connection, list)
    for request in (start, replace(start, began=3, api="DescribeTransactions", connection=8)):
        clients.saw(request)
    assert asyncio.run(clients.report())["producers"] == [["shop", 1, 1, "closed"]]
