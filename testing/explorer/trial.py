"""One run of a test: the faults that it gets, and what came of it. Pure."""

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
MIXED: Final = "mixed"

FailureKind = Literal["assertion", "surplus", "timeout", "crash", "skip"]
"""`surplus`: a check of the kit has found extra results and nothing else, and has let the test continue. `crash`: a
program or thread has ended with an error. `assertion`: any other failure."""


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a run failed."""

    kind: FailureKind
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """What a run has shown."""

    failure: Failure | None = None
    later_failures: tuple[Failure, ...] = ()
    """Such as those of fixtures that check something when they end."""
    excuse: str | None = None
    """Why a correct program may fail the test in this way."""
    fired: Trial = ()
    """The faults that hit something."""
    seconds: float = 0.0
    requests: tuple[SeenRequest, ...] = ()
    brokers: int = 1
    seeded: tuple[str, ...] = ()
    """The topics that the test wrote to through the kit."""
    programs: Literal["none", "finished", "running"] = "none"
    """The state in which the test left the programs that are restarted after a crash."""
    program_names: tuple[str, ...] = ()
    program_ports: frozenset[int] = frozenset()
    """The ports of the connections that programs had at the end. They tell their requests from those of the test."""
    crash: Literal["restarted", "down"] | None = None
    """What became of a program or a thread that ended with an error, whether or not the test failed."""
    details: Any = None
    """What the caller shows if this is the run to report."""

    @property
    def has_failed(self) -> bool:
        """True if it has a failure that counts."""
        return self.failure is not None and self.excuse is None

    @property
    def is_skipped(self) -> bool:
        """True if the test has skipped itself."""
        return self.failure is not None and self.failure.kind == "skip"


def family_of(cause: Cause) -> str:
    """Returns the name by which a user chooses or skips this fault."""
    if isinstance(cause, BadRecord):
        return "bad_record" if cause.kind in VALUES else f"{cause.kind}_record"
    if cause.selector.partition is not None and cause.action.kind != "outage":
        return "slow_partition"
    if cause.action.kind == "lose_broker":
        return "kill_broker"
    return "refusal" if cause.action.error == REFUSAL else cause.action.kind


def kind_of(trial: Trial) -> str:
    """Returns the family of a trial as a whole."""
    families = tuple(map(family_of, trial))
    return families[0] if len(trial) == 1 else "refusal_kill" if families == ("refusal", "kill") else MIXED


def outage_seconds_of(trial: Trial) -> float:
    """Returns how long the trial's outage lasts, or 0 if it has none."""
    actions = (cause.action for cause in trial if isinstance(cause, FaultRule))
    return sum(action.seconds or 0 for action in actions if action.kind == "outage")
