"""Formats the results of an exploration for its user."""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from ...base.wording import count_of
from .search import Exploration, Finding
from .trial import Cause, Run, Trial, family_of, kind_of, outage_seconds_of

type Spelling = Callable[[Cause], str]
"""Writes a fault for the user."""
_HINTS: Final = {
    "bad_record": "If your program may keep such a record, check the results with klamm.assert_exactly_once, which can "
    "tell an extra result from a loss. If it can never get one, {skip}.",
    "refusal": "If your program stops at a refusal and loses nothing, start it with klamm.run, which restarts it, and "
    "check the results with klamm.assert_exactly_once or klamm.assert_at_least_once. If it must stay down, {skip}.",
    "outage": "Silence is not the end of a topic, and a write that has timed out is not stored. Keep waiting, or end "
    "with an error and let klamm.run restart the program. If it is the test's own client that has given up, begin its "
    "client id with klamm-testing. If no outage can be that long, shorten it with outage_seconds= or "
    "--outage-seconds, or {skip}.",
    "second_copy": "If two copies of your program can never run at once, {skip}.",
}
_SKIP: Final = 'use @pytest.mark.klamm_explore(skip="{family}") or klamm check --skip {family}'


def as_code(cause: Cause) -> str:
    """Returns the fault as a line of a test."""
    return cause.as_code()


def finding_lines(finding: Finding, spell: Spelling = as_code) -> list[str]:
    """Says what failed, what caused it, and how reliably."""
    assert finding.run.failure is not None
    lines = [headline(finding.run)]
    if not finding.cause and finding.failures == finding.attempts == 1:
        return [*lines, "The test fails without any fault from the explorer. Fix that first."]
    if not finding.cause:
        return [
            *lines,
            "The test passed at first, and then failed without any fault from the explorer:",
            "it depends on timing, or on something that an earlier run has left behind.",
        ]
    lines += ["Smallest cause:", *(f"    {spell(cause)}" for cause in finding.cause)]
    timing = "" if finding.failures == finding.attempts else " Timing plays a part, too."
    families = set(map(family_of, finding.cause))
    lines.append(f"With it, {finding.failures} of {count_of(finding.attempts, 'run')} failed.{timing}")
    hints = [hint.format(skip=_SKIP.format(family=family)) for family, hint in _HINTS.items() if family in families]
    return [*lines, *hints]


def findings_lines(exploration: Exploration, spell: Spelling = as_code) -> list[str]:
    """Lists all findings."""
    lines = [line for finding in exploration.findings for line in finding_lines(finding, spell)]
    if exploration.was_shared and any(
        not finding.cause or finding.failures < finding.attempts for finding in exploration.findings
    ):
        lines.append(
            "Several workers ran the test at once. "
            "If it uses a fixed file or port, mark it with @pytest.mark.klamm_explore(share=False)."
        )
    return lines


def summary_lines(exploration: Exploration, spell: Spelling = as_code) -> list[str]:
    """Says what was tried, and what was not."""
    runs = [(trial, run) for trial, run in exploration.runs if trial]
    unfired = [trial for trial, run in runs if not run.fired]
    finding_count = len(exploration.findings)
    verdict = (
        "nothing found"
        if not finding_count
        else "found a failure"
        if finding_count == 1
        else f"found {finding_count} causes of failures"
    )
    excuses = sum(run.excuse is not None for _, run in runs)
    lines = [f"{verdict} in {count_of(len(exploration.runs), 'run')} ({exploration.seconds:.0f} s), {excuses} excused"]
    if tried := dict.fromkeys(trial for trial, run in runs if run.fired):
        lines.append(f"Tried: {_by_family(tried)}.")
    elif not finding_count and not exploration.plan:
        lines.append(
            "No fault was tried, because the budget is 0."
            if len(exploration.runs) == 1
            else "No client made a request that the chosen faults can hit."
        )
    if unfired:
        lines.append(f"Hit no request, or could not be carried out: {_by_family(unfired)}.")
    lines += _coverage_lines(exploration)
    excused: dict[str, list[tuple[Trial, Run]]] = {}
    for trial, run in runs:
        if run.excuse:
            excused.setdefault(run.excuse, []).append((trial, run))
    for excuse, excused_runs in excused.items():
        trial, run = excused_runs[0]
        lines.append(f"Excused: {count_of(len(excused_runs), 'run')}, because {excuse}. The first:")
        lines.append(f"    {_spelled(trial, spell)} -> {headline(run)}")
    return [*lines, *(() if finding_count else exploration.notes)]


def _coverage_lines(exploration: Exploration) -> list[str]:
    plan = exploration.plan
    tried = exploration.tried.keys()
    if not plan:
        return []
    covered = tried | exploration.earlier
    line = f"Covered: {len(tried)} of {count_of(len(plan), 'run')} in the plan ({100 * len(tried) // len(plan)}%)"
    if exploration.earlier:
        line += f"; with earlier searches, {len(covered)} ({100 * len(covered) // len(plan)}%)"
    lines = [f"{line}.", f"The plan has only these faults: {_by_family(plan)}."]
    left_out = [trial for trial in plan if trial not in covered]
    if over_budget := [trial for trial in left_out if trial in exploration.over_budget]:
        lines.append(f"Left out, because the budget was spent: {_by_family(over_budget)}.")
    if after_failure := [trial for trial in left_out if trial not in exploration.over_budget]:
        lines.append(f"Left out, after the failure: {_by_family(after_failure)}.")
    return lines


def run_line(trial: Trial, run: Run, spell: Spelling = as_code) -> str:
    """Returns one line about one run."""
    outcome = "passed" if run.failure is None else "excused" if run.excuse else "FAILED"
    unfired = " (hit nothing)" if trial and not run.fired else ""
    return f"{outcome:7} {run.seconds:5.1f} s  {_spelled(trial, spell) or 'no fault'}{unfired}"


def headline(run: Run) -> str:
    """Returns the first line of a failure."""
    return "" if run.failure is None else run.failure.message.strip().partition("\n")[0]


def _spelled(trial: Trial, spell: Spelling) -> str:
    return "; ".join(map(spell, trial))


def _by_family(trials: Iterable[Trial]) -> str:
    counts = Counter(map(_label, trials))
    return ", ".join(f"{count} {family}" for family, count in counts.items())


def _label(trial: Trial) -> str:
    """Returns the trial's kind. An outage has its length too, because it says nothing about longer ones."""
    seconds = outage_seconds_of(trial)
    return f"outage of {seconds:g} s" if seconds else kind_of(trial)
