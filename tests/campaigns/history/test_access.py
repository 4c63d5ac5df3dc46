"""Writes of a user whose permission to write is taken away and given back."""

from dataclasses import replace

import pytest

from campaigns.clients.outcomes import REFUSED
from campaigns.history.by_hand import SECOND_NS, HandMade, assert_fine, only
from campaigns.history.checker import check
from campaigns.history.findings import AnomalyName
from campaigns.history.history import HistoryError, Operation, Revocation, from_line, to_line

TAKEN = Revocation("klamm", (0,), 10 * SECOND_NS, 12 * SECOND_NS, 20 * SECOND_NS, 22 * SECOND_NS)
"""Asked for at second 10, gone from 12 to 20, and back at 22."""


def history() -> HandMade:
    made = HandMade()
    made.entries.append(TAKEN)
    return made


def refused(made: HandMade, began_s: float, ended_s: float, *, value: int = 100, partition: int = 0) -> int:
    number = made.send(1, (value, None), partition=partition, outcome="unknown")
    made.lasts(number, began_s, ended_s)
    operation = made.entries[number]
    assert isinstance(operation, Operation)
    made.entries[number] = replace(operation, error=REFUSED)
    return number


def test_refusals_while_the_permission_is_gone_are_counted() -> None:
    made = history()
    refused(made, 13, 14)
    refused(made, 19, 21, value=101)  # perhaps by a broker that had the permission back
    assert_fine(made)
    statistics = check(made.entries).statistics
    assert (statistics.revocations, statistics.refused) == (1, 2)


def test_an_ack_while_every_broker_must_refuse() -> None:
    made = history()
    number = made.send(1, (100, 0))
    made.lasts(number, 13, 14)
    made.read_all(0)
    assert only(made, AnomalyName.WRITE_WITHOUT_PERMISSION).entries == (number,)


@pytest.mark.parametrize(("began_s", "ended_s"), [(11, 14), (13, 21), (9, 30), (23, 24)])
def test_an_ack_that_a_broker_may_have_given_with_the_permission(began_s: float, ended_s: float) -> None:
    made = history()
    made.lasts(made.send(1, (100, 0)), began_s, ended_s)
    made.read_all(0)
    assert_fine(made)


def test_an_ack_in_another_partition_or_of_another_client() -> None:
    made = history()
    made.lasts(made.send(1, (100, 0), partition=1), 13, 14)
    other = made.send(2, (101, 0))
    made.lasts(other, 13, 14)
    operation = made.entries[other]
    assert isinstance(operation, Operation)
    made.entries[other] = replace(operation, client="kafka-python")
    made.read_all((0, 101))
    made.read_all((0, 100), partition=1)
    assert_fine(made)


def test_what_every_broker_has_refused_is_never_read() -> None:
    made = history()
    number = refused(made, 13, 14)
    made.read_all(0)
    assert only(made, AnomalyName.WRITE_WITHOUT_PERMISSION).entries == (number,)


def test_what_was_refused_at_its_second_try_may_be_read() -> None:
    made = history()
    refused(made, 9, 14)
    made.read_all(0)
    assert_fine(made)


@pytest.mark.parametrize(("began_s", "ended_s"), [(8, 9), (23, 24)])
def test_a_refusal_while_the_user_has_the_permission(began_s: float, ended_s: float) -> None:
    made = history()
    number = refused(made, began_s, ended_s)
    assert only(made, AnomalyName.REFUSED_WITH_PERMISSION).entries == (number,)


def test_a_refusal_in_a_partition_of_which_nobody_has_spoken() -> None:
    made = history()
    refused(made, 13, 14, partition=1)
    only(made, AnomalyName.REFUSED_WITH_PERMISSION)


def test_a_revocation_comes_before_the_sends_and_is_written_as_a_line() -> None:
    assert from_line(to_line(TAKEN)) == TAKEN
    unknown = replace(TAKEN, gone_ns=None, back_ns=None)
    assert from_line(to_line(unknown)) == unknown
    made = HandMade()
    made.send(1, (100, 0))
    with pytest.raises(HistoryError, match="comes after its sends"):
        check([*made.entries, TAKEN])
