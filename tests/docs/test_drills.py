"""Each sample alert has a drill in tests/drills/, which causes its incident on real nodes."""

import re

from harness.alert_rules import RULES
from harness.repository import ROOT


def test_each_alert_has_a_drill() -> None:
    source = "".join(file.read_text() for file in (ROOT / "tests" / "drills").glob("test_*.py"))
    drilled = set(re.findall(r'\.expect_alert\(\s*"(\w+)"', source))
    if re.search(r'\.expect_problem\(\s*"\w+",\s*"critical"', source):
        drilled.add("KafkaCriticalProblem")
    if re.search(r'\.expect_problem\(\s*"\w+",\s*"warning"', source):
        drilled.add("KafkaProblem")
    assert drilled == {rule["alert"] for rule in RULES}
