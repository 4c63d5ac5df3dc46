"""Reads and checks the journals of queue workers. Pure.

A journal has lines `NANOSECONDS EVENT JOB DELIVERY_COUNT`, by the machine's monotonic clock. A job is named
`KIND-NUMBER`. The events are `delivered`, `done` (before the accept is sent) and `accepted` (once it is acknowledged).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

PLAIN: Final = "plain"
SLOW: Final = "slow"
"""A job that takes the SDK's workers longer than a lock lasts."""
FLAKY: Final = "flaky"
"""A job that is released at its first attempt."""
HOPELESS: Final = "hopeless"
"""A job that is released at every attempt."""
POISON: Final = "poison"
"""A job that is rejected."""
_IN_TRANSIT_NS_MAX: Final = 30 * 10**9


class Event(NamedTuple):
    at_ns: int
    what: str
    job: str
    delivery_count: int
    worker: str


def events_of(worker: str, journal: str) -> list[Event]:
    """Parses a journal, and ignores a last line that a kill has cut short."""
    lines = map(str.split, journal.split("\n")[:-1])
    return [Event(int(at_ns), what, job, int(count), worker) for at_ns, what, job, count in lines]


def violations(jobs: Iterable[str], dead_letters: Collection[str], events: Iterable[Event]) -> Iterator[str]:
    """Yields a message for each job that was lost or repeated. `jobs` are those whose writes were acknowledged."""
    by_job: dict[str, list[Event]] = defaultdict(list)
    for event in sorted(events):
        by_job[event.job].append(event)
    for job in jobs:
        if job not in dead_letters and not any(each.what == "done" for each in by_job[job]):
            yield f"{job} is neither done nor a dead letter: {by_job[job]}"
    for job, of_job in by_job.items():
        if _is_delivered_after_accept(of_job):
            yield f"{job} was delivered after an acknowledged accept: {of_job}"


def _is_delivered_after_accept(events: list[Event]) -> bool:
    """A worker can see a job late that it acquired before the accept: it or its broker was paused, or the job waited in
    its buffer. Such a delivery has no higher count. If it has the same count, it came from an earlier leader, and so
    cannot be accepted as well.
    """
    accepts = [each for each in events if each.what == "accepted"]
    if not accepts:
        return False
    first, counts = accepts[0], [each.delivery_count for each in accepts]
    return len(set(counts)) < len(counts) or any(
        each.delivery_count > first.delivery_count or each.at_ns > first.at_ns + _IN_TRANSIT_NS_MAX
        for each in events
        if each.what == "delivered" and each.at_ns > first.at_ns
    )
