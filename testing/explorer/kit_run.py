"""One run of a test with a kit: adds the faults before it, and collects afterwards what the kit has seen."""

import contextlib
import math
import threading
from functools import partial
from typing import Final, Literal

from ...deploy.control.fault import Fault
from ...deploy.machine.errors import DeployError
from ...deploy.machine.polling import monotonic
from ..bad_record import BadRecord
from ..delivery_checks import DeliveryError
from ..interruption import Interruption, await_idle
from ..kit import Kit
from ..kit_core import KitCore
from ..program import ProgramError
from .trial import Cause, Failure, Run, Trial, family_of, outage_seconds_of

_THREAD_GRACE_SECONDS: Final = {"refusal": 0.0, "bad_record": 10.0}
"""How long waits continue after a thread has died. A program may stop at a refused write, so nothing more will come."""
_IDLE_SECONDS_MAX: Final = 5.0


class KitRun:
    """One run of a test. Call `begin` before the test, and `finish` before anything is cleaned up."""

    def __init__(self, trial: Trial, patience_s: float | None, *, has_threads: bool = True) -> None:
        """Prepares the run. `has_threads` is False if the test and its services run in other processes."""
        self._has_threads = has_threads
        self._trial = trial
        self._patience_s = patience_s
        self._core: KitCore | None = None
        self._faults: dict[Cause, Fault] = {}
        self._thread_errors: list[tuple[float, str]] = []
        self._excepthook = threading.excepthook
        self._run = Run()
        self._surplus: list[Failure] = []
        self._undo = contextlib.ExitStack()

    def begin(self, kit: Kit) -> None:
        """Adds the faults."""
        core = self._core = kit.core
        if self._has_threads:
            self._excepthook = threading.excepthook
            threading.excepthook = self._note_thread_error
        core.waits.timeout_s_max = self._patience_s or math.inf
        core.waits.extra_s = outage_seconds_of(self._trial)
        core.waits.checks.append(self._check_threads)
        core.faults.are_all_optional = bool(self._trial)
        core.excuses = partial(self._excuses, core)
        self._undo.callback(setattr, core, "excuses", None)
        if self._has("bad_record"):
            core.client.bad_records.await_results = partial(_await_results, core)
            self._undo.callback(setattr, core.client.bad_records, "await_results", None)
        for cause in self._trial:
            if isinstance(cause, BadRecord):
                kit.bad_record(cause.topic, cause.kind)
            else:
                self._faults[cause] = kit.add_fault(cause)

    def finish(self, *, has_failed: bool = False) -> Run:
        """Removes the faults, and returns what was seen. Further calls return the same."""
        core, self._core = self._core, None
        if core is None:
            return self._run
        if threading.excepthook == self._note_thread_error:
            threading.excepthook = self._excepthook
        core.waits.timeout_s_max = math.inf
        core.waits.extra_s = 0.0
        core.waits.checks.remove(self._check_threads)
        for fault in self._faults.values():
            fault.remove()
        bad_records = core.client.bad_records
        crashed = [program for program in core.programs.all if program.crashes]
        is_down = bool(self._thread_errors) or not all(program.restarts_after_crash for program in crashed)
        # A fault that could not be carried out was not tried, but may still have caused a failure.
        undone = [cause for cause, fault in self._faults.items() if isinstance(fault, Interruption) and fault.problem]
        self._run = Run(
            fired=tuple(
                cause
                for cause in self._trial
                if (cause not in bad_records.waiting if isinstance(cause, BadRecord) else self._faults[cause].hits)
                if has_failed or cause not in undone
            ),
            requests=tuple(core.client.requests()),
            brokers=len(core.cluster.layout.brokers),
            seeded=tuple(bad_records.seeded),
            programs=_state_of_programs(core),
            program_names=tuple(program.name for program in core.programs.all),
            program_ports=frozenset(
                port for program in core.programs.all if not self._trial for port in program.ports()
            ),
            crash="down" if is_down else "restarted" if crashed else None,
        )
        return self._run

    def end_checks(self) -> list[Failure]:
        """Returns the extra results that checks have passed over. Call it after the fixtures have ended."""
        self._undo.close()
        return self._surplus

    def _has(self, family: str) -> bool:
        return family in map(family_of, self._trial)

    def _excuses(self, core: KitCore, error: DeliveryError) -> bool:
        """Passes over extra results that the fault may explain, so that a later check can still show a loss."""
        has_restarted = any(program.crashes and program.restarts_after_crash for program in core.programs.all)
        is_kept = error.kinds == {"unexpected"} and self._has("bad_record")
        may_repeat = has_restarted and (self._has("refusal") or self._has("outage"))
        if is_surplus := is_kept or (error.kinds == {"doubled"} and may_repeat):
            self._surplus = [Failure("surplus", str(error))]
        return is_surplus

    def _note_thread_error(self, error: threading.ExceptHookArgs) -> None:
        self._thread_errors.append((monotonic(), f"{error.exc_type.__name__}: {error.exc_value}"))
        self._excepthook(error)

    def _check_threads(self) -> None:
        """Ends the wait for a service whose thread has died."""
        __tracebackhide__ = True
        grace_s = min(
            (_THREAD_GRACE_SECONDS.get(family_of(cause), math.inf) for cause in self._trial), default=math.inf
        )
        if self._thread_errors and monotonic() - self._thread_errors[0][0] >= grace_s:
            raise ProgramError(f"a thread has ended with {self._thread_errors[0][1]}")


def _await_results(core: KitCore) -> None:
    """Waits until the program is idle.

    A test that counts results stops waiting too early if one of them comes from the bad record.
    """
    with contextlib.suppress(DeployError):
        await_idle(core.client, monotonic() + _IDLE_SECONDS_MAX)


def _state_of_programs(core: KitCore) -> Literal["none", "finished", "running"]:
    programs = [program for program in core.programs.all if program.restarts_after_crash]
    if not programs:
        return "none"
    return "finished" if all(program.has_finished for program in programs) else "running"
