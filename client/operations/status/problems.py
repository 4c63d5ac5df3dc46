"""Says in sentences what the nodes have reported. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from ...structs import Problem, ProblemList
from ..wording import count_of

SHOWN_MAX: Final = 20
EVENTS_SHOWN: Final = 5
_SUBJECTS_SHOWN: Final = 5
_STATES: Final = {
    "damaged": "damaged",
    "unrepairable": "damaged",
    "log_failed": "failed",
    "log_outdated": "outdated",
    "records_missing": "with missing records",
    "records_lost": "with lost records",
    "bucket_damaged": "damaged in the bucket",
    "conflict": "in conflict",
    "election_waits": "waiting for an election",
}


def subject_of(problem: Problem) -> str:
    """Returns what a problem is about, such as "orders-0 on broker-2"."""
    node = None if problem.broker_id is None else f"broker-{problem.broker_id}"
    if problem.topic is None:
        return node or f"controller-{problem.controller_id}"
    name = problem.topic if problem.partition is None else f"{problem.topic}-{problem.partition}"
    return name if node is None else f"{name} on {node}"


def line_of(problem: Problem) -> str:
    """Returns the subject of a problem, and its message."""
    return f"{subject_of(problem)}: {problem.message}"


def of_topic(topic: str, reported: ProblemList) -> ProblemList:
    """Returns what was reported about one topic."""
    lists = (reported.faults, reported.notices, reported.events)
    faults, notices, events = (tuple(problem for problem in listed if problem.topic == topic) for listed in lists)
    return ProblemList(faults, notices, events)


def fault_lines(reported: ProblemList) -> list[str]:
    """Returns why the cluster is not healthy, or cannot be known to be."""
    lines = _lines(reported.faults, reported.faults_left_out, "more problem")
    lines += [
        f"the active controller has not heard from broker-{broker_id} yet, so it is not known if its replicas are "
        "intact"
        for broker_id in reported.unheard_brokers
    ]
    return lines


def state_of(fault: Problem) -> str:
    """Returns what a fault makes of a replica or partition in a few words, such as "in conflict"."""
    return _STATES.get(fault.kind, "with a problem")


def fault_counts(topic: str, reported: ProblemList) -> list[str]:
    """Returns how many partitions of a topic have each kind of fault, such as "2 damaged"."""
    partitions: dict[str, set[int | None]] = defaultdict(set)
    for fault in reported.faults:
        if fault.topic == topic:
            partitions[state_of(fault)].add(fault.partition)
    if not partitions and reported.faults_left_out:
        return ["not known"]
    return [f"{len(numbers)} {state}" for state, numbers in partitions.items()]


def note_lines(reported: ProblemList) -> list[str]:
    """Returns the remarks that are not faults: lasting conditions first, and then the latest repairs."""
    return [
        *_lines(reported.notices, reported.notices_left_out, "more note"),
        *(f"{_time(event)}, {line_of(event)}" for event in reported.events[-EVENTS_SHOWN:]),
    ]


def _lines(problems: Sequence[Problem], left_out: int, what: str) -> list[str]:
    """Returns one line for each message, because one cause often hits many partitions or all controllers see it."""
    subjects: dict[str, dict[str, None]] = defaultdict(dict)
    for problem in problems:
        subjects[problem.message][subject_of(problem)] = None
    groups = list(subjects.items())
    lines = [f"{_some_of(list(named))}: {message}" for message, named in groups[:SHOWN_MAX]]
    left_out += sum(len(named) for _, named in groups[SHOWN_MAX:])
    return [*lines, f"and {count_of(left_out, what)}"] if left_out else lines


def _some_of(subjects: Sequence[str]) -> str:
    more = len(subjects) - _SUBJECTS_SHOWN
    return ", ".join(subjects[:_SUBJECTS_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _time(event: Problem) -> str:
    try:
        return f"{datetime.fromtimestamp(event.time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
    except (OverflowError, OSError, ValueError):  # the node's clock can be anything
        return "at an unknown time"
