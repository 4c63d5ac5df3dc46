"""The table in docs/reference/problems.md matches the kinds of problems that nodes report."""

import re
import runpy

from harness.repository import ROOT
from klamm.proto.problems import URGENCIES, kind_name
from klamm.proto.problems_pb2 import ProblemKind

TEXT = (ROOT / "docs" / "reference" / "problems.md").read_text(encoding="utf-8")


def test_the_page_is_what_is_generated() -> None:
    writer = runpy.run_path(str(ROOT / "docs" / "write_problems.py"))
    assert writer["page"](TEXT) == TEXT, "run: python docs/write_problems.py"


def test_each_kind_has_one_row_with_a_remedy() -> None:
    listed = re.findall(r"^\| \[`(\w+)`\].* \| [A-Z][^|]+\. \|$", TEXT, re.MULTILINE)
    reported = [kind_name(kind) for kind in URGENCIES if kind != ProblemKind.UNKNOWN_PROBLEM]
    assert sorted(listed) == sorted(reported), "each kind needs a comment in problems.proto, and a sentence as remedy"
