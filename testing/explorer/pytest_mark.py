"""The mark `klamm_explore`, as a part of Klamm's plugin for pytest. docs/testing/explorer.md describes it.

Every session of pytest loads this module, so the explorer itself is imported only for a test with the mark.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from .options import Options

MARK: Final = "klamm_explore"
_SUMMARY: Final = "klamm_exploration"
"""The attribute of a report that holds the summary. Reports are what the workers of pytest-xdist send back."""
_TIMEOUT: Final = pytest.StashKey[Any]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the option that changes the budget."""
    parser.getgroup("klamm").addoption(
        "--klamm-explore-seconds",
        type=float,
        metavar="SECONDS",
        help=f"the budget of each test with the mark {MARK}, instead of its own; 0 runs it once, without faults",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Declares the mark."""
    config.addinivalue_line(
        "markers",
        f"{MARK}(seconds=60, runs=None, seeds=20, seed=0, only=(), skip=(), also=(), clients=(), inputs=()): "
        "run the test again and again with faults, and report the smallest one that makes it fail. "
        "`seconds` or `runs` is the budget; `runs` alone has no time limit, and shrinking a failure may take longer. "
        "`seeds` is the number of mixtures of faults, and `seed` the seed of the first. "
        "`only`, `skip` and `also` name kinds of faults (docs/testing/explorer.md). "
        "`clients` are the client ids whose requests are hit; by default all. "
        "`inputs` are topics that the test fills with its own producer: they get bad records, and it gets no faults",
    )


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Explores a test with the mark, and reports it as one test."""
    try:
        options = _options_of(item)
    except ValueError:
        return None  # the usual protocol reports it, through the hook below
    if options is None:
        return None
    from .pytest_runner import explore_item

    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    reports, summary = explore_item(item, nextitem, options, item.stash.get(_TIMEOUT, None))
    setattr(reports[-1], _SUMMARY, summary)
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fails a test whose mark is wrong."""
    try:
        _options_of(item)
    except ValueError as error:
        raise pytest.fail.Exception(f"@pytest.mark.{MARK}: {error}", pytrace=False) from None


@pytest.hookimpl(tryfirst=True, optionalhook=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> None:
    """Notes the limit of pytest-timeout, which then holds for each run instead of for all together."""
    item.stash[_TIMEOUT] = settings


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Says for each explored test what was tried."""
    reports = [
        report for group in terminalreporter.stats.values() for report in group if getattr(report, _SUMMARY, None)
    ]
    if reports:
        terminalreporter.section("Klamm's explorer")
    for report in reports:
        terminalreporter.line(f"{report.nodeid}: " + "\n  ".join(getattr(report, _SUMMARY)))


def _options_of(item: pytest.Item) -> Options | None:
    mark = item.get_closest_marker(MARK)
    if mark is None:
        return None
    from .options import read_options

    if mark.args:
        raise ValueError("its arguments need names, as in seconds=30")
    if "_klamm_kit" not in getattr(item, "fixturenames", ()):
        raise ValueError("the test must use the fixture klamm")
    seconds = item.config.getoption("--klamm-explore-seconds")
    return read_options(**(mark.kwargs if seconds is None else {**mark.kwargs, "seconds": seconds, "runs": None}))
