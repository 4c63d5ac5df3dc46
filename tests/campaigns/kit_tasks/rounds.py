"""A pytest plugin for tasks.py: repeats each task with each library, and prints how long the slowest round took.

A round includes the start and the end of the service and the cleanup of the cluster, but not the cluster's start.
"""

from collections import defaultdict
from collections.abc import Generator
from itertools import cycle
from typing import Any

import pytest

from campaigns.kit_tasks.libraries import LIBRARIES

_IN_TURN = cycle(LIBRARIES)
_SECONDS: dict[tuple[str, str], dict[int, float]] = defaultdict(lambda: defaultdict(float))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rounds", type=int, help="run each task this often with each library; default: once, with one")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    rounds = metafunc.config.getoption("--rounds")
    metafunc.parametrize("library", LIBRARIES if rounds else [next(_IN_TURN)])
    metafunc.fixturenames.append("round")
    metafunc.parametrize("round", range(rounds or 1))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    parameters = item.callspec.params
    _SECONDS[item.originalname, str(parameters["library"])][parameters["round"]] += report.duration
    return report


def pytest_terminal_summary(terminalreporter: Any) -> None:
    terminalreporter.section("seconds of the slowest round (and of the median)")
    terminalreporter.line(" " * 50 + "".join(f"{library:>21}" for library in LIBRARIES))
    for task in dict.fromkeys(task for task, _ in _SECONDS):
        rounds = (sorted(_SECONDS.get((task, library), {}).values()) for library in LIBRARIES)
        cells = (f"{each[-1]:.2f} ({each[len(each) // 2]:.2f})" if each else "" for each in rounds)
        terminalreporter.line(f"{task.removeprefix('test_'):50}" + "".join(f"{cell:>21}" for cell in cells))
