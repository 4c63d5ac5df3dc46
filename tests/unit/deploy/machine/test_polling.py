"""Polling waits longer between checks that are expensive."""

import time

import pytest
from klamm.deploy.machine import polling


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Time passes only in `time.sleep`, which records how long each pause was."""
    slept: list[float] = []
    monkeypatch.setattr(polling, "monotonic", lambda: sum(slept))
    monkeypatch.setattr(time, "sleep", slept.append)
    return slept


def test_a_cheap_question_is_asked_again_soon(pauses: list[float]) -> None:
    responses = iter([0, 0, 7])
    assert polling.poll(lambda: next(responses), deadline=60) == 7
    assert pauses == [polling.PAUSE_SECONDS_MIN] * 2


@pytest.mark.parametrize(("cost", "pause"), [(0.01, 0.04), (1.0, polling.PAUSE_SECONDS_MAX)])
def test_the_pause_grows_with_what_the_question_costs(pauses: list[float], cost: float, pause: float) -> None:
    def ask() -> bool:
        pauses.append(cost)
        return len(pauses) > 2

    assert polling.poll(ask, deadline=60)
    assert pauses == [cost, pytest.approx(pause), cost]


def test_after_the_deadline_the_last_answer_is_what_it_was(pauses: list[float]) -> None:
    assert polling.poll(lambda: "", deadline=0.05) == ""
    assert sum(pauses) == pytest.approx(0.05)
