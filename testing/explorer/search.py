"""The explorer's search. It runs the test twice without faults, then tries the plan's trials until one fails, and then
looks for the smallest cause of that failure.

It starts nothing and reads no clock: a `Runner` runs the test and says how long that took.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

from ...deploy.machine.polling import pause
from ...faults.fault_rule import FaultRule
from .board import Board, Work
from .options import Options
from .plan import make_plan
from .progress import Progress
from .trial import Cause, Run, Trial, outage_seconds_of
from .verdict import Norm, judged

_BASELINES: Final = 2
_REPEATS_MAX: Final = 4
_REPEAT_SECONDS_MAX: Final = 8.0
_SHRINK_SECONDS_MAX: Final = 30.0
_PATIENCE_SECONDS_MIN: Final = 3.0


class Runner(Protocol):
    """Runs the test once, from a clean state."""

    def __call__(self, trial: Trial, patience_s: float | None) -> Run:
        """Runs the test once with the trial's faults. With `patience_s`, no wait of the test takes longer than that.

        If the trial has an outage, each wait gets that much more time.
        """


@dataclass(slots=True)
class Finding:
    """A failure, and the smallest set of faults that was seen to cause it."""

    cause: Trial
    """Empty if the test failed without any fault."""
    run: Run
    """It has no `details` if only a helper has seen the failure."""
    failures: int = 1
    attempts: int = 1


@dataclass(slots=True)
class Exploration:
    """What was tried, and what was found."""

    runs: list[tuple[Trial, Run]] = field(default_factory=list)
    """The runs of all workers, without their requests and details."""
    seconds: float = 0.0
    """The time that the owner's runs took."""
    baseline: Run = field(default_factory=Run)
    """The last run without faults."""
    findings: list[Finding] = field(default_factory=list)
    plan: tuple[Trial, ...] = ()
    tried: dict[Trial, bool] = field(default_factory=dict)
    """The trials of the plan that have run, each with True if it has failed."""
    over_budget: set[Trial] = field(default_factory=set)
    """The trials of the plan for which the budget had no time or no runs left."""
    earlier: frozenset[Trial] = frozenset()
    """The trials that have passed in earlier searches."""
    progress: Progress | None = None
    """Where the next search can resume. None if no plan was made."""
    was_shared: bool = False
    notes: tuple[str, ...] = ()


def explore(
    runner: Runner,
    options: Options,
    *,
    progress: Progress | None = None,
    board: Board | None = None,
    on_run: Callable[[Trial, Run], None] = lambda trial, run: None,
) -> Exploration:
    """Searches until a run fails, the budget is spent, or all trials have passed.

    `progress` is that of the last search. The caller owns the `board`, at which others may call `help_explore`.
    """
    return _Search(runner, options, board, on_run).explore(progress or Progress())


def help_explore(runner: Runner, options: Options, board: Board, name: str) -> None:
    """Runs trials of another worker's search until none is left."""
    with board.join(name):
        # The first run warms the cluster up. If it fails, the test does not work here, and faults would prove nothing.
        trial: Trial = ()
        if (run := runner(trial, None)).failure:
            return
        results = [(trial, run)]
        while board.is_open:
            with board.edit() as work:
                work.done += [(trial, _summarized(run)) for trial, run in results]
                if not options.keep_going and any(run.has_failed for _, run in results):
                    work.waiting.clear()
                trial = work.waiting.pop(0) if work.waiting else ()
                work.taken += [trial] if trial else []
            results = []
            if work.norm is None:
                pause(0.05)
            elif trial:
                results = [(trial, judged(runner(trial, None), work.norm))]
            else:
                return


