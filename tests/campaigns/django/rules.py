"""The promises of Django's tasks, as rules for the journal and the database at the end of a run."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum
from itertools import pairwise
from typing import Final, NamedTuple

from campaigns.django.journal import TICK_SECONDS, Event, Step

SUCCESSFUL: Final = "SUCCESSFUL"
LOST: Final = "FAILED with WorkerLost"
_TICK_PREFIX: Final = "tick-"


class Kill(NamedTuple):
    """A SIGKILL for a worker or one of its children. The time is read just before the signal is sent."""

    pid: int
    at_ns: int


class History(NamedTuple):
    """Everything that the rules judge."""

    committed: Collection[str]  # the ids of the tasks whose orders are in the database
    states: Mapping[str, str]  # the state of each stored result, by its id
    events: Sequence[Event]
    kills: Sequence[Kill]


class Cause(StrEnum):
    """Why a task ran again."""

    FAILURE = "after a failure on purpose"
    CHILD_KILLED = "after the child was killed"
    WORKER_KILLED = "after the worker was killed"
    NONE = "without a reason"


@dataclass(slots=True)
class _Run:
    start: Event
    later_steps: dict[Step, int] = field(default_factory=dict)  # with their times


def violations(history: History) -> list[str]:
    """Returns a sentence for each broken promise."""
    return [
        *_unfinished_tasks(history),
        *_uncommitted_tasks(history),
        *_wrong_ticks(history),
        *(f"task {task_id} ran again {cause}" for task_id, cause in _repeats(history) if cause is Cause.NONE),
    ]


def counts(history: History) -> dict[str, int]:
    """Returns the numbers for the report, which show what the faults have hit."""
    committed = set(history.committed)
    rolled_back = _tasks_with(history, Step.ROLLED_BACK)
    causes = Counter(cause for _, cause in _repeats(history))
    return {
        "committed tasks": len(committed),
        "rolled-back tasks": len(rolled_back),
        "requests killed before the commit": len(_tasks_with(history, Step.ENQUEUED) - committed - rolled_back),
        "requests killed after the commit": len(committed - _tasks_with(history, Step.RESPONDED)),
        "ticks": len(_tick_ids(history)),
        "killed ticks that a newer one replaced": sum(_is_superseded(history, task_id) for task_id in history.states),
        "runs": sum(event.step is Step.BEGAN for event in history.events),
        **{f"repeats {cause}": causes[cause] for cause in Cause},
    }


def tick_time(task_id: str) -> datetime | None:
    """Returns the tick for which a task was made, or None if it is not a recurring task."""
    if not task_id.startswith(_TICK_PREFIX):
        return None
    return datetime.fromisoformat(task_id.split("-")[1])


def _unfinished_tasks(history: History) -> Iterator[str]:
    began = _tasks_with(history, Step.BEGAN)
    for task_id in sorted({*history.committed, *_tick_ids(history)}):
        if _is_superseded(history, task_id):
            continue
        if task_id not in began:
            yield f"task {task_id} was committed, but has not run"
        if (state := history.states.get(task_id, "missing")) != SUCCESSFUL:
            yield f"the result of task {task_id} is {state}"


def _is_superseded(history: History, task_id: str) -> bool:
    """Returns True for a tick whose process was killed, and which needs no retry because a newer tick exists."""
    if history.states.get(task_id) != LOST or tick_time(task_id) is None or task_id == max(_tick_ids(history)):
        return False
    killed = {kill.pid for kill in history.kills}
    events = [event for event in history.events if event.task_id == task_id and event.step is Step.BEGAN]
    return bool(killed) and all(killed & {event.pid, event.worker_pid} for event in events)


def _uncommitted_tasks(history: History) -> Iterator[str]:
    expected = {*history.committed, *_tick_ids(history)}
    for task_id in sorted(_tasks_with(history, Step.BEGAN) - expected):
        yield f"task {task_id} has run, but was not committed"
    for task_id in sorted(history.states.keys() - expected):
        yield f"task {task_id} has a result, but was not committed"
    for task_id in sorted(_tasks_with(history, Step.MISSED_ROW) & expected):
        yield f"task {task_id} ran before its commit"


def _wrong_ticks(history: History) -> Iterator[str]:
    task_counts = Counter(filter(None, map(tick_time, _tick_ids(history))))
    if not task_counts:
        yield "the schedule has made no task"
        return
    tick, last = min(task_counts), max(task_counts)
    while tick <= last:
        if (count := task_counts.pop(tick, 0)) != 1:
            yield f"the tick at {tick:%H:%M:%S} has {count} tasks"
        tick += timedelta(seconds=TICK_SECONDS)
    for tick in sorted(task_counts):
        yield f"the schedule has made a task for {tick:%H:%M:%S}, which is not a tick"


def _repeats(history: History) -> Iterator[tuple[str, Cause]]:
    """Yields the task and the cause of every run that was not the first of its task."""
    runs: dict[str, list[_Run]] = defaultdict(list)
    latest: dict[tuple[str, int], _Run] = {}
    for event in sorted(history.events, key=lambda event: event.at_ns):
        key = (event.task_id, event.pid)
        if event.step is Step.BEGAN:
            latest[key] = _Run(event)
            runs[event.task_id].append(latest[key])
        elif key in latest:
            latest[key].later_steps[event.step] = event.at_ns
    for task_id, runs_of_task in runs.items():
        for run, following in pairwise(runs_of_task):
            yield task_id, _cause(run, following.start.at_ns, history.kills)


def _cause(run: _Run, repeated_ns: int, kills: Sequence[Kill]) -> Cause:
    """A failure or a kill explains only a repeat that begins after it."""
    if run.later_steps.get(Step.FAILED, repeated_ns) < repeated_ns:
        return Cause.FAILURE
    if Step.STORED in run.later_steps:  # so no kill has interrupted this run
        return Cause.NONE
    killed = {kill.pid for kill in kills if kill.at_ns < repeated_ns}
    if run.start.pid in killed:
        return Cause.CHILD_KILLED
    if run.start.worker_pid in killed:
        return Cause.WORKER_KILLED
    return Cause.NONE


def _tasks_with(history: History, step: Step) -> set[str]:
    return {event.task_id for event in history.events if event.step is step}


def _tick_ids(history: History) -> set[str]:
    task_ids = history.states.keys() | _tasks_with(history, Step.BEGAN)
    return {task_id for task_id in task_ids if tick_time(task_id) is not None}
