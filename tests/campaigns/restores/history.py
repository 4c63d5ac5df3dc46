"""What the campaign's clients wrote, what happened to the clusters, and what was left at the end. Pure.

All times are microseconds of the wall clock. The id of an order, a job or an entry is the time at which it was sent,
and its content follows from that id. So ids stay unique when a program restarts, and any record can be checked alone.
"""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

SECOND: Final = 1_000_000
DELAY_S_MAX: Final = 8


class Kind(StrEnum):
    RESTORE = "restore"
    FAILOVER = "failover"


class Disaster(NamedTuple):
    """A loss of the primary. The way back is none, because it may lose and repeat nothing."""

    kind: Kind
    safe_until: int  # as Klamm has reported it
    struck_at: int  # all nodes were dead
    ended_at: int  # the next cluster was serving


class Place(NamedTuple):
    partition: int
    offset: int


class Ack(NamedTuple):
    at: int
    place: Place | None = None  # only for orders


class OrderRow(NamedTuple):
    """An order as a reader has decoded it."""

    id: int  # from its key
    place: Place
    cents: int | None  # None if it could not be decoded


class Result(NamedTuple):
    """What the service has made of an order, or the queue of a job."""

    id: int
    at: int
    cents: int | None  # None for a dead letter


@dataclass(slots=True)
class History:
    disasters: list[Disaster] = field(default_factory=list)

    # From the writers' journals, by id.
    acked_orders: dict[int, Ack] = field(default_factory=dict)
    acked_jobs: dict[int, Ack] = field(default_factory=dict)
    acked_entries: dict[int, Ack] = field(default_factory=dict)

    # From the last cluster and from the sink's table.
    orders: list[OrderRow] = field(default_factory=list)
    table: list[OrderRow] = field(default_factory=list)
    invoices: list[Result] = field(default_factory=list)
    jobs: list[int] = field(default_factory=list)
    job_results: list[Result] = field(default_factory=list)
    entries: list[int] = field(default_factory=list)
    balances: dict[int, int | None] = field(default_factory=dict)  # the last value of each account


def price_of(write_id: int) -> int:
    return write_id % 9973


def outcome_of(write_id: int) -> int | None:
    """Returns the cents that a write must result in, or None for a dead letter or, in the balances, a tombstone."""
    return None if write_id % 7 == 0 else price_of(write_id)


def delay_s_of(job_id: int) -> int:
    return job_id % (DELAY_S_MAX + 1)


def account_of(entry_id: int) -> int:
    """Returns a key that is used for only one second, so that later records do not hide a mistake."""
    return entry_id // SECOND
