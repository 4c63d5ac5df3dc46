"""Runs a test command of any language for the explorer. Its exit code decides."""

import os
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from ...deploy.machine.errors import WaitTimeoutError
from ...deploy.machine.polling import monotonic
from ..kit import Kit
from ..program import Program, ProgramError
from .kit_run import KitRun
from .trial import Failure, Run, Trial, outage_seconds_of

FOLDER_VARIABLE: Final = "KLAMM_RUN_FOLDER"
"""Names a folder that is new and empty in each run, for the files of the test and its programs."""
_SLOW_SECONDS: Final = 10.0


class CommandRunner:
    """A `Runner` for a command. The `details` of a failed run are the titles and texts for its report."""

    def __init__(self, kit: Kit, command: Sequence[str], programs: Sequence[str], timeout_s: float) -> None:
        """Creates the runner.

        `programs` are lines for a shell. They run beside the command, and are restarted after a crash.
        """
        self._kit = kit
        self._core = kit.core
        self._command = command
        self._programs = programs
        self._timeout_s = timeout_s
        self._slowest_pass_s = 0.0

    def __call__(self, trial: Trial, patience_s: float | None) -> Run:
        """Runs the command once with the trial's faults, and resets the cluster.

        :raises ProgramError: the command cannot be started
        """
        began = monotonic()
        with tempfile.TemporaryDirectory(prefix="klamm-run-", ignore_cleanup_errors=True) as folder:
            try:
                run = self._run(trial, patience_s, folder)
            finally:
                self._core.reset()
        return replace(run, seconds=monotonic() - began)

    def _run(self, trial: Trial, patience_s: float | None, folder: str) -> Run:
        kit = self._kit
        kit_run = KitRun(trial, patience_s, has_threads=False)
        variables = {FOLDER_VARIABLE: folder, "PATH": os.environ.get("PATH", os.defpath)}
        # This is not one of the kit's programs: no fault may kill it, and its failure is not a crash.
        test = Program(
            self._command,
            env={**self._core.programs.environment(), **variables},
            cwd=None,
            restart=False,
            waits=self._core.waits,
            end_sessions=lambda _: None,
            fault_hits=lambda: 0,
        )
        try:
            kit_run.begin(kit)
            for line in self._programs:
                kit.run(["/bin/sh", "-c", line], env=variables).name = line
            test.start()
            failure = self._failure_of(test, outage_seconds_of(trial))
            run = kit_run.finish(has_failed=failure is not None)
            return run if failure is None else replace(run, failure=failure, details=self._details(test))
        finally:
            test.close()
            kit_run.finish()
            kit_run.end_checks()

    def _failure_of(self, test: Program, outage_s: float) -> Failure | None:
        began = monotonic()
        try:
            code = test.wait(timeout_s=self._timeout_s)
        except WaitTimeoutError:
            return Failure("timeout", f"`{test.name}` has not ended after {monotonic() - began:.0f} s")
        except ProgramError as error:
            return Failure("crash", str(error))
        seconds = monotonic() - began - outage_s
        if code == 0:
            self._slowest_pass_s = max(self._slowest_pass_s, seconds)
            return None
        # A failure that comes this late is the test's own timeout, which later runs need not wait for.
        is_slow = seconds > _SLOW_SECONDS + 2 * self._slowest_pass_s
        return Failure("timeout" if is_slow else "assertion", f"`{test.name}` has failed with exit code {code}")

    def _details(self, test: Program) -> list[tuple[str, str]]:
        warnings = "\n".join(map(str, self._kit.warnings()))
        return [
            ("Requests that Klamm has seen", self._kit.timeline()),
            *([("Warnings about clients", warnings)] if warnings else []),
            *self._core.programs.outputs(),
            (f"Output of `{test.name}`", test.last_output()),
        ]
