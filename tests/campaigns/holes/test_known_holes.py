"""Each hole in tests/campaigns/holes/README.md, of Apache Kafka or of an earlier Klamm, has the tests that are named
there.
"""

from __future__ import annotations

import re

import pytest
from harness.repository import ROOT


@pytest.mark.parametrize(("first_cell", "count"), [(r"CVE-\d+-\d+", 12), (r"\d+", 31)])
def test_each_hole_has_its_test(first_cell: str, count: int) -> None:
    page = (ROOT / "tests" / "campaigns" / "holes" / "README.md").read_text(encoding="utf-8")
    rows = re.findall(rf"^\| {first_cell} \|.*$", page, re.MULTILINE)
    assert len(rows) == count
    files = (ROOT / "tests").rglob("test_*.py")
    tests = {name for file in files for name in re.findall(r"^def (test_\w+)", file.read_text("utf-8"), re.MULTILINE)}
    for row in rows:
        named = set(re.findall(r"`(test_\w+)`", row))
        assert named, row
        assert named <= tests
