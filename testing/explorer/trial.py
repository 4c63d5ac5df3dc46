"""One run of a test: the faults that it gets, what came of it, and whether a failure is the program's. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, Literal

from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenRequest
from ..bad_record import VALUES, BadRecord

Cause = FaultRule | BadRecord
Trial = tuple[Cause, ...]
"""The faults of one run."""

REFUSAL: Final = "UNKNOWN_SERVER_ERROR"
"""An error that clients do not retry, and that does not blame the record."""

FailureKind = Literal["assertion", "lost", "timeout", "surplus", "crash", "test_error", "unknown"]
"""`lost`: a check of the kit misses results. `surplus`: a wait for such a check timed out with all results there, and
more. `crash`: the program ended or raised an error. `test_error`: the test's own code raised one.
`unknown`: only an exit code is known."""


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a run failed."""

    kind: FailureKind
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """What a run has shown."""

    failure: Failure | None = None
    fired: Trial = ()
    """The faults that hit something."""
    seconds: float = 0.0
    requests: tuple[SeenRequest, ...] = ()
    brokers: int = 1
    seeded: tuple[str, ...] = ()
    """The topics that the test wrote to through the kit."""
    programs: Literal["none", "finished", "running"] = "none"
    """The state in which the test left the programs that are restarted after a crash."""
    program_ports: frozenset[int] = frozenset()
    """The ports of the connections that programs had at the end. They tell their requests from those of the test."""
    had_crash: bool = False
    """A program or a thread ended with an error, whether or not the test failed."""
    is_skipped: bool = False
    details: Any = None
    """What the caller shows if this is the run to report."""


def family_of(cause: Cause) -> str:
    """The name by which a user chooses or skips this fault."""
    if isinstance(cause, BadRecord):
        return "bad_record" if cause.kind in VALUES else f"{cause.kind}_record"
    if cause.action.kind == "lose_broker":
        return "kill_broker"
    return "refusal" if cause.action.error == REFUSAL else cause.action.kind


def excuse_for(run: Run) -> str | None:
    """Returns why a correct program may fail the test in this way, or None if it may not.

    Two faults change what a test can expect. After a bad record, a program may store it or pass it on, as long as it
    does not get stuck or lose other records. After a write is refused permanently, a program may stop, as long as it
    does not continue as if nothing had happened.
    """
    if run.failure is None:
        return None
    families = {family_of(cause) for cause in run.fired}
    if "bad_record" in families and run.failure.kind in ("assertion", "surplus", "test_error") and not run.had_crash:
        return "the program neither crashed nor got stuck, and the test does not expect the bad record"
    if "refusal" in families and (run.had_crash or run.failure.kind in ("crash", "test_error")):
        return "the program noticed the refusal and gave up"
    return None
