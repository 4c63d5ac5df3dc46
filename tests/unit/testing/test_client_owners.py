"""The death of a process affects its own clients, and neither other processes nor its successor."""

from typing import Any

from klamm.testing.client_owners import ClientOwners, Looks, Transaction

PIDS_BY_PORT = {5001: 1, 5002: 2}


def look(**rows: Any) -> Looks:
    empty: dict[str, Any] = {"members": [], "producers": [], "connections": [], "transactions": []}
    return [{**empty, "coordinated": [["g", "m", 40_000, None]], "now_ms": 100_000, "monotonic_s": 100, **rows}]


def member(began_s: float, state: str, port: int) -> Looks:
    return look(members=[["g", "m", began_s, state]], connections=[["g", "m", began_s, state, port]])


def producer(began_s: float, port: int) -> Looks:
    return look(producers=[["shop", began_s, began_s, "alive"]], connections=[[None, "shop", began_s, "alive", port]])


def after_death_of_process_1(*history: Looks) -> ClientOwners:
    owners = ClientOwners(lambda: PIDS_BY_PORT)
    for looks in history:
        owners.observe(looks)
    owners.note_death(1, history[-1], now_s=10)
    return owners


def test_a_member_is_dead_until_its_id_is_used_again() -> None:
    owners = after_death_of_process_1(member(1, "alive", 5001), look())
    assert owners.dead_members(look()) == [("g", "m")]
    owners.observe(member(11, "alive", 5002))
    assert owners.dead_members(look()) == []


def test_a_member_of_another_process_stays_even_without_a_connection() -> None:
    owners = after_death_of_process_1(member(1, "alive", 5002), member(1, "closed", 5002))
    assert owners.dead_members(look()) == []


def test_a_member_without_an_owner_is_dead_if_it_is_disconnected_but_not_if_it_is_silent() -> None:
    assert after_death_of_process_1(member(1, "closed", 5001)).dead_members(look()) == [("g", "m")]
    assert after_death_of_process_1(look()).dead_members(look()) == []


def test_a_transaction_that_began_after_the_death_stays_open() -> None:
    owners = after_death_of_process_1(producer(1, 5001), look())
    assert owners.dead_transactions(look(transactions=[["shop", 9_000, 60_000, 7]]), 60_000) == {
        Transaction("shop", 9_000, 60_000, 7): 69
    }
    assert owners.dead_transactions(look(transactions=[["shop", 11_000, 60_000, 7]]), 60_000) == {}


def test_the_death_of_a_fenced_producer_leaves_its_successor_alone() -> None:
    owners = after_death_of_process_1(producer(1, 5001), producer(2, 6000), producer(1, 5001))
    assert owners.dead_transactions(look(transactions=[["shop", 9_000, 60_000, 7]]), 60_000) == {}
