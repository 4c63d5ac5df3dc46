"""Follows docs/tutorials/test-a-service.md: each test fails as the page shows, until the page's change fixes the
service.
"""

import re
from pathlib import Path

from harness.sample_project import assert_shows, run_pytest, write_files
from harness.samples import sample


def apply(diff: str, file: Path) -> None:
    text = file.read_text(encoding="utf-8")
    for hunk in diff.split("@@\n"):
        old, new = (re.sub(rf"(?m)^(?:\{other}.*\n|.)", "", hunk) for other in "+-")
        assert text.count(old) == 1, old
        text = text.replace(old, new)
    file.write_text(text, encoding="utf-8")


def test_each_duplicate_is_found_and_fixed(tmp_path: Path) -> None:
    write_files(tmp_path, sample("tutorial-service"), sample("tutorial-first-test"), sample("tutorial-lost-response"))
    output = run_pytest(tmp_path, "1 failed, 1 passed")
    assert_shows(output, sample("tutorial-lost-response-output"))

    apply(sample("tutorial-idempotence"), tmp_path / "billing.py")
    write_files(tmp_path, sample("tutorial-crash"))
    output = run_pytest(tmp_path, "1 failed, 2 passed")
    assert_shows(output, sample("tutorial-crash-output"))
    assert "FAILED test_crash.py" in output

    apply(sample("tutorial-transaction"), tmp_path / "billing.py")
    assert "warnings about clients" not in run_pytest(tmp_path, "3 passed")
