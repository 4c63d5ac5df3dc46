"""Requests that come late: only their connection tells them from current ones."""

from klamm.broker.coordination.client_connection import ClientConnection, LastConnection

OLD, NEW, LATER = ClientConnection(1, 10), ClientConnection(2, 20), ClientConnection(3, 40)


def test_a_client_with_one_connection_never_has_to_repeat_a_request() -> None:
    last = LastConnection(0)
    assert not any(last.holds_back(OLD, now_ms) for now_ms in (11, 12, 30))
    assert not last.holds_back(LATER, 41)


def test_a_request_over_a_connection_that_was_given_up_must_be_repeated() -> None:
    last = LastConnection(0)
    assert not last.holds_back(OLD, 15)
    assert not last.holds_back(NEW, 30)
    assert last.holds_back(OLD, 31)  # nobody reads this answer
    assert not last.holds_back(NEW, 32)
    assert last.holds_back(OLD, 33)
    assert not last.holds_back(OLD, 34)  # it is in use after all


def test_a_broker_that_may_have_had_a_predecessor_trusts_new_connections_alone() -> None:
    last = LastConnection(30)
    assert last.holds_back(NEW, 31)
    assert not last.holds_back(NEW, 32)
    assert not LastConnection(30).holds_back(LATER, 41)
