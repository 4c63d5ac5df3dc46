"""The stopwatch of the progress bounds counts only the time in which a wait lasts and can end."""

from simulator.oracles.breach import Findings
from simulator.oracles.progress.waits import NEVER, Wait, Waits


def rules_broken(*checks: tuple[float, float | None]) -> list[object]:
    """Each check is a time, and since when the wait has been ready; None if there is no wait."""
    findings = Findings()
    waits = Waits(findings.report)
    for now_s, ready_s in checks:
        waits.check([] if ready_s is None else [Wait(33, "it waits", 2.0, ready_s)], now_s)
    return [breach.rule for breach in findings.breaches]


def test_a_wait_may_last_as_long_as_its_bound() -> None:
    assert not rules_broken((10, 0), (12, 0))
    assert rules_broken((10, 0), (12.1, 0)) == [33]


def test_time_with_a_fault_does_not_count() -> None:
    assert not rules_broken((10, 0), (20, NEVER), (22, 21))
    assert rules_broken((10, 0), (20, NEVER), (24, 21)) == [33]


def test_a_wait_that_has_ended_begins_again_from_zero() -> None:
    assert not rules_broken((10, 0), (11, None), (12, 0), (14, 0))
