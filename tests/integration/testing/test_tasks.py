"""The tasks of tests/kit_tasks/ are short and work. Each runs once here, and the libraries take turns."""

from __future__ import annotations

import ast
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
TASKS = TESTS / "kit_tasks" / "tasks.py"


def test_each_task_takes_less_than_ten_lines() -> None:
    tests = [each for each in ast.parse(TASKS.read_text()).body if getattr(each, "name", "").startswith("test_")]
    assert len(tests) > 10
    assert [each.name for each in tests if each.end_lineno - each.lineno + 1 >= 10] == []


@pytest.mark.integration
def test_each_task_works() -> None:
    command = [sys.executable, "-m", "pytest", "-p", "kit_tasks.rounds", str(TASKS)]
    done = subprocess.run(command, cwd=TESTS, capture_output=True, text=True, timeout=110)
    assert done.returncode == 0, done.stdout + done.stderr
