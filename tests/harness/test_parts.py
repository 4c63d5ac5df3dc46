"""`make test`, `.ci/run` and `.ci/run --full` together run every test."""

from __future__ import annotations

import subprocess
import sys

import pytest
from harness.parts import NEEDS_PYARROW, PARTS, QUICK_FOLDERS, TESTS
from harness.repository import ROOT


def collect(*options: str) -> set[str]:
    command = [sys.executable, "-m", "pytest", "--collect-only", "--verbosity=-1", *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return {line for line in done.stdout.splitlines() if line.startswith("tests/") and "::" in line}


@pytest.mark.full
@pytest.mark.timeout(600)
def test_the_parts_are_all_tests_and_none_runs_twice() -> None:
    quick, ci, full = (collect("--part", part) for part in PARTS)
    assert quick and ci and full
    assert quick | ci | full == collect()
    assert not (quick & ci or quick & full or ci & full)


def test_no_quick_test_skips_itself_without_a_package() -> None:
    """CI runs the quick part with only the extra `test`, so such a test might never run."""
    files = [file for folder in QUICK_FOLDERS for file in (TESTS / folder).rglob("*.py")]
    skipping = [file for file in files if "importorskip" in file.read_text(encoding="utf-8")]
    names = {file.name for file in skipping if not file.is_relative_to(NEEDS_PYARROW)}
    assert names == {"test_protobuf_texts.py"}  # only in a test with the mark `slow`
