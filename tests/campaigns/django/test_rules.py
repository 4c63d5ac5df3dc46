"""The rules of the django campaign find each violation, and accept what is allowed."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from campaigns.django.journal import Event, Step, append, read_events
from campaigns.django.rules import LOST, SUCCESSFUL, Cause, History, Kill, counts, violations

WORKER = 10
CHILD = 11
OTHER_CHILD = 12


def event(step: Step, at_ns: int, task_id: str = "a", pid: int = CHILD) -> Event:
    return Event(step, task_id, at_ns, pid, WORKER)


def tick(second: int, entry: str = "x") -> str:
    return f"tick-20300101T0000{second:02}Z-{entry}"


BEGAN = event(Step.BEGAN, 10)
REPEATED = event(Step.BEGAN, 30, pid=OTHER_CHILD)
TICKS = (tick(0), tick(2), tick(4))


def history(*events: Event, kills: Sequence[Kill] = (), ticks: Sequence[str] = TICKS) -> History:
    """Returns a history in which the task "a" is committed, the ticks have run, and all results are successful."""
    tick_runs = [event(Step.BEGAN, 0, task_id) for task_id in ticks]
    return History(["a"], dict.fromkeys(["a", *ticks], SUCCESSFUL), [*tick_runs, *events], kills)


def test_a_correct_history_passes() -> None:
    assert violations(history(BEGAN, event(Step.ROLLED_BACK, 5, "b"))) == []


def test_a_committed_task_must_run() -> None:
    assert violations(history()) == ["task a was committed, but has not run"]


@pytest.mark.parametrize("state", ["READY", "RUNNING", "FAILED", "missing"])
def test_a_committed_task_must_succeed(state: str) -> None:
    states = dict.fromkeys(TICKS, SUCCESSFUL)
    if state != "missing":
        states["a"] = state
    assert violations(history(BEGAN)._replace(states=states)) == [f"the result of task a is {state}"]


def test_a_rolled_back_task_must_not_run() -> None:
    events = history(BEGAN, event(Step.ROLLED_BACK, 5, "b"), event(Step.BEGAN, 20, "b"))
    assert violations(events) == ["task b has run, but was not committed"]


def test_a_rolled_back_task_must_have_no_result() -> None:
    assert violations(history(BEGAN)._replace(committed=[], events=history().events)) == [
        "task a has a result, but was not committed"
    ]


def test_a_task_must_see_its_row() -> None:
    assert violations(history(BEGAN, event(Step.MISSED_ROW, 11))) == ["task a ran before its commit"]


@pytest.mark.parametrize(
    ("ticks", "problem"),
    [
        ([], "the schedule has made no task"),
        ([tick(0), tick(4)], "the tick at 00:00:02 has 0 tasks"),
        ([*TICKS, tick(2, "y")], "the tick at 00:00:02 has 2 tasks"),
        ([*TICKS, tick(3)], "the schedule has made a task for 00:00:03, which is not a tick"),
    ],
)
def test_each_tick_must_have_one_task(ticks: list[str], problem: str) -> None:
    assert violations(history(BEGAN, ticks=ticks)) == [problem]


@pytest.mark.parametrize(
    ("task_id", "killed_pid", "is_allowed"),
    [(tick(2), CHILD, True), (tick(2), OTHER_CHILD, False), (tick(4), CHILD, False), ("a", CHILD, False)],
)
def test_only_a_killed_tick_with_a_newer_one_needs_no_retry(task_id: str, killed_pid: int, is_allowed: bool) -> None:
    killed = history(BEGAN, kills=[Kill(killed_pid, 20)])
    found = violations(killed._replace(states={**killed.states, task_id: LOST}))
    assert found == ([] if is_allowed else [f"the result of task {task_id} is {LOST}"])


def test_the_task_of_a_tick_must_run() -> None:
    without_run = history(BEGAN, ticks=TICKS[:2])._replace(states=history().states)
    assert violations(without_run) == [f"task {tick(4)} was committed, but has not run"]


@pytest.mark.parametrize(
    ("events", "kills", "cause"),
    [
        ([event(Step.FAILED, 20), event(Step.STORED, 21)], [], Cause.FAILURE),
        ([], [Kill(CHILD, 20)], Cause.CHILD_KILLED),
        ([], [Kill(WORKER, 20)], Cause.WORKER_KILLED),
    ],
)
def test_a_repeat_with_a_reason_is_counted(events: list[Event], kills: list[Kill], cause: Cause) -> None:
    repeated = history(BEGAN, *events, REPEATED, kills=kills)
    assert violations(repeated) == []
    assert counts(repeated)[f"repeats {cause}"] == 1


@pytest.mark.parametrize(
    ("events", "kills"),
    [
        pytest.param([], [], id="nothing happened"),
        pytest.param([], [Kill(99, 20)], id="another process was killed"),
        pytest.param([], [Kill(CHILD, 40)], id="killed after the repeat"),
        pytest.param([event(Step.FAILED, 40)], [], id="failed after the repeat"),
        pytest.param([event(Step.STORED, 15)], [Kill(WORKER, 20)], id="killed after the result was stored"),
        pytest.param([event(Step.FAILED, 15), event(Step.BEGAN, 20)], [], id="two repeats for one failure"),
    ],
)
def test_a_repeat_without_a_reason_is_found(events: list[Event], kills: list[Kill]) -> None:
    assert violations(history(BEGAN, *events, REPEATED, kills=kills)) == ["task a ran again without a reason"]


def test_the_journal_returns_what_was_appended(tmp_path: Path) -> None:
    assert read_events(tmp_path) == []
    append(tmp_path, Step.BEGAN, "a")
    [noted] = read_events(tmp_path)
    assert noted.step is Step.BEGAN
    assert noted.task_id == "a"
