"""Remembers how far earlier searches have come in a plan, and puts the plan in order for the next one. Pure."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from ...faults.fault_rule import FaultRule
from .trial import MIXED, Run, Trial, kind_of

_BEST_COUNT: Final = 3
"""Kills at different requests find different bugs, and a slow test must get to them as well."""


@dataclass(frozen=True, slots=True)
class Progress:
    """Trials are named by their code, because each search makes its plan again."""

    programs: list[str] = field(default_factory=list)
    passed: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)

    @classmethod
    def read(cls, stored: Any) -> Progress:
        """Reads what `dataclasses.asdict` has returned.

        :raises TypeError: it is something else
        """
        return cls(**{name: list(map(str, texts)) for name, texts in {**stored}.items()})

    def for_programs(self, baselines: Sequence[Run]) -> Progress:
        """Starts over if the test now runs other programs. Commands that differ from run to run are not compared."""
        names = sorted(set.intersection(*(set(run.program_names) for run in baselines)))
        return self if names == self.programs else Progress(names)

    def passed_of(self, plan: Sequence[Trial]) -> frozenset[Trial]:
        """Returns the trials that have passed."""
        return frozenset(trial for trial in plan if _name(trial) in self.passed)

    def order(self, plan: Sequence[Trial]) -> tuple[list[Trial], list[Trial]]:
        """Returns the trials that run whatever the clock says, and the others.

        The former are those that failed last time, the best of each kind, and the best few others. The outages of a
        reader and of a writer count as different kinds. These trials run even if they have passed before, because the
        program may have changed. A resumed search also gets a few new ones, so that it always advances. In both lists,
        those that have passed come last.
        """
        passed = self.passed_of(plan)
        best: dict[str, Trial] = {}
        for trial in plan:
            best.setdefault(_kind_with_side(trial), trial)
        first = [trial for kind, trial in best.items() if kind != MIXED]
        first += [trial for trial in plan if trial not in first][:_BEST_COUNT]
        if passed:
            first += [trial for trial in plan if trial not in first and trial not in passed][:_BEST_COUNT]
        failed = [trial for trial in plan if _name(trial) in self.failed]
        first = list(dict.fromkeys([*failed, *sorted(first, key=passed.__contains__)]))
        return first, sorted((trial for trial in plan if trial not in first), key=passed.__contains__)

    def after(self, plan: Sequence[Trial], tried: Mapping[Trial, bool]) -> Progress:
        """Adds the results of a search, where True is a failure. Once the whole plan has passed, it begins again."""
        results = dict.fromkeys(self.passed, False) | dict.fromkeys(self.failed, True)
        results |= {_name(trial): has_failed for trial, has_failed in tried.items()}
        names = list(map(_name, plan))
        passed = [name for name in names if results.get(name) is False]
        failed = [name for name in names if results.get(name)]
        return replace(self, passed=[] if passed == names else passed, failed=failed)


def _kind_with_side(trial: Trial) -> str:
    """Returns the trial's kind, and for an outage also its API, which tells a reader from a writer."""
    kind = kind_of(trial)
    cause = trial[0]
    return f"{kind} of {cause.selector.api}" if kind == "outage" and isinstance(cause, FaultRule) else kind


def _name(trial: Trial) -> str:
    # The time before a kill is measured in the runs without faults.
    return re.sub(r"seconds=[\d.]+", "seconds", "; ".join(cause.as_code() for cause in trial))
