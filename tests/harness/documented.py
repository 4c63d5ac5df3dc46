"""A pytest plugin that links tests to what the documentation promises.

Three pages list promises, and each has a mark with which a test names the ones that it checks:

    @pytest.mark.rules("12", "T3")                          docs/contributing/rules.md
    @pytest.mark.buffers("kafka_requests")                  docs/security/memory.md
    @pytest.mark.work_for_users("Writing a dead letter")    docs/reference/permissions.md

`pytest --rule 12` runs the tests of a rule, and tests/docs/test_marks.py compares the marks with the pages.
Write each mark as a decorator with literal strings. Marks are searched for in the source text, because that is much
faster than importing every test.
"""

import ast
import re
from pathlib import Path
from typing import Final

import pytest
from harness.repository import ROOT

RULES_PAGE: Final = "docs/contributing/rules.md"
MEMORY_PAGE: Final = "docs/security/memory.md"
PERMISSIONS_PAGE: Final = "docs/reference/permissions.md"


def documented_rules() -> list[str]:
    page = (ROOT / RULES_PAGE).read_text(encoding="utf-8")
    return re.findall(r"^### Rule (\w+)$", page, re.MULTILINE)


def documented_buffers() -> list[str]:
    return [cell.strip("`") for cell in first_column(MEMORY_PAGE, "Buffer")]


def documented_work() -> list[str]:
    return first_column(PERMISSIONS_PAGE, "Work")


def first_column(page: str, heading: str) -> list[str]:
    """Returns the first cell of each row, from the table whose first column has this heading."""
    text = (ROOT / page).read_text(encoding="utf-8")
    table = text[text.index(f"| {heading} |") :].partition("\n\n")[0]
    rows = table.splitlines()[2:]
    return [row.split("|")[1].strip() for row in rows]


def names_in_marks(mark: str, test_file: Path) -> set[str]:
    """Returns the arguments of all decorators `@pytest.mark.<mark>(...)` in a file."""
    source = test_file.read_text(encoding="utf-8")
    argument_lists = re.findall(rf"\n *@pytest\.mark\.{mark}\(([^)]*)\)", source)
    return {name for arguments in argument_lists for name in ast.literal_eval(f"[{arguments}]")}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rule", type=str.upper, help=f"run only the tests of a rule in {RULES_PAGE}, such as 12 or T3")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", f"rules(*numbers): checks these rules of {RULES_PAGE}")
    config.addinivalue_line("markers", f"buffers(*names): checks the limits of these buffers in {MEMORY_PAGE}")
    config.addinivalue_line("markers", f"work_for_users(*kinds): checks these kinds of work in {PERMISSIONS_PAGE}")

    rule = config.getoption("--rule")
    if rule is not None and rule not in documented_rules():
        raise pytest.UsageError(f"There is no rule {rule!r}. Choose a number from {RULES_PAGE}, such as 12 or T3.")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Saves the time of importing files that have no test of the chosen rule."""
    rule = config.getoption("--rule")
    if rule and collection_path.match("test_*.py") and rule not in names_in_marks("rules", collection_path):
        return True
    return None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if rule := config.getoption("--rule"):
        config.hook.pytest_deselected(items=[item for item in items if not _checks_rule(item, rule)])
        items[:] = [item for item in items if _checks_rule(item, rule)]


def _checks_rule(item: pytest.Item, rule: str) -> bool:
    return any(rule in mark.args for mark in item.iter_markers("rules"))
