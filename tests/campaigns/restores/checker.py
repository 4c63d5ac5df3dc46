"""Checks that the disasters have lost only what Klamm reported, and that nothing else was skipped or misread. Pure.

A restore keeps transactions intact and repeats no result. A failover may tear the transactions of its last seconds,
and the service may repeat its work once after it. Neither may leave an order or a job without its result.
New records take the offsets of lost ones, so the id in its key identifies a record.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from enum import StrEnum
from itertools import pairwise
from typing import Final, NamedTuple

from campaigns.restores.history import (
    SECOND,
    Ack,
    Disaster,
    History,
    Kind,
    OrderRow,
    Place,
    Result,
    account_of,
    delay_s_of,
    outcome_of,
    price_of,
)

REPORTED_S_MAX: Final = {Kind.RESTORE: 15, Kind.FAILOVER: 45}
"""Without these limits, a report that everything may be lost would excuse any loss."""
_ROUNDING: Final = SECOND // 500  # records have times in milliseconds


class Anomaly(StrEnum):
    STALE = "too many seconds were reported as lost"
    LOST = "lost outside the reported seconds"
    DOUBLED = "doubled"
    MOVED = "not at its acknowledged offset"
    OFFSET_REUSED = "an offset was given out again although its record was not lost"
    GAP = "an offset was left out"
    MISREAD = "misread or unreadable"
    SKIPPED = "skipped by the sink"
    NO_RESULT = "done without a result"
    NO_INPUT = "a result without its input"
    EARLY = "delivered early"
    TORN = "the compacted topic disagrees with the transactions"


class Finding(NamedTuple):
    anomaly: Anomaly
    subject: str


def check(history: History) -> list[Finding]:
    """Returns all anomalies of a history whose readers have caught up."""
    rules = (_check_reports, _check_losses, _check_orders, _check_table, _check_invoices, _check_jobs, _check_entries)
    findings = [*_check_gaps(history), *_check_reused_offsets(history)]
    readable = _without_orders_of_lost_schemas(history)
    return findings + [finding for rule in rules for finding in rule(readable)]


def lost_writes(history: History) -> Iterator[tuple[str, int, Ack]]:
    """Yields the kind, id and acknowledgement of each write that the last cluster lacks."""
    for name, acks, kept in (
        ("order", history.acked_orders, {order.id for order in history.orders}),
        ("job", history.acked_jobs, {*history.jobs, *(result.id for result in history.job_results)}),
        ("entry", history.acked_entries, set(history.entries)),
    ):
        yield from ((name, write_id, ack) for write_id, ack in acks.items() if write_id not in kept)


def may_be_lost(write_id: int, ack: Ack | None, disasters: Iterable[Disaster]) -> bool:
    """Returns True if the write fell into the reported last seconds of one of these disasters."""
    written_at = write_id if ack is None else ack.at
    return any(
        write_id < disaster.struck_at and disaster.safe_until < written_at < disaster.ended_at for disaster in disasters
    )


def _without_orders_of_lost_schemas(history: History) -> History:
    """A standby may have an order of the reported seconds without its schema. Such an order counts as lost."""
    unreadable = {
        order.id
        for order in history.orders
        if order.cents is None and may_be_lost(order.id, history.acked_orders.get(order.id), _failovers(history))
    }
    return replace(
        history,
        orders=[order for order in history.orders if order.id not in unreadable],
        invoices=[invoice for invoice in history.invoices if invoice.id not in unreadable],
    )


def _check_reports(history: History) -> Iterator[Finding]:
    for disaster in history.disasters:
        if disaster.struck_at - disaster.safe_until > REPORTED_S_MAX[disaster.kind] * SECOND:
            yield Finding(Anomaly.STALE, str(disaster))


def _check_losses(history: History) -> Iterator[Finding]:
    for name, write_id, ack in lost_writes(history):
        if not may_be_lost(write_id, ack, history.disasters):
            yield Finding(Anomaly.LOST, f"{name} {write_id}, {ack}")


def _check_gaps(history: History) -> Iterator[Finding]:
    places = {order.place for order in history.orders}
    for place in sorted(places):
        if place.offset > 0 and Place(place.partition, place.offset - 1) not in places:
            yield Finding(Anomaly.GAP, f"before {place}")


def _check_reused_offsets(history: History) -> Iterator[Finding]:
    kept = {order.id for order in history.orders}
    owners: dict[Place | None, int] = {}
    for order_id, ack in sorted(history.acked_orders.items()):
        previous = owners.get(ack.place)
        owners[ack.place] = order_id
        if previous is None:
            continue
        earlier_disasters = [disaster for disaster in history.disasters if disaster.struck_at < ack.at]
        if previous in kept or not may_be_lost(previous, history.acked_orders[previous], earlier_disasters):
            yield Finding(Anomaly.OFFSET_REUSED, f"{ack.place}, for the orders {previous} and {order_id}")


def _check_orders(history: History) -> Iterator[Finding]:
    yield from _check_rows("order", history.orders, history.acked_orders)


def _check_table(history: History) -> Iterator[Finding]:
    """The table outlives the clusters, so it may also have orders that they have lost."""
    rows = _rows_without_lost_attempts(history)
    kept = {order.id for order in history.orders}
    copied = {row.id for row in rows}
    lost = copied - kept
    yield from _check_rows("row", rows, history.acked_orders, may_lack_schema=lost)
    for order_id in sorted(kept - copied):
        yield Finding(Anomaly.SKIPPED, f"order {order_id}")
    for order_id in sorted(lost):
        if not may_be_lost(order_id, history.acked_orders.get(order_id), history.disasters):
            yield Finding(Anomaly.NO_INPUT, f"row {order_id}")


def _rows_without_lost_attempts(history: History) -> list[OrderRow]:
    """The sink may have read an order whose response a disaster interrupted, and then the producer's retry as well."""
    rows = list(history.table)
    for order_id, ack in history.acked_orders.items():
        if any(disaster.safe_until < order_id < disaster.struck_at < ack.at for disaster in history.disasters):
            attempts = [row for row in rows if row.id == order_id]
            if len(attempts) > 1:
                rows.remove(next((row for row in attempts if row.place != ack.place), attempts[0]))
    return rows


