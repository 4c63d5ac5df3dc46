"""Runs one test of pytest many times, each time with new function-scoped fixtures, and reports one of the runs."""

import contextlib
import hashlib
from collections.abc import Generator
from dataclasses import asdict, replace
from typing import Any, Self

import pytest

from ...deploy.machine.polling import monotonic
from ..program import ProgramError
from ..pytest_output import prints_whole_reports
from .board import Board
from .kit_run import KitRun
from .options import Options
from .progress import Progress
from .pytest_names import add_to_traceback, end_fixtures, run_once
from .report import findings_lines, headline, run_line, summary_lines
from .search import Exploration, explore, help_explore
from .trial import Failure, FailureKind, Run, Trial, outage_seconds_of


def explore_item(
    item: pytest.Item, nextitem: pytest.Item | None, options: Options, timeout: Any, board: Board | None
) -> tuple[list[pytest.TestReport], list[str]]:
    """Returns the reports of the run that matters, and the summary. `timeout` is that of pytest-timeout, or None."""
    cache = getattr(item.config, "cache", None)
    key = f"klamm/explorer/{key_of(item)}"
    progress = None if cache is None else Progress.read(cache.get(key, {}))
    with _ItemRunner(item, timeout) as runner, board.own() if board else contextlib.nullcontext():
        exploration = explore(runner, options, progress=progress, board=board)
    if cache is not None and exploration.progress is not None:
        cache.set(key, asdict(exploration.progress))
    first = next((finding.run.details for finding in exploration.findings if finding.run.details), None)
    reports: list[pytest.TestReport] = first or exploration.baseline.details
    lines = _describe(reports, exploration, item.config)
    # The runs have kept the fixtures of wider scopes. Those that the next test does not need end now.
    rest = end_fixtures(item.session, nextitem)
    if rest.excinfo is not None:
        reports[-1] = pytest.TestReport.from_item_and_call(item, rest)
    return reports, lines


def help_with_item(item: pytest.Item, options: Options, timeout: Any, board: Board, name: str) -> None:
    """Runs trials for the worker that has this test. It is that worker which reports them."""
    with _ItemRunner(item, timeout) as runner:
        help_explore(runner, options, board, name)
    end_fixtures(item.session, None)


def key_of(item: pytest.Item) -> str:
    """Returns a name for the test that is fit for a file."""
    return hashlib.sha256(item.nodeid.encode()).hexdigest()[:32]


class _ItemRunner:
    """A `Runner` for one pytest item. While it runs, it is also a plugin, so that it sees the test's fixtures and
    errors.
    """

    def __init__(self, item: pytest.Item, timeout: Any) -> None:
        self._item = item
        self._timeout = timeout
        self._kit_run = KitRun((), None)
        self._failures: list[Failure] = []

    def __enter__(self) -> Self:
        self._item.config.pluginmanager.register(self)
        return self

    def __exit__(self, *error: object) -> None:
        self._item.config.pluginmanager.unregister(self)

    def __call__(self, trial: Trial, patience_s: float | None) -> Run:
        item = self._item
        self._kit_run = KitRun(trial, patience_s)
        self._failures = []
        if is_timed := self._timeout is not None and not self._timeout.func_only:
            item.ihook.pytest_timeout_cancel_timer(item=item)
            settings = self._timeout._replace(timeout=self._timeout.timeout + outage_seconds_of(trial))
            item.ihook.pytest_timeout_set_timer(item=item, settings=settings)
        began = monotonic()  # not the durations of the reports, which freezegun can falsify
        try:
            reports = run_once(item)
        finally:
            run = self._kit_run.finish()
            if is_timed:  # waiting for other workers is not the test's time
                item.ihook.pytest_timeout_cancel_timer(item=item)
        failures = [*self._failures, *self._kit_run.end_checks()]
        run = replace(run, failure=next(iter(failures), None), later_failures=tuple(failures[1:]))
        return replace(run, seconds=monotonic() - began, details=reports)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> Generator[None, Any]:
        """Adds the faults before any fixture that uses the kit can start a program."""
        outcome = yield
        if fixturedef.argname == "_klamm_kit" and outcome.excinfo is None:
            self._kit_run.begin(outcome.get_result())

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> Generator[None, Any]:
        """Notes the errors. The faults end with the test's body, so that its fixtures can clean up."""
        report: pytest.TestReport = (yield).get_result()
        if call.excinfo is not None and call.excinfo.errisinstance(pytest.skip.Exception):
            self._failures.append(Failure("skip", f"skipped: {call.excinfo.value}"))
        elif call.excinfo is not None:
            self._failures.append(_failure_of(call.excinfo.value))
        elif report.failed and not report.longreprtext.startswith("[XPASS(strict)]"):
            self._failures.append(Failure("assertion", report.longreprtext))
        if call.when == "call" or call.excinfo is not None:
            self._kit_run.finish(has_failed=bool(self._failures))


def _failure_of(error: BaseException) -> Failure:
    if isinstance(error, TimeoutError) and isinstance(error.__cause__, AssertionError):
        return Failure("timeout", str(error.__cause__) or str(error))  # what `eventually` waited for says more
    is_plain = isinstance(error, AssertionError | ProgramError | TimeoutError | pytest.fail.Exception) and str(error)
    return Failure(_kind_of(error), str(error) if is_plain else f"{type(error).__name__}: {error}")


def _kind_of(error: BaseException) -> FailureKind:
    if isinstance(error, TimeoutError):
        return "timeout"
    return "crash" if isinstance(error, ProgramError) else "assertion"


def _describe(reports: list[pytest.TestReport], exploration: Exploration, config: pytest.Config) -> list[str]:
    report = next((report for report in reports if not report.passed), reports[-2])
    report.duration = exploration.seconds
    if exploration.baseline.is_skipped:
        return []
    lines = summary_lines(exploration)
    if exploration.findings:
        _add_findings(report, exploration)
        if not (report.failed and prints_whole_reports(config)):  # or they would be printed twice
            lines[1:1] = findings_lines(exploration)
    if config.getoption("verbose") > 1:
        lines += [run_line(trial, run) for trial, run in exploration.runs]
    return lines


def _add_findings(report: pytest.TestReport, exploration: Exploration) -> None:
    """Puts the cause below the traceback, and into the line of pytest's short summary."""
    text = "\n".join(findings_lines(exploration))
    finding = exploration.findings[0]
    if not report.failed and not hasattr(report, "wasxfail"):  # only the requests, or another worker, have shown it
        assert finding.run.failure is not None
        report.outcome = "failed"
        report.longrepr = finding.run.failure.message
    cause = "; ".join(fault.as_code() for fault in finding.cause)
    summary = f"{headline(finding.run).rstrip('.')}. Smallest cause: {cause}" if cause else None
    add_to_traceback(report, "Found by Klamm's explorer", text, summary)
