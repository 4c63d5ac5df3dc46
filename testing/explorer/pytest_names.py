"""The private names of pytest that Klamm uses. No other module uses any.

pytest has no public way to run a test again, so the explorer follows pytest-rerunfailures. Klamm allows every new
version of pytest. If one lacks a name, only the tests with the mark `klamm_explore` fail, with the message of `check`.
"""

import sys
from operator import attrgetter
from typing import Any, Final

import pytest

_RUNNER: Final = "_pytest.runner"


def check(item: Any) -> None:
    """Checks that this version of pytest has all that the explorer needs for a test.

    :raises ValueError: a name is gone
    """
    owners = {
        "runtestprotocol": sys.modules.get(_RUNNER),
        "_setupstate.teardown_exact": item.session,
        "_report_sections": item,
    }
    if item.instance is not None and pytest.version_tuple[:2] >= (8, 3):  # older versions may not store the instance
        owners["_instance"] = item
    for name, owner in owners.items():
        try:
            attrgetter(name)(owner)
        except AttributeError:
            raise ValueError(
                f"the explorer does not work with pytest {pytest.__version__}, which has no {name}. "
                "Upgrade Klamm, install an older pytest, or remove @pytest.mark.klamm_explore. "
                "The rest of the test kit is not affected."
            ) from None


def run_once(item: Any) -> list[pytest.TestReport]:
    """Runs a test without reporting it, and leaves it ready to run again. Fixtures of wider scopes stay."""
    item._report_sections.clear()
    reports: list[pytest.TestReport] = sys.modules[_RUNNER].runtestprotocol(item, log=False, nextitem=item.parent)
    if vars(item).pop("_instance", None) is not None:
        item.obj = None  # a test in a class gets a new instance, too
    return reports


def end_fixtures(session: pytest.Session, next_item: pytest.Item | None) -> pytest.CallInfo[None]:
    """Ends the fixtures that the next test does not need, and returns the outcome."""
    return pytest.CallInfo.from_call(lambda: session._setupstate.teardown_exact(next_item), "teardown")


def add_to_traceback(report: pytest.TestReport, title: str, text: str, summary: str | None) -> None:
    """Adds a section below the report's traceback, and replaces its line in the short summary.

    Without a traceback that allows this, the text becomes an ordinary section of the report.
    """
    traceback: Any = report.longrepr
    if hasattr(traceback, "addsection"):
        traceback.addsection(title, text)
    else:
        report.sections.append((title, text))
    if summary is not None and getattr(traceback, "reprcrash", None) is not None:
        traceback.reprcrash.message = summary
