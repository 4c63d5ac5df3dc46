"""The checker accepts what the pages allow after a disaster, and finds each anomaly."""

from collections.abc import Callable

import pytest

from campaigns.restores.checker import Anomaly, check
from campaigns.restores.history import (
    DELAY_S_MAX,
    SECOND,
    Ack,
    Disaster,
    History,
    Kind,
    OrderRow,
    Place,
    Result,
    account_of,
    outcome_of,
    price_of,
)

OLD, DEAD, SAFE, LAST, NEW = (seconds * SECOND for seconds in (1, 7, 92, 97, 120))
"""The ids of the writes. Only LAST is in the reported seconds. DEAD gives dead letters and a tombstone."""
for_both_kinds = pytest.mark.parametrize("kind", Kind)


def complete_history(kind: Kind = Kind.RESTORE) -> History:
    history = History([Disaster(kind, safe_until=95 * SECOND, struck_at=100 * SECOND, ended_at=110 * SECOND)])
    for partition, write_id in enumerate((OLD, DEAD, SAFE, LAST, NEW)):  # so that no loss leaves a gap
        order = OrderRow(write_id, Place(partition, 0), price_of(write_id))
        history.acked_orders[write_id] = Ack(write_id + 1, order.place)
        history.orders.append(order)
        history.table.append(order)
        history.invoices.append(Result(write_id, write_id + 2, outcome_of(write_id)))
        history.acked_jobs[write_id] = Ack(write_id + 1)
        history.jobs.append(write_id)
        history.job_results.append(Result(write_id, write_id + DELAY_S_MAX * SECOND, outcome_of(write_id)))
        history.acked_entries[write_id] = Ack(write_id + 1)
        history.entries.append(write_id)
        history.balances[account_of(write_id)] = outcome_of(write_id)
    return history


def anomalies(history: History) -> set[Anomaly]:
    return {finding.anomaly for finding in check(history)}


def remove(write_id: int, *lists: list[OrderRow] | list[Result]) -> None:
    for rows in lists:
        del rows[[row.id for row in rows].index(write_id)]


def lose_order(history: History, write_id: int) -> None:
    remove(write_id, history.orders, history.table, history.invoices)


def lose_job(history: History, write_id: int) -> None:
    history.jobs.remove(write_id)
    remove(write_id, history.job_results)


def lose_entry(history: History, write_id: int) -> None:
    history.entries.remove(write_id)
    del history.balances[account_of(write_id)]


@for_both_kinds
@pytest.mark.parametrize("lose", [lose_order, lose_job, lose_entry])
@pytest.mark.parametrize("write_id", [SAFE, LAST, NEW])
def test_only_the_reported_seconds_may_be_lost(kind: Kind, lose: Callable[[History, int], None], write_id: int) -> None:
    history = complete_history(kind)
    lose(history, write_id)
    assert anomalies(history) == (set() if write_id == LAST else {Anomaly.LOST})


def test_a_retry_that_the_next_cluster_has_acknowledged_may_not_be_lost() -> None:
    history = complete_history()
    history.acked_jobs[LAST] = Ack(NEW)
    lose_job(history, LAST)
    assert anomalies(history) == {Anomaly.LOST}


@for_both_kinds
def test_a_report_cannot_excuse_everything(kind: Kind) -> None:
    history = complete_history(kind)
    history.disasters[0] = history.disasters[0]._replace(safe_until=0)
    assert anomalies(history) == {Anomaly.STALE}


@for_both_kinds
@pytest.mark.parametrize("results", ["invoices", "job_results"])
@pytest.mark.parametrize("write_id", [DEAD, LAST, NEW])
def test_each_input_that_is_left_needs_its_result(kind: Kind, results: str, write_id: int) -> None:
    history = complete_history(kind)
    remove(write_id, getattr(history, results))
    assert anomalies(history) == {Anomaly.NO_RESULT}


def test_the_sink_may_skip_nothing() -> None:
    history = complete_history()
    remove(NEW, history.table)
    assert anomalies(history) == {Anomaly.SKIPPED}


def test_the_table_may_keep_a_lost_order_but_invent_none() -> None:
    history = complete_history()
    remove(LAST, history.orders, history.invoices)
    assert not anomalies(history)
    history.table.append(OrderRow(NEW + 1, Place(1, 0), price_of(NEW + 1)))
    assert anomalies(history) == {Anomaly.NO_INPUT}


@pytest.mark.parametrize("name", ["orders", "table", "invoices", "job_results"])
@pytest.mark.parametrize("cents", [None, -1])
def test_wrong_and_unreadable_values_are_found(name: str, cents: int | None) -> None:
    history = complete_history()
    rows = getattr(history, name)
    rows[-1] = rows[-1]._replace(cents=cents)
    assert anomalies(history) == {Anomaly.MISREAD}


@for_both_kinds
@pytest.mark.parametrize("name", ["orders", "table", "invoices", "entries"])
def test_duplicates_are_found(kind: Kind, name: str) -> None:
    history = complete_history(kind)
    rows = getattr(history, name)
    rows.append(rows[-1])
    assert anomalies(history) == {Anomaly.DOUBLED}


