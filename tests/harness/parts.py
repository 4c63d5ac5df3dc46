"""A plugin of pytest that puts each test into one of three parts. `--part NAME` runs one of them.

* `quick` is `make test`: the tests in smoke/ and unit/ without the mark `slow` or `full`. It has only the first two
  cases of a parametrized unit test. It has no test that uses Hypothesis, which needs seconds to start in a new clone.
  It needs only the extra `test`, and so leaves out unit/tables/.
* `ci` is what `.ci/run` adds: all other tests and cases without the mark `full`.
* `full` is what `.ci/run --full` adds: the tests with the mark `full`. `full(keep=2)` leaves a test's first two cases
  in `ci`.
"""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path
from typing import Final

import pytest
from hypothesis import is_hypothesis_test

TESTS: Final = Path(__file__).parents[1]
PARTS: Final = ("quick", "ci", "full")
QUICK_FOLDERS: Final = ("smoke", "unit")
QUICK_CASES: Final = 2
NEEDS_PYARROW: Final = TESTS / "unit" / "tables"
"""pyarrow would make the environment of the quick tests more than half as large again."""

_CASE_NUMBER: Final = pytest.StashKey[int]()


def part_of(item: pytest.Item) -> str:
    case = item.stash.get(_CASE_NUMBER, 0)
    if any(case >= mark.kwargs.get("keep", 0) for mark in item.iter_markers("full")):
        return "full"
    if item.get_closest_marker("slow") or (isinstance(item, pytest.Function) and is_hypothesis_test(item.obj)):
        return "ci"
    if item.path.is_relative_to(NEEDS_PYARROW):
        return "ci"
    folder = item.path.parts[len(TESTS.parts)]
    return "quick" if folder == "smoke" or (folder == "unit" and case < QUICK_CASES) else "ci"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", choices=PARTS, help="run only this part of the tests; see tests/README.md")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keeps the quick part from importing the other folders, which takes time and needs more packages."""
    if config.getoption("--part") != "quick":
        return None
    is_other_folder = collection_path.parent == TESTS and collection_path.name not in QUICK_FOLDERS
    return True if is_other_folder or collection_path == NEEDS_PYARROW else None


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, object, object]:
    """Numbers the cases of a test before they are shuffled."""
    cases = yield
    if isinstance(cases, list):
        for number, case in enumerate(cases):
            case.stash[_CASE_NUMBER] = number
    return cases


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if part := config.getoption("--part"):
        selected: list[pytest.Item] = []
        others: list[pytest.Item] = []
        for item in items:
            (selected if part_of(item) == part else others).append(item)
        config.hook.pytest_deselected(items=others)
        items[:] = selected
