"""The catalog of holes still fits the code, and each hole in README.md has the tests that are named there."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest
import yaml
from harness.repository import ROOT

from campaigns.holes.catalog import HOLES, Hole

README = Path(__file__).with_name("README.md")


@pytest.mark.parametrize("hole", HOLES, ids=lambda hole: hole.test)
def test_a_hole_changes_one_place_and_leaves_valid_code(hole: Hole) -> None:
    source = (ROOT / hole.file).read_text()
    assert source.count(hole.closed) == 1
    parse = yaml.safe_load if hole.file.endswith(".yaml") else ast.parse
    parse(source.replace(hole.closed, hole.opened))


def test_every_test_that_the_documentation_names_has_a_hole() -> None:
    named = set(re.findall(r"`(test_\w+)`", README.read_text()))
    assert named == {hole.test for hole in HOLES}


@pytest.mark.parametrize(("first_cell", "count"), [(r"CVE-\d+-\d+", 12), (r"\d+", 55)])
def test_each_hole_has_its_test(first_cell: str, count: int) -> None:
    page = README.read_text(encoding="utf-8")
    rows = re.findall(rf"^\| {first_cell} \|.*$", page, re.MULTILINE)
    assert len(rows) == count
    files = (ROOT / "tests").rglob("test_*.py")
    defined = re.compile(r"^(?:async )?def (test_\w+)", re.MULTILINE)
    tests = {name for file in files for name in defined.findall(file.read_text("utf-8"))}
    for row in rows:
        named = set(re.findall(r"`(test_\w+)`", row))
        assert named, row
        assert named <= tests
