"""Says in sentences what the nodes have reported. Pure."""

from collections import defaultdict
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

from ...base.turns import in_turns
from ...base.wording import count_of
from ...client.structs import Problem, ProblemList
from ...proto.severity import EVENT_IS_RECENT_MS, Severity

SHOWN_MAX: Final = 20
EVENTS_SHOWN: Final = 5
STATUS_PAGE: Final = "docs/operations/troubleshooting.md#what-the-status-says"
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


class Finding(NamedTuple):
    """One line of the status: what is wrong, how urgent it is, and where the documentation says what to do."""

    message: str
    severity: Severity = Severity.WARNING
    page: str = STATUS_PAGE

    @property
    def line(self) -> str:
        """The message, after its severity if it needs a person."""
        return self.message if self.severity is Severity.INFO else f"[{self.severity}] {self.message}"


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


def fault_findings(reported: ProblemList) -> list[Finding]:
    """Returns why the cluster is not healthy, or cannot be known to be."""
    findings = _findings(reported.faults, reported.faults_left_out, "more problem", Severity.WARNING)
    findings += [
        Finding(
            f"the active controller has not heard from broker-{broker_id} yet, so it is not known if its replicas are "
            "intact"
        )
        for broker_id in reported.unheard_brokers
    ]
    return findings


def fault_lines(reported: ProblemList) -> list[str]:
    """Returns the faults as lines for a page."""
    return [finding.line for finding in fault_findings(reported)]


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


def note_findings(reported: ProblemList, now_ms: int, *, events_shown: int = EVENTS_SHOWN) -> list[Finding]:
    """Returns the remarks that are not faults: lasting conditions first, and then events such as repairs.

    The kinds and groups share `events_shown` places for their latest events. The last event of a kind and group is
    also shown while it needs a person.
    """
    latest = in_turns(reversed(reported.events), "kind", "group_id")
    urgent: dict[tuple[str, str | None], Problem] = {}
    for event in latest:
        if len(urgent) < SHOWN_MAX and _severity_at(event, now_ms) is not Severity.INFO:
            urgent.setdefault((event.kind, event.group_id), event)
    chosen = {id(event) for event in (*latest[:events_shown], *urgent.values())}
    shown = [event for event in reported.events if id(event) in chosen]
    return [
        *_findings(reported.notices, reported.notices_left_out, "more note", Severity.INFO),
        *(Finding(f"{_time(event)}, {line_of(event)}", _severity_at(event, now_ms), event.page) for event in shown),
    ]


def note_lines(reported: ProblemList, now_ms: int) -> list[str]:
    """Returns the notices and the latest events as lines for a page."""
    return [finding.line for finding in note_findings(reported, now_ms)]


def _severity_at(event: Problem, now_ms: int) -> Severity:
    return event.severity if now_ms - event.time_ms < EVENT_IS_RECENT_MS else Severity.INFO


def _findings(problems: Sequence[Problem], left_out: int, what: str, of_the_rest: Severity) -> list[Finding]:
    """Returns one finding for each message, because one cause often hits many partitions or all controllers see it.

    The most urgent ones come first. If there are too many, the kinds and the groups share the lines.
    """
    subjects: dict[Finding, dict[str, None]] = defaultdict(dict)
    examples: dict[Finding, Problem] = {}
    for problem in sorted(problems, key=lambda problem: problem.severity.rank):
        finding = Finding(problem.message, problem.severity, problem.page)
        subjects[finding][subject_of(problem)] = None
        examples.setdefault(finding, problem)
    shown = in_turns(examples.values(), "kind", "group_id", "topic")[:SHOWN_MAX]
    findings = []
    for finding, named in subjects.items():
        if examples[finding] in shown:
            findings.append(finding._replace(message=f"{_some_of(list(named))}: {finding.message}"))
        else:
            left_out += len(named)
    return [*findings, Finding(f"and {count_of(left_out, what)}", of_the_rest)] if left_out else findings


def _some_of(subjects: Sequence[str]) -> str:
    more = len(subjects) - _SUBJECTS_SHOWN
    return ", ".join(subjects[:_SUBJECTS_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _time(event: Problem) -> str:
    try:
        return f"{datetime.fromtimestamp(event.time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
    except OverflowError, OSError, ValueError:  # the node's clock can be anything
        return "at an unknown time"
