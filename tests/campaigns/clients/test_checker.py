"""What the history's rules find becomes a problem of the run."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from campaigns.clients.checker import HistoryChecker
from campaigns.history.by_hand import HandMade, sent
from campaigns.history.checker import check
from campaigns.history.history import LogEntry
from campaigns.soak.checker import NEVER_RESTARTED, SoakChecker
from campaigns.workload import Report


def problems(history: HandMade, checker: type[HistoryChecker] = HistoryChecker) -> list[str]:
    watched = {name: SimpleNamespace(lives=[], tables={}) for name in NEVER_RESTARTED}
    workload = SimpleNamespace(cluster=None, report=Report(), sampler=SimpleNamespace(watched=watched))
    checker(cast(Any, workload)).judge(check(history.entries))
    return cast(Report, workload.report).problems


def three_records(*read: int) -> HandMade:
    history = sent(0, 1, 2)
    history.read_all(*read)
    for broker in (1, 2):
        history.replica(broker, LogEntry(0, 2, 1, "same"))
    return history


@pytest.mark.parametrize("checker", [HistoryChecker, SoakChecker])
def test_a_lost_write_is_a_problem_that_names_its_partition_and_line(checker: type[HistoryChecker]) -> None:
    assert problems(three_records(0, 1, 2), checker) == []
    (problem,) = problems(three_records(0, 2), checker)
    assert "lost-write" in problem and "orders-0" in problem and "lines 3" in problem


def test_a_history_that_cannot_be_checked_is_a_problem() -> None:
    assert problems(sent(0))


def test_only_the_soak_needs_every_write_to_be_acknowledged() -> None:
    history = three_records(0, 1, 2)
    history.send(1, (103, None), outcome="unknown")
    assert not problems(history) and problems(history, SoakChecker)