@for_both_kinds
@pytest.mark.parametrize("order_id", [OLD, SAFE])
def test_only_a_failover_may_repeat_an_invoice_and_only_a_recent_one(kind: Kind, order_id: int) -> None:
    history = complete_history(kind)
    history.invoices.append(Result(order_id, NEW, outcome_of(order_id)))
    assert anomalies(history) == (set() if (kind, order_id) == (Kind.FAILOVER, SAFE) else {Anomaly.DOUBLED})


@for_both_kinds
def test_only_a_failover_may_keep_the_invoice_of_a_lost_order(kind: Kind) -> None:
    history = complete_history(kind)
    remove(LAST, history.orders)
    assert anomalies(history) == (set() if kind is Kind.FAILOVER else {Anomaly.NO_INPUT})


@for_both_kinds
@pytest.mark.parametrize("entry", [SAFE, LAST, NEW])
def test_only_a_failover_may_tear_a_transaction_and_only_a_reported_one(kind: Kind, entry: int) -> None:
    history = complete_history(kind)
    del history.balances[account_of(entry)]
    assert anomalies(history) == (set() if (kind, entry) == (Kind.FAILOVER, LAST) else {Anomaly.TORN})


@for_both_kinds
@pytest.mark.parametrize("order_id", [SAFE, LAST, NEW])
def test_only_a_failover_may_lose_the_schema_of_an_order_and_only_of_a_reported_one(kind: Kind, order_id: int) -> None:
    history = complete_history(kind)
    history.orders = [order._replace(cents=None) if order.id == order_id else order for order in history.orders]
    assert anomalies(history) == (set() if (kind, order_id) == (Kind.FAILOVER, LAST) else {Anomaly.MISREAD})


def test_a_deleted_key_may_not_return() -> None:
    history = complete_history()
    history.balances[account_of(DEAD)] = 1
    assert anomalies(history) == {Anomaly.TORN}


def move_order(history: History, order_id: int, place: Place | None) -> None:
    assert place is not None
    history.acked_orders[order_id] = history.acked_orders[order_id]._replace(place=place)
    for rows in (history.orders, history.table):
        rows[:] = [row._replace(place=place) if row.id == order_id else row for row in rows]


def history_with_a_reused_offset() -> History:
    """NEW has the offset of LAST, which is left only in the table."""
    history = complete_history()
    remove(LAST, history.orders, history.invoices)
    move_order(history, NEW, history.acked_orders[LAST].place)
    return history


def test_the_row_of_a_lost_order_does_not_count_for_the_new_order_at_its_offset() -> None:
    history = history_with_a_reused_offset()
    assert not anomalies(history)
    remove(NEW, history.table)
    assert anomalies(history) == {Anomaly.SKIPPED}


def test_the_offset_of_an_order_that_is_left_may_not_be_given_out_again() -> None:
    history = complete_history()
    move_order(history, NEW, history.acked_orders[LAST].place)
    assert anomalies(history) == {Anomaly.OFFSET_REUSED}


def test_an_offset_may_not_be_given_out_again_before_the_disaster() -> None:
    history = history_with_a_reused_offset()
    history.acked_orders[LAST + 2] = history.acked_orders[LAST]._replace(at=LAST + 3)
    assert anomalies(history) == {Anomaly.OFFSET_REUSED}


def test_new_orders_may_leave_no_gap() -> None:
    history = complete_history()
    move_order(history, NEW, Place(0, 1))
    assert not anomalies(history)
    move_order(history, NEW, Place(0, 2))
    assert anomalies(history) == {Anomaly.GAP}


@pytest.mark.parametrize(("cents", "expected"), [(None, set()), (-1, {Anomaly.MISREAD})])
def test_the_row_of_a_lost_order_may_be_unreadable_but_not_wrong(cents: int | None, expected: set[Anomaly]) -> None:
    history = history_with_a_reused_offset()
    history.table = [row._replace(cents=cents) if row.id == LAST else row for row in history.table]
    assert anomalies(history) == expected


@pytest.mark.parametrize("first_offset", [0, 5])
def test_only_an_order_that_was_retried_after_a_disaster_may_have_a_second_row(first_offset: int) -> None:
    history = complete_history()
    (order,) = (order for order in history.orders if order.id == LAST)
    history.table.append(order._replace(place=Place(order.place.partition, first_offset)))
    assert Anomaly.DOUBLED in anomalies(history)
    history.acked_orders[LAST] = Ack(NEW, order.place)
    assert not anomalies(history)
    history.table.append(order)
    assert anomalies(history) == {Anomaly.DOUBLED}


def test_an_order_must_keep_its_offset() -> None:
    history = complete_history()
    history.acked_orders[OLD] = Ack(OLD + 1, Place(0, 99))
    assert anomalies(history) == {Anomaly.MOVED}


def test_a_job_may_run_twice_but_not_early() -> None:
    history = complete_history()
    history.job_results.append(history.job_results[0])
    assert not anomalies(history)
    history.job_results.append(Result(OLD, OLD, outcome_of(OLD)))
    assert anomalies(history) == {Anomaly.EARLY}
