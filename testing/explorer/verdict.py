"""Decides whether a failed run counts against the program. Pure.

A correct program may fail a test in two ways: it may keep a bad record, or write its records again after a refusal
or an outage has ended it. Either is excused only if the test has run to its end, and the kit's checks have found
nothing but extra results.
"""

from dataclasses import dataclass, replace
from typing import Final

from .targets import READING_APIS
from .trial import Failure, Run, family_of

_BEGAN_AGAIN: Final = "the program began again after the refused write, and has no offsets to resume from"
_TIMED_OUT: Final = "the program ended with an error in the outage, and repeated some work after its restart"
_KEPT: Final = "the program stored the bad record or passed it on, which the test does not expect"


@dataclass(frozen=True, slots=True)
class Norm:
    """What the clients do in a run without faults."""

    reads: bool
    """True if the program consumes records, and so can resume from its offsets."""

    @classmethod
    def of(cls, run: Run) -> Norm:
        fetches = (request for request in run.requests if request.api in READING_APIS)
        return cls(reads=any(fetch.port in run.program_ports or not run.program_ports for fetch in fetches))


def judged(run: Run, norm: Norm) -> Run:
    """Returns the run with its `excuse`, or else with the failure that counts."""
    if run.failure is None:
        return run
    failures = (run.failure, *run.later_failures)
    excuses = [_excuse(failure, run, norm) for failure in failures]
    if None in excuses:
        return replace(run, failure=failures[excuses.index(None)])
    return replace(run, excuse=excuses[0])


def _excuse(failure: Failure, run: Run, norm: Norm) -> str | None:
    if failure.kind != "surplus":
        return None
    families = {family_of(cause) for cause in run.fired}
    if "bad_record" in families:
        return _KEPT if run.crash is None else None
    if "refusal" in families and run.crash == "restarted" and not norm.reads:
        return _BEGAN_AGAIN
    if "outage" in families and run.crash == "restarted":
        return _TIMED_OUT
    return None
