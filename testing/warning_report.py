"""Decides which warnings about clients fail a test in pytest, and prints them.

A test's warnings are printed once: in its report if it has failed, and otherwise in the summary of the session.
"""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final

import pytest

from ..proto.client_warnings.libraries import without_serial_number
from .pytest_output import prints_whole_reports

if TYPE_CHECKING:
    from .kit import Kit

MODES: Final = ("report", "error", "ignore")
MARK: Final = "klamm_allow_warnings"
_ATTRIBUTE: Final = "klamm_warnings"
"""The attribute of a report that holds its warnings. pytest-xdist passes on extra attributes if they are plain values.
"""
_TESTS_SHOWN_MAX: Final = 3


def add_options(parser: pytest.Parser, group: pytest.OptionGroup) -> None:
    what = "what warnings about clients do: report (the default), error (they fail the test), or ignore"
    group.addoption("--klamm-warnings", choices=MODES, help=what)
    parser.addini("klamm_warnings", what, default=MODES[0])
    parser.addini(MARK, 'kinds of warnings about clients that are left out, such as "weak_acks"', "args")


def configure(config: pytest.Config) -> None:
    """Registers the mark, and checks the options.

    :raises pytest.UsageError: an option is not valid
    """
    config.addinivalue_line("markers", f"{MARK}(*kinds): leave out these warnings about clients; without any, all")
    if _mode(config) not in MODES:
        raise pytest.UsageError(f"klamm: klamm_warnings is {_mode(config)!r}, but must be one of: {', '.join(MODES)}")
    if config.getini(MARK):
        try:
            _kinds(config.getini(MARK))
        except ValueError as error:
            raise pytest.UsageError(f"klamm: {MARK}: {error}") from None


def _mode(config: pytest.Config) -> str:
    return str(config.getoption("klamm_warnings") or config.getini("klamm_warnings"))


def _kinds(names: Iterable[Any]) -> frozenset[str]:
    from ..proto.client_warnings.catalog import kinds_named

    return kinds_named(map(str, names))


def check(item: pytest.Item, kit: Kit, report: pytest.TestReport) -> list[str]:
    """Adds the warnings of a test to its report. Returns why the test must fail, if it must."""
    from ..deploy.machine.errors import DeployError

    marks = list(item.iter_markers(MARK))
    try:
        allowed = _kinds([*item.config.getini(MARK), *(name for mark in marks for name in mark.args)])
    except ValueError as error:
        return [f"klamm: @pytest.mark.{MARK}: {error}"]
    if _mode(item.config) == "ignore" or report.skipped or any(not mark.args for mark in marks):
        return []
    try:
        warnings = [warning for warning in kit.warnings() if warning.kind not in allowed]
    except DeployError as error:  # the test has left a cluster that cannot be asked
        return [f"klamm: the clients cannot be checked: {error}"] if _mode(item.config) == "error" else []
    setattr(
        report, _ATTRIBUTE, [[warning.kind, warning.client, warning.message, warning.remedy] for warning in warnings]
    )
    if not warnings or _mode(item.config) != "error":
        return []
    return [*map(str, warnings), _how_to_allow(warning.kind for warning in warnings)]


def move_into_report(config: pytest.Config, report: pytest.TestReport) -> None:
    """Shows the warnings of a failed test beside the failure, which they may explain, instead of in the summary."""
    if not prints_whole_reports(config):
        return
    warnings = vars(report).pop(_ATTRIBUTE, ())
    lines = [f"{kind}: {message} {remedy}" for kind, _, message, remedy in warnings]
    if lines and lines[0] not in report.longreprtext:  # they may be the failure
        lines.append(_how_to_allow(kind for kind, *_ in warnings))
        report.sections.append(("Warnings about clients", "\n".join(lines)))


def _how_to_allow(kinds: Iterable[str]) -> str:
    arguments = ", ".join(f'"{kind}"' for kind in dict.fromkeys(kinds))
    return f"If that is intended, mark the test with @pytest.mark.{MARK}({arguments})"


def summary(reports: Iterable[object]) -> Iterator[str]:
    """Yields lines that show each kind of warning once for each client, with its tests."""
    warnings: dict[tuple[str, str], tuple[str, str, dict[str, None]]] = {}
    for report in reports:
        for kind, client, message, remedy in getattr(report, _ATTRIBUTE, ()):
            tests = warnings.setdefault((kind, without_serial_number(client)), (message, remedy, {}))[2]
            tests[getattr(report, "nodeid", "")] = None
    for (kind, _), (message, remedy, tests) in warnings.items():
        yield from list(tests)[:_TESTS_SHOWN_MAX]
        if len(tests) > _TESTS_SHOWN_MAX:
            yield f"and {len(tests) - _TESTS_SHOWN_MAX} more"
        yield from (f"  {kind}: {message}", f"  {remedy}", "")
    if warnings:
        yield _how_to_allow(kind for kind, _ in warnings)
        yield f"For all tests, list the kinds under {MARK} in pytest's configuration."