def _check_rows(
    name: str, rows: Collection[OrderRow], acks: Mapping[int, Ack], may_lack_schema: Collection[int] = ()
) -> Iterator[Finding]:
    yield from _check_unique(name, (row.id for row in rows))
    for row in rows:
        is_excused = row.cents is None and row.id in may_lack_schema
        if row.cents != price_of(row.id) and not is_excused:
            yield Finding(Anomaly.MISREAD, f"{name} {row}")
        if row.id in acks and acks[row.id].place != row.place:
            yield Finding(Anomaly.MOVED, f"{name} {row}, {acks[row.id]}")


def _check_invoices(history: History) -> Iterator[Finding]:
    orders = {order.id for order in history.orders}
    failovers = _failovers(history)
    yield from _check_results("order", orders, history.invoices)

    billed_at = defaultdict(list)
    for invoice in history.invoices:
        billed_at[invoice.id].append(invoice.at)
    for order_id, times in billed_at.items():
        if order_id not in orders and not may_be_lost(order_id, history.acked_orders.get(order_id), failovers):
            yield Finding(Anomaly.NO_INPUT, f"invoice {order_id}")
        for first, second in pairwise(sorted(times)):
            if not any(_may_repeat(failover, first, second) for failover in failovers):
                yield Finding(Anomaly.DOUBLED, f"invoice {order_id}, at {first} and {second}")


def _may_repeat(failover: Disaster, first: int, second: int) -> bool:
    return failover.struck_at - REPORTED_S_MAX[Kind.FAILOVER] * SECOND < first < failover.struck_at < second


def _check_jobs(history: History) -> Iterator[Finding]:
    yield from _check_results("job", set(history.jobs), history.job_results)
    for result in history.job_results:
        if result.at < result.id + delay_s_of(result.id) * SECOND - _ROUNDING:
            yield Finding(Anomaly.EARLY, f"job {result}")


def _check_results(name: str, inputs: set[int], results: Collection[Result]) -> Iterator[Finding]:
    for input_id in sorted(inputs - {result.id for result in results}):
        yield Finding(Anomaly.NO_RESULT, f"{name} {input_id}")
    for result in results:
        if result.cents != outcome_of(result.id):
            yield Finding(Anomaly.MISREAD, f"{name} {result}")


def _check_entries(history: History) -> Iterator[Finding]:
    """Each transaction has written an entry, and has set or deleted the balance of its account."""
    yield from _check_unique("entry", history.entries)
    failovers = _failovers(history)
    may_be_torn = {
        account_of(entry) for entry, ack in history.acked_entries.items() if may_be_lost(entry, ack, failovers)
    }
    for failover in failovers:  # the last transaction may have no acknowledgement
        may_be_torn.update(range(account_of(failover.safe_until), account_of(failover.struck_at) + 1))

    expected = {account_of(entry): outcome_of(entry) for entry in sorted(history.entries)}
    for account in sorted((expected.keys() | history.balances.keys()) - may_be_torn):
        balance = history.balances.get(account)
        if balance != expected.get(account):
            yield Finding(Anomaly.TORN, f"account {account} has {balance} instead of {expected.get(account)}")


def _check_unique(name: str, ids: Iterable[int]) -> Iterator[Finding]:
    for write_id, count in Counter(ids).items():
        if count > 1:
            yield Finding(Anomaly.DOUBLED, f"{name} {write_id}")


def _failovers(history: History) -> list[Disaster]:
    return [disaster for disaster in history.disasters if disaster.kind is Kind.FAILOVER]
