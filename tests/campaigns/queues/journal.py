"""Reads and checks the journals of queue workers. Pure.

A journal has lines `NANOSECONDS EVENT JOB@PARTITION-OFFSET DELIVERY_COUNT`, by the machine's monotonic clock. A job is
named `KIND-NUMBER`. The events are `delivered`, `done` (before the accept is sent), `accepted` (once it is
acknowledged), `postponing` (before a release with a delay is sent) and `returned` (the copy that such a release has
made is delivered).
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import pairwise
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
LATER: Final = "later"
"""A job that is sent with a delay. Its number is the time at which it is due."""
POSTPONED: Final = "postponed"
"""A job that the SDK's workers release with a delay at its first delivery."""
POSTPONED_S: Final = 3
_IN_TRANSIT_NS_MAX: Final = 30 * 10**9
_LATE_NS_MAX: Final = 60 * 10**9
_ROUNDING_NS: Final = 2 * 10**6


class Event(NamedTuple):
    at_ns: int
    what: str
    job: str
    delivery_count: int
    worker: str
    place: str  # a job that has passed the ladder has several records


def events_of(worker: str, journal: str) -> list[Event]:
    """Parses a journal, and ignores a last line that a kill has truncated."""
    lines = (line.replace("@", " ").split() for line in journal.split("\n")[:-1])
    return [Event(int(at_ns), what, job, int(count), worker, place) for at_ns, what, job, place, count in lines]


def violations(
    jobs: Iterable[str], dead_letters: Collection[str], events: Iterable[Event], steps: Mapping[int, int]
) -> Iterator[str]:
    """Yields a message for each job that was lost, repeated, early or stalled.

    `jobs` are those whose writes were acknowledged. A crash can double a job in the ladder, but not a record.
    `steps` says when the machine's wall clock was set forward, and by how many nanoseconds. A job is due by that clock,
    so it comes that much sooner by the monotonic one.
    """
    by_job: dict[str, list[Event]] = defaultdict(list)
    for event in sorted(events):
        by_job[event.job].append(event)
    for job in jobs:
        if job not in dead_letters and not any(each.what == "done" for each in by_job[job]):
            yield f"{job} is neither done nor a dead letter: {by_job[job]}"
    for job, of_job in by_job.items():
        places = {each.place for each in of_job}
        is_repeated = any(_is_delivered_after_accept([it for it in of_job if it.place == place]) for place in places)
        if is_repeated:
            yield f"{job} was delivered after an acknowledged accept: {of_job}"
        due = [int(job.partition("-")[2])] if job.startswith(LATER) else []
        times = [*due, *(each.at_ns for each in of_job if each.what == "delivered")]
        near = (step for at, step in steps.items() if any(abs(at - it.at_ns) < _IN_TRANSIT_NS_MAX for it in of_job))
        lead_ns = _ROUNDING_NS + sum(near)
        if any(later < earlier - lead_ns for earlier, later in pairwise(times)) or _returns_early(of_job, lead_ns):
            yield f"{job} was delivered early: {of_job}"
        elif not is_repeated and any(later > earlier + _LATE_NS_MAX for earlier, later in pairwise(times)):
            yield f"{job} has stalled: {of_job}"


def _returns_early(events: list[Event], lead_ns: int) -> bool:
    due = [each.at_ns + POSTPONED_S * 10**9 - lead_ns for each in events if each.what == "postponing"]
    return any(not due or each.at_ns < due[0] for each in events if each.what == "returned")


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
