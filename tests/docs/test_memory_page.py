"""The table of buffers names every budget in the source, and each of its rows has an attack."""

import re

from campaigns.memory.attacks import ATTACKS
from harness.documented import MEMORY_PAGE, documented_buffers, first_column
from harness.repository import ROOT


def test_each_row_has_an_attack() -> None:
    assert {attack.buffer for attack in ATTACKS} == set(documented_buffers())


def test_each_budget_has_a_row() -> None:
    paths = [
        path
        for folder in ("broker", "registry", "console", "transport", "base")
        for path in (ROOT / folder).rglob("*.py")
    ]
    made = re.compile(r'(?:Budget(?:\[\w+\])?\(|\(Budget\[\w+\]\):.*?super\(\).__init__\()\s*"(\w+)"', re.DOTALL)
    in_source = {name for path in paths for name in made.findall(path.read_text())}
    assert in_source == {row.strip("`") for row in first_column(MEMORY_PAGE, "Buffer") if row.startswith("`")}
