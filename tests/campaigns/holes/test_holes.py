"""The catalog of holes still fits the code, and each hole in README.md has a test."""

import ast
import os
import re
from pathlib import Path

import pytest
import yaml
from harness.marked_tests import Verdict, marked_tests, run_pytest
from harness.repository import ROOT

from campaigns.holes.catalog import HOLES, Hole
from campaigns.holes.client_cases import CLIENT_HOLES

README = Path(__file__).with_name("README.md")


@pytest.mark.parametrize("hole", HOLES, ids=lambda hole: hole.name)
def test_a_hole_changes_one_place_and_leaves_valid_code(hole: Hole) -> None:
    source = (ROOT / hole.file).read_text()
    assert source.count(hole.closed) == 1
    if hole.file.endswith(".tpl"):  # only Helm can parse a template
        return
    parse = yaml.safe_load if hole.file.endswith(".yaml") else ast.parse
    parse(source.replace(hole.closed, hole.opened))


def test_each_hole_has_one_test_and_each_mark_names_a_hole() -> None:
    marks = [name for name, tests in marked_tests("hole").items() for _ in tests]
    names = [hole.name for hole in (*HOLES, *CLIENT_HOLES)]
    assert len(set(names)) == len(names)
    assert sorted(marks) == sorted(names)


def test_the_page_and_the_catalog_have_the_same_holes() -> None:
    rows = re.findall(r"^\| (CVE-\d+-\d+|\d+) \|", README.read_text(encoding="utf-8"), re.MULTILINE)
    assert [row for row in rows if not any(hole.belongs_to(row) for hole in HOLES)] == []
    assert [hole.name for hole in HOLES if not any(hole.belongs_to(row) for row in rows)] == []


@pytest.mark.parametrize(
    ("body", "verdict"),
    [
        ("assert False", Verdict.FAILED),
        ("pass", Verdict.PASSED),
        ("pytest.skip('no Java')", Verdict.SKIPPED),
        ("misspelled_name", Verdict.BROKEN),
        ("os._exit(1)", Verdict.BROKEN),
    ],
)
def test_only_a_test_that_runs_and_fails_has_noticed_a_hole(body: str, verdict: Verdict, tmp_path: Path) -> None:
    path = tmp_path / "test_example.py"
    path.write_text(f"import os, pytest\ndef test_example(): {body}\n")
    only_needed_plugins = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "pytest_randomly"}
    assert run_pytest(["-c", os.devnull, f"--confcutdir={tmp_path}", str(path)], only_needed_plugins).verdict is verdict
