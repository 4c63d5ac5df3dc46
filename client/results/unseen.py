"""The failed records that a program has not looked at."""

from __future__ import annotations

import threading
from typing import NamedTuple

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from .futures import Futures


class Failure:
    """The failure of one batch, and which of its records the program has looked at."""

    def __init__(self, partition: TopicPartition, record_count: int, error: KafkaError, futures: Futures) -> None:
        self.partition = partition
        self.error = error
        self._record_count = record_count
        self._futures = futures
        self._seen_indexes: set[int] = set()

    def mark_seen(self, index: int) -> None:
        """Notes that the program has looked at the result of the record with this index in the batch."""
        self._seen_indexes.add(index)

    def counts(self) -> tuple[int, int]:
        """Returns how many of its records the program has not looked at, and how many of their futures it holds."""
        # In this order, because another thread first marks its record as seen, and then gives up its token.
        held_count = self._futures.count()
        unseen_count = self._record_count - len(self._seen_indexes)
        return unseen_count, min(unseen_count, held_count)


class Unseen(NamedTuple):
    """A number of failed records, and the partition and the error of the first."""

    record_count: int
    partition: TopicPartition
    error: KafkaError


class UnseenFailures:
    """The failures that the program has not looked at. Any thread can use it.

    Of those whose futures are gone it keeps only a count and one example, so it grows only with what the program holds.
    """

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._held: list[Failure] = []
        self._gone: Unseen | None = None
        self._sum_up_at = 0

    def add(self, failure: Failure) -> None:
        with self._lock:
            self._held.append(failure)
            if len(self._held) >= self._sum_up_at:
                self._sum_up(includes_held=False)

    def all(self) -> Unseen | None:
        """Returns the failed records that the program has not looked at."""
        return self._sum_up(includes_held=True)

    def dropped(self) -> Unseen | None:
        """Returns those of them whose futures it no longer has."""
        return self._sum_up(includes_held=False) if self._held else self._gone

    def held(self) -> set[Failure]:
        """Returns the failures with a future that the program still has, and has not looked at."""
        with self._lock:
            self._sum_up(includes_held=False)
            return set(self._held)

    def _sum_up(self, *, includes_held: bool) -> Unseen | None:
        with self._lock:
            total = gone = self._gone
            held = []
            for failure in self._held:
                unseen_count, held_count = failure.counts()
                total = _plus(total, failure, unseen_count if includes_held else unseen_count - held_count)
                if held_count:
                    held.append(failure)
                else:
                    gone = _plus(gone, failure, unseen_count)
            self._gone = gone
            self._held = held
            self._sum_up_at = 2 * len(held)  # so that `add` takes constant time on average
            return total


def _plus(total: Unseen | None, failure: Failure, count: int) -> Unseen | None:
    if not count:
        return total
    if total is None:
        return Unseen(count, failure.partition, failure.error)
    return total._replace(record_count=total.record_count + count)
