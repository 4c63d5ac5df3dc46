"""The list of a node's problems. Code that finds damage, or has to wait, reports that here and nowhere else. Pure.

A check returns what is wrong now, and `update` makes that its part of the list. Code that meets an event, or the start
of a problem, calls `report`.

The status, the console, the metrics and the alerts all read this list (rule 44). It is kept in memory only: a problem
that outlasts a restart must be reported again.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from ..base.clock import Clock
from ..proto.identifiers import NONE_ID
from ..proto.problems import EVENT_KINDS, by_importance, declared_traits
from ..proto.problems_pb2 import Problem, ProblemKind, ProblemReport
from ..proto.severity import EVENT_IS_RECENT_MS

PROBLEMS_MAX: Final = 100
"""How many problems of one node are passed on. The others are only counted."""
EVENTS_MAX: Final = 20
MESSAGE_LENGTH_MAX: Final = 600
LARGEST_TOPICS: Final = " Largest topics: "
"""In the message about a disk, only names with commas between them follow these words, so that they can be hidden."""
GROUP_ID_LENGTH_MAX: Final = 256
"""Longer ids are truncated, so one of this length may be incomplete."""


class Finding(NamedTuple):
    """One thing that is wrong. Without a topic or a broker, it is about the node that has found it."""

    kind: ProblemKind.ValueType
    message: str
    """Complete sentences that say what is wrong and what to do. The partition and the broker are shown in front of
    them. Keep the text the same while nothing changes, because each new text is sent to the controllers."""
    topic: str = ""
    partition: int = NONE_ID
    group_id: str = ""
    """The group that the message names. Users who may not describe it do not get the message."""
    broker_id: int = NONE_ID
    """The broker that a controller speaks of."""
    first_offset: int = NONE_ID
    end_offset: int = NONE_ID
    """The first offset after those concerned."""
    detail: str = ""
    """Tells apart the findings of a check that differ only in their message. It is not shown."""

    @property
    def key(self) -> _Key:
        """What stays the same while the problem lasts."""
        return _Key(self.kind, self.topic, self.partition, self.broker_id, self.group_id, self.detail)


class _Key(NamedTuple):
    kind: ProblemKind.ValueType
    topic: str
    partition: int
    broker_id: int
    group_id: str = ""
    detail: str = ""


class Problems:
    """The problems of one broker or one controller. Lives on one event loop.

    A problem keeps its time when its text changes. Nothing is logged here: that is the caller's business.
    """

    def __init__(self, clock: Clock, *, broker_id: int = NONE_ID, controller_id: int = NONE_ID) -> None:
        self._clock = clock
        self._broker_id = broker_id
        self._controller_id = controller_id
        self._problems: dict[_Key, Problem] = {}
        self._found: dict[Hashable, dict[_Key, Finding]] = {}  # by check
        self._events: list[Problem] = []  # oldest first
        self._summary: ProblemReport | None = None
        self.event_counts: Final[Counter[ProblemKind.ValueType]] = Counter()
        """How many events of each kind were reported since the start."""
        self.event_bytes: Final[Counter[ProblemKind.ValueType]] = Counter()

    def update(self, check: Hashable, findings: Iterable[Finding]) -> None:
        """Takes all that a check finds now. The problems that it found before, and no longer finds, end.

        :param check: a name or an object that is the same in each call of one check.
        """
        by_key = {finding.key: finding for finding in findings}
        earlier = self._found.get(check, {})
        for key in earlier.keys() - by_key.keys():
            self._end(key)
        for key, finding in by_key.items():
            if finding != earlier.get(key) or key not in self._problems:  # most of a long list stays the same
                self._keep(key, finding)
        self._found[check] = by_key

    def run(self, check: Callable[[], Iterable[Finding]]) -> None:
        """Runs a check now, because its answer may have changed."""
        self.update(check, check())

    def report(
        self,
        kind: ProblemKind.ValueType,
        message: str,
        topic: str = "",
        partition: int = NONE_ID,
        *,
        group_id: str = "",
        broker_id: int = NONE_ID,
        first_offset: int = NONE_ID,
        end_offset: int = NONE_ID,
        size_bytes: int = 0,
    ) -> None:
        """Reports an event, such as a repair that copied `size_bytes`. `Finding` explains the other arguments.

        If the kind is no event, the problem lasts until `clear`, and replaces the one of its kind in the same place.
        """
        finding = Finding(kind, message, topic, partition, group_id, broker_id, first_offset, end_offset)
        if kind not in EVENT_KINDS:
            self._keep(_Key(kind, topic, partition, broker_id), finding)
            return
        self._events = latest_events([*self._events, self._problem(finding)], EVENTS_MAX)
        self.event_counts[kind] += 1
        self.event_bytes[kind] += size_bytes
        self._summary = None

    def clear(
        self, kind: ProblemKind.ValueType, topic: str = "", partition: int = NONE_ID, *, broker_id: int = NONE_ID
    ) -> None:
        """Ends a problem. Does nothing if there is none."""
        self._end(_Key(kind, topic, partition, broker_id))

    def has(self, kind: ProblemKind.ValueType, topic: str = "", partition: int = NONE_ID) -> bool:
        """Returns True if this node has such a problem of its own."""
        return _Key(kind, topic, partition, NONE_ID) in self._problems

    def current(self) -> list[Problem]:
        """Returns all problems that last, in the order in which they were first reported."""
        return list(self._problems.values())

    def recent_events(self) -> list[Problem]:
        """Returns the events that still count like notices, oldest first."""
        since_ms = self._clock.wall_ms() - EVENT_IS_RECENT_MS
        return [event for event in self._events if event.time_ms > since_ms]

    def summary(self) -> ProblemReport:
        """Returns the report for other nodes, bounded in size. It is the same object until something changes."""
        if self._summary is None:
            self._summary = bounded_report(self.current(), PROBLEMS_MAX)
            self._summary.events.extend(self._events)
        return self._summary

    def _keep(self, key: _Key, finding: Finding) -> None:
        problem = self._problem(finding)
        earlier = self._problems.get(key)
        if earlier is not None:
            problem.time_ms = earlier.time_ms
        if problem != earlier:
            self._problems[key] = problem
            self._summary = None

    def _end(self, key: _Key) -> None:
        if self._problems.pop(key, None) is not None:
            self._summary = None

    def _problem(self, finding: Finding) -> Problem:
        return Problem(
            kind=finding.kind,
            traits=declared_traits(finding.kind),
            topic=finding.topic,
            partition=finding.partition,
            group_id=finding.group_id[:GROUP_ID_LENGTH_MAX],
            broker_id=self._broker_id if finding.broker_id == NONE_ID else finding.broker_id,
            controller_id=self._controller_id,
            message=finding.message[:MESSAGE_LENGTH_MAX],
            first_offset=finding.first_offset,
            end_offset=finding.end_offset,
            time_ms=self._clock.wall_ms(),
        )


def bounded_report(problems: Iterable[Problem], count_max: int) -> ProblemReport:
    """Returns a report with the most important problems, which counts the others."""
    ordered = by_importance(problems)
    left_out = Counter(problem.traits.is_fault for problem in ordered[count_max:])
    return ProblemReport(problems=ordered[:count_max], faults_left_out=left_out[True], notices_left_out=left_out[False])


def latest_events(events: Iterable[Problem], count_max: int) -> list[Problem]:
    """Returns the latest events of each kind and group, so that no flood hides another one. The oldest is first."""
    oldest_first = list(events)
    kept = {id(event) for event in by_importance(reversed(oldest_first))[:count_max]}
    return [event for event in oldest_first if id(event) in kept]


def check_tasks(failed_names: Sequence[str]) -> Iterator[Finding]:
    """Names the background tasks of this node that have failed lately."""
    if failed_names:
        yield Finding(
            ProblemKind.TASK_FAILED,
            "Background work has failed with an unexpected error. Look for `task_failed` in the node's log, and report "
            f"it as a bug. If this lasts, restart the node. Tasks: {', '.join(failed_names)}.",
        )
