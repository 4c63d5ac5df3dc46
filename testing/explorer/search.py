"""The explorer's search. It runs the test twice without faults, then tries the plan's trials until one fails, and then
looks for the smallest cause of that failure.

It starts nothing and reads no clock: a `Runner` runs the test and says how long that took.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

from ...faults.fault_rule import FaultRule
from .options import Options
from .plan import make_plan
from .trial import Run, Trial
from .verdict import Norm, judged

_BASELINES: Final = 2
_REPEATS_MAX: Final = 4
_REPEAT_SECONDS_MAX: Final = 8.0
_SHRINK_SECONDS_MAX: Final = 30.0
_PATIENCE_SECONDS_MIN: Final = 3.0


class Runner(Protocol):
    """Runs the test once, from a clean state."""

    def __call__(self, trial: Trial, patience_s: float | None) -> Run:
        """With `patience_s`, no wait of the test takes longer than that."""


@dataclass(slots=True)
class Finding:
    """A failure, and the smallest set of faults that was seen to cause it."""

    cause: Trial
    """Empty if the test failed without any fault."""
    run: Run
    failures: int = 1
    attempts: int = 1


@dataclass(slots=True)
class Exploration:
    """What was tried, and what was found."""

    runs: list[tuple[Trial, Run]] = field(default_factory=list)
    """All runs in their order, without their requests and details."""
    baseline: Run = field(default_factory=Run)
    """The last run without faults."""
    finding: Finding | None = None
    left_out: tuple[Trial, ...] = ()
    """The trials that did not fit into the budget."""
    notes: tuple[str, ...] = ()

    @property
    def seconds(self) -> float:
        """The time that all runs took."""
        return sum(run.seconds for _, run in self.runs)


def explore(runner: Runner, options: Options, on_run: Callable[[Trial, Run], None] | None = None) -> Exploration:
    """Searches until a run fails, the budget is spent, or all trials have passed."""
    return _Search(runner, options, on_run).explore()


class _Search:
    def __init__(self, runner: Runner, options: Options, on_run: Callable[[Trial, Run], None] | None) -> None:
        self._on_run = on_run
        self._norm: Norm | None = None
        self._runner = runner
        self._options = options
        self._result = Exploration()

    def explore(self) -> Exploration:
        result = self._result
        baselines: list[Run] = []
        while len(baselines) < _BASELINES:
            run = result.baseline = self._run(())
            baselines.append(run)
            if run.failure and not run.is_skipped:
                result.finding = Finding((), run, attempts=len(baselines))
            if run.failure or not (self._options.seconds and self._options.runs):
                return result
        self._norm = Norm.of(baselines)
        plan = make_plan(baselines, self._options)
        result.notes = plan.notes
        for done, trial in enumerate(plan.trials):
            if done >= self._options.runs or result.seconds >= self._options.seconds:
                result.left_out = plan.trials[done:]
                break
            if (run := self._run(trial)).has_failed:
                result.finding = self._repeat(self._shrink(Finding(run.fired, run)))
                break
        return result

    def _run(self, trial: Trial, patience_s: float | None = None) -> Run:
        run = self._runner(trial, patience_s)
        run = run if self._norm is None else judged(run, self._norm)
        if self._on_run is not None:
            self._on_run(trial, run)
        self._result.runs.append((trial, replace(run, requests=(), details=None)))
        return run

    def _shrink(self, finding: Finding) -> Finding:
        deadline = self._result.seconds + _SHRINK_SECONDS_MAX
        while self._result.seconds < deadline:
            tried = {trial for trial, _ in self._result.runs}
            trial = next((each for each in _smaller(finding.cause) if each not in tried), None)
            if trial is None:
                break
            run = self._run(trial, self._patience(finding))
            # Another kind of failure may be another bug, or only the result of less patience.
            if run.has_failed and _is_timeout(run) == _is_timeout(finding.run):
                finding = Finding(run.fired, run)
        return finding

    def _repeat(self, finding: Finding) -> Finding:
        """Counts how often the cause makes the test fail."""
        deadline = self._result.seconds + _REPEAT_SECONDS_MAX
        while finding.attempts <= _REPEATS_MAX and self._result.seconds < deadline:
            finding.failures += self._run(finding.cause, self._patience(finding)).has_failed
            finding.attempts += 1
        return finding

    def _patience(self, finding: Finding) -> float | None:
        """Returns a shorter timeout for later runs. Once the test's full timeout has expired, it is enough to wait much
        longer than a good run takes.
        """
        if not _is_timeout(finding.run):
            return None
        longest = max(run.seconds for _, run in self._result.runs if not run.failure)
        return math.ceil(_PATIENCE_SECONDS_MIN + 1.5 * longest)  # whole seconds, for the message


def _is_timeout(run: Run) -> bool:
    return run.failure is not None and run.failure.kind == "timeout"


def _smaller(trial: Trial) -> Iterator[Trial]:
    """Yields simpler trials: first with one fault removed, then with a fault moved to the first request of its kind."""
    if len(trial) > 1:
        yield from (trial[:index] + trial[index + 1 :] for index in range(len(trial)))
    for index, cause in enumerate(trial):
        if isinstance(cause, FaultRule) and cause.selector.nth > 1:
            yield (*trial[:index], FaultRule(replace(cause.selector, nth=1), cause.action), *trial[index + 1 :])
