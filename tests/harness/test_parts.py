"""`make test`, `.ci/run` and `.ci/run --full` together run every test."""

from __future__ import annotations

import subprocess
import sys

import pytest
from harness.parts import PARTS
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
