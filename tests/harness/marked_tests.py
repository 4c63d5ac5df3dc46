"""Finds the tests that have a mark, and runs them in another process.

The commands that reopen holes and plant bugs use this to see whether a test notices. They read the marks from the
source, because it takes pytest many times as long to collect all tests.
"""

import ast
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple
from xml.etree import ElementTree

from harness.repository import ROOT

_SIGNS_OF_A_BROKEN_CHANGE: Final = ("NameError", "SyntaxError", "ImportError")


class Verdict(Enum):
    """How a run of pytest ended. Only `FAILED` means that a test has noticed something."""

    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "was SKIPPED"
    BROKEN = "could not run"


class Report(NamedTuple):
    """A verdict, with the test and the message that led to it."""

    verdict: Verdict
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.verdict.value}: {self.detail}" if self.detail else self.verdict.value


@cache
def marked_tests(mark: str) -> dict[str, list[str]]:
    """Returns the ids of the test functions with `@pytest.mark.<mark>(...)`, by each argument of the mark."""
    tests: dict[str, list[str]] = {}
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        for argument, function in _marks_in(path.read_text(encoding="utf-8"), f"pytest.mark.{mark}"):
            tests.setdefault(argument, []).append(f"{path.relative_to(ROOT)}::{function}")
    return tests


def run_pytest(arguments: Sequence[str], variables: Mapping[str, str] | None = None) -> Report:
    """Runs tests until the first one fails. `variables` are added to the environment."""
    with tempfile.TemporaryDirectory(prefix="klamm-report-") as folder:
        path = Path(folder) / "report.xml"
        options = ["--exitfirst", "--tb=line", "-p", "no:cacheprovider", "--randomly-seed=0", f"--junit-xml={path}"]
        process = subprocess.run(
            [sys.executable, "-m", "pytest", *options, *arguments],
            cwd=ROOT,
            env={**os.environ, **(variables or {})},
            capture_output=True,
            text=True,
            check=False,
        )
        cases = ElementTree.parse(path).findall(".//testcase") if path.exists() else []
    if report := _first_problem(cases):
        return report
    if process.returncode:
        return Report(Verdict.BROKEN, (process.stdout + process.stderr)[-1_000:])
    return Report(Verdict.PASSED)


def _marks_in(source: str, mark: str) -> Iterator[tuple[str, str]]:
    if f"@{mark}(" not in source:
        return
    for function in ast.parse(source).body:
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        for decorator in function.decorator_list:
            if isinstance(decorator, ast.Call) and ast.unparse(decorator.func) == mark:
                yield from ((ast.literal_eval(argument), function.name) for argument in decorator.args)


def _first_problem(cases: Sequence[ElementTree.Element]) -> Report | None:
    for tag, verdict in (("failure", Verdict.FAILED), ("error", Verdict.BROKEN), ("skipped", Verdict.SKIPPED)):
        for case in cases:
            problem = case.find(tag)
            if problem is None:
                continue
            message = problem.get("message", "").partition("\n")[0][:110]
            is_broken = message.startswith(_SIGNS_OF_A_BROKEN_CHANGE)
            return Report(Verdict.BROKEN if is_broken else verdict, f"{case.get('name')}: {message}")
    return None
