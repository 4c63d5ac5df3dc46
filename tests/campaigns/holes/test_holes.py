"""The catalog of `make holes` still fits the code and the documentation."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest
import yaml
from campaigns.holes.catalog import HOLES, Hole

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("hole", HOLES, ids=lambda hole: hole.test)
def test_a_hole_changes_one_place_and_leaves_valid_code(hole: Hole) -> None:
    source = (ROOT / hole.file).read_text()
    assert source.count(hole.closed) == 1
    parse = yaml.safe_load if hole.file.endswith(".yaml") else ast.parse
    parse(source.replace(hole.closed, hole.opened))


def test_every_test_that_the_documentation_names_has_a_hole() -> None:
    named = set(re.findall(r"`(test_\w+)`", (ROOT / "tests" / "campaigns" / "holes" / "README.md").read_text()))
    assert named == {hole.test for hole in HOLES}