class _Search:
    def __init__(
        self, runner: Runner, options: Options, board: Board | None, on_run: Callable[[Trial, Run], None]
    ) -> None:
        self._runner = runner
        self._options = options
        self._board = board
        self._on_run = on_run
        work = Work()
        self._edit = board.edit if board else lambda: nullcontext(work)
        self._norm: Norm | None = None
        self._result = Exploration()

    def explore(self, progress: Progress) -> Exploration:
        result = self._result
        baselines: list[Run] = []
        while len(baselines) < _BASELINES:
            run = result.baseline = self._run(())
            baselines.append(run)
            if run.failure and not run.is_skipped:
                result.findings = [Finding((), run, attempts=len(baselines))]
            if run.failure or not (self._options.seconds and self._options.runs):
                break
        else:
            self._search(baselines, progress.for_programs(baselines))
        result.was_shared = self._board is not None and self._board.had_helpers
        return result

    def _search(self, baselines: list[Run], progress: Progress) -> None:
        result = self._result
        options = self._options
        plan = make_plan(baselines, options)
        result.plan = plan.trials
        result.notes = plan.notes
        result.earlier = progress.passed_of(plan.trials)
        first, rest = progress.order(plan.trials)
        self._norm = Norm.of(result.baseline)
        ordered = [*first, *rest]
        runs_max = int(min(options.runs, len(ordered)))
        result.over_budget.update(ordered[runs_max:])
        with self._edit() as work:
            work.norm = self._norm
            work.waiting = ordered[:runs_max]
        spent_s = result.seconds  # the time for shrinking and repeating is not part of the budget
        while trial := self._take(only=first if spent_s >= options.seconds else None):
            run = self._run(trial)
            # Nor are the outages that every search has, or they would crowd out dozens of quicker faults.
            if trial not in first or not outage_seconds_of(trial):
                spent_s += run.seconds
            self._note(trial, run)
        self._end_helpers()
        self._collect()
        with self._edit() as work:
            abandoned = [trial for trial in work.taken if trial not in result.tried]
        for trial in abandoned:  # its helper has died, perhaps because the trial made the test hang
            self._note(trial, self._run(trial))
        result.progress = progress.after(plan.trials, result.tried)

    def _take(self, only: list[Trial] | None) -> Trial:
        """Returns the next trial, or an empty one at the end. Those that are no longer wanted leave the board."""
        self._collect()
        with self._edit() as work:
            wanted = [candidate for candidate in work.waiting if not self._is_known(candidate)]
            work.waiting = [candidate for candidate in wanted if only is None or candidate in only]
            self._result.over_budget.update(set(wanted).difference(work.waiting))
            return work.waiting.pop(0) if work.waiting else ()

    def _collect(self) -> None:
        with self._edit() as work:
            done, work.done = work.done, []
        for trial, run in done:
            self._record(trial, run)
        for trial, run in done:
            if trial:
                self._note(trial, run)

    def _end_helpers(self) -> None:
        with self._edit() as work:
            work.waiting.clear()
        if self._board is not None:
            self._board.await_helpers()

    def _note(self, trial: Trial, run: Run) -> None:
        findings = self._result.findings
        self._result.tried[trial] = run.has_failed
        if not run.has_failed or self._is_known(run.fired) or (findings and not self._options.keep_going):
            return
        if not self._options.keep_going:
            self._end_helpers()
        finding = self._shrink(Finding(run.fired, run))
        if not self._is_known(finding.cause):
            findings.append(finding if findings else self._repeat(finding))

    def _is_known(self, trial: Trial) -> bool:
        """Returns True if the trial contains a finding's cause, even if it hits another request of the same kind."""
        shapes = set(map(_shape, trial))
        return any(shapes.issuperset(map(_shape, finding.cause)) for finding in self._result.findings)

    def _run(self, trial: Trial, patience_s: float | None = None) -> Run:
        run = self._runner(trial, patience_s)
        run = run if self._norm is None else judged(run, self._norm)
        self._result.seconds += run.seconds
        self._record(trial, run)
        return run

    def _record(self, trial: Trial, run: Run) -> None:
        self._result.runs.append((trial, _summarized(run)))
        self._on_run(trial, run)

    def _shrink(self, finding: Finding) -> Finding:
        deadline = self._result.seconds + _SHRINK_SECONDS_MAX
        while self._result.seconds < deadline:
            tried = {trial for trial, _ in self._result.runs}
            trial = next((candidate for candidate in _smaller(finding.cause) if candidate not in tried), None)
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
            run = self._run(finding.cause, self._patience(finding))
            if run.has_failed and finding.run.details is None:
                finding.run = run
            finding.failures += run.has_failed
            finding.attempts += 1
        return finding

    def _patience(self, finding: Finding) -> float | None:
        """Returns a shorter timeout for later runs. Once the test's full timeout has expired, it is enough to wait much
        longer than a good run takes. The runner adds the time of an outage.
        """
        if not _is_timeout(finding.run):
            return None
        longest = max(
            run.seconds for trial, run in self._result.runs if not run.failure and not outage_seconds_of(trial)
        )
        return math.ceil(_PATIENCE_SECONDS_MIN + 1.5 * longest)  # whole seconds, for the message


def _summarized(run: Run) -> Run:
    return replace(run, requests=(), details=None)


def _is_timeout(run: Run) -> bool:
    return run.failure is not None and run.failure.kind == "timeout"


def _shape(cause: Cause) -> Cause:
    if isinstance(cause, FaultRule):
        return FaultRule(replace(cause.selector, nth=1), replace(cause.action, seconds=None))
    return cause


def _smaller(trial: Trial) -> Iterator[Trial]:
    """Yields simpler trials: first with one fault removed, then with a fault moved to the first request of its kind."""
    if len(trial) > 1:
        yield from (trial[:index] + trial[index + 1 :] for index in range(len(trial)))
    for index, cause in enumerate(trial):
        if isinstance(cause, FaultRule) and cause.selector.nth > 1:
            yield (*trial[:index], FaultRule(replace(cause.selector, nth=1), cause.action), *trial[index + 1 :])
