"""Counts the failed records that the program does not know of. Only counts and one example are kept."""

import threading
from collections.abc import Iterable
from typing import Final, NamedTuple

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ..network.locks import interrupt_safe
from ..process import Hooks, Part, register

lock: Final = interrupt_safe(threading.RLock())
"""Guards all counts, and the tables that have them."""
register(Part.RESULTS, Hooks(before_fork=lock.acquire, in_parent=lock.release, in_child=lock.release))


class Failure(NamedTuple):
    """Where and why a record has failed, and the monotonic time before which it was not sent."""

    partition: TopicPartition
    error: KafkaError
    sent_s: float


class Count:
    """A number of failed records, and the first of them.

    A count that has reached 0 is never raised again, but replaced. So a future that is asked after its failure was
    reported in another way cannot hide a later one.
    """

    __slots__ = ("first", "records", "total")

    def __init__(self, first: Failure, total: Count | None = None) -> None:
        self.first = first
        self.records = 0
        self.total = total  # a larger count that includes this one

    def add(self, records: int) -> None:
        """Counts more records."""
        self.records += records
        if self.total is not None:
            self.total.add(records)

    def withdraw(self, records: int) -> None:
        """Notes that the program has learned of some of the records."""
        records = min(records, self.records)
        self.records -= records
        if self.total is not None:
            self.total.withdraw(records)

    def clear(self) -> None:
        """Notes that it has learned of all."""
        self.withdraw(self.records)


class Account(NamedTuple):
    """The failed records of one owner and producer with one class of error, counted for each party that is told.

    The opener's `flush` must not settle the owner's count, or the owner would take a refused record for stored. The
    consumers whose results they are have counts of their own, too.
    """

    for_owner: Count
    for_opener: Count


def continued(count: Count | None, failure: Failure, total: Count | None = None) -> Count:
    """Returns the count to which one more failure is added."""
    return count if count is not None and count.records and count.total is total else Count(failure, total)


def withdraw_one(counts: Iterable[Count]) -> None:
    """Notes that the program has asked the future of a record that is in these counts."""
    with lock:
        for count in counts:
            count.withdraw(1)
