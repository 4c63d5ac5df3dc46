"""Every rule, buffer and kind of work in the documentation has a test, which names it in a mark."""

from collections.abc import Callable

import pytest
from harness.documented import documented_buffers, documented_rules, documented_work, names_in_marks
from harness.repository import ROOT


@pytest.mark.parametrize(
    ("mark", "read_rows"),
    [("rules", documented_rules), ("buffers", documented_buffers), ("work_for_users", documented_work)],
)
def test_every_row_has_a_test_and_every_mark_has_a_row(mark: str, read_rows: Callable[[], list[str]]) -> None:
    rows = read_rows()
    assert rows
    assert len(rows) == len(set(rows)), "two rows have the same name"

    untested = set(rows)
    for test_file in (ROOT / "tests").rglob("test_*.py"):
        names = names_in_marks(mark, test_file)
        undocumented = names.difference(rows)
        assert not undocumented, f"{test_file} names {undocumented} in a mark, but the page has no such row"
        untested -= names
    assert not untested, f"no test names {untested} in @pytest.mark.{mark}(...)"
