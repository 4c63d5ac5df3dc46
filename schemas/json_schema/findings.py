"""What the two comparisons share: their findings and wording, and a search that ends on recursive schemas."""

import json
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final, NamedTuple

_STEPS: Final = 300_000
_STEPS_PER_CHARACTER: Final = 2
FINDINGS_MAX: Final = 20
_SHOWN_LENGTH_MAX: Final = 80
_OR_LENIENT: Final = ', or set the subject\'s "compatibilityPolicy" to "LENIENT"'
_BY_RULE: Final = ", which Confluent's rules refuse"


class TooComplexError(Exception):
    """The budget is spent. Nested alternatives can take exponential time."""


@dataclass(slots=True)
class Budget:
    """The steps that are left. Counting them, and not seconds, gives the same result on every machine."""

    steps: int = _STEPS

    @classmethod
    def for_texts(cls, length: int) -> Budget:
        """Returns the budget for comparing schemas of this total length. Size alone must not spend it."""
        return cls(_STEPS + _STEPS_PER_CHARACTER * length)

    def spend(self, steps: int = 1) -> None:
        """Takes steps from the budget.

        :raises TooComplexError: there are no more
        """
        self.steps -= steps
        if self.steps < 0:
            raise TooComplexError


class Finding(NamedTuple):
    """A `Difference` whose path begins at the schemas that were compared."""

    problem: str
    remedy: str
    path: str = ""
    is_other_constant: bool = False
    """In a tagged union, this marks an alternative that was not meant."""
    is_by_rule: bool = False
    """Only the form of the change is refused. That says nothing about whether data breaks."""

    def as_harmless(self) -> Finding:
        """Rewords a finding by rule, once it is proven that the reader allows all data of the writer."""
        problem = f"{self.problem.removesuffix(_BY_RULE)}. That is harmless, but Confluent's rules refuse it"
        return self._replace(problem=problem, remedy="Keep the old form, or use the level NONE for this one version.")


def under(step: str, findings: Iterable[Finding]) -> list[Finding]:
    """Returns the findings of a property or an item, as its parent sees them."""
    return [finding._replace(path=step + finding.path) for finding in findings]


def closest(attempts: Iterable[list[Finding]]) -> list[Finding]:
    """Returns the findings of the attempt that came nearest, or none if an attempt succeeds."""
    failed = []
    for findings in attempts:
        if not findings:
            return []
        failed.append(findings)
    return min(failed, key=_distance)


def _distance(findings: list[Finding]) -> tuple[bool, bool, bool, bool, int]:
    is_at_top = not findings[0].path
    is_other_type = findings[0].problem.startswith("can be of type")
    has_other_tag = any(finding.is_other_constant and finding.path for finding in findings)
    return is_at_top and is_other_type, has_other_tag, is_at_top, is_other_type, len(findings)


def show(value: Any) -> str:
    """Formats a part of a schema for a message."""
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) <= _SHOWN_LENGTH_MAX else f"{text[:_SHOWN_LENGTH_MAX]}..."


