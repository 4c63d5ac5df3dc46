"""Runs one test of pytest many times, each time with new function-scoped fixtures, and reports one of the runs.

pytest has no public way to do that. This follows pytest-rerunfailures, which calls `runtestprotocol` in the same way.
"""

from __future__ import annotations

import sysconfig
import traceback
from collections.abc import Generator
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import pytest
from _pytest.runner import runtestprotocol

from ...deploy.machine.polling import monotonic
from ..delivery_checks import DeliveryError
from ..program import ProgramError
from .kit_run import KitRun
from .options import Options
from .report import finding_lines, headline, run_line, summary_lines
from .search import Exploration, Finding, explore
from .trial import Failure, FailureKind, Run, Trial

_KIT_FOLDER: Final = str(Path(__file__).parents[1])
_LIBRARY_FOLDERS: Final = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))


def explore_item(
    item: pytest.Item, nextitem: pytest.Item | None, options: Options, timeout: Any
) -> tuple[list[pytest.TestReport], list[str]]:
    """Returns the reports of the run that matters, and the summary. `timeout` is that of pytest-timeout, or None."""
    runner = _ItemRunner(item, timeout)
    item.config.pluginmanager.register(runner)
    try:
        exploration = explore(runner, options)
    finally:
        item.config.pluginmanager.unregister(runner)
    reports: list[pytest.TestReport] = (
        exploration.finding.run if exploration.finding else exploration.baseline
    ).details
    lines = _describe(reports, exploration, is_verbose=item.config.getoption("verbose") > 1)
    # The runs have kept the fixtures of wider scopes. Those that the next test does not need end now.
    rest = pytest.CallInfo.from_call(lambda: item.session._setupstate.teardown_exact(nextitem), "teardown")
    if rest.excinfo is not None:
        reports[-1] = pytest.TestReport.from_item_and_call(item, rest)
    return reports, lines


class _ItemRunner:
    """A `Runner` for one pytest item. While it runs, it is also a plugin, so that it sees the test's fixtures and
    errors.
    """

    def __init__(self, item: pytest.Item, timeout: Any) -> None:
        self._item, self._timeout = item, timeout
        self._kit_run = KitRun((), None)
        self._failure: Failure | None = None

    def __call__(self, trial: Trial, patience_s: float | None) -> Run:
        item: Any = self._item
        self._kit_run, self._failure = KitRun(trial, patience_s), None
        if self._timeout is not None and not self._timeout.func_only:
            item.ihook.pytest_timeout_cancel_timer(item=item)
            item.ihook.pytest_timeout_set_timer(item=item, settings=self._timeout)
        item._report_sections.clear()
        began = monotonic()  # not the durations of the reports, which freezegun can falsify
        try:
            reports = runtestprotocol(item, log=False, nextitem=item.parent)
        finally:
            run = self._kit_run.finish()
        if item.__dict__.pop("_instance", None) is not None:
            item._obj = None  # a test in a class gets a new instance, too
        is_skipped = self._failure is None and any(report.skipped for report in reports)
        return replace(run, failure=self._failure, seconds=monotonic() - began, is_skipped=is_skipped, details=reports)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> Generator[None, Any, None]:
        """Adds the faults before any fixture that uses the kit can start a program."""
        outcome = yield
        if fixturedef.argname == "_klamm_kit" and outcome.excinfo is None:
            self._kit_run.begin(outcome.get_result())

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> Generator[None, Any, None]:
        """Notes the first error. The faults end with the test's body, so that its fixtures can clean up."""
        report: pytest.TestReport = (yield).get_result()
        if call.when == "call" or call.excinfo is not None:
            self._kit_run.finish()
        if self._failure is not None:
            return
        if call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception):
            self._failure = _failure_of(call.excinfo.value, getattr(self._item, "originalname", ""))
        elif report.failed and not report.longreprtext.startswith("[XPASS(strict)]"):
            self._failure = Failure("assertion", report.longreprtext)


def _failure_of(error: BaseException, test_name: str) -> Failure:
    kind = _kind_of(error, test_name)
    if isinstance(error, TimeoutError) and isinstance(error.__cause__, AssertionError):
        error = error.__cause__  # the assertion that `eventually` waited for says more than the timeout
    is_plain = isinstance(error, AssertionError | ProgramError | TimeoutError | pytest.fail.Exception) and str(error)
    return Failure(kind, str(error) if is_plain else f"{type(error).__name__}: {error}")


def _kind_of(error: BaseException, test_name: str) -> FailureKind:
    if isinstance(error, DeliveryError) and error.only_lost:
        return "lost"
    if isinstance(error, AssertionError | pytest.fail.Exception):
        return "assertion"
    if isinstance(error, TimeoutError):
        return "surplus" if isinstance(error.__cause__, DeliveryError) and error.__cause__.only_surplus else "timeout"
    if isinstance(error, ProgramError):
        return "crash"
    # A service that runs in the test's thread raises through the test, from a function of its own.
    frames = [frame.f_code for frame, _ in traceback.walk_tb(error.__traceback__)]
    own = [code for code in frames if not code.co_filename.startswith(_LIBRARY_FOLDERS) and code.co_name[0] != "<"]
    in_test = frames[next((index for index, code in enumerate(frames) if code.co_name == test_name), 0) :]
    is_in_kit = any(code.co_filename.startswith(_KIT_FOLDER) for code in in_test)
    return "test_error" if is_in_kit or (own and own[-1].co_name == test_name) else "crash"


def _describe(reports: list[pytest.TestReport], exploration: Exploration, *, is_verbose: bool) -> list[str]:
    report = next((each for each in reports if not each.passed), reports[-2])
    report.duration = exploration.seconds
    if exploration.baseline.is_skipped:
        return []
    lines = summary_lines(exploration)
    if finding := exploration.finding:
        lines[1:1] = finding_lines(finding)
        _add_finding(report, finding)
    if is_verbose:
        lines += [run_line(trial, run) for trial, run in exploration.runs]
    return lines


def _add_finding(report: pytest.TestReport, finding: Finding) -> None:
    """Puts the cause below the traceback, and into the line of pytest's short summary."""
    text = "\n".join(finding_lines(finding))
    longrepr: Any = report.longrepr
    if not hasattr(longrepr, "addsection"):
        report.sections.append(("Found by Klamm's explorer", text))
        return
    longrepr.addsection("Found by Klamm's explorer", text)
    if finding.cause and longrepr.reprcrash is not None:
        cause = "; ".join(each.as_code() for each in finding.cause)
        longrepr.reprcrash.message = f"{headline(finding.run).rstrip('.')}. Smallest cause: {cause}"
