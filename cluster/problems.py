"""The list of a node's problems. Code that finds damage, or has to wait, reports that here and nowhere else. Pure.

The status, the console, the metrics and the alerts all read this list (rule 44). It is kept in memory only: a problem
that outlasts a restart must be reported again.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from ..proto.identifiers import NONE_ID
from ..proto.problems import is_fault, urgency_of
from ..proto.problems_pb2 import Problem, ProblemKind, ProblemReport
from ..proto.severity import EVENT_IS_RECENT_MS
from .clock import Clock

PROBLEMS_MAX: Final = 100
"""How many problems of one node are passed on. The others are only counted."""
EVENTS_MAX: Final = 20
MESSAGE_LENGTH_MAX: Final = 600
GROUP_ID_LENGTH_MAX: Final = 256
"""Longer ids are cut, so one of this length may be incomplete."""


class Finding(NamedTuple):
    """One of the problems that `Problems.replace_all` reports. The fields are those of `Problems.report`."""

    topic: str
    partition: int
    message: str
    group_id: str = ""


class _Key(NamedTuple):
    topic: str
    partition: int
    kind: ProblemKind.ValueType
    broker_id: int
    finding: Finding | None = None


class Problems:
    """The problems of one broker or one controller. Lives on one event loop.

    `report` keeps at most one problem of each kind for a partition and a broker. A problem of the node itself has the
    topic "" and the partition -1. Nothing is logged here: that is the caller's business.
    """

    def __init__(self, clock: Clock, *, broker_id: int = NONE_ID, controller_id: int = NONE_ID) -> None:
        self._clock = clock
        self._broker_id = broker_id
        self._controller_id = controller_id
        self._problems: dict[_Key, Problem] = {}
        self._events: deque[Problem] = deque(maxlen=EVENTS_MAX)
        self._last_events: dict[ProblemKind.ValueType, Problem] = {}  # of each kind, oldest first
        self._summary: ProblemReport | None = None
        self.event_counts: Final[Counter[ProblemKind.ValueType]] = Counter()
        """How many events of each kind were noted since the start."""
        self.event_bytes: Final[Counter[ProblemKind.ValueType]] = Counter()

    def report(
        self,
        topic: str,
        partition: int,
        kind: ProblemKind.ValueType,
        message: str,
        *,
        first_offset: int = NONE_ID,
        end_offset: int = NONE_ID,
        broker_id: int | None = None,
        group_id: str = "",
    ) -> None:
        """Reports a problem that lasts until `clear` is called. A repeated report replaces the earlier one.

        :param message: complete sentences that say what is wrong and what to do. The partition and the broker are shown
            in front of them. Keep it the same while nothing changes: each new text is sent to the controllers.
        :param end_offset: the first offset after those concerned.
        :param broker_id: the broker that a controller speaks of.
        :param group_id: the group that the message names. Users who may not describe it do not get the message.
        """
        problem = self._problem(topic, partition, kind, message, first_offset, end_offset, broker_id)
        problem.group_id = group_id[:GROUP_ID_LENGTH_MAX]
        key = _Key(topic, partition, kind, problem.broker_id)
        earlier = self._problems.get(key)
        if earlier is not None:
            problem.time_ms = earlier.time_ms
        if problem != earlier:
            self._problems[key] = problem
            self._changed()

    def replace_all(self, kind: ProblemKind.ValueType, findings: Iterable[Finding]) -> None:
        """Makes these the only problems of their kind. Several of them may concern the same partition."""
        wanted = {
            _Key(finding.topic, finding.partition, kind, self._broker_id, finding): finding for finding in findings
        }
        for key in [key for key in self._problems if key.kind == kind and key not in wanted]:
            del self._problems[key]
            self._changed()
        for key, finding in wanted.items():
            if key not in self._problems:
                problem = self._problem(key.topic, key.partition, kind, finding.message, NONE_ID, NONE_ID, None)
                problem.group_id = finding.group_id[:GROUP_ID_LENGTH_MAX]
                self._problems[key] = problem
                self._changed()

    def clear(self, topic: str, partition: int, kind: ProblemKind.ValueType, *, broker_id: int | None = None) -> None:
        """Ends a problem. Does nothing if there is none."""
        key = _Key(topic, partition, kind, self._broker_id if broker_id is None else broker_id)
        if self._problems.pop(key, None) is not None:
            self._changed()

    def clear_where(self, is_over: Callable[[Problem], bool]) -> None:
        """Ends all problems for which `is_over` is true."""
        for key in [key for key, problem in self._problems.items() if is_over(problem)]:
            del self._problems[key]
            self._changed()

    def note(
        self,
        topic: str,
        partition: int,
        kind: ProblemKind.ValueType,
        message: str,
        *,
        first_offset: int = NONE_ID,
        end_offset: int = NONE_ID,
        broker_id: int | None = None,
        size_bytes: int = 0,
    ) -> None:
        """Records an event that is over, such as a repair that copied `size_bytes`. See `report`."""
        event = self._problem(topic, partition, kind, message, first_offset, end_offset, broker_id)
        self._events.append(event)
        self._last_events.pop(kind, None)
        self._last_events[kind] = event
        self.event_counts[kind] += 1
        self.event_bytes[kind] += size_bytes
        self._changed()

    def show_failed_tasks(self, names: Sequence[str]) -> None:
        """Reports the background tasks of this node that have failed lately. Without any, the problem ends."""
        if not names:
            self.clear("", NONE_ID, ProblemKind.TASK_FAILED)
            return
        message = (
            "Background work has failed with an unexpected error. Look for `task_failed` in the node's log, and report "
            f"it as a bug. If this lasts, restart the node. Tasks: {', '.join(names)}."
        )
        self.report("", NONE_ID, ProblemKind.TASK_FAILED, message)

    def has(self, topic: str, partition: int, kind: ProblemKind.ValueType) -> bool:
        """Returns True if this node has reported such a problem of its own."""
        return _Key(topic, partition, kind, self._broker_id) in self._problems

    def current(self) -> list[Problem]:
        """Returns all problems that last, in the order in which they were first reported."""
        return list(self._problems.values())

    def recent_events(self) -> list[Problem]:
        """Returns the events that still count like notices, oldest first."""
        since_ms = self._clock.wall_ms() - EVENT_IS_RECENT_MS
        return [event for event in self._kept_events() if event.time_ms > since_ms]

    def summary(self) -> ProblemReport:
        """Returns the report for other nodes, bounded in size. It is the same object until something changes."""
        if self._summary is None:
            problems = self._problems.values()
            shown = heapq.nsmallest(PROBLEMS_MAX, problems, key=_importance)
            faults = sum(is_fault(problem.kind) for problem in problems)
            faults_left_out = max(0, faults - PROBLEMS_MAX)
            self._summary = ProblemReport(
                problems=shown,
                events=self._kept_events(),
                faults_left_out=faults_left_out,
                notices_left_out=len(problems) - len(shown) - faults_left_out,
            )
        return self._summary

    def _kept_events(self) -> list[Problem]:
        """Returns the latest events, and the last one of each other kind, so that no flood hides an urgent one."""
        kinds = {event.kind for event in self._events}
        return [*(event for kind, event in self._last_events.items() if kind not in kinds), *self._events]

    def _problem(
        self,
        topic: str,
        partition: int,
        kind: ProblemKind.ValueType,
        message: str,
        first_offset: int,
        end_offset: int,
        broker_id: int | None,
    ) -> Problem:
        return Problem(
            kind=kind,
            topic=topic,
            partition=partition,
            broker_id=self._broker_id if broker_id is None else broker_id,
            controller_id=self._controller_id,
            message=message[:MESSAGE_LENGTH_MAX],
            first_offset=first_offset,
            end_offset=end_offset,
            time_ms=self._clock.wall_ms(),
        )

    def _changed(self) -> None:
        self._summary = None


def _importance(problem: Problem) -> tuple[bool, int]:
    """Sorts faults before notices, and the most urgent of each first."""
    return not is_fault(problem.kind), urgency_of(problem.kind).severity.rank