class Search:
    """Remembers the findings for each goal. A goal that comes up again inside itself is assumed to hold."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._holding: dict[Hashable, None] = {}
        self._failed: dict[Hashable, list[Finding]] = {}

    def solve(self, goal: Hashable, find: Callable[[], Iterable[Finding]]) -> list[Finding]:
        """Returns the findings for a goal, and calls `find` only if the goal is new.

        :raises TooComplexError: the budget is spent
        """
        self._budget.spend()
        if goal in self._holding or goal in self._failed:
            return self._failed.get(goal, [])
        known = len(self._holding)
        self._holding[goal] = None
        if findings := list(dict.fromkeys(islice(find(), FINDINGS_MAX))):
            self._failed[goal] = findings
            while len(self._holding) > known:  # these may have relied on the assumption
                self._holding.popitem()
        return findings


class Versions:
    """Puts the findings into words, for one direction."""

    def __init__(self, is_backward: bool, *, is_pydantic: bool) -> None:
        self._is_backward = is_backward
        self._is_pydantic = is_pydantic
        names = ("the new version", "the old version")
        self.reader, self.writer = names if is_backward else reversed(names)
        self._undo = "Keep allowing what the old version allows" if is_backward else "Keep the old version's limit"

    def not_allowed(self, what: str) -> Finding:
        """Reports that the reader does not allow `what`, which is a type or a value."""
        problem = f"can be {what} in {self.writer}, but not in {self.reader}"
        return Finding(problem, f"{self._undo}, or use a property with another name.")

    def value_not_allowed(self, value: Any, allowed: list[Any] | None) -> Finding:
        """Reports that the reader does not allow a value. `allowed` are the reader's values, if it lists them."""
        return self.not_allowed(show(value))._replace(is_other_constant=len(allowed or ()) == 1)

    def stricter(self, keyword: str, rule: Any = None) -> Finding:
        """Reports that the reader has a rule that the writer does not keep."""
        named = keyword if rule is None else f"{keyword} {show(rule)}"
        return Finding(f"has {named} in {self.reader}, which data of {self.writer} may break", f"{self._undo}.")

    def by_rule(self, change: str) -> Finding:
        """Reports that the reader has another form than the writer, which may or may not allow the same data."""
        return Finding(change + _BY_RULE, "Keep the old form.", is_by_rule=True)

    def undecided(self, keyword: str) -> Finding:
        """Reports a change that may be harmless, although that cannot be proven."""
        problem = f"has {keyword} in {self.reader}, and Klamm cannot tell whether all data of {self.writer} fits it"
        return Finding(problem, "Leave this part as it was, or check the change by hand.")

    def overlapping(self) -> Finding:
        """Reports that a value may fit two alternatives, which oneOf refuses."""
        problem = f"may fit more than one alternative of oneOf in {self.reader}, which makes it invalid"
        return Finding(problem, "Use anyOf, or give each alternative a required property with its own const.")

    def required(self, name: str, *, has_default: bool) -> Finding:
        """Validators fill in no defaults."""
        problem = f"is required in {self.reader}, but data of {self.writer} may lack it"
        remedy = "Give the field a default." if self._is_pydantic else "Take it out of `required`."
        if has_default:
            remedy = "Take it out of `required`: validators do not fill in its default."
        return Finding(problem, remedy if self._is_backward else "Keep it required.", f".{name}")

    def only_in_reader(self, name: str, *, lenient: bool) -> Finding:
        """Reports a property that only the reader names.

        The writer is open, so its data may have this property with any value.
        """
        change = "is new" if self._is_backward else "was removed"
        problem = f"{change}, and {self.writer} allows a property of this name with any value"
        close = 'model_config = ConfigDict(extra="forbid")' if self._is_pydantic else '"additionalProperties": false'
        when = "from the first version on" if self._is_backward else "in all versions"
        policy = "" if lenient else _OR_LENIENT
        return Finding(problem, f"Use {close} {when}{policy}.", f".{name}")

    def only_in_writer(self, name: str, *, lenient: bool) -> Finding:
        """Reports a property that only the writer names, while the reader is closed."""
        change = "was removed" if self._is_backward else "is new"
        remedy = "Keep it as an optional property" if self._is_backward else "Use the level BACKWARD to add it"
        policy = "" if lenient else _OR_LENIENT
        return Finding(f"{change}, and {self.reader} allows no other properties", f"{remedy}{policy}.", f".{name}")

    def closed(self) -> Finding:
        """Reports that the writer is open, and the reader is not."""
        problem = f"may have other properties in {self.writer}, but not in {self.reader}"
        setting = "`extra`" if self._is_pydantic else "additionalProperties"
        return Finding(problem, f"Leave {setting} as it was, or begin a new subject.")
